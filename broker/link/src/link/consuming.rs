//! Keeps a link's consumer, bindings and acknowledgements at the source up to date.

use std::time::Duration;

use understudy_protocol::FieldTable;
use understudy_protocol::stream::StreamStart;

use super::{End, Link, Pause, peer_of};
use crate::peer::Failure;
use crate::position::{Halt, Stage};
use crate::receipts::{MAX_PREFETCH, Receipts};
use crate::removal::Remover;
use crate::source::{Subscription, upstream_bindings};
use crate::spec::Kind;

/// The bindings at the source are made again after this time, plus [`REBIND_TIME`] for each of them.
pub(super) const REBIND_INTERVAL: Duration = Duration::from_secs(10);
const REBIND_TIME: Duration = Duration::from_millis(100);

const RECREATED: &str = "source: the stream lacks the last message that the shovel read, so it may have been declared again; \
    the shovel reads it from its first message";

impl Link {
    /// Subscribes once the destination is ready, and sends the acknowledgements that are due.
    pub(super) fn tend_source(&mut self) {
        let is_destination_ready = peer_of(&mut self.sides, End::Destination).is_some_and(|peer| peer.is_idle());
        let is_wanted = self.has_demand && self.remover.as_ref().is_none_or(Remover::wants_messages);
        // A consumer stays while the destination is away, because its queue might be deleted without one.
        let may_consume = self.subscription.as_ref().is_some_and(Subscription::is_consuming)
            || is_destination_ready && !self.window.has_copies();
        let consumes = is_wanted && may_consume && self.stop.is_none() && !self.has_taken_all();
        let has_started: bool = self.receipts.as_ref().is_none_or(Receipts::is_running);
        let peer = peer_of(&mut self.sides, End::Source).filter(|peer| has_started && peer.has_channels());
        let Some(peer) = peer else { return };
        let most: u16 = if peer.has_session() { self.prefetch.min(MAX_PREFETCH) } else { self.prefetch };
        let source = &self.spec.source;
        if self.subscription.is_none() && self.stop.is_none() {
            let left: Option<u64> = self.count.left(self.window.confirmed());
            let prefetch = left.map_or(u64::MAX, |left| left.max(1)).min(most.into()) as u16;
            if self.remover.is_some() {
                self.subscription = Some(Subscription::start_without_bindings(peer, source, prefetch));
            } else if is_destination_ready {
                let bindings = upstream_bindings(&self.spec, &self.bindings, &self.places[End::Destination as usize]);
                let arguments: FieldTable = self.position.subscribe(&self.spec, peer.product());
                self.subscription =
                    Some(Subscription::start(peer, source, &bindings, prefetch).with_arguments(arguments));
            }
        }
        let left = if consumes { self.allowance.saturating_sub(self.window.confirmed()) } else { 0 };
        match (self.subscription.as_mut().filter(|_| peer.is_idle()), &self.spec.kind) {
            (Some(subscription), Kind::Fragment) => {
                subscription.set_window(peer, source, left.min(most.into()) as u16);
            }
            (Some(subscription), Kind::Queue) => {
                subscription.set_allowance(peer, source, left, most, self.window.unacknowledged() > 0);
            }
            (Some(subscription), _) => subscription.set_consuming(peer, source, consumes),
            // The acknowledgements wait until the window can be changed first.
            (None, Kind::Fragment) => return,
            (None, _) => {}
        }
        if self.pause == Pause::Frozen {
            return;
        }
        let acks = self.window.take_acks(self.receipts.as_ref().is_some_and(Receipts::needs_ordered_acks));
        for ack in &acks {
            self.position.note_ack(ack);
            peer.acknowledge(ack.tag, ack.multiple);
        }
        if let Some((receipts, tag)) = self.receipts.as_mut().zip(acks.iter().map(|ack| ack.tag).max()) {
            receipts.note_acknowledged(peer, tag);
        }
    }

    /// The time or offset at which the next connection to another broker's stream must start, if the link has read it before.
    pub fn stream_start(&self) -> Option<StreamStart> {
        self.position.start()
    }

    /// The source of the current connection does not follow [`Self::stream_start`]. Call it before that connection is open.
    pub fn note_ignored_start(&mut self) {
        self.position.note_ignored_start();
    }

    /// A stream that returns is then read from its first message. Call it before [`Self::handle_failure`].
    pub fn note_deleted_source(&mut self) {
        self.position.forget_connection(true);
    }

    pub(super) fn await_landmark(&mut self, now: Duration) {
        let is_receiving: bool =
            self.subscription.as_ref().is_some_and(Subscription::is_consuming) && self.may_read(End::Source);
        if let Err(halt) = self.position.check_deadline(now, is_receiving) {
            self.halt_source(now, halt);
        }
    }

    pub(super) fn halt_source(&mut self, now: Duration, halt: Halt) {
        let stage: Stage = match halt {
            Halt::Failed(reason) => return self.fail(now, End::Source, &Failure::new(reason)),
            Halt::Recreated => {
                self.failures[End::Source as usize] = Some(RECREATED.into());
                Stage::Offset
            }
            Halt::Next(stage) => stage,
        };
        self.drop_end(now, End::Source, &Failure::new("the shovel needs another start"), Some(Duration::ZERO));
        self.position.enter(stage);
    }

    pub(super) fn rebind(&mut self, now: Duration) {
        if self.rebind_at.is_none_or(|at| now < at) {
            return;
        }
        let is_wanted = self.remover.is_none() && self.stop.is_none() && self.may_read(End::Source);
        let peer = peer_of(&mut self.sides, End::Source).filter(|peer| is_wanted && peer.is_idle());
        let count = peer.zip(self.subscription.as_ref()).map_or(0, |(peer, it)| it.rebind(peer, &self.spec.source));
        self.rebind_at = Some(now + REBIND_INTERVAL + REBIND_TIME * u32::try_from(count).unwrap_or(u32::MAX));
    }
}
