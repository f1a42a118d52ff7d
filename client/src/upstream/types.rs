//! What an [`Upstream`](super::Upstream) is given, and what it reports.

use std::time::Duration;

use understudy_protocol::{FieldTable, connection};
use understudy_session::{Fault, SessionEvent};

/// The login and limits of one session. It has no `Debug`, because it contains a password.
#[derive(Clone)]
pub struct UpstreamConfig {
    pub user: String,
    /// A password or a token.
    pub password: String,
    /// Sent with every login. The `capabilities` entry is replaced by what a link needs.
    pub client_properties: FieldTable,
    /// How long the broker keeps the session without a link. Use zero if `resume` is false.
    pub session_timeout: Duration,
    /// How long to try to reach a primary, at first and after each lost link, before failing with 320.
    pub resume_timeout: Duration,
    /// If false, losing the link of an attached session fails the session.
    pub resume: bool,
    /// Bytes of submitted requests above which [`Upstream::is_full`](super::Upstream::is_full) is true.
    pub max_buffered_bytes: usize,
}

/// The result of [`Upstream::poll_event`](super::Upstream::poll_event).
#[derive(Debug)]
pub enum UpstreamEvent {
    /// The broker accepted the user and password. Reported once.
    Authenticated(Box<Offer>),
    /// Another set of the group serves the virtual host, and the login is repeated there. Only for
    /// [`Upstream::routed`](super::Upstream::routed).
    Redirected { set: String },
    /// The virtual host is open and the session exists. Reported once.
    Opened { session: u64 },
    /// The link was lost or abandoned. `Resumed` or `Failed` follows.
    Interrupted { reason: String },
    /// The session has a link again, `pause` after `Interrupted`.
    Resumed { pause: Duration },
    /// The conversation on the channels, `Blocked` and `Unblocked`. Never `Attached`, `LinkLost`, `Closed` or `Failed`.
    Session(SessionEvent),
    /// The answer to [`Upstream::close`](super::Upstream::close). The last event.
    Closed,
    /// The last event.
    Failed(Box<Failure>),
}

/// What the primary offered during the login.
#[derive(Clone, Debug)]
pub struct Offer {
    pub server_properties: FieldTable,
    pub tune: connection::Tune,
}

/// Why a session ended without being asked to.
#[derive(Debug)]
pub struct Failure {
    pub kind: FailureKind,
    /// What to tell the application.
    pub fault: Fault,
    /// Why the resume failed, if `fault` instead repeats the text with which the broker closed the link.
    pub detail: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureKind {
    /// The first login, the virtual host or the new session was refused. The fault has the broker's own code.
    Refused,
    /// The broker ended the session for a connection error. The fault has the broker's own code.
    Error,
    /// The link was lost and resuming is turned off.
    LinkLost,
    /// A resume's login or virtual host was refused.
    AccessRevoked,
    /// The broker no longer has the session, or cannot continue it truthfully.
    SessionLost,
    /// No primary accepted the session within the resume timeout.
    Timeout,
}
