//! What one connection adds to the broker's counters: messages that its client publishes, gets and has confirmed, and now and
//! then how long a confirm took. Costs no allocation, no lock and no shared counter a message: what a batch brings is added at its end.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Instant;

use understudy_core::{ChannelId, Command, EffectKind, SessionCommand, SessionEffect};
use understudy_record::OutcomeKind;

use crate::metrics::Metrics;

pub(super) struct Traffic {
    metrics: Arc<Metrics>,
    /// By the channel's number; those in confirm mode.
    confirming: Vec<Option<Box<Confirming>>>,
    since: Counts,
    session: Option<Box<SessionPublishes>>,
}

/// A session's client makes the confirms, so all its publishes count as confirmed once they may be, unless they were refused.
#[derive(Default)]
struct SessionPublishes {
    /// The number of the last command, counted as the core does.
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

/// Since the last addition.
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
    /// All up to here are settled.
    floor: u64,
    /// Beyond the one after it, settled out of turn: no more than the client has unconfirmed.
    early: BTreeSet<u64>,
    /// One publish at a time is timed.
    timed: Option<(u64, Instant)>,
}

impl Traffic {
    pub(super) fn new(metrics: Arc<Metrics>) -> Self {
        Self { metrics, confirming: Vec::new(), since: Counts::default(), session: None }
    }

    /// Whether the client has asked for a resumable session.
    pub(super) fn is_session(&self) -> bool {
        self.session.is_some()
    }

    /// A command that was read.
    pub(super) fn note_read(&mut self, channel: ChannelId, command: &Command) {
        self.session.iter_mut().for_each(|session| session.note_read(command));
        match command {
            Command::Session(SessionCommand::Attach(_)) => _ = self.session.get_or_insert_default(),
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

    /// An answer on its way to the client.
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

    /// At the end of what was read, or is sent, in one go.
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
    /// How many have not been settled before.
    fn settle(&mut self, number: u64, multiple: bool) -> u64 {
        if !multiple && number != self.floor + 1 {
            return u64::from(number > self.floor && self.early.insert(number));
        }
        let mut new = number.saturating_sub(self.floor);
        self.floor = self.floor.max(number);
        // Those up to here were settled before, and those right behind it are not out of turn any more.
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
    fn one_that_was_settled_out_of_turn_leaves_nothing_behind() {
        let mut confirming = Confirming::default();
        let counts = [2, 3, 5, 1, 5, 4].map(|number| confirming.settle(number, false));
        assert_eq!(counts, [1, 1, 1, 1, 0, 1]);
        assert_eq!((confirming.floor, confirming.early.len()), (5, 0));
        (6..1000).for_each(|number| assert_eq!(confirming.settle(number, false), 1));
        assert_eq!((confirming.floor, confirming.early.len()), (999, 0));
    }

    /// Whatever comes in which order, each counts once, and what is kept are the gaps' other sides.
    #[test]
    fn any_order_counts_each_once() {
        let mut confirming = Confirming::default();
        let mut settled = BTreeSet::new();
        // 1 to 100 in an order that jumps, every tenth with all before it.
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
