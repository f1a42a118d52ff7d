//! The node's I/O interface, implemented by threads and tasks in the broker and by the simulator. Every method returns at once;
//! answers come back as [`Event`](crate::Event)s.

use std::time::Duration;

use tokio::sync::oneshot;
use understudy_core::{Load, PartLoad};
use understudy_journal::{DamageReport, Flaw};
use understudy_record::version::VersionRange;
use understudy_record::{Epoch, Index, ProcessId, ReplicaName};
use understudy_replication::{LeaseRequest, StreamId};

use crate::{BacklogReply, BacklogSender, CheckpointCommand, CheckpointId, ChunkToSend, JournalCommand};

/// The primary to connect to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    pub epoch: Epoch,
    pub name: ReplicaName,
    pub address: String,
}

pub trait NodeIo: Send {
    /// Queues a command for the journal, which runs commands in order and reports with [`JournalEvent`](crate::JournalEvent)s.
    /// After reporting a failure it drops them.
    fn order(&mut self, order: JournalCommand);

    /// How long the journal has been working on its current batch; zero if it is idle.
    fn journal_stalled_for(&self) -> Duration;

    /// Marks the store as needing a full resync. The process exits after this, and waits briefly for the write.
    fn mark_flawed(&mut self, flaw: Flaw);

    /// [`Journal::stopped`](understudy_journal::Journal::stopped) as this process found it.
    fn stopped(&self) -> Vec<ProcessId> {
        Vec::new()
    }

    /// Gives the journal [`JournalCommand::MarkStopped`]. The process ends after this, and waits for it.
    fn mark_stopped(&mut self, _process: ProcessId) {}

    /// About how much of the volume will be free when the journal has carried out its commands.
    fn free_bytes(&self) -> u64 {
        u64::MAX
    }

    /// [`LogReader::stored_bytes`](understudy_journal::LogReader::stored_bytes), and the size of a quarantined log.
    fn stored_bytes(&self) -> u64 {
        0
    }

    /// For the last snapshot that has arrived: at most this many of its queues' bytes are copies of other queues' messages.
    fn repeated_bytes(&self) -> u64 {
        u64::MAX
    }

    /// Queues [`JournalWorker::release_old_log`](crate::JournalWorker::release_old_log), in order with the journal's commands.
    fn release_old_log(&mut self) {}

    /// [`LogReader::damage`](understudy_journal::LogReader::damage). The node takes checkpoints until no file is damaged.
    fn damage(&self) -> DamageReport {
        DamageReport::default()
    }

    /// Queues a command for the checkpoint writer.
    fn checkpoint(&mut self, id: CheckpointId, order: CheckpointCommand);

    /// Whether the checkpoint writer would process more pieces soon.
    fn has_room_for_pieces(&self) -> bool;

    /// Cancels this checkpoint and all earlier ones, and deletes what was written for them.
    fn give_up_checkpoint(&mut self, id: CheckpointId);

    /// `None` if the replica does not belong to the cluster.
    fn address_of(&self, replica: &ReplicaName) -> Option<String>;

    /// `HOST:PORT` at which clients reach the replica's TLS or unencrypted listener, if it is known.
    fn client_address_of(&self, _replica: &ReplicaName, _tls: bool) -> Option<String> {
        None
    }

    /// Connects to the primary and gives up any earlier connection. Returns the new one's number, which its events carry.
    fn dial(&mut self, target: Target) -> u64;

    /// Ends the connection to the primary, without an event.
    fn hang_up(&mut self);

    /// Reads the log for a backup; answered with [`FollowerEvent::LogRead`](crate::FollowerEvent). `is_backlog`: the read
    /// counts against the bandwidth limit of catch-ups.
    fn read_log(&mut self, stream: StreamId, from: Index, is_backlog: bool);

    /// Reads messages back for the primary of `epoch`; answered with [`Event::Loaded`](crate::Event) and the result of
    /// [`read_available`](crate::read_available).
    fn load(&mut self, epoch: Epoch, load: Load);

    /// Reads a part of a large message for the primary of `epoch`; answered with [`Event::PartLoaded`](crate::Event).
    fn load_part(&mut self, epoch: Epoch, load: PartLoad);

    /// Encodes a chunk of a backlog, reading evicted messages from the log.
    fn read_backlog(&mut self, chunk: ChunkToSend, reply: oneshot::Sender<Result<BacklogReply, String>>);

    /// The same for the chunks of several queues, which can share one job.
    fn read_backlogs(&mut self, chunks: Vec<(ChunkToSend, BacklogSender)>) {
        chunks.into_iter().for_each(|(chunk, reply)| self.read_backlog(chunk, reply));
    }

    /// Sends a request to the Lease store; answered with a [`LeaseEvent::Answer`](crate::LeaseEvent) for `epoch`.
    fn request_lease(&mut self, epoch: Epoch, request: LeaseRequest);

    /// Secret random bytes for the names that a primary generates. With the default, names are unique but can be predicted from
    /// [`NodeConfig::seed`](crate::NodeConfig), which lets a simulation replay them.
    fn entropy(&mut self) -> [u8; 32] {
        [0; 32]
    }

    /// The cluster versions that this build supports. A simulation narrows the range to stand in for an older build.
    fn supported_versions(&self) -> VersionRange {
        VersionRange::OWN
    }
}
