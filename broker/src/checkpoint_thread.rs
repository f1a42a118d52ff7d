//! The thread that writes checkpoints and compacts the log. Its rate is limited, so that it barely delays the journal.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use tokio::sync::mpsc::Sender;
use understudy_journal::Checkpointer;
use understudy_node::{CheckpointCommand, CheckpointId, CheckpointWorker, Event, Throttles};

use crate::config::Config;
use crate::resources::{self, AlarmBoard};

/// Queued commands that keep the thread busy. Each holds a few thousand messages at most, so they use little memory.
const INBOX: usize = 8;

/// Bytes written between two checks of the rate.
const PACE_BYTES: u64 = 256 << 10;

/// The pause between two steps of freeing disk space.
const REMOVE_PAUSE: Duration = Duration::from_millis(5);

#[derive(Debug)]
pub(crate) struct CheckpointHandle {
    orders: mpsc::Sender<(CheckpointId, CheckpointCommand)>,
    waiting: Arc<AtomicUsize>,
    /// The ID of the latest cancelled checkpoint.
    given_up: Arc<AtomicU64>,
}

impl CheckpointHandle {
    pub(crate) fn start(
        maker: Checkpointer,
        config: Arc<Config>,
        alarms: Arc<AlarmBoard>,
        events: Sender<Event>,
    ) -> std::io::Result<Self> {
        let (orders, inbox) = mpsc::channel();
        let (waiting, given_up) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicU64::new(0)));
        let pace = Pace { rate: config.checkpoint_rate, unpaced: 0, since: Instant::now(), given_up: given_up.clone() };
        let thread =
            CheckpointThread { worker: CheckpointWorker::new(maker), inbox, events, waiting: waiting.clone(), pace };
        std::thread::Builder::new().name("checkpoint".into()).spawn(move || thread.run(&config, &alarms))?;
        Ok(Self { orders, waiting, given_up })
    }

    /// Whether a command would be processed soon. The limit is advisory: [`Self::order`] accepts any number.
    pub(crate) fn has_room(&self) -> bool {
        self.waiting.load(Ordering::Relaxed) < INBOX
    }

    pub(crate) fn order(&self, id: CheckpointId, order: CheckpointCommand) {
        self.waiting.fetch_add(1, Ordering::Relaxed);
        _ = self.orders.send((id, order));
    }

    /// Cancels this checkpoint and all earlier ones. Their work stops soon, and their unfinished files are deleted.
    pub(crate) fn give_up(&self, id: CheckpointId) {
        self.given_up.fetch_max(id.0, Ordering::Relaxed);
        self.order(id, CheckpointCommand::GiveUp);
    }
}

struct CheckpointThread {
    worker: CheckpointWorker,
    inbox: mpsc::Receiver<(CheckpointId, CheckpointCommand)>,
    events: Sender<Event>,
    waiting: Arc<AtomicUsize>,
    pace: Pace,
}

impl CheckpointThread {
    fn run(self, config: &Config, alarms: &AlarmBoard) {
        let Self { mut worker, inbox, events, waiting, mut pace } = self;
        while let Ok((id, order)) = inbox.recv() {
            waiting.fetch_sub(1, Ordering::Relaxed);
            // Measured each time, because a volume can be expanded while it is in use.
            if matches!(order, CheckpointCommand::Begin)
                && let Ok(volume) = resources::volume(&config.data_dir)
            {
                worker.set_volume_bytes(volume.total);
                worker.set_free_watermark(alarms.disk_watermark(volume.total));
            }
            let keep = |bytes: u64| {
                alarms.note_written(bytes);
                pace.keep(id, bytes)
            };
            let mut throttles = Throttles { keep, rest: || std::thread::sleep(REMOVE_PAUSE) };
            if let Some(event) = worker.carry_out(id, order, &mut throttles)
                && events.blocking_send(Event::Checkpoint(event)).is_err()
            {
                return;
            }
        }
    }
}

/// Limits the write rate.
struct Pace {
    rate: u64,
    unpaced: u64,
    since: Instant,
    given_up: Arc<AtomicU64>,
}

impl Pace {
    /// Counts `bytes` and sleeps as the rate requires. Returns `false` if the checkpoint was cancelled.
    fn keep(&mut self, id: CheckpointId, bytes: u64) -> bool {
        self.unpaced += bytes;
        if self.unpaced >= PACE_BYTES {
            let due = Duration::from_secs_f64(self.unpaced as f64 / self.rate.max(1) as f64);
            std::thread::sleep(due.saturating_sub(self.since.elapsed()));
            (self.unpaced, self.since) = (0, Instant::now());
        }
        self.given_up.load(Ordering::Relaxed) < id.0
    }
}
