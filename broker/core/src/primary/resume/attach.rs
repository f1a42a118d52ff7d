//! `session.attach`: opens a session, or moves one to a new connection.

use std::time::Duration;

use understudy_protocol::{ChannelId, MethodId};
use understudy_record::variant::{Variant, is_broken};
use understudy_record::{Index, Record, SessionChange, SessionId, SessionKey, VhostId};

use crate::bounds::{MAX_SESSION_TIMEOUT, MAX_SESSIONS};
use crate::command::{Attach, ConnectionId, ConnectionInfo};
use crate::effect::{EffectKind, Outputs, REPLACED, SessionEffect};
use crate::error::{self, Failure, not_allowed};
use crate::primary::Primary;
use crate::primary::connections::admission::check_connection_limits;
use crate::primary::connections::attachment::Attachment;
use crate::primary::connections::connection::Connection;
use crate::primary::connections::origin::Origin;
use crate::primary::connections::rules::ClientRules;
use crate::primary::resume::commands::MAX_NUMBER;
use crate::primary::resume::commands::UNKNOWN_CHANNELS;
use crate::primary::sessions::keys::{PortableKey, Provenance, native_key};
use crate::primary::sessions::passports::Passport;
use crate::state::sessions::StoredSession;

const SECRET_BYTES: usize = 32;

/// The part of a link's generation that is a log index.
const INDEX_BITS: u32 = 44;

impl Primary {
    pub(super) fn attach(&mut self, id: ConnectionId, attach: &Attach, out: &mut Outputs) -> Result<(), Failure> {
        let Some(connection) = self.connections.get(id) else { return Ok(()) };
        let named: Option<(SessionKey, Attach)> = match id.rules() {
            ClientRules { uses_receipts: false, .. } => None,
            ClientRules { bypasses_routing: true, .. } => Some(self.attach_of_pull(connection.vhost, attach)?),
            _ => Some(self.attach_of_link(connection, attach)?),
        };
        let attach = named.as_ref().map_or(attach, |(_, attach)| attach);
        self.check_attach(connection, attach)?;
        let (info, vhost) = (&connection.info, connection.vhost);
        let native = Provenance { origin: vhost, outcome_base: 0 };
        let found = match &named {
            Some((key, _)) => self.state.session_table().find(key).map(|(session, stored)| (session, stored, native)),
            None => self.find_session(info, vhost, &attach.secret),
        };
        let provenance = found.map_or(native, |(.., provenance)| provenance);
        let key = named.as_ref().map_or_else(|| native_key(info, provenance.origin, &attach.secret), |(key, _)| *key);
        let passport = id.is_movable().then(|| Passport::new(vhost, PortableKey::of(info, &attach.secret), provenance));
        let Attach { generation, timeout_ms, .. } = *attach;
        // No session has as many outcomes as the fallback.
        let received = attach.received.checked_sub(provenance.outcome_base).unwrap_or(u64::MAX);
        let (session, change) = match found {
            Some((_, stored, _)) if generation <= stored.generation && !is_broken(Variant::NoGeneration) => {
                return Err(not_allowed("the session has been attached by a later attempt"));
            }
            Some((session, stored, _)) if (stored.received..=stored.outcome_count()).contains(&received) => {
                (session, SessionChange::Attach { session, generation })
            }
            None if !attach.resume
                && received == 0
                && !id.is_resuming()
                && self.state.session_table().find(&key).is_none() =>
            {
                if !id.rules().uses_receipts {
                    self.check_session_limits(id, connection)?;
                }
                (SessionId(self.state.last_index().next()), SessionChange::Open { key, timeout_ms, generation })
            }
            _ => {
                self.refuse_resume(id, out);
                return Ok(());
            }
        };
        let earlier = self.sessions.connection_of(session);
        let channel_allowance = match (&change, earlier.and_then(|earlier| self.connections.attachment_mut(earlier))) {
            (SessionChange::Open { .. }, _) => 0,
            (_, earlier) => earlier.map_or(UNKNOWN_CHANNELS, |attachment| attachment.channel_allowance),
        };
        let is_resumed: bool = !matches!(change, SessionChange::Open { .. });
        let deliveries = (!is_resumed).then(Vec::new);
        let attached_at = self.state.write(Record::Session(change), out);
        match passport {
            Some(passport) => self.passports.issue(session, Passport { deliveries, ..passport }),
            None => self.passports.forget(session),
        }
        self.hold_queues(session);
        if let Some(earlier) = earlier {
            let failure = error::connection_forced(REPLACED);
            self.withdraw_connection(session, earlier, failure, out);
        }
        if let Some(earlier) = earlier.or_else(|| self.passports.get_mut(session)?.paused_connection.take()) {
            self.dead_letters.transfer_rejections(earlier, id);
        }
        self.sessions.note_attached(session, id, attached_at, &self.cx);
        self.own_exclusive_queues(session, id);
        let Some((stored, connection)) = self.state.session_table().get(session).zip(self.connections.get_mut(id))
        else {
            return Ok(());
        };
        let announced = if is_broken(Variant::NoOutcomes) { stored.outcome_count() } else { received };
        // A link uses its destination's answer as the generation of its session at the source.
        let placement: u64 = self.state.vhost(vhost).placement.as_ref().map_or(0, |it| it.generation);
        let sequence: u64 = match id.rules() {
            ClientRules { uses_receipts: false, .. } => stored.sequence,
            ClientRules { bypasses_routing: true, .. } => attached_at.0,
            // It must also rise when the virtual host moves to a set with a shorter log.
            _ => (placement.min((MAX_NUMBER >> INDEX_BITS) - 1) << INDEX_BITS) | attached_at.0,
        };
        let gate: Index = attached_at;
        connection.attachment = Some(Box::new(Attachment {
            session,
            is_resumed,
            native_key: key,
            outcome_base: provenance.outcome_base,
            sequence: None,
            received,
            announced,
            gate,
            claims: 0,
            restored_readers: Vec::new(),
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
        self.sessions.notify_after(self.state.last_index(), id, SessionEffect::Attached { session, sequence });
        Ok(())
    }

    /// A session that has left this set counts, so that a changed password does not keep it from its redirect.
    pub(crate) fn has_session(&self, info: &ConnectionInfo, secret: &[u8]) -> bool {
        let Some(vhost) = self.state.vhosts().named(&info.vhost).map(|vhost| vhost.id) else { return false };
        self.find_session(info, vhost, secret).is_some()
            || self.check_role(vhost).is_err()
                && self.passports.has_departed(PortableKey::of(info, secret), self.cx.time.steady)
    }

    fn find_session(
        &self,
        info: &ConnectionInfo,
        vhost: VhostId,
        secret: &[u8],
    ) -> Option<(SessionId, &StoredSession, Provenance)> {
        let table = self.state.session_table();
        let moved = table.find_in(PortableKey::of(info, secret).stored_range(vhost));
        let moved = moved.map(|(session, stored)| (session, stored, Provenance::of_stored(stored.key)));
        let native = table.find(&native_key(info, vhost, secret));
        let native = native.map(|(session, stored)| (session, stored, Provenance { origin: vhost, outcome_base: 0 }));
        moved.into_iter().chain(native).find(|(_, stored, _)| !self.is_revoked(info, stored))
    }

    fn check_session_limits(&self, id: ConnectionId, connection: &Connection) -> Result<(), Failure> {
        let others = || self.connections.iter().filter(|(other, _)| *other != id).map(|(_, other)| other);
        check_connection_limits(&connection.info, connection.vhost, others, &self.state)?;
        match self.state.session_table().clients() < MAX_SESSIONS {
            true => Ok(()),
            false => Err(not_allowed(format!("the limit of {MAX_SESSIONS} sessions is reached"))),
        }
    }

    fn check_attach(&self, connection: &Connection, attach: &Attach) -> Result<(), Failure> {
        if connection.attachment.is_some() || !connection.channels().is_empty() {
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
        self.connections.get_mut(id).into_iter().for_each(|connection| connection.failed = true);
        let gate = self.state.write(Record::Session(SessionChange::Barrier), out);
        let failure = not_allowed(
            "the session has ended: it was closed, it was not resumed in time, or messages that it depends on were lost",
        );
        self.closes.force_after(gate, vec![id], failure);
    }

    /// Removes the session's connection. What it had been given is ready again, and held for the session's claims.
    ///
    /// The close waits for no commit. It must precede the `close-ok` of a channel whose last commands are now ignored.
    pub(super) fn withdraw_connection(
        &mut self,
        session: SessionId,
        id: ConnectionId,
        failure: Failure,
        out: &mut Outputs,
    ) {
        let (had_started, withdrawn) = (self.has_started(id), self.withdraw_channels(id, out));
        if had_started {
            self.passports.set_deliveries(session, Some(withdrawn));
        }
        self.connections.remove(id);
        let error = failure.of(MethodId::NONE);
        Origin { connection: id, channel: ChannelId::CONNECTION }.emit(EffectKind::CloseConnection { error }, out);
    }

    pub(crate) fn is_restoring(&self, id: ConnectionId) -> bool {
        self.connections.get(id).is_some_and(|it| it.attachment.is_some()) && !self.has_started(id)
    }

    /// Whether the connection's session has claimed all its deliveries.
    pub(super) fn has_started(&self, id: ConnectionId) -> bool {
        self.connections
            .get(id)
            .and_then(|it| it.attachment.as_ref())
            .is_some_and(|attachment| attachment.sequence.is_some())
    }
}
