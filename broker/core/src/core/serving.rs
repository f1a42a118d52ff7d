//! The methods by which a primary serves clients and administrators. On a replica they do nothing.

use std::time::Duration;

use understudy_protocol::{ChannelId, MethodId};
use understudy_record::{Body, Index, Message, QueueId};

use crate::admin_command::{AdminCommand, Refusal, refused};
use crate::command::{Command, ConnectionId, ConnectionInfo};
use crate::core::{Core, Role};
use crate::effect::{AmqpError, CloseOutcome, Outputs, PartLoad};
use crate::error;
use crate::primary::Primary;
use crate::primary::connections::connection::Connection;
use crate::primary::connections::origin::Origin;
use crate::primary::connections::requeue::RequeueReason;
use crate::primary::flows::announcement::Membership;

const NOT_PRIMARY: &str = "this replica is not the primary";

impl Core {
    /// Keeps a no-ack message with parts in its queue until the connection reports with
    /// [`SessionCommand::Taken`](crate::SessionCommand::Taken) that it has sent them, because a part may be unreadable.
    /// In a session, the client makes that report instead.
    pub fn await_large_deliveries(&mut self, id: ConnectionId) {
        self.on_primary(|primary| primary.await_large_deliveries(id));
    }

    /// # Errors
    /// If the virtual host does not exist, the user has no access to it, or a connection limit is reached. The core then does
    /// not know the connection, and the caller closes it.
    pub fn connection_opened(&mut self, id: ConnectionId, info: ConnectionInfo) -> Result<(), AmqpError> {
        let opened = self.on_primary(|primary| Some(primary.connection_opened(id, info)));
        opened.unwrap_or_else(|| Err(error::connection_forced(NOT_PRIMARY).of(MethodId::NONE)))
    }

    /// Ends the connection's session, requeues its unacknowledged messages and deletes its exclusive queues.
    pub fn connection_closed(&mut self, id: ConnectionId, out: &mut Outputs) {
        self.on_primary(|primary| primary.connection_closed(id, primary.reason_at_end(id), out));
    }

    /// The same for a connection that the broker ends for a cause of its own, such as a seal. The requeues do not count against
    /// delivery limits.
    pub fn connection_interrupted(&mut self, id: ConnectionId, out: &mut Outputs) {
        self.on_primary(|primary| primary.connection_closed(id, RequeueReason::Interrupted, out));
    }

    /// The client has sent `connection.close`, and its earlier commands have been handled. Call it before
    /// [`Self::wind_down`]: a session's no-ack deliveries that it has not reported are then requeued instead of dropped.
    pub fn note_closed_by_client(&mut self, id: ConnectionId) {
        self.on_primary(|primary| primary.note_closed_by_client(id));
    }

    /// The connection's socket is gone. Returns whether its session is kept for a resume; otherwise close the connection.
    pub fn detach(&mut self, id: ConnectionId) -> bool {
        self.on_primary(|primary| primary.detach(id))
    }

    /// Whether the connection has attached a session and has not started it yet.
    pub fn is_restoring(&self, id: ConnectionId) -> bool {
        self.primary().is_some_and(|primary| primary.is_restoring(id))
    }

    /// Whether the command concerns a queue that is held for a session. It and the connection's later commands must then wait
    /// until [`Self::lifted_holds`] has changed, and be checked again.
    pub fn must_wait(&self, id: ConnectionId, channel: ChannelId, command: &Command) -> bool {
        self.primary().is_some_and(|primary| primary.must_wait(Origin { connection: id, channel }, command))
    }

    /// Whether this secret belongs to a session of this user in this virtual host.
    pub fn has_session(&self, info: &ConnectionInfo, secret: &[u8]) -> bool {
        self.primary().is_some_and(|primary| primary.has_session(info, secret))
    }

    /// The caller could not serve clients for this long, which therefore does not count against absent sessions. The consumer
    /// timeout is not checked for a second.
    pub fn note_stall(&mut self, stall: Duration) {
        self.on_primary(|primary| primary.note_stall(stall));
    }

    /// Whether a message waits for the commit of an acknowledgement, which should therefore be written at once.
    pub fn is_commit_awaited(&self) -> bool {
        self.primary().is_some_and(Primary::is_commit_awaited)
    }

    /// Grows whenever a hold ends, or another cause of [`Self::must_wait`] may have.
    pub fn lifted_holds(&self) -> u64 {
        self.primary().map_or(0, |primary| primary.sessions().lifts() + primary.continuations())
    }

    /// The number of clients' sessions, and of those that this primary is waiting for.
    pub fn sessions(&self) -> (usize, usize) {
        let table = self.state().session_table();
        let absent =
            self.primary().map(Primary::sessions).filter(|sessions| sessions.absent() > 0).map_or(0, |sessions| {
                sessions.absent().saturating_sub(table.of_links().filter(|id| sessions.has_deadline(*id)).count())
            });
        (table.clients(), absent)
    }

    /// Closes one channel, or deletes one exclusive queue, of a connection that is ending. Returns `false` when only
    /// [`Self::connection_closed`] is left to call, which otherwise does all this in one go.
    pub fn wind_down(&mut self, id: ConnectionId, out: &mut Outputs) -> bool {
        self.on_primary(|primary| primary.wind_down(id, out))
    }

    /// Deliveries to a client pause while it does not read what it was sent.
    pub fn handle_writable(&mut self, id: ConnectionId, writable: bool, _out: &mut Outputs) {
        self.on_primary(|primary| primary.handle_writable(id, writable));
    }

    /// Whether the channel was opened and has not been refused or closed since.
    pub fn has_channel(&self, id: ConnectionId, channel: ChannelId) -> bool {
        self.primary()
            .and_then(|primary| primary.connections().get(id))
            .is_some_and(|it| it.channels().contains_key(&channel))
    }

    /// Memory taken by the connection's waiting replies, in bytes. They may wait for as long as confirms do.
    pub fn waiting_bytes(&self, id: ConnectionId) -> usize {
        self.primary().and_then(|primary| primary.connections().get(id)).map_or(0, Connection::waiting_bytes)
    }

    /// Carries out one command. It is ignored if its connection or channel is not open, since it may have crossed the close.
    pub fn handle(&mut self, id: ConnectionId, channel: ChannelId, command: Command, out: &mut Outputs) {
        self.handle_in_batch(id, channel, command, out);
        self.write_batch(out);
    }

    /// Like [`Self::handle`], but publishes to streams are collected. [`Self::write_batch`] must precede any call that changes the
    /// core, other than this one and [`Self::prepare`].
    pub fn handle_in_batch(&mut self, id: ConnectionId, channel: ChannelId, command: Command, out: &mut Outputs) {
        let (Role::Primary(primary), origin) = (&mut self.role, Origin { connection: id, channel }) else { return };
        primary.write_batch_before(origin, &command, out);
        primary.handle(origin, command, out);
        primary.note_growth_by(id);
    }

    /// Writes what [`Self::handle_in_batch`] has collected.
    pub fn write_batch(&mut self, out: &mut Outputs) {
        if let Role::Primary(primary) = &mut self.role {
            primary.write_batch(out);
        }
    }

    /// Does one slice of a long command. Returns `false` when the rest is short enough for [`Self::handle`], which otherwise
    /// does it all in one go. The connection's other commands must wait until then.
    pub fn prepare(&mut self, id: ConnectionId, channel: ChannelId, command: &Command, out: &mut Outputs) -> bool {
        let (Role::Primary(primary), origin) = (&mut self.role, Origin { connection: id, channel }) else {
            return false;
        };
        primary.write_batch_before(origin, command, out);
        primary.prepare(origin, command, out)
    }

    /// Starts waiting for the commit of everything that a closed channel has caused; channel 0 stands for the whole
    /// connection. Call it after [`Command::ChannelClose`] or [`Self::connection_closed`].
    pub fn await_close(&mut self, connection: ConnectionId, channel: ChannelId) {
        self.on_primary(|primary| primary.await_close(Origin { connection, channel }));
    }

    /// The next close that has an outcome. Call it until it returns `None` at the end of each step.
    pub fn poll_close(&mut self) -> Option<CloseOutcome> {
        self.on_primary(Primary::poll_close)
    }

    /// Ends a step: writes its acknowledgements and delivers messages. If it returns `true`, call it again without waiting.
    pub fn deliver(&mut self, out: &mut Outputs) -> bool {
        self.on_primary(|primary| primary.deliver(out))
    }

    /// Counts the deliveries of this term after which a queue's consumers could take no more, although messages were waiting.
    pub fn limited_deliveries(&self) -> u64 {
        self.primary().map_or(0, Primary::limited_deliveries)
    }

    /// Queues that are over their limit now keep their messages. [`Self::promote`] does this; so does a primary that has
    /// closed all its clients for a reason of its own, before the step ends.
    pub fn keep_excess_messages(&mut self) {
        self.on_primary(Primary::keep_excess_messages);
    }

    /// Carries out one command. Returns whether it wrote records.
    ///
    /// # Errors
    /// If the command is refused. Nothing has changed then.
    pub fn administer(&mut self, command: AdminCommand, out: &mut Outputs) -> Result<bool, Refusal> {
        let before = self.last_index();
        let is_quota: bool = matches!(&command, AdminCommand::SetParameter { parameter, .. } if parameter.is_quota());
        self.on_primary(|primary| Some(primary.administer(command, out))).unwrap_or_else(|| refused(NOT_PRIMARY))?;
        let has_written: bool = self.last_index() > before;
        self.on_primary(if is_quota && has_written { Primary::note_changed_quota } else { Primary::note_growth });
        Ok(has_written)
    }

    /// Does one slice of what [`Self::administer`] has left to do. Returns `false` once its commands have taken their whole effect.
    /// [`Self::deliver`] does this too.
    pub fn continue_administration(&mut self, out: &mut Outputs) -> bool {
        self.on_primary(|primary| primary.continue_revocation(out))
    }

    /// Publishes `membership` on `amq.failover` if it has changed, and keeps it for queues that are bound later.
    pub fn announce(&mut self, membership: Membership, out: &mut Outputs) {
        self.on_primary(|primary| primary.announce(membership, out));
    }

    /// Warnings for the log since the last call. They contain names as clients sent them, unescaped.
    pub fn take_warnings(&mut self) -> Vec<String> {
        self.on_primary(Primary::take_warnings)
    }

    // ---- memory

    /// Evicts messages up to `stored`, which the local log holds, until [`Self::resident_bytes`] is down to `budget` or this
    /// step has done its share. If it returns `true`, call it again.
    ///
    /// A queue's head stays while anything else can be evicted. The next message of a queue with consumers always stays.
    pub fn evict(&mut self, stored: Index, budget: u64) -> bool {
        match &mut self.role {
            Role::Replica(replica) => replica.0.evict(stored, budget, |_| false),
            Role::Primary(primary) => primary.evict(stored, budget),
        }
    }

    /// Answers a [`Load`](crate::Load) with its messages, in any order. Those that have left the queue are ignored. Missing
    /// ones are requested again, at once and then every second, and their readers wait.
    pub fn handle_loaded(&mut self, queue: QueueId, messages: Vec<(Index, Message)>, out: &mut Outputs) {
        self.on_primary(|primary| primary.handle_loaded(queue, messages, out));
    }

    /// Whether the answer to a [`PartLoad`] is still needed. If so, the log must have the part.
    pub fn wants_part(&self, load: PartLoad) -> bool {
        self.primary().is_some_and(|primary| primary.wants_part(load))
    }

    /// No replica could supply the part. A move skips its message, and a dead letter waits for the caller's next attempt.
    pub fn note_unreadable_part(&mut self, load: PartLoad) {
        self.on_primary(|primary| primary.note_unreadable_part(load));
    }

    /// Answers a [`PartLoad`].
    pub fn handle_part_loaded(&mut self, load: PartLoad, body: Body, out: &mut Outputs) {
        self.on_primary(|primary| primary.handle_part_loaded(load, body, out));
    }
}
