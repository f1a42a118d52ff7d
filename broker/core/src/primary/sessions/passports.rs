//! What a primary must know of a session, beside its entry in the log, to send it to another set. It learns that when the session
//! attaches or arrives. None of it is replicated.

use std::collections::VecDeque;
use std::time::Duration;

use hashbrown::HashMap;
use understudy_record::{Index, QueueId, SessionId, VhostId};

use crate::bounds::{MAX_SESSION_TIMEOUT, MAX_SESSIONS};
use crate::command::ConnectionId;
use crate::primary::sessions::keys::{PortableKey, Provenance};

#[derive(Debug)]
pub(crate) struct Passport {
    pub(crate) vhost: VhostId,
    pub(crate) key: PortableKey,
    pub(crate) provenance: Provenance,
    /// The messages that it may claim. `None` while its channels have them, or if an earlier primary delivered them.
    pub(crate) deliveries: Option<Vec<(QueueId, Index)>>,
    /// The connection that a pause has closed. Its rejected messages may not be dead-lettered yet.
    pub(crate) paused_connection: Option<ConnectionId>,
}

#[derive(Debug, Default)]
pub(crate) struct Passports {
    /// Only sessions whose clients can follow a move have one.
    by_session: HashMap<SessionId, Passport>,
    /// Sessions that have left this set, and when each is forgotten. They may still log in, to be redirected.
    departed: HashMap<PortableKey, Duration>,
    /// The same, oldest first. At most [`MAX_SESSIONS`].
    departures: VecDeque<(PortableKey, Duration)>,
}

impl Passport {
    pub(crate) fn new(vhost: VhostId, key: PortableKey, provenance: Provenance) -> Self {
        Self { vhost, key, provenance, deliveries: None, paused_connection: None }
    }
}

impl Passports {
    pub(crate) fn get(&self, session: SessionId) -> Option<&Passport> {
        self.by_session.get(&session)
    }

    pub(crate) fn get_mut(&mut self, session: SessionId) -> Option<&mut Passport> {
        self.by_session.get_mut(&session)
    }

    /// A session keeps the passport that it has.
    pub(crate) fn issue(&mut self, session: SessionId, passport: Passport) {
        self.by_session.entry(session).or_insert(passport);
    }

    pub(crate) fn set_deliveries(&mut self, session: SessionId, deliveries: Option<Vec<(QueueId, Index)>>) {
        if let Some(passport) = self.get_mut(session) {
            passport.deliveries = deliveries;
        }
    }

    pub(crate) fn forget(&mut self, session: SessionId) {
        self.by_session.remove(&session);
    }

    pub(crate) fn note_departed(&mut self, session: SessionId, now: Duration) {
        let Some(key) = self.get(session).map(|passport| passport.key) else { return };
        while let Some(&(oldest, until)) = self.departures.front()
            && (until <= now || self.departures.len() >= MAX_SESSIONS)
        {
            self.departures.pop_front();
            if self.departed.get(&oldest) == Some(&until) {
                self.departed.remove(&oldest);
            }
        }
        self.departed.insert(key, now + MAX_SESSION_TIMEOUT);
        self.departures.push_back((key, now + MAX_SESSION_TIMEOUT));
    }

    pub(crate) fn has_departed(&self, key: PortableKey, now: Duration) -> bool {
        self.departed.get(&key).is_some_and(|until| now < *until)
    }
}
