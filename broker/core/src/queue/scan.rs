//! A scan reads all queues as they were when it began. A queue that is about to change before the scan reaches it is
//! copied first.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};

use understudy_record::QueueId;
use understudy_record::variant::{Variant, is_broken};

use crate::queue::Queue;
use crate::queue::image::{QueueImage, SnapshotScope};

/// Identifies a scan. Dropping it cancels the scan.
#[derive(Debug)]
pub(crate) struct ScanHandle(Arc<()>);

/// The scans in progress: one for each catch-up and one for a checkpoint, at most.
#[derive(Debug, Default)]
pub(crate) struct Scans(Vec<Scan>);

#[derive(Debug)]
struct Scan {
    handle: Weak<()>,
    scope: SnapshotScope,
    /// Ascending. Later queues have higher IDs.
    unread: VecDeque<QueueId>,
    copies: BTreeMap<QueueId, QueueImage>,
}

impl Scans {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// `queues` must list all existing queues, in ascending order.
    pub(crate) fn begin(&mut self, queues: Vec<QueueId>, scope: SnapshotScope) -> ScanHandle {
        self.drop_cancelled();
        let handle = Arc::new(());
        self.0.push(Scan { handle: Arc::downgrade(&handle), scope, unread: queues.into(), copies: BTreeMap::new() });
        ScanHandle(handle)
    }

    /// Must be called before the queue changes or is deleted.
    #[cold]
    pub(crate) fn preserve(&mut self, queue: &Queue) {
        self.drop_cancelled();
        for scan in self.0.iter_mut().filter(|_| !is_broken(Variant::SnapshotLateQueues)) {
            let unread = scan.unread.front().zip(scan.unread.back());
            if unread.is_some_and(|(first, last)| (*first..=*last).contains(&queue.id)) {
                scan.copies.entry(queue.id).or_insert_with(|| QueueImage::of(queue, scan.scope));
            }
        }
    }

    /// Returns up to `count` more queues, and whether they were the last. The handle must not be used after the last.
    pub(crate) fn read<'a>(
        &mut self,
        handle: &ScanHandle,
        count: usize,
        current: impl Fn(QueueId) -> Option<&'a Queue>,
    ) -> (Vec<QueueImage>, bool) {
        let at = self.0.iter().position(|scan| scan.handle.as_ptr() == Arc::as_ptr(&handle.0));
        let at = at.expect("a snapshot is given up before its state is replaced");
        let Scan { scope, unread, copies, .. } = &mut self.0[at];
        let image = |id| copies.remove(&id).or_else(|| Some(QueueImage::of(current(id)?, *scope)));
        let images = unread.drain(..count.min(unread.len())).filter_map(image).collect();
        let is_done = unread.is_empty();
        if is_done {
            self.0.remove(at);
        }
        (images, is_done)
    }

    fn drop_cancelled(&mut self) {
        self.0.retain(|scan| scan.handle.strong_count() > 0);
    }
}
