//! Counts one connection's publishes, confirms and deliveries for the broker's metrics, and samples confirm latency.
//! The shared counters are updated once per batch, so a message normally costs no allocation, lock or atomic operation.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Instant;

use understudy_core::{ChannelId, Command, EffectKind, SessionCommand, SessionEffect};
use understudy_record::OutcomeKind;

use crate::metrics::Metrics;

pub(super) struct Traffic {
    metrics: Arc<Metrics>,
    /// The channels in confirm mode, indexed by channel number.
    confirming: Vec<Option<Box<Confirming>>>,
    since: Counts,
    session: Option<Box<SessionPublishes>>,
    /// A link uses ordinary confirms within its session.
    is_link: bool,
    is_numbered: bool,
}

/// A session's client generates the confirms, so every publish that is not refused counts once it is confirmable.
#[derive(Default)]
struct SessionPublishes {
    /// The sequence number of the last command, counted in the same way as in the core.
    sequence: u64,
    unconfirmed: VecDeque<u64>,
    timed: Option<(u64, Instant)>,
}

impl SessionPublishes {
    fn note_read(&mut self, command: &Command) {
        match command {
            Command::Session(SessionCommand::Start { sequence }) => self.sequence = *sequence,
            Command::Session(SessionCommand::Received { .. })
            | Command::PublishBegin(_)
            | Command::PublishPart { .. } => {}
            _ => self.sequence = self.sequence.saturating_add(1),
        }
        if matches!(command, Command::BasicPublish(_)) {
            self.unconfirmed.push_back(self.sequence);
            self.timed.get_or_insert_with(|| (self.sequence, Instant::now()));
        }
    }

    /// Returns the number of publishes that the effect confirms.
    fn note_sent(&mut self, effect: &SessionEffect, metrics: &Metrics) -> u64 {
        match effect {
            SessionEffect::Outcome { outcome, .. } if outcome.kind == OutcomeKind::Refused => {
                self.unconfirmed
                    .binary_search(&outcome.sequence)
                    .into_iter()
                    .for_each(|at| _ = self.unconfirmed.remove(at));
                0
            }
            SessionEffect::Done { confirmed, .. } => {
                if let Some((_, since)) = self.timed.take_if(|(timed, _)| *timed <= *confirmed) {
                    metrics.confirm_seconds.observe(since.elapsed().as_secs_f64());
                }
                let count = self.unconfirmed.partition_point(|sequence| sequence <= confirmed);
                self.unconfirmed.drain(..count).count() as u64
            }
            _ => 0,
        }
    }
}

/// Counts that have not been added to the metrics yet.
#[derive(Default)]
struct Counts {
    published: u64,
    confirmed: u64,
    delivered: u64,
}

/// One channel's publishes since `confirm.select`, numbered from 1.
#[derive(Default)]
struct Confirming {
    published: u64,
    /// All publishes up to this number are settled.
    floor: u64,
    /// Publishes above `floor + 1` that were settled out of order. Bounded by the client's window of publishes.
    early: BTreeSet<u64>,
    /// The publish whose confirm latency is being measured.
    timed: Option<(u64, Instant)>,
}

impl Traffic {
    pub(super) fn new(metrics: Arc<Metrics>) -> Self {
        let since: Counts = Counts::default();
        Self { metrics, confirming: Vec::new(), since, session: None, is_link: false, is_numbered: false }
    }

    pub(super) fn note_link(&mut self) {
        self.is_link = true;
    }

    /// Whether the client has asked for a resumable session.
    pub(super) fn is_session(&self) -> bool {
        self.session.is_some()
    }

    /// Whether the core numbers the connection's commands, as it does in any kind of session.
    pub(super) fn is_numbered(&self) -> bool {
        self.is_numbered
    }

    pub(super) fn note_read(&mut self, channel: ChannelId, command: &Command) {
        self.session.iter_mut().for_each(|session| session.note_read(command));
        match command {
            Command::Session(SessionCommand::Attach(_)) => {
                self.is_numbered = true;
                if !self.is_link {
                    self.session.get_or_insert_default();
                }
            }
            Command::BasicPublish { .. } => {
                self.since.published += 1;
                if let Some(confirming) = self.of(channel) {
                    confirming.published += 1;
                    let number = confirming.published;
                    confirming.timed.get_or_insert_with(|| (number, Instant::now()));
                }
            }
            Command::ConfirmSelect { .. } => {
                let place = usize::from(channel.0);
                if self.confirming.len() <= place {
                    self.confirming.resize_with(place + 1, || None);
                }
                self.confirming[place].get_or_insert_default();
            }
            Command::ChannelOpen | Command::ChannelClose => self.forget(channel),
            _ => {}
        }
    }

    pub(super) fn note_sent(&mut self, channel: ChannelId, effect: &EffectKind) {
        match effect {
            EffectKind::BasicDeliver { .. } | EffectKind::BasicGetOk { .. } => self.since.delivered += 1,
            EffectKind::Session(effect) => {
                self.since.confirmed +=
                    self.session.as_mut().map_or(0, |session| session.note_sent(effect, &self.metrics));
            }
            EffectKind::PublisherAck { delivery_tag, multiple } => {
                self.settle(channel, delivery_tag.0, *multiple, true)
            }
            EffectKind::PublisherNack { delivery_tag, multiple } => {
                self.settle(channel, delivery_tag.0, *multiple, false)
            }
            _ => {}
        }
    }

    fn settle(&mut self, channel: ChannelId, number: u64, multiple: bool, confirmed: bool) {
        let Some(confirming) = self.confirming.get_mut(usize::from(channel.0)).and_then(Option::as_mut) else { return };
        let settled = confirming.settle(number, multiple);
        if let Some((timed, since)) = confirming.timed
            && (timed == number || (multiple && timed < number))
        {
            confirming.timed = None;
            if confirmed {
                self.metrics.confirm_seconds.observe(since.elapsed().as_secs_f64());
            }
        }
        if confirmed {
            self.since.confirmed += settled;
        }
    }

    pub(super) fn forget(&mut self, channel: ChannelId) {
        if let Some(confirming) = self.confirming.get_mut(usize::from(channel.0)) {
            *confirming = None;
        }
    }

    fn of(&mut self, channel: ChannelId) -> Option<&mut Confirming> {
        self.confirming.get_mut(usize::from(channel.0))?.as_deref_mut()
    }

    /// Adds the pending counts to the metrics. Call it after each batch of commands or effects.
    pub(super) fn add_up(&mut self) {
        let Counts { published, confirmed, delivered } = std::mem::take(&mut self.since);
        let counters = [&self.metrics.published, &self.metrics.confirmed, &self.metrics.delivered];
        for (counter, count) in counters.into_iter().zip([published, confirmed, delivered]) {
            if count > 0 {
                counter.inc_by(count);
            }
        }
    }
}

impl Confirming {
    /// Returns the number of newly settled publishes.
    fn settle(&mut self, number: u64, multiple: bool) -> u64 {
        if !multiple && number != self.floor + 1 {
            return u64::from(number > self.floor && self.early.insert(number));
        }
        let mut new = number.saturating_sub(self.floor);
        self.floor = self.floor.max(number);
        // Do not count early settlements twice, and advance the floor over those that are now contiguous.
        while let Some(first) = self.early.first().copied().filter(|first| *first <= self.floor + 1) {
            self.early.pop_first();
            if first <= number {
                new -= 1;
            }
            self.floor = self.floor.max(first);
        }
        new
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_publish_is_settled_once() {
        let mut confirming = Confirming::default();
        let settled = [(1, false), (4, false), (5, false), (3, true), (5, true), (6, false), (9, true)];
        let counts = settled.map(|(number, multiple)| confirming.settle(number, multiple));
        assert_eq!(counts, [1, 1, 1, 2, 0, 1, 3]);
        assert_eq!((confirming.floor, confirming.early.len()), (9, 0));
    }

    #[test]
    fn settlements_out_of_order_leave_no_state() {
        let mut confirming = Confirming::default();
        let counts = [2, 3, 5, 1, 5, 4].map(|number| confirming.settle(number, false));
        assert_eq!(counts, [1, 1, 1, 1, 0, 1]);
        assert_eq!((confirming.floor, confirming.early.len()), (5, 0));
        (6..1000).for_each(|number| assert_eq!(confirming.settle(number, false), 1));
        assert_eq!((confirming.floor, confirming.early.len()), (999, 0));
    }

    /// In any order, each publish counts once, and `early` holds exactly the settled numbers above the floor.
    #[test]
    fn any_order_counts_each_once() {
        let mut confirming = Confirming::default();
        let mut settled = BTreeSet::new();
        // Settle 1 to 100 in a scattered order, every tenth with `multiple`.
        for step in 1..=100_u64 {
            let number = step * 37 % 101;
            let multiple = step % 10 == 0;
            let before = settled.len();
            settled.extend(if multiple { 1..=number } else { number..=number });
            assert_eq!(confirming.settle(number, multiple), (settled.len() - before) as u64, "step {step}");
            let floor = (1..).find(|number| !settled.contains(number)).unwrap() - 1;
            assert_eq!(confirming.floor, floor);
            assert!(confirming.early.iter().copied().eq(settled.range(floor + 1..).copied()));
        }
        assert_eq!((confirming.floor, confirming.early.len()), (100, 0));
    }
}
