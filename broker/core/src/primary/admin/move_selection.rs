//! The first request of a move, which fixes the selection as ranges of log indexes.
//!
//! A message that is not ready ends a range. It therefore stays outside the selection if a requeue or a failover makes it ready.

use understudy_record::{Epoch, Index};

use crate::bounds::{MAX_MOVE_RANGES, SELECTED_PER_SLICE};
use crate::move_command::{MoveCursor, MoveOutcome, MoveRefusal, MoveReport, SkipReason, distinct_ids};
use crate::primary::Primary;
use crate::primary::admin::browse::MessageState;
use crate::primary::features::moves::SelectionScan;
use crate::queue::Queue;

impl Primary {
    /// Fails unless the message is in the queue, and is ready or waits for a retry.
    pub(super) fn check_ready(&self, queue: &Queue, index: Index) -> Result<(), SkipReason> {
        match queue.contains(index).then(|| self.message_state(queue, index)) {
            None => Err(SkipReason::NotInQueue),
            Some(MessageState::Unacknowledged) if queue.is_waiting(index) => Ok(()),
            Some(MessageState::Unacknowledged) => Err(SkipReason::Unacknowledged),
            Some(MessageState::DeadLetter) => Err(SkipReason::DeadLetter),
            Some(MessageState::Ready) => match queue.expires(index) {
                Some(expires) if expires.get() <= self.cx.time.wall_ms => Err(SkipReason::Expired),
                _ => Ok(()),
            },
        }
    }

    pub(super) fn select_ids(&self, queue: &Queue, ids: &[Index], epoch: Epoch) -> MoveOutcome {
        let ids: Vec<Index> = distinct_ids(ids.to_vec())?;
        let (total, mut ranges, mut skipped) = (ids.len() as u64, Vec::new(), Vec::new());
        for index in ids {
            match self.check_ready(queue, index) {
                Ok(()) => ranges.push(index..=index),
                Err(reason) => skipped.push((index, reason)),
            }
        }
        let remaining = ranges.len() as u64;
        Ok(first_report(MoveCursor::new(epoch, queue.id, total, remaining, ranges), skipped))
    }

    /// Does one slice of selecting the oldest `count` ready messages. `None`: more slices are needed.
    pub(super) fn select_oldest(
        &self,
        queue: &Queue,
        count: u64,
        scan: &mut Option<SelectionScan>,
        epoch: Epoch,
    ) -> Result<Option<MoveReport>, MoveRefusal> {
        let scan = scan.get_or_insert_with(|| SelectionScan {
            queue: queue.id,
            unvisited: Index(0)..=self.state.last_index(),
            ranges: Vec::new(),
            is_in_range: false,
            total: 0,
        });
        let (from, last) = scan.unvisited.clone().into_inner();
        for (visited, (index, _)) in queue.entries_from(from).enumerate() {
            if index > last || scan.total == count {
                break;
            }
            if visited == SELECTED_PER_SLICE {
                scan.unvisited = index..=last;
                return Ok(None);
            }
            let is_ready = self.check_ready(queue, index).is_ok();
            match scan.ranges.last_mut() {
                _ if !is_ready => {}
                Some(range) if scan.is_in_range => *range = *range.start()..=index,
                _ => scan.ranges.push(index..=index),
            }
            scan.is_in_range = is_ready;
            scan.total += u64::from(is_ready);
            if scan.ranges.len() > MAX_MOVE_RANGES {
                return Err(MoveRefusal::Invalid(
                    "too many unacknowledged messages lie between the ready ones: stop the consumers or move fewer messages"
                        .into(),
                ));
            }
        }
        let (total, ranges) = (scan.total, std::mem::take(&mut scan.ranges));
        Ok(Some(first_report(MoveCursor::new(epoch, queue.id, total, total, ranges), Vec::new())))
    }
}

fn first_report(cursor: MoveCursor, skipped: Vec<(Index, SkipReason)>) -> MoveReport {
    let MoveCursor { total, remaining, .. } = cursor;
    MoveReport { moved: 0, skipped, total, remaining, cursor: (remaining > 0).then_some(cursor) }
}
