//! Messages to and from the core thread. Client events have their own inbox, so that nothing else waits behind them.

use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use tokio::sync::{Notify, mpsc, oneshot};
use understudy_core::{
    AdminCommand, AmqpError, BacklogCursor, ChannelId, Command, ConnectionId, ConnectionInfo, Core, Definitions,
    Effect, MoveOutcome, MoveRequest, OutgoingTransfer, PartLoad, QueueFilter, Refusal, TransferAnswer,
    TransferRequest,
};
use understudy_election::Stored;
use understudy_journal::{CheckpointError, Finished, Obsolete};
use understudy_record::{
    Alarms, Body, Epoch, Frame, Identity, Index, LogId, Message, Position, QueueId, ReplicaName, SealClaim, ShortStr,
};
use understudy_replication::{
    Acknowledge, Backlog, Hello, LeaseAnswer, LogReadError, PrimaryMessage, Session, StreamId, SyncId,
};

use crate::{CheckpointId, ChunkPlans, ChunkToSend, Recovered, Settings, Writer};

/// For each command: whether it changed anything, or why it was refused.
pub type AdminOutcomes = Vec<Result<bool, Refusal>>;

/// The answer, or why nothing was done.
pub type AdminReply<T> = oneshot::Sender<Result<T, String>>;

#[derive(Debug)]
pub enum ClientEvent {
    Opened {
        id: ConnectionId,
        info: ConnectionInfo,
        outbox: Outbox,
        /// A refused connection is not registered. The sender is dropped unanswered if the outbox carries the reason.
        answer: oneshot::Sender<Result<(), AmqpError>>,
    },
    Commands {
        id: ConnectionId,
        commands: Vec<(ChannelId, Command)>,
    },
    /// The connection's task has closed the channel for a protocol error. Its state is removed without a reply.
    ChannelFailed {
        id: ConnectionId,
        channel: ChannelId,
    },
    /// A part of a message that was being sent to the client cannot be read: the log is damaged or the disk is failing.
    Unreadable {
        id: ConnectionId,
        reason: String,
    },
    /// The client is no longer congested.
    Writable {
        id: ConnectionId,
    },
    /// The client sent `connection.close`. Answered by [`Outgoing::ChannelCloseOk`] for channel 0, or [`Outgoing::Force`].
    Closing {
        id: ConnectionId,
    },
    Closed {
        id: ConnectionId,
    },
}

/// The core thread's way to a connection's task.
#[derive(Clone, Debug)]
pub struct Outbox {
    pub sender: mpsc::UnboundedSender<Outgoing>,
    /// Bytes queued and not yet written to the socket. This bounds `sender`, because deliveries stop above a limit.
    pub pending_bytes: Arc<AtomicUsize>,
    /// The core thread has stopped deliveries. The task sends [`ClientEvent::Writable`] once it has caught up.
    pub congested: Arc<AtomicBool>,
    /// Parts of large messages that came from this connection.
    pub upload: Arc<Upload>,
}

impl Outbox {
    /// Call it once, before [`ClientEvent::Opened`]. Without a meter, only the limit per connection pauses deliveries.
    pub fn set_meter(&self, meter: Arc<dyn OutputMeter>) {
        _ = self.upload.meter.set(meter);
    }

    pub(crate) fn meter(&self) -> Option<&Arc<dyn OutputMeter>> {
        self.upload.meter.get()
    }
}

/// Charges a connection's output to its virtual host. The connection's task refunds it. No method may block.
pub trait OutputMeter: Send + Sync {
    fn virtual_host(&self) -> &str;
    /// Returns whether the virtual host's deliveries must now pause.
    fn charge(&self, bytes: usize) -> bool;
    /// Of a charge without room, these bytes answer the client's requests. Pausing deliveries does not stop such output.
    fn note_excess_replies(&self, bytes: usize);
    /// Whether the virtual host's deliveries may resume.
    fn has_room(&self) -> bool;
    /// The deliveries to the broker's own links pause apart from those to clients.
    fn is_link(&self) -> bool;
    /// Whether the virtual host's links have left so much unread that they must get one delivery at a time.
    fn throttles_links(&self, are_throttled: bool) -> bool;
    /// See [`Core::mark_forwarder`](understudy_core::Core::mark_forwarder).
    fn is_forwarder(&self) -> bool;
    /// See [`Core::await_large_deliveries`](understudy_core::Core::await_large_deliveries).
    fn reports_large_deliveries(&self) -> bool;
}

impl std::fmt::Debug for dyn OutputMeter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("OutputMeter").field(&self.virtual_host()).finish()
    }
}

/// Bytes of uncommitted parts of large messages over all connections: enough to write one batch while the next arrives. Each
/// connection may have one more part, so that none starves. This bounds how long uploads delay other connections' confirms.
const UPLOAD_BYTES: usize = 2 << 20;

/// Commands of one connection in the core's inbox, above which the connection is not read. Replies that wait are counted only once
/// their commands have run, so this bounds how far they can exceed their own limit. It also keeps one client from filling the inbox.
const QUEUED_COMMANDS: usize = 16_384;

/// One connection's unfinished input: uncommitted parts of large messages, and commands that are queued or deferred.
#[derive(Debug)]
pub struct Upload {
    bytes: AtomicUsize,
    /// The sum over all connections.
    total: Arc<AtomicUsize>,
    queued: AtomicUsize,
    max_queued: AtomicUsize,
    deferred: AtomicBool,
    shrunk: Notify,
    /// It belongs to the [`Outbox`], whose released definition cannot gain a field.
    meter: AssertUnwindSafe<OnceLock<Arc<dyn OutputMeter>>>,
}

impl Upload {
    pub fn beside(total: &Arc<AtomicUsize>) -> Self {
        Self {
            bytes: AtomicUsize::new(0),
            total: total.clone(),
            queued: AtomicUsize::new(0),
            max_queued: AtomicUsize::new(QUEUED_COMMANDS),
            deferred: AtomicBool::new(false),
            shrunk: Notify::new(),
            meter: AssertUnwindSafe::default(),
        }
    }

    /// The connection must not be read until some input is finished.
    pub fn is_full(&self) -> bool {
        self.deferred.load(Ordering::Acquire)
            || self.queued.load(Ordering::SeqCst) >= self.max_queued.load(Ordering::Relaxed)
            || self.bytes.load(Ordering::Acquire) > 0 && self.total.load(Ordering::Acquire) >= UPLOAD_BYTES
    }

    /// While this is set, one batch in the core's inbox makes it full. Only the connection's task may call it.
    #[inline]
    pub fn keep_small(&self, stays_small: bool) {
        let max_queued: usize = if stays_small { 1 } else { QUEUED_COMMANDS };
        if self.max_queued.load(Ordering::Relaxed) != max_queued {
            // Either the next `is_full` sees the core's progress, or the core sees this limit and wakes the task.
            self.max_queued.store(max_queued, Ordering::SeqCst);
        }
    }

    /// Whether the core has carried out all commands that were sent. This is exact only in an inspection.
    pub fn is_idle(&self) -> bool {
        !self.deferred.load(Ordering::Acquire) && self.queued.load(Ordering::Acquire) == 0
    }

    /// The number of commands in the core's inbox, or `None` while some of those that it has taken are deferred.
    pub fn queued_commands(&self) -> Option<usize> {
        (!self.deferred.load(Ordering::Acquire)).then(|| self.queued.load(Ordering::Acquire))
    }

    /// Call it before sending the commands to the core.
    pub fn add_queued(&self, commands: usize) {
        self.queued.fetch_add(commands, Ordering::AcqRel);
    }

    /// Not every sender counts its commands.
    pub(crate) fn remove_queued(&self, commands: usize) {
        let before = self.queued.update(Ordering::SeqCst, Ordering::Acquire, |it| it.saturating_sub(commands));
        if before >= self.max_queued.load(Ordering::SeqCst) {
            self.shrunk.notify_one();
        }
    }

    pub(crate) fn set_deferred(&self, deferred: bool) {
        if self.deferred.swap(deferred, Ordering::AcqRel) && !deferred {
            self.shrunk.notify_one();
        }
    }

    pub fn add(&self, bytes: usize) {
        self.bytes.fetch_add(bytes, Ordering::AcqRel);
        self.total.fetch_add(bytes, Ordering::AcqRel);
    }

    pub fn remove(&self, bytes: usize) {
        self.bytes.fetch_sub(bytes, Ordering::AcqRel);
        self.total.fetch_sub(bytes, Ordering::AcqRel);
        self.shrunk.notify_one();
    }

    /// Something has been removed since this was last awaited.
    pub async fn shrunk(&self) {
        self.shrunk.notified().await;
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        // A demoted primary does not release its uploads.
        self.total.fetch_sub(self.bytes.load(Ordering::Acquire), Ordering::AcqRel);
    }
}

#[derive(Debug)]
pub enum Outgoing {
    Effects(Vec<Effect>),
    ChannelOpenOk(ChannelId),
    /// Everything sent before the close is committed. Channel 0 stands for the connection.
    ChannelCloseOk(ChannelId),
    /// Close the connection with code 320 and this text.
    Force(String),
}

#[derive(Debug)]
pub enum Event {
    Journal(JournalEvent),
    Follower(StreamId, FollowerEvent),
    Upstream(u64, UpstreamEvent),
    Lease(LeaseEvent),
    Control(ControlEvent),
    /// This replica's alarms have changed.
    Alarms(Alarms),
    Settings(Settings),
    Checkpoint(CheckpointEvent),
    /// Messages that were read back for a queue; `None` for one that the log does not have.
    Loaded(Epoch, QueueId, Result<Vec<(Index, Option<Message>)>, LogReadError>),
    /// A part of a large message that was read; `None` if the log does not have it.
    PartLoaded(Epoch, PartLoad, Result<Option<Body>, LogReadError>),
    /// A backlog that a backup fetches is damaged, with the reason.
    BacklogDamaged(Epoch, String),
}

#[derive(Debug)]
pub enum CheckpointEvent {
    /// Written, but not installed.
    Finished(CheckpointId, Box<Finished>),
    Failed(CheckpointId, CheckpointError),
}

/// The journal's answer to [`JournalCommand::Install`](crate::JournalCommand::Install).
#[derive(Debug)]
pub struct Installed {
    pub finished: Box<Finished>,
    /// The new first record of the log, and the files to remove; `None` if the checkpoint was not installed.
    pub outcome: Option<(Index, Obsolete)>,
}

#[derive(Debug)]
pub enum JournalEvent {
    Durable(Writer, Index),
    BaseCompleted(Session),
    Rebuilt(Box<Recovered>),
    Installed(Box<Installed>),
    Failed(String),
}

/// An event on one backup's stream, on the primary.
#[derive(Debug)]
pub enum FollowerEvent {
    /// The first message. Dropping the sender ends the stream.
    Hello(Box<Hello>, mpsc::UnboundedSender<PrimaryMessage>),
    Acknowledge(Acknowledge),
    /// The backup's alarms have changed.
    Alarms(Alarms),
    CaughtUp(Index),
    /// The backup has diverged at this record. It is leaving, or has returned for a snapshot.
    Inconsistent {
        follower: ReplicaName,
        at: Index,
        reason: String,
    },
    Leaving(String),
    LogRead {
        from: Index,
        frames: Result<Vec<Frame>, LogReadError>,
    },
    Backlog {
        request: BacklogRequest,
        reply: BacklogSender,
    },
    /// One chunk of each of several queues. If they are too large together, the first ones are answered and the other senders
    /// are dropped.
    Backlogs(Vec<(BacklogRequest, BacklogSender)>),
    /// Like [`Self::Backlogs`], but the chunks have no content. The caller fetches that from a backup.
    PlanBacklogs(Vec<BacklogRequest>, AdminReply<ChunkPlans>),
    /// On a backup: reads the content of planned chunks, if this process is `donor`. `accepted` is answered first.
    ReadPlanned {
        donor: Identity,
        chunks: Vec<(ChunkToSend, BacklogSender)>,
        accepted: AdminReply<()>,
    },
    Closed,
    Observer(ObserverEvent),
}

/// A message from an observer. It has a type of its own, so that it can never be taken for a backup's.
#[derive(Debug)]
pub enum ObserverEvent {
    /// The first message, with the filter of a standby of chosen queues. Dropping the sender ends the stream.
    Hello(Box<Hello>, Option<Box<QueueFilter>>, mpsc::UnboundedSender<PrimaryMessage>),
    Acknowledge(Acknowledge),
    CaughtUp(Index),
    Leaving(String),
}

pub type BacklogSender = oneshot::Sender<Result<BacklogReply, String>>;

#[derive(Clone, Copy, Debug)]
pub struct BacklogRequest {
    pub epoch: Epoch,
    pub sync_id: SyncId,
    pub queue: QueueId,
    /// Where the previous chunk ended.
    pub from: BacklogCursor,
}

#[derive(Debug)]
pub struct BacklogReply {
    pub as_of: Index,
    pub frames: Vec<Frame>,
    /// The messages in `frames`, counted as the snapshot counts a queue.
    pub messages: u64,
    pub bytes: u64,
    /// Where the next chunk begins.
    pub next: BacklogCursor,
    pub done: bool,
}

/// A message from a backup to its primary.
#[derive(Debug)]
pub enum ToPrimary {
    /// With the record at which this replica diverged, if it did.
    Hello(Box<Hello>, Option<Index>),
    /// With this replica's alarms.
    Acknowledge(Acknowledge, Alarms),
    CaughtUp(Index),
    /// The reason, and the record at which this replica diverged if that is the reason.
    Leaving(String, Option<Index>),
    Fetch {
        epoch: Epoch,
        sync_id: SyncId,
        queues: Vec<(QueueId, BacklogCursor)>,
    },
}

/// An event on a backup's connection to its primary. [`Event::Upstream`] carries the connection's number.
#[derive(Debug)]
pub enum UpstreamEvent {
    Connected(mpsc::UnboundedSender<ToPrimary>),
    Message(PrimaryMessage),
    /// The next chunk follows once the sender is used. Dropping it ends the fetch.
    Backlog(Backlog, oneshot::Sender<()>),
    /// `reset`: the connection broke or was refused, rather than fell silent.
    Closed {
        reset: bool,
        reason: String,
    },
}

#[derive(Debug)]
pub enum LeaseEvent {
    /// The Lease as observed by a watch, a read or this replica's own election.
    Seen(Stored),
    /// The answer to a request made for that epoch.
    Answer(Epoch, LeaseAnswer),
}

/// A function that runs on the core thread. It delays all clients, so it must take no more than a few milliseconds.
pub struct Inspection(pub(crate) Box<dyn FnOnce(&Core) + Send>);

impl Inspection {
    /// Also returns the receiver of the function's result.
    pub fn new<T: Send + 'static>(read: impl FnOnce(&Core) -> T + Send + 'static) -> (Self, oneshot::Receiver<T>) {
        let (reply, answer) = oneshot::channel();
        (Self(Box::new(|core| _ = reply.send(read(core)))), answer)
    }
}

impl std::fmt::Debug for Inspection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Inspection")
    }
}

#[derive(Debug)]
pub enum ControlEvent {
    HandOver {
        epoch: Epoch,
        to: Option<ReplicaName>,
        /// The caller removes this replica next.
        goes_away: bool,
        reply: oneshot::Sender<Result<(), String>>,
    },
    /// Runs all commands. The primary answers when a publish would be confirmed.
    Administer(Vec<AdminCommand>, AdminReply<AdminOutcomes>),
    /// Asks whether this replica is still the only primary. The answer waits for the commit of a record without effect
    /// (rule 5). Any other replica drops it unanswered.
    Barrier(AdminReply<AdminOutcomes>),
    /// See [`Core::set_link_ends`].
    SetLinkEnds(Vec<(ShortStr, ShortStr, bool)>),
    /// `topology`: with exchanges, queues and bindings.
    ReadDefinitions { topology: bool, reply: AdminReply<Definitions> },
    /// Reads the state of a primary. Any other replica drops it unanswered.
    Inspect(Inspection),
    /// There is no Lease, and this replica says that it is the primary of that epoch.
    Follow(Epoch, ReplicaName),
    /// Stop gracefully.
    Shutdown,
    /// Every replica is about to get [`Self::Shutdown`]. They then stop without changing the in-sync set.
    PrepareHibernation,
    /// One request of a move or a redrive. The primary answers when a publish would be confirmed.
    Move(Box<MoveRequest>, AdminReply<MoveOutcome>),
    /// Gives the source of a virtual host's move the answer to its last step, and asks for the next.
    AdvanceTransfer(Option<TransferAnswer>, AdminReply<Option<OutgoingTransfer>>),
    /// A step of another set's move to this one.
    ReceiveTransfer(Box<TransferRequest>, AdminReply<()>),
    /// Seals or unseals the cluster. The primary answers once that is confirmable. After sealing, nothing beyond the position in
    /// the answer is confirmed. A refusal because of the seal's claim starts with [`SEAL_CLAIMED`](crate::SEAL_CLAIMED).
    Seal(bool, Option<SealClaim>, AdminReply<Position>),
    /// Makes a standby stop following for good, provided that it has that position of that log and is sealed. It answers with the
    /// end of its log once the decision is on its disk, or with `None` if that condition is not met.
    PromoteStandby(Option<(LogId, Position)>, AdminReply<Option<Position>>),
}
