//! The broker's implementation of [`NodeIo`]. It only forwards the node's requests: to the journal and checkpoint
//! threads, the connection to the primary, the log readers and the Lease store.

use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::mpsc::Sender;
use tokio::sync::{Semaphore, oneshot};
use understudy_core::{Load, PartLoad};
use understudy_journal::{DamageReport, Flaw, LogReader, Quarantine};
use understudy_node::{
    BacklogReply, BacklogSender, CheckpointCommand, CheckpointId, ChunkToSend, Event, FollowerEvent, JournalCommand,
    NodeIo, Target, read_available, read_log, read_part,
};
use understudy_record::{Epoch, Frame, Index, ProcessId, ReplicaName};
use understudy_replication::{LeaseRequest, StreamId};

use crate::checkpoint_thread::CheckpointHandle;
use crate::config::Config;
use crate::journal_thread::JournalHandle;
use crate::lease_requests::LeaseRequests;
use crate::peers::{Bandwidth, Upstream};

/// Loads that read at once. The core limits only their messages, and each also has a thread and read buffers.
const MAX_RUNNING_LOADS: usize = 8;

/// Records that a load holds at once. One that names many queues is much larger than its message.
const RECORDS_PER_READ: usize = 128;

pub(crate) struct ProcessIo {
    pub(crate) config: Arc<Config>,
    pub(crate) journal: JournalHandle,
    pub(crate) checkpoints: CheckpointHandle,
    pub(crate) upstream: Upstream,
    pub(crate) log_reads: LogReads,
    pub(crate) lease_requests: LeaseRequests,
    /// The processes whose graceful stop the store had recorded when this process opened it (rule 8).
    pub(crate) stopped: Vec<ProcessId>,
    /// Nothing is sent on it. The journal drops its clone once it has marked the store as damaged or stopped.
    pub(crate) damage_noted: std::sync::mpsc::Sender<()>,
}

impl NodeIo for ProcessIo {
    fn entropy(&mut self) -> [u8; 32] {
        rand::random()
    }

    fn order(&mut self, order: JournalCommand) {
        self.journal.order(order);
    }

    fn journal_stalled_for(&self) -> Duration {
        Duration::from_millis(self.journal.stalled_ms())
    }

    fn mark_flawed(&mut self, flaw: Flaw) {
        self.journal.order(JournalCommand::MarkFlawed(flaw, self.damage_noted.clone()));
    }

    fn free_bytes(&self) -> u64 {
        self.journal.free_bytes()
    }

    fn stored_bytes(&self) -> u64 {
        self.log_reads.reader.stored_bytes() + Quarantine::of(&self.config.data_dir).bytes()
    }

    fn repeated_bytes(&self) -> u64 {
        self.upstream.repeated_bytes()
    }

    fn release_old_log(&mut self) {
        self.journal.release_old_log(Quarantine::of(&self.config.data_dir));
    }

    fn damage(&self) -> DamageReport {
        self.log_reads.reader.damage()
    }

    fn stopped(&self) -> Vec<ProcessId> {
        self.stopped.clone()
    }

    fn mark_stopped(&mut self, process: ProcessId) {
        self.journal.order(JournalCommand::MarkStopped(process, self.damage_noted.clone()));
    }

    fn checkpoint(&mut self, id: CheckpointId, order: CheckpointCommand) {
        self.checkpoints.order(id, order);
    }

    fn has_room_for_pieces(&self) -> bool {
        self.checkpoints.has_room()
    }

    fn give_up_checkpoint(&mut self, id: CheckpointId) {
        self.checkpoints.give_up(id);
    }

    fn address_of(&self, replica: &ReplicaName) -> Option<String> {
        match &self.config.standby.replica_of[..] {
            [] => self.config.address_of(replica),
            source => Some(source.join(",")),
        }
    }

    fn client_address_of(&self, replica: &ReplicaName, tls: bool) -> Option<String> {
        self.config.known_hosts.of(replica, tls)
    }

    fn dial(&mut self, target: Target) -> u64 {
        self.upstream.dial(target)
    }

    fn hang_up(&mut self) {
        self.upstream.close();
    }

    fn read_log(&mut self, stream: StreamId, from: Index, is_backlog: bool) {
        self.log_reads.read(stream, from, is_backlog);
    }

    fn load(&mut self, epoch: Epoch, load: Load) {
        self.log_reads.load(epoch, load);
    }

    fn load_part(&mut self, epoch: Epoch, load: PartLoad) {
        self.log_reads.load_part(epoch, load);
    }

    fn read_backlog(&mut self, chunk: ChunkToSend, reply: oneshot::Sender<Result<BacklogReply, String>>) {
        self.log_reads.backlog(chunk, reply);
    }

    fn read_backlogs(&mut self, chunks: Vec<(ChunkToSend, BacklogSender)>) {
        self.log_reads.backlogs(chunks);
    }

    fn request_lease(&mut self, epoch: Epoch, request: LeaseRequest) {
        self.lease_requests.send(epoch, request);
    }
}

/// Reads the log on Tokio's blocking threads, so that the core thread never waits for the disk.
pub(crate) struct LogReads {
    reader: LogReader,
    events: Sender<Event>,
    runtime: Handle,
    catch_ups: Arc<Bandwidth>,
    running_loads: Arc<Semaphore>,
}

impl LogReads {
    pub(crate) fn new(reader: LogReader, events: Sender<Event>, runtime: Handle, catch_ups: Arc<Bandwidth>) -> Self {
        Self { reader, events, runtime, catch_ups, running_loads: Semaphore::new(MAX_RUNNING_LOADS).into() }
    }

    /// Reads records for a backup. With `is_backlog`, they count against the catch-up bandwidth.
    pub(crate) fn read(&self, stream: StreamId, from: Index, is_backlog: bool) {
        let limit = is_backlog.then(|| self.catch_ups.clone());
        let (mut reader, events) = (self.reader.clone(), self.events.clone());
        self.runtime.spawn_blocking(move || {
            let frames = read_log(&mut reader, from);
            if let (Some(limit), Ok(frames)) = (limit, &frames) {
                limit.pass_blocking(frames.iter().map(Frame::len).sum());
            }
            _ = events.blocking_send(Event::Follower(stream, FollowerEvent::LogRead { from, frames }));
        });
    }

    /// Reads message bodies for the primary of `epoch`. Answers with [`Event::Loaded`].
    pub(crate) fn load(&self, epoch: Epoch, load: Load) {
        self.spawn_load(move |reader| {
            let messages = load.indexes.chunks(RECORDS_PER_READ).try_fold(Vec::new(), |mut messages, indexes| {
                messages.extend(read_available(reader, indexes)?);
                Ok(messages)
            });
            Event::Loaded(epoch, load.queue, messages)
        });
    }

    /// Reads one part of a large message. Answers with [`Event::PartLoaded`].
    fn load_part(&self, epoch: Epoch, load: PartLoad) {
        self.spawn_load(move |reader| Event::PartLoaded(epoch, load, read_part(reader, load.part.index)));
    }

    fn spawn_load(&self, read: impl FnOnce(&mut LogReader) -> Event + Send + 'static) {
        let (mut reader, events, running) = (self.reader.clone(), self.events.clone(), self.running_loads.clone());
        self.runtime.spawn(async move {
            let _permit = running.acquire().await;
            _ = tokio::task::spawn_blocking(move || _ = events.blocking_send(read(&mut reader))).await;
        });
    }

    /// Runs [`Self::backlog`] for several queues in one job.
    fn backlogs(&self, chunks: Vec<(ChunkToSend, BacklogSender)>) {
        let (mut reader, events) = (self.reader.clone(), self.events.clone());
        self.runtime.spawn_blocking(move || {
            if let Some(event) = ChunkToSend::answer_all(chunks, &mut reader) {
                _ = events.blocking_send(event);
            }
        });
    }

    /// Encodes one chunk of a snapshot's messages and sends it to `reply`. Bodies not in memory are read from the log.
    pub(crate) fn backlog(&self, chunk: ChunkToSend, reply: oneshot::Sender<Result<BacklogReply, String>>) {
        let (mut reader, events) = (self.reader.clone(), self.events.clone());
        self.runtime.spawn_blocking(move || {
            if let Some(event) = chunk.answer(&mut reader, reply) {
                _ = events.blocking_send(event);
            }
        });
    }
}
