//! The two sessions of a link between fragments, which move each message once.
//!
//! At the source, the session keeps the messages in transit from other consumers while the link is away. At the destination, it
//! logs a *receipt* with each pulled message. A link that starts reads the receipts and claims those deliveries at the source,
//! which removes them. The link needs no memory, so either primary may fail. These sessions have no other stamps or outcomes.

use bytes::Bytes;
use sha2::{Digest, Sha256};
use understudy_protocol::pull::PullSession;
use understudy_record::variant::{Variant, is_broken};
use understudy_record::{Index, QueueId, SessionId, SessionKey, VhostId};

use crate::command::{Attach, Restore};
use crate::effect::Outputs;
use crate::error::{Failure, not_allowed};
use crate::primary::Primary;
use crate::primary::connections::origin::Caller;
use crate::session_request::SessionRequest;
use crate::state::pull_key::PullKey;

/// Fewer obsolete receipts than this are dropped with the next one, instead of by a record of their own.
pub(super) const RECEIPTS_PER_RECORD: u64 = 64;

impl Primary {
    /// The fragments whose link has lost its connection or its primary. Messages wait at the source until a link starts again.
    pub(crate) fn interrupted_pulls(&self) -> Vec<QueueId> {
        let absent = self.state.session_table().pulls().filter(|(session, _)| self.sessions.has_deadline(*session));
        absent.filter(|(_, key)| key.is_destination).map(|(_, key)| key.queue).collect()
    }

    pub(crate) fn has_pull_receipts(&self) -> bool {
        self.state.session_table().pulls().any(|(_, key)| key.is_destination)
    }

    /// Whether the session belongs to a link whose fragment has been deleted. No link will resume it.
    pub(super) fn is_obsolete_pull(&self, session: SessionId) -> bool {
        let key = self.state.session_table().get(session).and_then(|stored| PullKey::of(&stored.key));
        key.is_some_and(|key| self.state.queue(key.queue).is_none())
    }

    /// Returns the key of the session that a link names, and its request in the terms of an ordinary session.
    pub(super) fn attach_of_pull(&self, vhost: VhostId, attach: &Attach) -> Result<(SessionKey, Attach), Failure> {
        let name = PullSession::decode(&attach.secret).ok_or_else(|| not_allowed("the session's name is malformed"))?;
        let queue =
            self.state.queue_named(vhost, &name.queue).ok_or_else(|| not_allowed("the fragment does not exist"))?.id;
        let key = PullKey { is_destination: name.is_destination, queue }.with_peer(&Sha256::digest(&name.peer).into());
        Ok((key, self.attach_by_key(key, name.is_destination, attach)))
    }

    pub(super) fn attach_by_key(&self, key: SessionKey, is_destination: bool, attach: &Attach) -> Attach {
        let stored = self.state.session_table().find(&key).map(|(_, stored)| stored);
        // A link needs no memory, so any attempt may take over. The order of the attaches here decides at the source too.
        let generation = match is_destination {
            true => stored.map_or(1, |stored| stored.generation.saturating_add(1)),
            false => attach.generation,
        };
        let (secret, received) = (Bytes::copy_from_slice(&key.0), stored.map_or(0, |stored| stored.received));
        Attach { secret, generation, timeout_ms: attach.timeout_ms, received, resume: false }
    }

    /// Handles the commands that have another meaning on a pull connection. Returns any other, or one that is left to do.
    pub(super) fn intercept_pull(
        &mut self,
        Caller { origin, .. }: Caller,
        mut request: SessionRequest,
        out: &mut Outputs,
    ) -> Option<SessionRequest> {
        let Some(attachment) = self.connections.attachment_mut(origin.connection) else { return Some(request) };
        let stored = self.state.session_table().get(attachment.session)?;
        let key = PullKey::of(&stored.key)?;
        match &mut request {
            SessionRequest::Restore(Restore::Claims { claims, .. }) if key.is_destination => {
                attachment.next_receipt = claims.first().map(|claim| claim.delivery);
                if let Some(early) = attachment.next_receipt.take_if(|_| is_broken(Variant::ReceiptBeforeMessage)) {
                    self.state.arm_stamp(attachment.receipt_stamp(early));
                    self.state.write_armed_stamp(out);
                }
                None
            }
            SessionRequest::Restore(Restore::Claims { claims, .. }) => {
                // A new session has delivered nothing, and a log that was rolled back reuses the indexes after its end.
                let last = match stored.queues.contains(&key.queue) {
                    false => Index(0),
                    true if self.fragments.has_given(key.queue) => self.state.last_index(),
                    true => self.inherited_up_to,
                };
                for claim in claims {
                    claim.delivery.queue = if claim.delivery.index <= last { key.queue } else { QueueId(Index(0)) };
                }
                Some(request)
            }
            SessionRequest::Received { number } => {
                attachment.received = attachment.received.saturating_add(*number).min(attachment.announced);
                // Receipts from before the attach must not outlive the first delivery, which may come from a new session.
                let is_due = attachment.received >= stored.received + RECEIPTS_PER_RECORD || !attachment.has_receipts;
                if is_due && attachment.received > stored.received {
                    self.state.arm_stamp(attachment.pull_stamp(Vec::new()));
                    self.state.write_armed_stamp(out);
                }
                None
            }
            _ => Some(request),
        }
    }
}
