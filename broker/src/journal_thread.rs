//! The journal thread. Commands that arrive during one sync form the next batch, so batching needs no timer. After a
//! failed write or sync, the thread reports the error and exits.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc;
use std::time::Instant;

use tokio::sync::Notify;
use tokio::sync::mpsc::Sender;
use understudy_journal::{Journal, Quarantine};
use understudy_node::{Event, JournalCommand, JournalEvent, JournalWorker};
use understudy_record::Frame;

use crate::resources::AlarmBoard;

/// The core thread's handle to the journal thread.
#[derive(Debug)]
pub(crate) struct JournalHandle {
    orders: mpsc::Sender<Order>,
    alarms: Arc<AlarmBoard>,
    queued: Arc<Queued>,
    busy_since_ms: Arc<AtomicU64>,
    started: Instant,
}

enum Order {
    Command(JournalCommand),
    /// A quarantined log is an old one too.
    ReleaseOldLog(Quarantine),
}

/// Counts the bytes of frames that wait in memory for the journal to write them.
#[derive(Debug, Default)]
pub(crate) struct Queued {
    bytes: Arc<AtomicUsize>,
    shrunk: Notify,
}

impl Queued {
    /// Waits until fewer than `bytes` are queued.
    pub(crate) async fn below(&self, bytes: usize) {
        loop {
            let shrunk = self.shrunk.notified();
            tokio::pin!(shrunk);
            shrunk.as_mut().enable(); // register before the check, so that no notification is missed
            if self.bytes.load(Ordering::Acquire) < bytes {
                return;
            }
            shrunk.await;
        }
    }

    fn remove(&self, bytes: usize) {
        self.bytes.fetch_sub(bytes, Ordering::AcqRel);
        self.shrunk.notify_waiters();
    }
}

/// The value of `busy_since_ms` between batches.
const IDLE: u64 = u64::MAX;

impl JournalHandle {
    /// Starts the thread, which reports to `events`.
    pub(crate) fn start(journal: Journal, events: Sender<Event>, alarms: Arc<AlarmBoard>) -> std::io::Result<Self> {
        let (orders, inbox) = mpsc::channel();
        let busy_since_ms = Arc::new(AtomicU64::new(IDLE));
        let started = Instant::now();
        let queued = Arc::<Queued>::default();
        let (busy, waiting) = (busy_since_ms.clone(), queued.clone());
        let mut thread = JournalThread {
            worker: JournalWorker::new(journal),
            inbox,
            events,
            queued: waiting,
            busy_since_ms: busy,
            started,
        };
        let board: Arc<AlarmBoard> = alarms.clone();
        std::thread::Builder::new().name("journal".into()).spawn(move || thread.run(&board))?;
        Ok(Self { orders, alarms, queued, busy_since_ms, started })
    }

    pub(crate) fn queued(&self) -> Arc<Queued> {
        self.queued.clone()
    }

    pub(crate) fn queued_bytes(&self) -> Arc<AtomicUsize> {
        self.queued.bytes.clone()
    }

    /// Queues a command; commands run in order. After a failure they are dropped, because the process is exiting.
    pub(crate) fn order(&self, order: JournalCommand) {
        if let JournalCommand::Append(_, frames) = &order {
            self.queued.bytes.fetch_add(frames.iter().map(Frame::len).sum(), Ordering::AcqRel);
        }
        _ = self.orders.send(Order::Command(order));
    }

    pub(crate) fn release_old_log(&self, quarantine: Quarantine) {
        _ = self.orders.send(Order::ReleaseOldLog(quarantine));
    }

    /// About what will be free once the queued frames are written.
    pub(crate) fn free_bytes(&self) -> u64 {
        // Read first, so that bytes that are written meanwhile count at least once.
        let queued: u64 = self.queued.bytes.load(Ordering::Acquire) as u64;
        self.alarms.free_bytes().saturating_sub(queued)
    }

    /// Milliseconds spent on the current batch, or 0 if there is none. Lease renewal and elections use this to detect a
    /// hanging disk.
    pub(crate) fn stalled_ms(&self) -> u64 {
        match self.busy_since_ms.load(Ordering::Relaxed) {
            IDLE => 0,
            since => (self.started.elapsed().as_millis() as u64).saturating_sub(since),
        }
    }
}

struct JournalThread {
    worker: JournalWorker,
    inbox: mpsc::Receiver<Order>,
    events: Sender<Event>,
    queued: Arc<Queued>,
    busy_since_ms: Arc<AtomicU64>,
    started: Instant,
}

impl JournalThread {
    fn run(&mut self, alarms: &AlarmBoard) {
        let mut bytes_until_check: u64 = 0;
        // An order that has ended the previous batch.
        let mut held: Option<Order> = None;
        while let Some(first) = held.take().or_else(|| self.inbox.recv().ok()) {
            self.busy_since_ms.store(self.started.elapsed().as_millis() as u64, Ordering::Relaxed);
            let Self { worker, inbox, events, queued, .. } = self;
            let mut report = |event| _ = events.blocking_send(Event::Journal(event));
            let written = |bytes: usize| {
                alarms.note_written(bytes as u64);
                bytes_until_check = bytes_until_check.checked_sub(bytes as u64).unwrap_or_else(|| alarms.check_disk());
                queued.remove(bytes);
            };
            let next = || match inbox.try_recv().ok()? {
                Order::Command(command) => Some(command),
                other => {
                    held = Some(other);
                    None
                }
            };
            let outcome = match first {
                Order::Command(first) => worker.batch(first, next, written, &mut report),
                Order::ReleaseOldLog(quarantine) => {
                    // After a failure it is deleted, or reported, once the replica is in sync.
                    _ = quarantine.is_removable().then(|| quarantine.remove());
                    worker.release_old_log().map(|()| bytes_until_check = alarms.check_disk())
                }
            };
            self.busy_since_ms.store(IDLE, Ordering::Relaxed);
            if let Err(error) = outcome {
                _ = self.events.blocking_send(Event::Journal(JournalEvent::Failed(error)));
                return;
            }
        }
    }
}
