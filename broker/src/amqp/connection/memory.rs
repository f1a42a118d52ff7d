//! Charges a connection to its virtual host in the [`MemoryAccount`](understudy_net::memory::MemoryAccount), and closes it
//! if it asks for too much or keeps memory that others wait for.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use understudy_core::{Command, EffectKind, SessionCommand};
use understudy_net::memory::{Backlog, Direction, Held, NoRoom, Objects, Share, Tenant, Weights};
use understudy_net::read_buffer::ReadBuffer;
use understudy_net::socket::Untaken;
use understudy_node::{OutputMeter, Upload};
use understudy_protocol::discovery::SESSIONS_CAPABILITY;
use understudy_protocol::extension::Extension;
use understudy_protocol::{ChannelId, Event, Method, MethodId, ReplyCode};
use understudy_record::ShortStr;

use super::Connection;
use super::submitted::Submitted;
use crate::amqp::flow_control::Admission;
use crate::amqp::relay_windows::RelayWindow;
use crate::links::FORWARDER_PROPERTY;
use crate::tunnel::SEGMENT_BYTES;

/// Measured as the growth of the primary's resident memory.
const WEIGHTS: Weights = Weights::new(14 << 10, 1000, 1000);
const RELAYED_WEIGHTS: Weights = Weights::new(25 << 10, 1000, 1000);
const TRANSLATED_WEIGHTS: Weights = Weights::new(46 << 10, 3000, 3000);

/// A command takes a place in two growing lists, which for a small message is several times its size on the wire.
const COMMAND_BYTES: usize = (size_of::<Event>() + size_of::<(ChannelId, Command)>()) * 3 / 2;

/// The segments of a proxied client that are being filled and encoded.
const TUNNEL_OUTPUT_BYTES: usize = 3 * SEGMENT_BYTES;

/// Less input or output than this is not charged, so that a small message touches no shared counter.
const MIN_CHARGE_BYTES: usize = 4 << 10;

/// A publisher gets `connection.blocked` after waiting this long for memory. Most turns come much sooner.
const NOTICE_DELAY: Duration = Duration::from_secs(1);

/// More unsent bytes than deliveries can cause. The client is not read above it while its virtual host has no room.
const OVERFULL_BYTES: usize = 6 << 20;

/// The same for the returns, confirms and other replies that have been added since there was no room.
const EXCESS_REPLY_BYTES: usize = 16 << 10;

/// How often a connection without room checks whether the core has taken its commands, which no event announces.
const SUBMITTED_RECHECK: Duration = Duration::from_millis(2);

/// The same for a `basic.get` that waits until other clients have read their output.
const GET_RECHECK: Duration = Duration::from_millis(100);

pub(super) struct Memory {
    input: Share,
    held: Held,
    /// Bytes of commands that have been read, and have not left for the core.
    command_bytes: usize,
    submitted: Submitted,
    waits_since: Option<Instant>,
    relay_window: RelayWindow,
    /// These two are set when the client names its virtual host.
    output: Option<Arc<Meter>>,
    objects: Option<Objects>,
    /// Since when the client has read none of a charged backlog.
    unread: Untaken,
    /// The flag of a translator's or a proxy's [`Excuse`](crate::amqp::excuse::Excuse).
    excuse: Option<Arc<AtomicBool>>,
}

/// What the account allows until the connection's next event.
#[derive(Clone, Copy)]
pub(super) struct Allowance {
    pub(super) may_read: bool,
    pub(super) has_waited_long: bool,
    /// The client must read its output before it may ask for more.
    pub(super) is_overfull: bool,
    /// When to call [`Connection::handle_memory_timeout`].
    pub(super) deadline: Option<Instant>,
}

impl Allowance {
    fn wake_by(&mut self, deadline: Instant) {
        self.deadline = Some(self.deadline.map_or(deadline, |other| other.min(deadline)));
    }
}

struct Meter {
    backlog: Backlog,
    is_forwarder: bool,
    excess_reply_bytes: AtomicUsize,
    /// The charges of an ended connection whose commands have yet to run. The core drops the meter after them.
    remainder: OnceLock<(Share, Option<Objects>)>,
}

impl OutputMeter for Meter {
    fn virtual_host(&self) -> &str {
        self.backlog.tenant().name()
    }

    fn charge(&self, bytes: usize) -> bool {
        // The connection's task charges small batches once they add up.
        if bytes >= MIN_CHARGE_BYTES {
            self.backlog.add(bytes);
        }
        self.backlog.is_full()
    }

    fn note_excess_replies(&self, bytes: usize) {
        self.excess_reply_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    fn has_room(&self) -> bool {
        self.backlog.has_room()
    }

    fn is_link(&self) -> bool {
        self.backlog.is_of_link()
    }

    fn throttles_links(&self, are_throttled: bool) -> bool {
        self.backlog.throttles_links(are_throttled)
    }

    fn is_forwarder(&self) -> bool {
        self.is_forwarder
    }

    fn reports_large_deliveries(&self) -> bool {
        true
    }
}

impl Memory {
    pub(super) fn new(unassigned: Arc<Tenant>) -> Self {
        Self {
            input: Share::new(unassigned, Direction::ToBroker),
            held: Held::default(),
            command_bytes: 0,
            submitted: Submitted::default(),
            waits_since: None,
            relay_window: RelayWindow::default(),
            output: None,
            objects: None,
            unread: Untaken::default(),
            excuse: None,
        }
    }

    /// Ready when a connection that was not allowed to read may do so.
    pub(super) fn poll_turn(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if self.input.admits(context, self.held) { Poll::Ready(()) } else { Poll::Pending }
    }

    /// For a notice while the primary blocks nobody. Without a wait for a turn, its block has ended since the decision.
    pub(super) fn blocked_reason(&self) -> String {
        match self.waits_since {
            Some(_) => format!("{}; publishers take turns", self.input.tenant().describe()),
            None => "the primary was blocking publishers until a moment ago".to_owned(),
        }
    }

    /// `are_all`: no command is left that has been read.
    pub(super) fn note_submitted(&mut self, commands: usize, are_all: bool) {
        self.submitted.add(commands, if are_all { std::mem::take(&mut self.command_bytes) } else { 0 });
    }

    #[inline]
    pub(super) fn note_command(&mut self) {
        self.command_bytes += COMMAND_BYTES;
    }

    pub(super) fn note_written(&mut self) {
        self.unread = Untaken::default();
    }

    #[inline]
    pub(super) fn note_sent(&mut self, channel: ChannelId, effect: &EffectKind) {
        match (effect, &mut self.objects) {
            (EffectKind::BasicConsumeOk { consumer_tag }, Some(it)) => {
                it.name_consumer(channel, consumer_tag.as_bytes())
            }
            (EffectKind::BasicCancel { consumer_tag }, Some(it)) => {
                it.remove_consumer(channel, consumer_tag.as_bytes())
            }
            (EffectKind::CloseChannel { .. }, Some(it)) => it.close_channel(channel),
            _ => {}
        }
    }

    pub(super) fn open_channel(&mut self, channel: ChannelId) -> Result<(), NoRoom> {
        self.close_channel(channel); // a session's channel can fail without a close
        self.objects.as_mut().map_or(Ok(()), |objects| objects.open_channel(channel))
    }

    pub(super) fn close_channel(&mut self, channel: ChannelId) {
        self.objects.iter_mut().for_each(|objects| objects.close_channel(channel));
    }

    /// Refunds everything unless the core has commands left to run, without waiting for the client to hang up.
    pub(super) fn release(&mut self, upload: &Upload) {
        if let Some(meter) = self.output.as_ref().filter(|_| !upload.is_idle()) {
            let (mut share, bytes) =
                (self.input.detach(), self.submitted.unfinished_bytes(upload) + self.command_bytes);
            if !share.try_reserve(bytes) {
                share.try_reserve(0);
                share.charge(bytes);
                self.objects.iter_mut().for_each(|objects| objects.leave_behind(bytes));
            }
            _ = meter.remainder.set((share, self.objects.take()));
        }
        drop((self.input.detach(), self.objects.take(), std::mem::take(&mut self.relay_window)));
        self.output.take().into_iter().for_each(|meter| meter.backlog.set(0));
    }
}

impl Connection {
    pub(in crate::amqp) fn behind_pipe(mut self, excuse: Arc<AtomicBool>) -> Self {
        self.memory.excuse = Some(excuse);
        self
    }

    /// Whether unread output is no reason to close the connection. A link stops reading while its destination is stalled, and a
    /// requeue would duplicate the messages that it has already published.
    pub(super) fn is_excused(&self) -> bool {
        self.is_own_link() && !self.is_pull()
            || self.memory.excuse.as_ref().is_some_and(|excuse| excuse.load(Ordering::Relaxed))
    }

    pub(super) fn join_account(&mut self, virtual_host: &ShortStr) -> Result<(), NoRoom> {
        let tenant = self.amqp.memory.tenant(&virtual_host.to_text());
        let weights = match (&self.memory.excuse, &self.peer.via) {
            (Some(_), _) => TRANSLATED_WEIGHTS,
            (None, Some(_)) => RELAYED_WEIGHTS,
            (None, None) => WEIGHTS,
        };
        let mut objects = Objects::new(tenant.clone(), weights.with_properties(self.protocol.client_properties()));
        objects.set_exempt(self.is_own_link());
        // Only `session.attach` says for certain whether a session is new.
        if !(self.is_resuming() || self.protocol.client_capability(SESSIONS_CAPABILITY)) {
            objects.admit_connection()?;
        }
        let is_link: bool = self.is_own_link();
        let is_forwarder: bool = is_link && self.protocol.client_properties().contains(FORWARDER_PROPERTY);
        if is_forwarder {
            self.flow_control.grant_endless_credit();
        }
        let backlog: Backlog = if is_link { Backlog::of_link(tenant.clone()) } else { Backlog::new(tenant.clone()) };
        let meter = Arc::new(Meter {
            backlog,
            is_forwarder,
            excess_reply_bytes: AtomicUsize::new(0),
            remainder: OnceLock::new(),
        });
        self.outbox.set_meter(meter.clone());
        self.memory.input = Share::new(tenant, Direction::ToBroker);
        (self.memory.output, self.memory.objects) = (Some(meter), Some(objects));
        Ok(())
    }

    /// Charges or refunds what the method creates or removes.
    #[inline]
    pub(super) fn charge_method(&mut self, channel: ChannelId, method: &Method) -> Result<(), NoRoom> {
        let Some(objects) = &mut self.memory.objects else { return Ok(()) };
        match method {
            Method::BasicConsume(it) => objects.add_consumer(channel, it.consumer_tag.as_bytes(), &it.arguments)?,
            Method::BasicCancel(it) => objects.remove_consumer(channel, it.consumer_tag.as_bytes()),
            Method::SessionRestoreConsumer(it) if objects.is_exempt() && Extension::decode(&it.arguments).is_none() => {
                objects.add_consumer(channel, it.consumer_tag.as_bytes(), &it.arguments)?;
            }
            // The core closes the connection if there is no such session.
            Method::SessionAttach(attach) if attach.resume => objects.set_exempt(true),
            Method::SessionAttach(_) => objects.admit_connection()?,
            Method::SessionStart(_) if !self.is_in_process => objects.set_exempt(false),
            _ => {}
        }
        Ok(())
    }

    /// Closes the connection, and drops the requests that follow the refused one.
    pub(super) async fn refuse_object(&mut self, refusal: NoRoom, cause: MethodId) {
        self.close_for_memory(&refusal.to_string(), cause);
        while let Some(event) = self.protocol.poll_event() {
            if let Event::Ended(end) = event {
                self.handle_ended(&end).await;
            }
        }
    }

    /// Passes input to the protocol, and notes how much of it has become commands.
    pub(super) fn handle_input(&mut self, now: Duration, buffer: &mut bytes::BytesMut) {
        let before = self.protocol.incomplete_bytes().0 + buffer.len();
        self.protocol.handle_bytes(now, buffer);
        let partial = self.protocol.incomplete_bytes().0;
        self.memory.command_bytes += before.saturating_sub(partial + buffer.len());
        // This bounds a turn. A client that sends its messages in sequence holds at most 1 MiB.
        if partial > 0 && partial > self.amqp.memory.limit() / 3 {
            let text = format!(
                "incomplete messages use {partial} bytes, over a third of the client memory; send fewer at once"
            );
            self.close_for_memory(&text, MethodId::NONE);
        }
    }

    /// One read needs no reservation, so it must be small while the virtual host is short of memory.
    #[inline]
    pub(super) fn size_buffers(&mut self, buffer: &mut ReadBuffer) {
        let is_short: bool = buffer.shrinks_at().is_some() && self.memory.input.tenant().is_short();
        if is_short && buffer.spare_bytes() > 0 {
            self.protocol.shrink_to_fit();
        }
        buffer.keep_small(is_short);
        // The core does not report the commands of a connection that it has closed.
        self.outbox.upload.keep_small(is_short && self.protocol.is_open());
    }

    /// Reports to the account what the connection holds. `buffer_bytes` are those of its read buffer.
    #[inline]
    pub(super) fn review_memory(&mut self, unsent_bytes: usize, buffer_bytes: usize) -> Allowance {
        let mut allowance = self.review_input(buffer_bytes);
        let (memory, is_relayed) = (&mut self.memory, self.peer.via.is_some());
        let Some(meter) = &memory.output else { return allowance };
        // Gets pause like deliveries. Their size is unknown in advance, so they run one at a time before that.
        if self
            .flow_control
            .limit_gets(|| meter.backlog.tenant().is_short().then(|| usize::from(!meter.backlog.is_full())))
        {
            allowance.wake_by(Instant::now() + GET_RECHECK);
        }
        let part: usize = self.streaming.as_ref().map_or(0, |_| self.amqp.server.part_bytes);
        let backlog: usize = unsent_bytes.max(part) + part;
        if backlog < MIN_CHARGE_BYTES {
            meter.backlog.set(0);
            meter.excess_reply_bytes.store(0, Ordering::Relaxed);
            return allowance;
        }
        meter.backlog.set(backlog + usize::from(is_relayed) * backlog.min(TUNNEL_OUTPUT_BYTES));
        if let Some(since) = memory.unread.since(!self.protocol.output().is_empty()) {
            allowance.wake_by(since + self.amqp.unread_timeout());
            let has_excess: bool = meter.excess_reply_bytes.load(Ordering::Relaxed) > EXCESS_REPLY_BYTES;
            allowance.is_overfull = (has_excess || unsent_bytes > OVERFULL_BYTES) && meter.backlog.is_full();
        }
        allowance
    }

    #[inline]
    fn review_input(&mut self, buffer_bytes: usize) -> Allowance {
        if self.flow_control.is_empty() {
            self.memory.command_bytes = 0;
        } else if self.flow_control.has_publish() {
            self.memory.input.note_complete();
        }
        let submitted = self.memory.submitted.unfinished_bytes(&self.outbox.upload);
        let (whole, (partial, awaited)) = (self.memory.command_bytes + submitted, self.protocol.incomplete_bytes());
        let holds_input = self.registered && whole + partial + awaited >= MIN_CHARGE_BYTES;
        let is_blocked = holds_input && self.admission() == Admission::Blocked;
        let memory = &mut self.memory;
        let buffers = if memory.excuse.is_none() { self.peer.input_bytes(buffer_bytes) } else { buffer_bytes };
        memory.held = if !holds_input {
            Held::default().with_buffers(buffers)
        } else if self.is_in_process || memory.excuse.is_some() {
            // The other end of a pipe already holds the whole message, and may keep the turn until this end has read it.
            Held::default().with_buffers(buffers + whole + partial)
        } else {
            Held::new(whole, partial).awaiting(awaited).with_buffers(buffers).stalled(is_blocked)
        };
        // If it must wait, the task polls again with its own waker.
        let may_read = memory.poll_turn(&mut Context::from_waker(Waker::noop())).is_ready();
        memory.waits_since = memory.input.is_waiting().then(|| memory.waits_since.unwrap_or_else(Instant::now));
        let deadline = if !may_read && submitted > 0 && !self.outbox.upload.is_full() {
            Some(Instant::now() + SUBMITTED_RECHECK)
        } else {
            // Neither a charge nor a wait may outlast its cause for lack of an event.
            memory.input.recheck_at().or_else(|| (!may_read || submitted > 0).then(|| Instant::now() + NOTICE_DELAY))
        };
        let has_waited_long = memory.waits_since.is_some_and(|since| since.elapsed() >= NOTICE_DELAY);
        Allowance { may_read, has_waited_long, is_overfull: false, deadline }
    }

    /// Returns whether to drop the connection, because its unread output keeps other consumers waiting. A blocked publisher is
    /// not excused from that: its alarm may only end once those consumers continue.
    pub(super) fn handle_memory_timeout(&mut self, may_read: bool) -> bool {
        let timeout = self.amqp.config.clients.send_timeout;
        if self.memory.input.has_overstayed(timeout, !may_read) {
            let usage = self.memory.input.tenant().describe();
            let text = format!("an incomplete message has held up others for {timeout:?}: {usage}; send it faster");
            self.close_for_memory(&text, MethodId::NONE);
        }
        if let Err(text) =
            self.memory.relay_window.review(&self.amqp.relay_windows, self.memory.input.tenant(), &self.peer)
        {
            self.shed(&text);
        }
        self.shed_if_needed();
        let (memory, timeout) = (&mut self.memory, self.amqp.unread_timeout());
        if memory.unread.since(!self.protocol.output().is_empty()).is_none_or(|since| since.elapsed() < timeout) {
            return false;
        }
        memory.note_written();
        if memory.output.as_ref().is_none_or(|meter| meter.has_room()) || self.is_excused() {
            return false;
        }
        self.amqp.metrics.unread_connections.inc();
        tracing::warn!(
            peer = %self.peer,
            user = %self.user,
            "closing the connection: the client has not read any data for {timeout:?}, and {}; set a prefetch limit or \
             raise the broker's memory limit",
            self.memory.input.tenant().describe()
        );
        true
    }

    /// Call it with each decision whether to read. The other end of a pipe has the window, if there is one.
    #[inline]
    pub(super) fn note_reading(&mut self, may_read: bool, allowance: &mut Allowance) {
        let memory = &mut self.memory;
        if self.peer.via.is_some()
            && memory.excuse.is_none()
            && let Some(at) = memory.relay_window.note(may_read || !self.protocol.is_open())
        {
            allowance.wake_by(at);
        }
    }

    /// Closes the connection if the process needs its memory. The other end of a pipe decides for itself.
    pub(super) fn shed_if_needed(&mut self) {
        if !self.is_in_process
            && self.memory.excuse.is_none()
            && self.protocol.is_open()
            && let Some(text) = self.memory.input.reason_to_shed()
        {
            self.shed(&text);
        }
    }

    /// Does not wait for an answer, which would be behind the client's unread input.
    fn shed(&mut self, text: &str) {
        tracing::warn!(peer = %self.peer, user = %self.user, "closing the connection: {text}");
        self.close_for_memory(text, MethodId::NONE);
        self.protocol.handle_eof();
    }

    pub(super) fn close_for_memory(&mut self, text: &str, cause: MethodId) {
        self.amqp.metrics.memory_disconnects.inc();
        if self.traffic.is_session() {
            self.push(ChannelId::CONNECTION, Command::Session(SessionCommand::Abort));
        }
        let text = format!("{text}, or raise the broker's memory limit");
        self.protocol.close_connection(self.now(), ReplyCode::ResourceError, &text, cause);
        // If the client's close has already been read, `close-ok` would claim that everything before it took effect.
        self.protocol.refuse_close(ReplyCode::ResourceError, &text);
    }
}
