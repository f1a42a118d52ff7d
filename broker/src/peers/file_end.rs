//! Where a backup file ends, if its caller decides that while the file follows the log.

use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;
use understudy_record::{Frame, FrameKind, Index};

/// Shared by the task that writes a file and the one that ends it.
#[derive(Default)]
pub(crate) struct FileEnd {
    state: Mutex<State>,
    fixed: Notify,
}

#[derive(Clone, Copy, Default)]
enum State {
    #[default]
    InSnapshot,
    /// The file has, or is about to get, the records up to `last`.
    Following {
        last: Index,
    },
    Fixed {
        last: Index,
        end: Index,
    },
}

impl FileEnd {
    /// Whether the snapshot is complete.
    pub(crate) fn is_possible(&self) -> bool {
        !matches!(*self.state(), State::InSnapshot)
    }

    /// Ends the file at `index`, or at its last record if it has passed that. It applies once, after the snapshot.
    pub(crate) fn fix(&self, index: Index) {
        let mut state = self.state();
        if let State::Following { last } = *state {
            *state = State::Fixed { last, end: last.max(index) };
            self.fixed.notify_one();
        }
    }

    pub(super) fn note_snapshot_complete(&self, last: Index) {
        *self.state() = State::Following { last };
    }

    /// Returns the frames that belong in the file, and counts them as written.
    pub(super) fn admit<'a>(&self, frames: &'a [Frame]) -> &'a [Frame] {
        let mut state = self.state();
        let (last, end) = match &mut *state {
            State::InSnapshot => return frames,
            State::Following { last } => (last, Index(u64::MAX)),
            State::Fixed { last, end } => (last, *end),
        };
        let belongs = |frame: &&Frame| frame.kind == FrameKind::Record && frame.position.index <= end;
        let admitted = &frames[..frames.iter().take_while(belongs).count()];
        *last = admitted.last().map_or(*last, |frame| frame.position.index);
        admitted
    }

    pub(super) fn is_reached(&self) -> bool {
        matches!(*self.state(), State::Fixed { last, end } if last == end)
    }

    /// Completes once after [`Self::fix`].
    pub(super) async fn fixed(&self) {
        self.fixed.notified().await;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use understudy_record::{Epoch, Position, Record};

    use super::*;

    fn admit(end: &FileEnd, indexes: std::ops::RangeInclusive<u64>) -> usize {
        let record = Record::Time { wall_ms: 0 };
        let frame = |at| Frame::record(Position::new(Epoch(1), Index(at)), Index(0), &record, &mut Default::default());
        end.admit(&Vec::from_iter(indexes.map(frame))).len()
    }

    #[test]
    fn a_file_gets_every_record_up_to_its_end_and_no_later_one() {
        // The requested end, and how many of the records 8 to 12 are then admitted.
        for (requested, admitted) in [(5, 0), (7, 0), (10, 3), (12, 5)] {
            let end = FileEnd::default();
            end.note_snapshot_complete(Index(4));
            assert_eq!((admit(&end, 5..=7), end.is_reached()), (3, false));
            end.fix(Index(requested));
            assert_eq!(end.is_reached(), admitted == 0, "{requested}");
            assert_eq!((admit(&end, 8..=12), end.is_reached()), (admitted, true), "{requested}");
        }
    }
}
