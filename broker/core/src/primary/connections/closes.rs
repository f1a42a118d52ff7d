//! Closes that wait for a commit.
//!
//! Acknowledgements, rejections and unconfirmed publishes have no reply of their own, so clients take `close-ok` to mean that
//! these took effect. It therefore waits until they are committed, although the channel's state is freed at once.

use std::collections::VecDeque;
use std::time::Duration;

use understudy_protocol::{ChannelId, MethodId};
use understudy_record::Index;
use understudy_record::variant::{Variant, is_broken};

use crate::bounds::CLOSE_TIMEOUT;
use crate::command::ConnectionId;
use crate::context::Context;
use crate::effect::{AmqpError, CloseOutcome, EffectKind, Outputs};
use crate::error::Failure;
use crate::primary::connections::origin::Origin;

/// At most one entry for each channel and connection. The two queues are ordered by deadline.
#[derive(Debug, Default)]
pub(crate) struct Closes {
    /// Their rejected messages are not dead-lettered yet, so the index to wait for is not known.
    awaiting_dead_letters: VecDeque<Close>,
    awaiting_commit: VecDeque<(Index, Close)>,
    /// Connections that the broker closes once the cause, such as the deletion of their user, is committed. In log order.
    forced: VecDeque<(Index, Vec<ConnectionId>, AmqpError)>,
}

#[derive(Clone, Copy, Debug)]
struct Close {
    origin: Origin,
    deadline: Duration,
}

impl Closes {
    /// `gate` is `None` while the client's rejected messages are not dead-lettered.
    pub(crate) fn add(&mut self, origin: Origin, gate: Option<Index>, now: Duration) {
        let gate = if is_broken(Variant::CloseOkAtOnce) { Some(Index(0)) } else { gate };
        self.insert(Close { origin, deadline: now + CLOSE_TIMEOUT }, gate);
    }

    /// Asks again for the gates that were not known.
    pub(crate) fn resume(&mut self, gate_of: impl Fn(Origin) -> Option<Index>) {
        for close in std::mem::take(&mut self.awaiting_dead_letters) {
            self.insert(close, gate_of(close.origin));
        }
    }

    pub(crate) fn poll(&mut self, cx: &Context) -> Option<CloseOutcome> {
        if let Some((_, Close { origin, .. })) = self.awaiting_commit.pop_front_if(|(gate, _)| *gate <= cx.committed) {
            return Some(CloseOutcome::Committed(origin.connection, origin.channel));
        }
        let now = cx.time.steady;
        let overdue = self.awaiting_commit.pop_front_if(|(_, close)| close.deadline <= now).map(|(_, close)| close);
        let overdue = overdue.or_else(|| self.awaiting_dead_letters.pop_front_if(|close| close.deadline <= now))?;
        Some(CloseOutcome::TimedOut(overdue.origin.connection))
    }

    pub(crate) fn force_after(&mut self, gate: Index, connections: Vec<ConnectionId>, failure: Failure) {
        self.forced.push_back((gate, connections, failure.of(MethodId::NONE)));
    }

    pub(crate) fn emit_forced(&mut self, committed: Index, out: &mut Outputs) {
        while let Some((_, connections, error)) = self.forced.pop_front_if(|(gate, ..)| *gate <= committed) {
            for connection in connections {
                Origin { connection, channel: ChannelId(0) }
                    .emit(EffectKind::CloseConnection { error: error.clone() }, out);
            }
        }
    }

    fn insert(&mut self, close: Close, gate: Option<Index>) {
        let Some(gate) = gate else { return self.awaiting_dead_letters.push_back(close) };
        let place = self.awaiting_commit.partition_point(|(_, other)| other.deadline <= close.deadline);
        self.awaiting_commit.insert(place, (gate, close));
    }
}
