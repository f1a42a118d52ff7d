//! Produces a backup file. It follows the primary as an observer with an empty log (rule 10), and streams what a
//! standby would write to its journal. The caller's pace limits the transfer, and nothing is stored here.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use futures::future::OptionFuture;
use tokio::sync::mpsc;
use tonic::Status;
use understudy_backup_file::{Trailer, Writer};
use understudy_core::SingleBodies;
use understudy_management::{BACKUP_OBSERVER, EventLog};
use understudy_node::{Event, Target, ToPrimary, UpstreamEvent};
use understudy_proto as wire;
use understudy_record::version::{ClusterVersion, VersionRange};
use understudy_record::{Alarms, Epoch, Identity, Index, Position, ProcessId, ReplicaName, StoreId};
use understudy_replication::{Acknowledge, Backup, BackupConfig, BackupOutput, History, PrimaryMessage, RecoveredLog};

use super::{FileEnd, Route, Upstream, convert};
use crate::config::Config;
use crate::metrics::ReplicationBytes;

/// Capacity for messages from the primary. Each is at most about 1 MiB.
const WAITING_EVENTS: usize = 8;

/// How long the primary may take to read the last message.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) type Parts = mpsc::Sender<Result<wire::BackupPart, Status>>;

pub(crate) struct Download {
    cluster: String,
    backup: Backup,
    bodies: SingleBodies,
    upstream: Upstream,
    events: mpsc::Receiver<Event>,
    to_primary: Option<mpsc::UnboundedSender<ToPrimary>>,
    /// The last acknowledgement and its time. It is repeated as a heartbeat while the caller delays the transfer.
    acknowledged: Option<(Acknowledge, Instant)>,
    emitted: Instant,
    heartbeat: Duration,
    parts: Parts,
    started: Instant,
    /// `None` if the file ends with its snapshot.
    end: Option<Arc<FileEnd>>,
    /// The position of the file's last record, once the snapshot is complete.
    last: Option<Position>,
    log: Arc<EventLog>,
    /// Identifies the file in `log`.
    id: u32,
}

impl Download {
    pub(crate) fn new(
        config: &Arc<Config>,
        route: Route,
        received: ReplicationBytes,
        log: Arc<EventLog>,
        parts: Parts,
        end: Option<Arc<FileEnd>>,
    ) -> Self {
        let me = Identity {
            name: ReplicaName::new(BACKUP_OBSERVER),
            store: StoreId(rand::random()),
            process: ProcessId(rand::random()),
        };
        let empty = RecoveredLog {
            known_epoch: Epoch(0),
            cluster_version: ClusterVersion::FIRST,
            history: History::default(),
            first: Index(1),
            floor: Index(0),
            applied: Index(0),
            pending: VecDeque::new(),
            damaged: false,
        };
        let backup_timeout = config.backup_timeout;
        let settings =
            BackupConfig { me: me.clone(), replicated_only: false, backup_timeout, knows: VersionRange::OWN };
        let mut backup = Backup::new(Duration::ZERO, settings, empty);
        backup.make_observer();
        let (sender, events) = mpsc::channel(WAITING_EVENTS);
        let (cluster, runtime) = (config.cluster.clone(), tokio::runtime::Handle::current());
        let upstream = Upstream::new(config.clone(), me, route, sender, Arc::default(), received, runtime);
        let (heartbeat, started) = (backup_timeout / 5, Instant::now());
        Self {
            cluster,
            backup,
            upstream,
            events,
            to_primary: None,
            acknowledged: None,
            emitted: started,
            heartbeat,
            parts,
            started,
            end,
            last: None,
            bodies: SingleBodies::default(),
            log,
            id: rand::random(),
        }
    }

    /// Sends the whole file, or ends the stream with an error.
    pub(crate) async fn run(mut self, primary: Target, user: String) {
        self.upstream.dial(primary);
        self.log.begin_backup(self.id, &user);
        let outcome: Result<Position, Status> = self.send_file().await;
        self.log.end_backup(self.id, outcome.as_ref().err().map(Status::message));
        match outcome {
            Ok(last) => tracing::info!(%last, "sent a backup file"),
            Err(status) => {
                tracing::warn!("a backup file was not completed: {}", status.message());
                self.send(ToPrimary::Leaving("the backup was cancelled".into(), None));
                _ = self.parts.send(Err(status)).await;
            }
        }
        let Self { mut upstream, mut events, parts, .. } = self;
        drop(parts);
        // The primary ends the stream once it has released the snapshot.
        let closed = async {
            while !matches!(events.recv().await, None | Some(Event::Upstream(_, UpstreamEvent::Closed { .. }))) {}
        };
        _ = tokio::time::timeout(LEAVE_TIMEOUT, closed).await;
        upstream.close();
    }

    /// Returns the position of its last record.
    async fn send_file(&mut self) -> Result<Position, Status> {
        let (started_ms, (mut writer, header)) = (wall_ms(), Writer::begin());
        self.emit(header).await?;
        let last = loop {
            let mut outputs = Vec::new();
            let mut next_chunk = None;
            let event = tokio::select! {
                event = tokio::time::timeout(self.heartbeat, self.events.recv()) => event.ok(),
                Some(()) = OptionFuture::from(self.end.as_deref().map(FileEnd::fixed)) => None,
            };
            let now = self.started.elapsed();
            match event {
                None => self.backup.handle_timeout(now, &mut outputs),
                Some(Some(Event::Upstream(_, UpstreamEvent::Connected(sender)))) => {
                    _ = sender.send(ToPrimary::Hello(Box::new(self.backup.handle_connected(now)), None));
                    self.to_primary = Some(sender);
                }
                Some(Some(Event::Upstream(_, UpstreamEvent::Message(message)))) => {
                    if let PrimaryMessage::Refusal(refusal) = &message {
                        return Err(Status::failed_precondition(&refusal.reason));
                    }
                    self.backup.handle_message(now, message, &mut outputs).map_err(interrupted)?;
                }
                Some(Some(Event::Upstream(_, UpstreamEvent::Backlog(backlog, taken)))) => {
                    self.backup.handle_backlog(now, backlog, &mut outputs).map_err(interrupted)?;
                    next_chunk = Some(taken);
                }
                Some(Some(Event::Upstream(_, UpstreamEvent::Closed { reason, .. }))) => {
                    return Err(interrupted(reason));
                }
                Some(_) => return Err(interrupted("the broker is shutting down")),
            }
            self.carry_out(outputs, &mut writer).await?;
            if let Some(last) = self.last.filter(|_| self.end.as_deref().is_none_or(FileEnd::is_reached)) {
                break last;
            }
            // Request the next chunk only now, so that the caller's pace limits the fetches.
            if let Some(next_chunk) = next_chunk {
                _ = next_chunk.send(());
            }
            // An empty part tells the caller that the broker is alive while the snapshot is delayed.
            if self.emitted.elapsed() >= self.heartbeat {
                self.emit(Bytes::new()).await?;
            }
        };
        self.send(ToPrimary::Leaving("the backup is complete".into(), None));
        let cluster_version = self.backup.cluster_version().0;
        let (cluster, epoch, index) = (self.cluster.clone(), last.epoch.0, last.index.0);
        self.emit(writer.finish(&Trailer {
            cluster,
            cluster_version,
            epoch,
            index,
            started_ms,
            finished_ms: wall_ms(),
        }))
        .await?;
        Ok(last)
    }

    /// Writes or forwards the outputs.
    async fn carry_out(&mut self, outputs: Vec<BackupOutput>, writer: &mut Writer) -> Result<(), Status> {
        let mut outputs = VecDeque::from(outputs);
        while let Some(output) = outputs.pop_front() {
            let written = match output {
                BackupOutput::Append(session, frames) => {
                    let frames = self.end.as_ref().map_or(&frames[..], |end| end.admit(&frames));
                    self.last = self.last.map(|last| frames.last().map_or(last, |frame| frame.position));
                    for block in writer.frames(&self.bodies.reduce(frames.to_vec())) {
                        self.emit(block).await?;
                    }
                    session
                }
                BackupOutput::Barrier(session) => session,
                BackupOutput::CompleteBase(session) => {
                    let last = *self.last.insert(self.backup.history().last());
                    let Some(end) = &self.end else { break };
                    end.note_snapshot_complete(last.index);
                    let mut more = Vec::new();
                    self.backup.handle_base_completed(session, &mut more);
                    outputs.extend(more);
                    self.emit(Bytes::new()).await?; // tells the caller at once that the file can end
                    session
                }
                BackupOutput::BeginBase if self.last.is_some() => {
                    return Err(interrupted("the backup has fallen too far behind the log"));
                }
                BackupOutput::Close(reason) => return Err(interrupted(reason)),
                other => {
                    self.pass_on(other);
                    continue;
                }
            };
            let mut more = Vec::new();
            self.backup.handle_durable(written, self.backup.history().last().index, &mut more);
            outputs.extend(more);
        }
        Ok(())
    }

    /// Forwards an output to the primary. The other outputs concern a store and a state, which a file does not have.
    fn pass_on(&mut self, output: BackupOutput) {
        match output {
            BackupOutput::Acknowledge(ack) => {
                self.acknowledged = Some((ack, Instant::now()));
                self.send(ToPrimary::Acknowledge(ack, Alarms::default()));
            }
            BackupOutput::CaughtUp(floor) => self.send(ToPrimary::CaughtUp(floor)),
            BackupOutput::Fetch { epoch, sync_id, queues } => self.send(ToPrimary::Fetch { epoch, sync_id, queues }),
            _ => {}
        }
    }

    fn send(&self, message: ToPrimary) {
        if let Some(sender) = &self.to_primary {
            _ = sender.send(message); // the end of the connection arrives as an event
        }
    }

    async fn emit(&mut self, data: Bytes) -> Result<(), Status> {
        let parts = self.parts.clone();
        let permit = loop {
            if let Some((ack, _)) = self.acknowledged.filter(|(_, at)| at.elapsed() >= self.heartbeat) {
                self.pass_on(BackupOutput::Acknowledge(ack));
            }
            if let Ok(permit) = tokio::time::timeout(self.heartbeat, parts.reserve()).await {
                break permit.map_err(|_| Status::cancelled("the caller has disconnected"))?;
            }
        };
        self.emitted = Instant::now();
        let progress = self.backup.catch_up(self.started.elapsed()).map(convert::catch_up_to_wire);
        self.log.add_backup_bytes(self.id, data.len());
        permit.send(Ok(wire::BackupPart { data, progress }));
        Ok(())
    }
}

fn interrupted(reason: impl std::fmt::Display) -> Status {
    Status::unavailable(format!("the transfer from the primary was interrupted: {reason}"))
}

fn wall_ms() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_millis() as u64)
}
