//! Decides when a client's `channel.close` or `connection.close` may be answered.
//!
//! Acknowledgements, rejections and unconfirmed publishes have no reply of their own, so clients take `close-ok` to mean that
//! these took effect. It therefore waits until they are committed. The channel's or connection's state is freed at once, in
//! `client`; the caller sends the answer.

use std::collections::VecDeque;
use std::time::Duration;

use understudy_record::Index;
use understudy_record::variant::{Variant, is_broken};

use crate::CLOSE_TIMEOUT;
use crate::client::Origin;
use crate::command::{ChannelId, ConnectionId};
use crate::core::Core;

/// The result of [`Core::await_close`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CloseOutcome {
    /// Everything the client sent before the close is committed: send `close-ok`.
    Committed(ConnectionId, ChannelId),
    /// It was not committed within [`CLOSE_TIMEOUT`]: end the connection without `close-ok`.
    TimedOut(ConnectionId),
}

/// Unanswered closes, at most one for each channel and connection. Both lists are ordered by deadline.
#[derive(Debug, Default)]
pub(crate) struct Closes {
    /// Their rejected messages are not dead-lettered yet, so the index to wait for is not known.
    awaiting_dead_letters: VecDeque<Close>,
    awaiting_commit: VecDeque<(Index, Close)>,
}

#[derive(Clone, Copy, Debug)]
struct Close {
    origin: Origin,
    deadline: Duration,
}

impl Closes {
    fn await_commit(&mut self, gate: Index, close: Close) {
        let place = self.awaiting_commit.partition_point(|(_, other)| other.deadline <= close.deadline);
        self.awaiting_commit.insert(place, (gate, close));
    }
}

impl Core {
    /// Starts waiting for the commit of everything that a closed channel has caused; channel 0 stands for the whole
    /// connection. Call it after [`crate::Command::ChannelClose`] or [`Self::connection_closed`]. [`Self::poll_close`] returns
    /// the outcome.
    pub fn await_close(&mut self, connection: ConnectionId, channel: ChannelId) {
        let close = Close { origin: Origin { connection, channel }, deadline: self.time.steady + CLOSE_TIMEOUT };
        if is_broken(Variant::CloseOkAtOnce) {
            self.closes.await_commit(Index(0), close);
        } else if self.rejections.are_pending(close.origin) {
            self.closes.awaiting_dead_letters.push_back(close);
        } else {
            self.closes.await_commit(self.state.last_index, close);
        }
    }

    /// The next close that has an outcome. Call it until it returns `None` at the end of each step.
    pub fn poll_close(&mut self) -> Option<CloseOutcome> {
        let Closes { awaiting_dead_letters, awaiting_commit } = &mut self.closes;
        if let Some((_, Close { origin, .. })) = awaiting_commit.pop_front_if(|(gate, _)| *gate <= self.committed) {
            return Some(CloseOutcome::Committed(origin.connection, origin.channel));
        }
        let now = self.time.steady;
        let overdue = awaiting_commit.pop_front_if(|(_, close)| close.deadline <= now).map(|(_, close)| close);
        let overdue = overdue.or_else(|| awaiting_dead_letters.pop_front_if(|close| close.deadline <= now))?;
        Some(CloseOutcome::TimedOut(overdue.origin.connection))
    }

    /// Some channels' rejected messages have all been dead-lettered.
    pub(crate) fn resume_closes(&mut self) {
        for close in std::mem::take(&mut self.closes.awaiting_dead_letters) {
            if self.rejections.are_pending(close.origin) {
                self.closes.awaiting_dead_letters.push_back(close);
            } else {
                self.closes.await_commit(self.state.last_index, close);
            }
        }
    }
}
