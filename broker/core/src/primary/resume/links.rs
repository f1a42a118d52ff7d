//! The two sessions of a shovel or a federation link. They work like those [between fragments](super::pulls), except that:
//!
//! - Their keys depend on the user, because any client can open them.
//! - The source numbers only acknowledgements. The destination numbers only its receipts, so that number is the link's count.
//! - The destination routes each message, and logs a receipt for every one that it confirms.

use understudy_protocol::pull::PullSession;
use understudy_protocol::stream::offset_of_index;
use understudy_record::{Index, QueueId, SessionKey, Stamp};

use crate::bounds::MAX_SESSIONS;
use crate::command::{Attach, Command, Restore};
use crate::effect::Outputs;
use crate::error::{Failure, not_allowed, not_implemented};
use crate::primary::Primary;
use crate::primary::connections::connection::Connection;
use crate::primary::connections::origin::Origin;
use crate::primary::resume::pulls::RECEIPTS_PER_RECORD;
use crate::primary::sessions::keys::native_key;
use crate::session_request::SessionRequest;
use crate::state::link_key::LinkEnd;

impl Primary {
    /// Like [`Self::attach_of_pull`]. After reply code 540, a link continues without sessions.
    pub(super) fn attach_of_link(
        &self,
        connection: &Connection,
        attach: &Attach,
    ) -> Result<(SessionKey, Attach), Failure> {
        let name = PullSession::decode(&attach.secret).ok_or_else(|| not_allowed("the session's name is malformed"))?;
        let end: LinkEnd = if name.is_destination { LinkEnd::Destination } else { LinkEnd::Source };
        let key: SessionKey = end.key(native_key(&connection.info, connection.vhost, &attach.secret));
        let table = self.state.session_table();
        if self.state.vhost(connection.vhost).is_spread() {
            return Err(not_implemented("a link has no session in a spread virtual host"));
        }
        if table.len() - table.clients() >= MAX_SESSIONS && table.find(&key).is_none() {
            return Err(not_implemented(format!("the limit of {MAX_SESSIONS} sessions of links is reached")));
        }
        Ok((key, self.attach_by_key(key, name.is_destination, attach)))
    }

    /// Handles the requests that have another meaning in a link's session. Returns any other, or one that is left to do.
    pub(super) fn intercept_link(
        &mut self,
        origin: Origin,
        mut request: SessionRequest,
        out: &mut Outputs,
    ) -> Option<SessionRequest> {
        let Some(attachment) = self.connections.attachment_mut(origin.connection) else { return Some(request) };
        let stored = self.state.session_table().get(attachment.session)?;
        match (stored.link_end()?, &mut request) {
            (LinkEnd::Destination, SessionRequest::Start { sequence }) => *sequence = stored.sequence.max(*sequence),
            (LinkEnd::Destination, SessionRequest::Restore(Restore::Claims { claims, .. })) => {
                attachment.next_receipt = claims.first().map(|claim| claim.delivery);
                return None;
            }
            (LinkEnd::Source, SessionRequest::Restore(Restore::Claims { claims, .. })) => {
                // A log that was rolled back reuses the indexes after its end. A link subscribes only once its earlier
                // receipts are gone.
                let has_subscribed: bool = self.sessions.has_subscribed(attachment.session);
                let last: Index = if has_subscribed { self.state.last_index() } else { self.inherited_up_to };
                for delivery in claims.iter_mut().map(|claim| &mut claim.delivery) {
                    let queue = stored.queues.first().copied().filter(|_| delivery.index <= last);
                    delivery.queue = queue.unwrap_or(QueueId(Index(0)));
                }
            }
            (_, SessionRequest::Received { number }) => {
                attachment.received = attachment.received.saturating_add(*number).min(attachment.announced);
                // A stream's obsolete receipt would make the next link skip that message, if an offset without a generation is reset.
                let ends_stream: bool = attachment.received == attachment.announced
                    && stored.outcomes.back().is_some_and(|last| offset_of_index(Index(last.sequence)).is_some());
                let is_urgent: bool = ends_stream || !attachment.has_receipts;
                if attachment.received >= stored.received + if is_urgent { 1 } else { RECEIPTS_PER_RECORD } {
                    let sequence: u64 = attachment.sequence.unwrap_or(stored.sequence);
                    self.state.arm_stamp(Stamp { sequence, ..attachment.pull_stamp(Vec::new()) });
                    self.state.write_armed_stamp(out);
                    // The link waits for a reply before it subscribes.
                    attachment.gate = self.state.last_index();
                }
                return None;
            }
            _ => {}
        }
        Some(request)
    }

    pub(super) fn execute_for_link(
        &mut self,
        origin: Origin,
        command: Command,
        out: &mut Outputs,
    ) -> Result<(), Failure> {
        let is_ack: bool = matches!(command, Command::BasicAck { .. });
        let subscribes: bool = matches!(command, Command::BasicConsume { .. });
        self.execute(origin, command, out);
        self.state.take_armed_stamp();
        let Some(attachment) = self.connections.attachment_mut(origin.connection) else { return Ok(()) };
        attachment.next_receipt = None;
        if subscribes {
            self.sessions.note_subscribed(attachment.session);
        }
        let sequence: u64 = attachment.sequence.unwrap_or(0) + u64::from(is_ack);
        self.note_handled(origin.connection, sequence, out)
    }

    /// Logs the receipt of a link's publish with the next record. Returns whether the link has announced one.
    pub(in crate::primary) fn arm_receipt(&mut self, origin: Origin) -> bool {
        let stamp = self.connections.attachment_mut(origin.connection).and_then(|it| it.take_link_receipt());
        stamp.map(|stamp| self.state.arm_stamp(stamp)).is_some()
    }
}
