//! How many messages a fragment of a queue pulls from the other fragments, and a federated queue from its upstreams.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// A fragment that is receiving keeps this many intervals' worth of messages ahead of its consumers. With less than 2, a consumer
/// with a small prefetch would never speed up.
const INTERVALS_AHEAD: u64 = 2;

/// A federated queue keeps this many intervals' worth of messages ahead of its consumers, because its upstream may be far away.
const FEDERATED_INTERVALS_AHEAD: usize = 20;

/// A shorter wait in another fragment is not worth writing a message twice.
const MIN_ROUND: Duration = Duration::from_secs(2);

/// How long a round's share may be pulled. Enough to start a link, also during a failover.
const SHARE_LIFETIME: Duration = Duration::from_secs(10);

/// A queue's state at one moment.
#[derive(Clone, Copy, Debug, Default)]
pub struct Reading {
    pub ready: u64,
    /// How many messages its clients could take now.
    pub credit: u64,
    /// How many they have taken in all.
    pub taken: u64,
    /// It has received a message from another fragment a moment ago.
    pub is_receiving: bool,
}

/// Of one fragment. It is read at regular intervals.
#[derive(Debug, Default)]
pub struct Demand {
    taken: Option<u64>,
    /// The clients were idle, and messages have been arriving since. Overdue messages alone do not start that.
    is_pulling: bool,
}

impl Demand {
    /// How many messages to pull until the next reading. Pulling begins only if clients can take more than is ready.
    pub fn wanted(&mut self, Reading { ready, credit, taken, is_receiving }: Reading) -> u64 {
        let rate = taken.saturating_sub(self.taken.replace(taken).unwrap_or(taken));
        self.is_pulling = credit > ready || self.is_pulling && is_receiving;
        let rate = match (self.is_pulling && is_receiving, credit > ready) {
            (false, _) => 0,
            (true, true) => rate,
            // A consumer that is busy with its only message may be so for long.
            (true, false) => rate.saturating_sub(1),
        };
        (credit + INTERVALS_AHEAD * rate).saturating_sub(ready)
    }
}

/// Another fragment's state at one moment. Its counters start again when its primary changes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Backlog {
    pub ready: u64,
    /// How many messages its clients have taken in all.
    pub taken: u64,
    /// The same with the messages that other fragments have pulled.
    pub handed_out: u64,
}

/// Decides what a fragment pulls although its consumers are busy, so that no other fragment's messages wait for ever. `Set`
/// identifies another fragment.
///
/// A *round* lasts until the consumers have taken twice the messages that were waiting here. If another fragment has not even
/// handed out those that it had at the start, they are *overdue*, and a share of them is pulled. The comparison uses no rates
/// or ages, so it suits tasks of any length, and fragments with similar waits leave each other alone.
#[derive(Debug)]
pub struct Rounds<Set> {
    current: Option<Round<Set>>,
}

#[derive(Debug)]
struct Round<Set> {
    started: Duration,
    /// [`Reading::taken`] at the start, and the value that ends the round.
    taken: (u64, u64),
    others: BTreeMap<Set, Backlog>,
    /// What is left to pull of the previous round's overdue messages.
    shares: BTreeMap<Set, u64>,
}

impl<Set> Default for Rounds<Set> {
    fn default() -> Self {
        Self { current: None }
    }
}

impl<Set: Ord + Clone> Rounds<Set> {
    /// Whether to read the other fragments and call [`Self::begin`].
    pub fn is_due(&self, now: Duration, own: Reading) -> bool {
        self.current.as_ref().is_none_or(|round| now >= round.started + MIN_ROUND && own.taken >= round.taken.1)
    }

    /// Ends the current round and begins the next. `others` omits the fragments that could not be read.
    pub fn begin(&mut self, now: Duration, own: Reading, others: BTreeMap<Set, Backlog>) {
        let shares = self.current.as_ref().map(|round| round.next_shares(own, &others)).unwrap_or_default();
        let waiting = shares.values().fold(own.ready, |sum, share| sum.saturating_add(*share));
        // Two more, so that a round spans a whole task.
        let end = own.taken.saturating_add(waiting.saturating_mul(2)).saturating_add(2);
        self.current = Some(Round { started: now, taken: (own.taken, end), others, shares });
    }

    /// How many messages to pull from this fragment, whatever the [`Demand`].
    pub fn wanted(&self, now: Duration, from: &Set) -> u64 {
        let round = self.current.as_ref().filter(|round| now < round.started + SHARE_LIFETIME);
        round.and_then(|round| round.shares.get(from).copied()).unwrap_or(0)
    }

    /// Counts messages that were pulled for any reason.
    pub fn note_pulled(&mut self, from: &Set, messages: u64) {
        if let Some(share) = self.current.as_mut().and_then(|round| round.shares.get_mut(from)) {
            *share = share.saturating_sub(messages);
        }
    }
}

impl<Set: Ord + Clone> Round<Set> {
    /// Together they are about half of what the consumers took in this round, so local messages keep moving too.
    fn next_shares(&self, own: Reading, others: &BTreeMap<Set, Backlog>) -> BTreeMap<Set, u64> {
        let taken = own.taken.saturating_sub(self.taken.0);
        let mut shares = BTreeMap::new();
        for (set, now) in others {
            let excess = self.others.get(set).and_then(|before| excess(*before, *now, own.ready, taken));
            shares.extend(excess.filter(|excess| *excess > 0).map(|excess| (set.clone(), excess)));
        }
        let most = (taken / 2).div_ceil(shares.len().max(1) as u64);
        shares.values_mut().for_each(|share| *share = most.min(*share));
        shares
    }
}

/// Another fragment's overdue messages, but no more than lets both fragments finish together. With more, its consumers would
/// become idle and pull them back. `None` if its primary has changed, or nobody has taken a message.
fn excess(before: Backlog, now: Backlog, own_ready: u64, own_taken: u64) -> Option<u64> {
    let handed_out = now.handed_out.checked_sub(before.handed_out)?;
    let overdue = before.ready.saturating_sub(handed_out);
    let taken = now.taken.saturating_sub(before.taken).min(handed_out);
    let [ready, taken, own_ready, own_taken] = [now.ready, taken, own_ready, own_taken].map(u128::from);
    let balancing = (ready * own_taken).saturating_sub(own_ready * taken).checked_div(own_taken + taken)?;
    Some(overdue.min(u64::try_from(balancing).unwrap_or(u64::MAX)))
}

/// Of one federated queue. It is read at regular intervals.
#[derive(Debug, Default)]
pub struct FederatedDemand {
    /// The latest readings, oldest first.
    recent: VecDeque<Reading>,
}

impl FederatedDemand {
    /// How many messages to pull until the next reading: what the consumers could take now and have taken recently, less what is
    /// ready. None unless a consumer has been idle recently, so two clusters do not pass messages back and forth.
    pub fn wanted(&mut self, reading: Reading) -> u64 {
        if self.recent.len() > FEDERATED_INTERVALS_AHEAD {
            self.recent.pop_front();
        }
        self.recent.push_back(reading);
        if !self.recent.iter().any(|it| it.credit > it.ready) {
            return 0;
        }
        let taken = self.recent.front().map_or(0, |oldest| reading.taken.saturating_sub(oldest.taken));
        // A consumer that is busy with its only message may be so for long.
        (reading.credit + taken.saturating_sub(1)).saturating_sub(reading.ready)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_federated_queue_pulls_only_while_its_consumers_make_room() {
        let mut demand = FederatedDemand::default();
        let mut wanted = |ready, credit, taken| demand.wanted(Reading { ready, credit, taken, is_receiving: false });
        assert_eq!([wanted(0, 0, 0), wanted(0, 1, 0), wanted(0, 0, 1), wanted(10, 0, 101)], [0, 1, 0, 90]);
        // Another cluster's link takes messages, while the consumers here stay busy.
        let busy: Vec<_> = (2..30).map(|interval| wanted(0, 0, 100 * interval)).collect();
        assert_eq!(busy[FEDERATED_INTERVALS_AHEAD..], [0; 8]);
    }

    fn own(ready: u64, taken: u64) -> Reading {
        Reading { ready, taken, ..Reading::default() }
    }

    fn backlog((ready, taken, handed_out): (u64, u64, u64)) -> Backlog {
        Backlog { ready, taken, handed_out }
    }

    #[test]
    fn a_round_lasts_until_the_consumers_have_taken_twice_the_backlog() {
        let mut rounds = Rounds::<u8>::default();
        assert!(rounds.is_due(Duration::ZERO, own(5, 100)));
        rounds.begin(Duration::ZERO, own(5, 100), BTreeMap::new());
        for (ms, taken, is_due) in [(1999, 9000, false), (2000, 112, true), (3_600_000, 111, false)] {
            assert_eq!(rounds.is_due(Duration::from_millis(ms), own(5, taken)), is_due, "{ms} ms, {taken} taken");
        }
    }

    #[test]
    fn a_busy_fragment_pulls_only_overdue_messages() {
        // This fragment always has 10 ready, and its consumers take 100. The other's ready, taken and handed out, before and after.
        let table = [
            ("no consumers", (5, 0, 0), (5, 0, 0), 5),
            ("only the old ones", (5, 0, 0), (40, 0, 0), 5),
            ("half of the capacity", (900, 0, 0), (900, 0, 0), 50),
            ("arrived during the round", (0, 0, 0), (40, 0, 0), 0),
            ("as busy", (10, 7, 7), (10, 107, 107), 0),
            ("slower, but in time", (10, 0, 0), (10, 10, 10), 0),
            ("too slow", (30, 0, 0), (30, 10, 10), 20),
            ("both finish together", (40, 0, 0), (20, 20, 20), 15),
            ("about to finish", (51, 0, 0), (1, 50, 50), 0),
            ("pulled by a third", (30, 0, 0), (30, 0, 30), 0),
            ("purged", (30, 0, 0), (0, 0, 0), 0),
            ("a new primary", (30, 9, 9), (30, 0, 0), 0),
            ("absurd figures", (u64::MAX, 0, 0), (u64::MAX, u64::MAX, 1), 50),
        ];
        for (case, before, after, wanted) in table {
            let mut rounds = Rounds::default();
            rounds.begin(Duration::ZERO, own(10, 0), [(1, backlog(before))].into());
            assert_eq!(rounds.wanted(Duration::ZERO, &1), 0, "{case}");
            rounds.begin(MIN_ROUND, own(10, 100), [(1, backlog(after))].into());
            assert_eq!(rounds.wanted(MIN_ROUND, &1), wanted, "{case}");
        }
    }

    #[test]
    fn shares_are_divided_and_used_up_and_lapse() {
        let (mut rounds, stuck) = (Rounds::default(), backlog((900, 0, 0)));
        rounds.begin(Duration::ZERO, own(10, 0), [(1, stuck), (2, stuck), (3, stuck)].into());
        rounds.begin(MIN_ROUND, own(10, 100), [(1, stuck), (2, stuck), (4, stuck)].into());
        rounds.note_pulled(&2, 20);
        assert_eq!([1, 2, 3, 4].map(|set| rounds.wanted(MIN_ROUND, &set)), [25, 5, 0, 0]);
        assert_eq!(rounds.wanted(MIN_ROUND + SHARE_LIFETIME, &1), 0);
    }

    /// Two fragments for an hour, in steps of 0.1 s. Each starts with a backlog, and has a consumer that takes a message in every
    /// `period`th step (0: none). A publisher replaces each local message of a fragment that is `fed`. Returns the messages
    /// that each fragment has pulled, those that came back, and the last step in which an initial message was taken.
    fn run(fragments: [(usize, u64, bool); 2]) -> ([u64; 2], u64, u64) {
        // Each message is the number of its pulls, and whether it is an initial one.
        let mut queues = fragments.map(|(backlog, ..)| VecDeque::from(vec![(0, true); backlog]));
        let (mut rounds, mut taken) = ([Rounds::default(), Rounds::default()], [0; 2]);
        let (mut pulled, mut returned, mut last_initial) = ([0; 2], 0, 0);
        for (step, here) in (1..36_000_u64).flat_map(|step| [(step, 0), (step, 1)]) {
            let ((_, period, is_fed), there, now) = (fragments[here], 1 - here, Duration::from_millis(100 * step));
            if period == 0 {
                continue;
            }
            let reading = own(queues[here].len() as u64, taken[here]);
            if rounds[here].is_due(now, reading) {
                let other = (queues[there].len() as u64, taken[there], taken[there] + pulled[here]);
                rounds[here].begin(now, reading, [(there, backlog(other))].into());
            }
            let is_free = (step + 7 * here as u64).is_multiple_of(period);
            for _ in 0..rounds[here].wanted(now, &there).max((is_free && reading.ready == 0).into()) {
                let Some((pulls, is_initial)) = queues[there].pop_front() else { break };
                queues[here].push_back((pulls + 1, is_initial));
                rounds[here].note_pulled(&there, 1);
                (pulled[here], returned) = (pulled[here] + 1, returned + u64::from(pulls > 0));
            }
            if let Some((pulls, is_initial)) = queues[here].pop_front_if(|_| is_free) {
                queues[here].extend((is_fed && pulls == 0).then_some((0, false)));
                (taken[here], last_initial) = (taken[here] + 1, if is_initial { step } else { last_initial });
            }
        }
        assert!(queues.iter().flatten().all(|(_, is_initial)| !is_initial), "a message starves: {fragments:?}");
        (pulled, returned, last_initial)
    }

    #[test]
    fn no_message_starves_or_bounces() {
        assert!(matches!(run([(5, 1, true), (5, 0, false)]), ([5, 0], 0, ..40)));
        assert!(matches!(run([(5, 300, true), (5, 0, false)]), ([5, 0], 0, _)));
        // Alone, the slow consumer would need 30,000 steps.
        assert!(matches!(run([(5, 1, true), (1000, 30, true)]), (_, 0, ..3000)));
        for period in [1, 30, 300] {
            assert_eq!(run([(5, period, true), (8, period, true)]).0, [0, 0], "both are busy, period {period}");
        }
    }

    #[test]
    fn overdue_messages_do_not_make_a_busy_fragment_pull_ahead() {
        let mut demand = Demand::default();
        // Ready, credit, receiving, and the result. The consumers take 101 messages in each interval.
        let table = [
            (5, 0, false, 0),
            (5, 0, true, 0),
            (0, 1, true, 203),
            (5, 0, true, 195),
            (5, 0, false, 0),
            (5, 0, true, 0),
        ];
        for (interval, (ready, credit, is_receiving, wanted)) in (0..).zip(table) {
            let reading = Reading { ready, credit, taken: 101 * interval, is_receiving };
            assert_eq!(demand.wanted(reading), wanted, "{reading:?}");
        }
    }

    #[test]
    fn it_pulls_for_idle_consumers_and_ahead_of_fast_ones() {
        // Ready, credit, taken in the interval, receiving, and the result.
        let table = [
            (0, 0, 0, false, 0),
            (0, 5, 0, false, 5),
            (0, 0, 100, false, 0),
            (0, 0, 1, true, 0),
            (0, 1, 1, true, 3),
            (50, 0, 101, true, 150),
            (500, 0, 101, true, 0),
        ];
        for (ready, credit, rate, is_receiving, wanted) in table {
            let mut demand = Demand::default();
            assert_eq!(demand.wanted(Reading { credit: 1, taken: 7, ..Reading::default() }), 1);
            let reading = Reading { ready, credit, taken: 7 + rate, is_receiving };
            assert_eq!(demand.wanted(reading), wanted, "{reading:?}");
        }
    }
}
