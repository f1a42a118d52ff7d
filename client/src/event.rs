//! Notifications about a connection as a whole.

use std::sync::Arc;

use tokio::sync::broadcast::{self, error::RecvError};

use crate::error::Error;
use crate::message::Returned;

/// Events kept for a slow reader. A failover causes a few; only returned messages and renamed queues come in numbers.
pub(crate) const MAX_UNREAD_EVENTS: usize = 256;

/// A failure of the connection, passed to the [failure listener](crate::ConnectionBuilder::on_failure).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Failure {
    /// The cause.
    pub error: Error,
    /// Whether the library is trying to recover. If `false`, the connection has ended.
    pub recovering: bool,
}

/// Something that happened to a connection. See [`Connection::events`](crate::Connection::events).
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Event {
    /// The connection failed. The failure listener gets the same value.
    Failure(Failure),
    /// The session was resumed, or replaced and set up again.
    Recovered,
    /// The broker has stopped reading publishes from this connection.
    Blocked {
        /// The broker's explanation, such as a memory alarm.
        reason: String,
    },
    /// The broker accepts publishes again.
    Unblocked,
    /// A mandatory or immediate message was returned, and no [`Confirm`](crate::Confirm) was waiting to report it.
    Returned(Arc<Returned>),
    /// An automatic failover recreated a server-named queue. This connection's calls accept either name; other
    /// connections need the new one.
    QueueRenamed {
        /// The name before the failover.
        old: String,
        /// The name that the broker has chosen now.
        new: String,
    },
    /// An automatic failover could not recreate an exchange, queue or binding, and continued without it.
    NotRecreated(Error),
    /// This many events were dropped, because more than 256 were unread.
    Lagged(u64),
}

/// A subscription to a connection's events. It does not keep the connection open.
#[derive(Debug)]
pub struct Events(broadcast::Receiver<Event>);

impl Events {
    pub(crate) fn new(receiver: broadcast::Receiver<Event>) -> Self {
        Self(receiver)
    }

    /// The next event, or `None` after the connection has ended. Cancel-safe.
    pub async fn recv(&mut self) -> Option<Event> {
        match self.0.recv().await {
            Ok(event) => Some(event),
            Err(RecvError::Lagged(count)) => Some(Event::Lagged(count)),
            Err(RecvError::Closed) => None,
        }
    }
}
