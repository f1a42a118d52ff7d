//! Numbers a session's commands and reports their progress.

use understudy_protocol::ChannelId;
use understudy_record::{OutcomeKind, QueueId};

use crate::bounds::{MAX_OUTCOMES, MAX_SESSION_OUTCOMES};
use crate::command::{Command, ConnectionId, is_reply_queue};
use crate::effect::{Outputs, SessionEffect};
use crate::error::{self, Failure, method_id, not_allowed};
use crate::primary::Primary;
use crate::primary::connections::connection::Connection;
use crate::primary::connections::origin::{Caller, Origin};
use crate::primary::connections::rules::ClientRules;
use crate::session_request::{ChannelRequest, SessionRequest};
use crate::wire_format::session::session_request;

/// Far more than a session can reach, and far from overflowing.
pub(super) const MAX_NUMBER: u64 = 1 << 62;

/// The channel allowance of a session from an earlier primary, until it has resumed.
pub(super) const UNKNOWN_CHANNELS: usize = usize::MAX;

const NOT_ATTACHED: &str = "the connection has no session: send session.attach first";
const NOT_STARTED: &str = "a command before session.start";

impl Primary {
    pub(crate) fn handle(&mut self, origin: Origin, command: Command, out: &mut Outputs) {
        let Some(connection) = self.connections.get(origin.connection).filter(|it| !it.failed) else { return };
        if connection.attachment.is_none()
            && !matches!(command, Command::Session(_))
            && !origin.connection.is_resuming()
        {
            return self.execute(origin, command, out);
        }
        let (caller, method) = (Caller { origin, vhost: connection.vhost }, method_id(&command));
        let sequence = connection.attachment.as_ref().map(|attachment| attachment.sequence);
        if let Err(failure) = self.handle_in_session(caller, sequence, command, out) {
            self.fail(origin, failure.of(method), out);
        }
    }

    /// Tells each session that has sent commands in this step when they will be committed. Its settlements must have been
    /// written. A session whose rejections are not dead-lettered yet is told later.
    pub(crate) fn report_progress(&mut self, out: &mut Outputs) {
        for id in self.sessions.take_active() {
            self.mark_progress(id, out);
            let Some(attachment) = self.connections.attachment_mut(id) else { continue };
            let origin = Origin { connection: id, channel: ChannelId::CONNECTION };
            match self.dead_letters.gate_of(origin, &self.state).zip(attachment.sequence) {
                Some((gate, committed)) => {
                    attachment.is_active = false;
                    self.sessions.notify_after(gate, id, SessionEffect::Done { committed, confirmed: 0 });
                }
                None => self.sessions.note_active(id),
            }
        }
        self.sessions.release(&self.cx, out);
    }

    /// `sequence` is `None` without a session, and `Some(None)` while it is being restored. All failures are hard.
    fn handle_in_session(
        &mut self,
        caller: Caller,
        sequence: Option<Option<u64>>,
        command: Command,
        out: &mut Outputs,
    ) -> Result<(), Failure> {
        let Caller { origin, .. } = caller;
        match (sequence, command) {
            (_, Command::Session(command)) => {
                let request = session_request(command, sequence.flatten().is_some());
                let request = match origin.connection.rules() {
                    ClientRules { uses_receipts: false, .. } => Some(request),
                    ClientRules { bypasses_routing: true, .. } => self.intercept_pull(caller, request, out),
                    _ => self.intercept_link(origin, request, out),
                };
                request.map_or(Ok(()), |request| self.handle_request(caller, sequence, request, out))
            }
            (None, _) => Err(not_allowed(NOT_ATTACHED)),
            // Neither is numbered. A large message has its number at its end.
            (Some(None), command @ Command::ChannelOpen)
            | (Some(Some(_)), command @ (Command::PublishBegin(_) | Command::PublishPart { .. })) => {
                self.execute(origin, command, out);
                Ok(())
            }
            (Some(None), _) => Err(not_allowed(NOT_STARTED)),
            (Some(Some(_)), command)
                if origin.connection.rules().uses_receipts && !origin.connection.rules().bypasses_routing =>
            {
                self.execute_for_link(origin, command, out)
            }
            (Some(Some(last)), command) => {
                self.execute_stamped(origin, command, out);
                self.note_handled(origin.connection, last + 1, out)
            }
        }
    }

    fn handle_request(
        &mut self,
        caller: Caller,
        sequence: Option<Option<u64>>,
        request: SessionRequest,
        out: &mut Outputs,
    ) -> Result<(), Failure> {
        let Caller { origin, .. } = caller;
        match (sequence, request) {
            (_, SessionRequest::Attach(attach)) => self.attach(origin.connection, &attach, out),
            (None, SessionRequest::Channel(ChannelRequest::Taken { up_to }))
                if self.connections.get(origin.connection).is_some_and(Connection::reports_large_deliveries) =>
            {
                self.dequeue_taken(origin, up_to);
                Ok(())
            }
            (None, _) => Err(not_allowed(NOT_ATTACHED)),
            (_, SessionRequest::Abort) => {
                // A gateway that shuts down has reported every no-ack delivery that it passed on, and discards the others.
                self.note_closed_by_client(origin.connection);
                Err(error::connection_forced("the session has ended, because one of its commands was malformed"))
            }
            (_, SessionRequest::Received { number }) => {
                let Some(attachment) = self.connections.attachment_mut(origin.connection) else { return Ok(()) };
                let number =
                    number.checked_sub(attachment.outcome_base).filter(|number| *number <= attachment.announced);
                attachment.received = number.ok_or_else(|| not_allowed("no such outcome has been sent"))?;
                self.trim_outcomes(origin, out);
                Ok(())
            }
            (Some(None), SessionRequest::Start { sequence }) => self.start_session(origin, sequence, out),
            (Some(None), SessionRequest::Restore(restore)) => self.restore(caller, restore, out),
            (Some(None), SessionRequest::Channel(_)) => Err(not_allowed(NOT_STARTED)),
            (_, SessionRequest::Start { .. } | SessionRequest::Restore(_)) => {
                Err(not_allowed("the session has started already"))
            }
            (Some(Some(last)), SessionRequest::Channel(request)) => {
                self.execute_request(caller, request, out);
                // A request without a record can be repeated.
                self.state.take_armed_stamp();
                self.note_handled(origin.connection, last + 1, out)
            }
        }
    }

    fn start_session(&mut self, origin: Origin, sequence: u64, out: &mut Outputs) -> Result<(), Failure> {
        let Some(session) = self.connections.attachment_mut(origin.connection).map(|attachment| attachment.session)
        else {
            return Ok(());
        };
        let stamped = self.state.session_table().get(session).map_or(0, |stored| stored.sequence);
        if !(stamped..MAX_NUMBER).contains(&sequence) {
            return Err(not_allowed(format!("the session has reached command {stamped}, not {sequence}")));
        }
        let channels = self.connections.get(origin.connection).map_or(0, |connection| connection.channels().len());
        let attachment = self
            .connections
            .attachment_mut(origin.connection)
            .filter(|attachment| attachment.channel_allowance == UNKNOWN_CHANNELS);
        attachment.into_iter().for_each(|attachment| attachment.channel_allowance = channels);
        // Claimed no-ack deliveries have arrived, and their `session.taken` may come behind a blocked publish.
        self.dequeue_sent(origin.connection);
        self.passports.set_deliveries(session, None);
        let held = self.sessions.note_present(session, &self.cx);
        let is_left_over = |id: &QueueId| {
            !self.consumers.has_any(*id) && self.state.queue(*id).is_some_and(|queue| is_reply_queue(&queue.spec.name))
        };
        // A link takes from the fragment of another session's reply queue.
        let left_over: Vec<_> = held
            .iter()
            .copied()
            .filter(|id| !origin.connection.rules().reaches_private_queues && is_left_over(id))
            .collect();
        left_over.into_iter().for_each(|id| self.delete_queue(id, out));
        self.lift_holds(held, out);
        let readers = self
            .connections
            .attachment_mut(origin.connection)
            .map(|attachment| std::mem::take(&mut attachment.restored_readers));
        readers.into_iter().flatten().for_each(|reader| self.consumers.start(reader));
        self.note_handled(origin.connection, sequence, out)
    }

    /// Commands whose stamp needs a result, or has a particular place among their records, arm it themselves.
    fn execute_stamped(&mut self, origin: Origin, command: Command, out: &mut Outputs) {
        let applied = || vec![OutcomeKind::Applied { count: 0 }];
        let ends_consumers = matches!(command, Command::BasicCancel { .. } | Command::ChannelClose)
            && self.connections.find_channel(origin).is_some_and(|channel| !channel.consumers.is_empty());
        if matches!(
            command,
            Command::ExchangeDeclare { .. }
                | Command::ExchangeDelete { .. }
                | Command::ExchangeBind { .. }
                | Command::ExchangeUnbind { .. }
                | Command::QueueBind { .. }
                | Command::QueueUnbind { .. }
        ) {
            self.arm_stamp(origin, applied);
        }
        self.execute(origin, command, out);
        // A command without a record can be repeated.
        self.state.take_armed_stamp();
        if ends_consumers {
            // Another client may now take their place as the exclusive consumer, so they must not be restored.
            self.arm_stamp(origin, applied);
            self.state.write_armed_stamp(out);
        }
    }

    pub(super) fn note_handled(&mut self, id: ConnectionId, sequence: u64, out: &mut Outputs) -> Result<(), Failure> {
        let Some(attachment) = self.connections.attachment_mut(id) else { return Ok(()) };
        attachment.has_commands = attachment.sequence.replace(sequence).is_some();
        if !std::mem::replace(&mut attachment.is_active, true) {
            self.sessions.note_active(id);
        }
        if !std::mem::take(&mut attachment.has_outcomes) {
            return Ok(());
        }
        let table = self.state.session_table();
        if table.get(attachment.session).is_some_and(|stored| stored.outcome_weight > MAX_SESSION_OUTCOMES) {
            return Err(error::too_many_outcomes());
        }
        let all = (table.outcome_weight() > MAX_OUTCOMES).then(|| table.iter()).into_iter().flatten();
        if let Some((heaviest, _)) = all.max_by_key(|(id, stored)| (stored.outcome_weight, *id)) {
            self.evict_session(heaviest, error::too_many_outcomes(), out);
        }
        self.announce_outcomes(id);
        Ok(())
    }
}
