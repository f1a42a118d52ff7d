//! The end of a link that has its own queue at the source. The queue is unbound, emptied and deleted, in that order, however
//! long either broker is away.

use std::time::Duration;

use understudy_protocol::queue;

use crate::peer::{Peer, Step};
use crate::source::{Bindings, Subscription};
use crate::spec::Source;

/// Between two counts of a queue that is not empty yet.
const COUNT_INTERVAL: Duration = Duration::from_millis(200);

/// What becomes of a link's own queue once it is unbound.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Removal {
    /// Its messages are moved, and it is deleted.
    Drain,
    /// Its messages are moved, and it stays.
    DrainAndKeep,
    /// It is deleted with its messages, whose destination no longer exists.
    Discard,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Bound,
    /// The queue is not counted before this time.
    Moving(Option<Duration>),
    Counting,
    /// Nothing was ready. A count is final only without a consumer, because it leaves out deliveries that are on their way.
    Cancelling,
    Empty,
    Deleting,
    Done,
}

#[derive(Debug)]
pub(crate) struct Remover {
    removal: Removal,
    stage: Stage,
}

impl Remover {
    pub(crate) fn new(removal: Removal) -> Self {
        Self { removal, stage: Stage::Bound }
    }

    pub(crate) fn change(&mut self, removal: Removal) {
        self.removal = removal;
    }

    pub(crate) fn discards(&self) -> bool {
        self.removal == Removal::Discard
    }

    pub(crate) fn wants_messages(&self) -> bool {
        matches!(self.stage, Stage::Bound | Stage::Moving(_)) && !self.discards()
    }

    pub(crate) fn is_done(&self) -> bool {
        self.stage == Stage::Done
    }

    pub(crate) fn poll_timeout(&self) -> Option<Duration> {
        if let Stage::Moving(at) = self.stage { at } else { None }
    }

    pub(crate) fn handle_timeout(&mut self, now: Duration) {
        if let Stage::Moving(at) = &mut self.stage {
            at.take_if(|at| now >= *at);
        }
    }

    /// No step is known to have taken effect.
    pub(crate) fn forget_source(&mut self) {
        if !self.is_done() {
            self.stage = Stage::Bound;
        }
    }

    pub(crate) fn handle_count(&mut self, now: Duration, count: &queue::DeclareOk, is_consuming: bool) {
        self.stage = match (self.stage, count.message_count) {
            (Stage::Counting, 0) if is_consuming => Stage::Cancelling,
            // Another consumer may be this link's earlier connection, whose deliveries have yet to be requeued.
            (Stage::Counting, 0) if count.consumer_count == 0 => Stage::Empty,
            (Stage::Counting, _) => Stage::Moving(Some(now + COUNT_INTERVAL)),
            (stage, _) => stage,
        };
    }

    /// Call it only while the peer is idle. `known` are the bindings that an earlier connection may have made.
    pub(crate) fn advance(
        &mut self,
        peer: &mut Peer,
        subscription: &mut Subscription,
        source: &Source,
        known: impl FnOnce() -> Bindings,
        has_deliveries: bool,
    ) {
        if self.stage == Stage::Bound {
            subscription.unbind(peer, source, known());
            self.stage = Stage::Moving(None);
        }
        self.stage = match (self.stage, self.removal) {
            (Stage::Deleting | Stage::Done, _) | (Stage::Empty, Removal::DrainAndKeep) => Stage::Done,
            (Stage::Empty, _) | (_, Removal::Discard) => {
                subscription.remove(peer, source);
                Stage::Deleting
            }
            (Stage::Moving(None) | Stage::Cancelling, _) if !has_deliveries => {
                let count = queue::Declare { queue: source.queue.name.clone(), passive: true, ..Default::default() };
                peer.push(Step::Call(count.into()));
                Stage::Counting
            }
            (stage, _) => stage,
        };
    }
}

#[cfg(test)]
mod tests {
    use understudy_record::ShortStr;

    use super::*;

    #[test]
    fn a_queue_is_empty_only_without_messages_and_consumers() {
        let later = Stage::Moving(Some(COUNT_INTERVAL));
        // Messages, consumers, whether one is the link's, and the result.
        for (message_count, consumer_count, is_consuming, stage) in
            [(0, 0, false, Stage::Empty), (0, 1, true, Stage::Cancelling), (0, 1, false, later), (1, 0, false, later)]
        {
            let mut remover = Remover { removal: Removal::Drain, stage: Stage::Counting };
            let count = queue::DeclareOk { queue: ShortStr::EMPTY, message_count, consumer_count };
            remover.handle_count(Duration::ZERO, &count, is_consuming);
            assert_eq!(remover.stage, stage, "{count:?}");
        }
    }
}
