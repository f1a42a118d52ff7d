//! Checks the sequence of frames as recovery and inspection read them, from the log's start or from a checkpoint.
//! `state` has the ordering rules. This module also identifies the frames that a checkpoint already *covers*.

use understudy_record::{Frame, FrameKind, Index, Position};

use crate::checkpoint::Found;
use crate::segment::ScanError;
use crate::state::{Base, LogState, OrderError};

const NOT_WHOLE: &str = "the checkpoint's state is incomplete";

pub(crate) struct SequenceCheck {
    pub(crate) state: LogState,
    covered: Option<Covered>,
}

/// Progress through the records up to a checkpoint's position.
#[derive(Clone, Copy)]
struct Covered {
    sync_point: Position,
    /// The last covered record that was read or skipped.
    passed: Position,
}

/// Whether a frame that is in sequence must be applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Taken {
    /// The checkpoint already includes this record, or has replaced the snapshot that this piece belongs to.
    Covered,
    New,
}

/// The reason why a checkpoint's pieces were not read to the end.
pub(crate) enum Unread<E> {
    /// The frame at `offset` cannot be read.
    Scan { offset: u64, error: ScanError },
    /// The frame at `offset` is out of sequence.
    Order { offset: u64, error: OrderError },
    /// The frames end before the `End` piece.
    NotWhole { offset: u64, reason: &'static str },
    /// The callback returned an error.
    Refused(E),
}

impl SequenceCheck {
    /// Starts at the beginning of a log that has no checkpoint.
    pub(crate) fn of_log(generation: u32) -> Self {
        // Every generation but the first begins with the snapshot of a full resync.
        let state = if generation == 0 { LogState::default() } else { LogState::awaiting_base() };
        Self { state, covered: None }
    }

    /// Starts from a checkpoint. Passes each of its frames to `each`, with the frame's offset.
    pub(crate) fn of_checkpoint<E>(
        found: &Found,
        each: &mut dyn FnMut(u64, Frame) -> Result<(), E>,
    ) -> Result<Self, Unread<E>> {
        let mut state = LogState::awaiting_base();
        let mut frames = found.frames();
        loop {
            let offset = frames.offset();
            let Some(frame) = frames.next().map_err(|error| Unread::Scan { offset, error })? else { break };
            let advance = state.admit(std::slice::from_ref(&frame));
            state.apply(advance.map_err(|error| Unread::Order { offset, error })?);
            each(offset, frame).map_err(Unread::Refused)?;
        }
        let Base::Whole { sync_point, .. } = state.head.base else {
            return Err(Unread::NotWhole { offset: frames.offset(), reason: NOT_WHOLE });
        };
        Ok(Self { state, covered: Some(Covered { sync_point, passed: Position::default() }) })
    }

    /// The checkpoint's position, if there is a checkpoint.
    pub(crate) fn sync_point(&self) -> Option<Position> {
        self.covered.map(|covered| covered.sync_point)
    }

    /// The last record read, covered ones included.
    pub(crate) fn last(&self) -> Position {
        match self.covered {
            Some(Covered { sync_point, passed }) if passed < sync_point => passed,
            _ => self.state.head.last,
        }
    }

    /// Skips the records up to `before`. Returns `false` if the checkpoint does not cover them.
    pub(crate) fn jump(&mut self, before: Position) -> bool {
        let Some(covered) = &mut self.covered else { return false };
        covered.passed = before;
        before.index <= covered.sync_point.index
    }

    /// Checks that a segment continues the log. `before` is the preceding record according to its header.
    pub(crate) fn check_segment(&self, before: Position) -> Result<(), String> {
        let last = self.last();
        if before != last {
            return Err(format!("it starts after {before}, but the previous segment ends at {last}"));
        }
        Ok(())
    }

    /// Checks the next frame and advances past it. After an error, the order of later frames cannot be checked.
    pub(crate) fn take(&mut self, frame: &Frame) -> Result<Taken, String> {
        if let Some(Covered { sync_point, passed }) = &mut self.covered {
            if frame.kind == FrameKind::Base {
                // A piece of the snapshot that began this log. The log's records follow that snapshot's position.
                *passed = frame.position.max(*passed);
                return Ok(Taken::Covered);
            }
            if passed < sync_point {
                check_record(*passed, frame.position)?;
                *passed = frame.position;
                if frame.position.index == sync_point.index && frame.position != *sync_point {
                    return Err(format!("found record {}, but the checkpoint expects {sync_point}", frame.position));
                }
                return Ok(Taken::Covered);
            }
        }
        let advance = self.state.admit(std::slice::from_ref(frame)).map_err(|error| error.to_string())?;
        self.state.apply(advance);
        Ok(Taken::New)
    }

    /// The reason why the log would be incomplete if it ended here, if any.
    pub(crate) fn incompleteness(&self) -> Option<String> {
        if !matches!(self.state.head.base, Base::None | Base::Whole { .. }) {
            return Some("the snapshot is incomplete".to_owned());
        }
        if let Some(Covered { sync_point, passed }) = &self.covered
            && passed < sync_point
        {
            return Some(format!("the log ends at {passed}, before the checkpoint's position {sync_point}"));
        }
        let (last, floor) = (self.state.head.last, self.state.floor());
        (last.index < floor).then(|| format!("the log ends at {last}, but must reach {floor}"))
    }
}

/// Checks that a record that will not be applied may follow `before`.
pub(crate) fn check_record(before: Position, found: Position) -> Result<(), String> {
    let expected = before.index.next();
    if found.index != expected || found.epoch < before.epoch {
        return Err(format!("found record {found}, expected index {expected} in epoch {} or later", before.epoch));
    }
    Ok(())
}

/// Counts the leading segments that end at or before `sync_point`, which recovery need not read. `befores` yields the
/// index of the record before each segment, for as many segments as it is known.
pub(crate) fn covered_segments(befores: impl Iterator<Item = Index>, sync_point: Index) -> usize {
    befores.skip(1).take_while(|before| *before <= sync_point).count()
}
