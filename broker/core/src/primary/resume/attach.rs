//! `session.attach`: opens a session, or moves one to a new connection.

use std::time::Duration;

use sha2::{Digest, Sha256};
use understudy_protocol::{ChannelId, MethodId};
use understudy_record::variant::{Variant, is_broken};
use understudy_record::{Record, SessionChange, SessionId, SessionKey, VhostId};

use crate::bounds::{MAX_SESSION_TIMEOUT, MAX_SESSIONS, SESSIONS_SINCE};
use crate::command::{Account, Attach, ConnectionId, ConnectionInfo};
use crate::effect::{EffectKind, Outputs, SessionEffect};
use crate::error::{self, Failure, not_allowed};
use crate::primary::Primary;
use crate::primary::resume::commands::UNKNOWN_CHANNELS;
use crate::primary::session::admission::check_connection_limits;
use crate::primary::session::connection::Connection;
use crate::primary::session::links::Link;
use crate::primary::session::origin::Origin;
use crate::state::sessions::StoredSession;

const SECRET_BYTES: usize = 32;

impl Primary {
    pub(super) fn attach(&mut self, id: ConnectionId, attach: &Attach, out: &mut Outputs) -> Result<(), Failure> {
        let Some(connection) = self.sessions.get(id) else { return Ok(()) };
        let (key, attach) = match id.is_pull() {
            true => self.attach_of_pull(connection.vhost, attach)?,
            false => (key_of(&connection.info, connection.vhost, &attach.secret), attach.clone()),
        };
        self.check_attach(connection, &attach)?;
        let Attach { generation, timeout_ms, received, .. } = attach;
        let (session, change) = match self.find_session(&connection.info, &key) {
            Some((_, stored)) if generation <= stored.generation && !is_broken(Variant::NoGeneration) => {
                return Err(not_allowed("the session has been attached by a later attempt"));
            }
            Some((session, stored)) if (stored.received..=stored.outcome_count()).contains(&received) => {
                (session, SessionChange::Attach { session, generation })
            }
            None if !attach.resume
                && received == 0
                && !id.is_resuming()
                && self.state.session_table().find(&key).is_none() =>
            {
                if !id.is_pull() {
                    self.check_session_limits(id, connection)?;
                }
                (SessionId(self.state.last_index().next()), SessionChange::Open { key, timeout_ms, generation })
            }
            _ => {
                self.refuse_resume(id, out);
                return Ok(());
            }
        };
        let earlier = self.links.connection_of(session);
        let channel_allowance = match (&change, earlier.and_then(|earlier| self.sessions.link_mut(earlier))) {
            (SessionChange::Open { .. }, _) => 0,
            (_, earlier) => earlier.map_or(UNKNOWN_CHANNELS, |link| link.channel_allowance),
        };
        let attached_at = self.state.write(Record::Session(change), out);
        self.hold_queues(session);
        if let Some(earlier) = earlier {
            self.supersede(earlier, id, out);
        }
        self.links.note_attached(session, id, attached_at, &self.cx);
        self.own_exclusive_queues(session, id);
        let Some((stored, connection)) = self.state.session_table().get(session).zip(self.sessions.get_mut(id)) else {
            return Ok(());
        };
        let announced = if is_broken(Variant::NoOutcomes) { stored.outcome_count() } else { received };
        // A link uses its destination's answer as the generation of its session at the source.
        let (sequence, gate) = (if id.is_pull() { attached_at.0 } else { stored.sequence }, attached_at);
        connection.link = Some(Box::new(Link {
            session,
            sequence: None,
            received,
            announced,
            gate,
            claims: 0,
            has_outcomes: false,
            is_active: false,
            marker_due: Duration::ZERO,
            has_commands: false,
            has_unstamped_publish: false,
            channel_allowance,
            next_receipt: None,
            has_receipts: false,
        }));
        self.announce_outcomes(id);
        self.links.notify_after(self.state.last_index(), id, SessionEffect::Attached { session, sequence });
        Ok(())
    }

    pub(crate) fn has_session(&self, info: &ConnectionInfo, secret: &[u8]) -> bool {
        let vhost = self.state.vhosts().named(&info.vhost);
        vhost.is_some_and(|vhost| self.find_session(info, &key_of(info, vhost.id, secret)).is_some())
    }

    fn find_session(&self, info: &ConnectionInfo, key: &SessionKey) -> Option<(SessionId, &StoredSession)> {
        self.state.session_table().find(key).filter(|(_, session)| !self.is_revoked(info, session))
    }

    fn check_session_limits(&self, id: ConnectionId, connection: &Connection) -> Result<(), Failure> {
        let others = || self.sessions.iter().filter(|(other, _)| *other != id).map(|(_, other)| other);
        check_connection_limits(&connection.info, connection.vhost, others, &self.state)?;
        match self.state.session_table().clients() < MAX_SESSIONS {
            true => Ok(()),
            false => Err(not_allowed(format!("the limit of {MAX_SESSIONS} sessions is reached"))),
        }
    }

    fn check_attach(&self, connection: &Connection, attach: &Attach) -> Result<(), Failure> {
        if self.cx.cluster_version < SESSIONS_SINCE {
            return Err(error::not_implemented(format!(
                "sessions need cluster version {SESSIONS_SINCE}; upgrade all replicas first"
            )));
        }
        if connection.link.is_some() || !connection.channels().is_empty() {
            return Err(not_allowed("session.attach must be the first method after connection.open"));
        }
        if attach.secret.len() != SECRET_BYTES {
            return Err(not_allowed(format!("a session's secret has {SECRET_BYTES} bytes")));
        }
        if u128::from(attach.timeout_ms) > MAX_SESSION_TIMEOUT.as_millis() {
            return Err(not_allowed(format!("a session's timeout is {} s at most", MAX_SESSION_TIMEOUT.as_secs())));
        }
        Ok(())
    }

    /// The refusal is final for the client, and a deposed primary does not know newer sessions. So it waits for a commit.
    fn refuse_resume(&mut self, id: ConnectionId, out: &mut Outputs) {
        self.sessions.get_mut(id).into_iter().for_each(|connection| connection.failed = true);
        let gate = self.state.write(Record::Session(SessionChange::Barrier), out);
        let failure = not_allowed(
            "the session has ended: it was closed, it was not resumed in time, or messages that it depends on were lost",
        );
        self.closes.force_after(gate, vec![id], failure);
    }

    /// Removes the session's earlier connection. What it had been given is ready again, and held for the session's claims.
    fn supersede(&mut self, earlier: ConnectionId, id: ConnectionId, out: &mut Outputs) {
        self.withdraw_channels(earlier, out);
        self.dead_letters.transfer_rejections(earlier, id);
        self.sessions.remove(earlier);
        let error = error::connection_forced("the session continues on another connection").of(MethodId::NONE);
        Origin { connection: earlier, channel: ChannelId::CONNECTION }.emit(EffectKind::CloseConnection { error }, out);
    }
}

/// Another user or virtual host gets another key from the same secret, and so finds no session.
fn key_of(info: &ConnectionInfo, vhost: VhostId, secret: &[u8]) -> SessionKey {
    let hash = Sha256::new()
        .chain_update(secret)
        .chain_update(vhost.0.0.to_be_bytes())
        .chain_update([u8::from(info.account == Account::Elsewhere)])
        .chain_update(&info.user);
    SessionKey(hash.finalize().into())
}
