//! The ordering rules for frames. The same code checks them on append and on recovery. This module does no I/O.

use understudy_record::{BasePiece, Epoch, Frame, FrameKind, Index, Position, RecordError};

/// A summary of the log's frames so far.
#[derive(Clone, Debug, Default)]
pub(crate) struct LogState {
    pub(crate) head: Head,
    /// The highest commit index found in a frame header.
    pub(crate) committed: Index,
    /// The first position of each epoch, oldest first.
    pub(crate) epochs: Vec<Position>,
    /// The log's first record according to the checkpoint, if there is one. It may precede the checkpoint's position.
    pub(crate) first_record: Option<Index>,
}

/// The end of the log, and the state of its snapshot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Head {
    pub(crate) last: Position,
    pub(crate) base: Base,
}

/// Whether the log begins with a snapshot or checkpoint instead of record 1, and whether that is complete.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Base {
    /// The log begins with record 1.
    #[default]
    None,
    /// The next frame must be the snapshot's `Start` piece.
    Awaited,
    Open {
        sync_point: Position,
    },
    /// The snapshot is complete. The log must reach `floor`, because the snapshot shows the effects of records up to
    /// it, or has pieces between those records.
    Whole {
        sync_point: Position,
        floor: Index,
    },
}

/// A frame that is out of sequence.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OrderError {
    #[error("found record {found}, expected {expected}")]
    Gap { expected: Index, found: Index },
    #[error("record {index} has epoch {found}, but follows a record of epoch {last}")]
    EpochBack { index: Index, last: Epoch, found: Epoch },
    #[error("found record {index}, expected the start of a snapshot")]
    BaseDue { index: Index },
    #[error("unexpected piece of the snapshot at {found}: {expected}")]
    Base { found: Position, expected: &'static str },
    #[error("cannot read a snapshot piece: {0}")]
    BasePiece(#[from] RecordError),
}

/// The effect of a checked batch of frames on the [`LogState`].
#[derive(Debug)]
pub(crate) struct Advance {
    pub(crate) head: Head,
    committed: Index,
    /// A snapshot's epoch table, which replaces the current one.
    base_epochs: Option<Vec<Position>>,
    starts: Vec<Position>,
}

impl LogState {
    pub(crate) fn awaiting_base() -> Self {
        Self { head: Head { base: Base::Awaited, ..Head::default() }, ..Self::default() }
    }

    /// Checks that `frames` continue the log, and returns their effect for [`Self::apply`].
    pub(crate) fn admit(&self, frames: &[Frame]) -> Result<Advance, OrderError> {
        let mut to = Advance { head: self.head, committed: self.committed, base_epochs: None, starts: Vec::new() };
        for frame in frames {
            match frame.kind {
                FrameKind::Record => to.record(frame.position)?,
                FrameKind::Base => to.base(frame)?,
            }
            to.committed = to.committed.max(frame.committed);
        }
        Ok(to)
    }

    pub(crate) fn apply(&mut self, to: Advance) {
        self.head = to.head;
        self.committed = to.committed;
        if let Some(epochs) = to.base_epochs {
            self.epochs = epochs;
        }
        self.epochs.extend(to.starts);
    }

    /// Forgets all records after `index`, which is in the log.
    pub(crate) fn cut_after(&mut self, index: Index) {
        self.head.last = Position::new(self.epoch_at(index).unwrap_or_default(), index);
        self.epochs.retain(|start| start.index <= index);
    }

    /// The index of the log's first record, or of the next record if the log is empty.
    pub(crate) fn first(&self) -> Index {
        let by_base = match self.head.base {
            Base::None | Base::Awaited => Index(1),
            Base::Open { sync_point } | Base::Whole { sync_point, .. } => sync_point.index.next(),
        };
        self.first_record.unwrap_or(by_base)
    }

    /// Records a newly installed checkpoint. The log begins with `first_record` and cannot be truncated below `floor`.
    pub(crate) fn set_checkpoint(&mut self, sync_point: Position, floor: Index, first_record: Index) {
        self.head.base = Base::Whole { sync_point, floor: floor.max(self.floor()) };
        self.first_record = Some(first_record);
    }

    pub(crate) fn floor(&self) -> Index {
        match self.head.base {
            Base::Whole { floor, .. } => floor,
            Base::None | Base::Awaited | Base::Open { .. } => Index(0),
        }
    }

    /// The epoch of record `index`. `None` if `index` is 0 or beyond the end of the log.
    pub(crate) fn epoch_at(&self, index: Index) -> Option<Epoch> {
        if index == Index(0) || index > self.head.last.index {
            return None;
        }
        let begun = self.epochs.partition_point(|start| start.index <= index);
        begun.checked_sub(1).map(|at| self.epochs[at].epoch)
    }
}

impl Advance {
    fn record(&mut self, position: Position) -> Result<(), OrderError> {
        let Head { last, base } = self.head;
        if base == Base::Awaited {
            return Err(OrderError::BaseDue { index: position.index });
        }
        if position.index != last.index.next() {
            return Err(OrderError::Gap { expected: last.index.next(), found: position.index });
        }
        if position.epoch < last.epoch {
            return Err(OrderError::EpochBack { index: position.index, last: last.epoch, found: position.epoch });
        }
        if position.epoch > last.epoch || last.index == Index(0) {
            self.starts.push(position);
        }
        self.head.last = position;
        Ok(())
    }

    fn base(&mut self, frame: &Frame) -> Result<(), OrderError> {
        let found = frame.position;
        match (self.head.base, frame.decode_base()?) {
            (Base::Awaited, BasePiece::Start { sync_point, epochs, .. }) if sync_point == found => {
                let ordered = epochs.is_sorted_by(|a, b| a.epoch < b.epoch && a.index < b.index);
                if !ordered || epochs.last().is_some_and(|last| last.epoch > found.epoch || last.index > found.index) {
                    return Err(OrderError::Base { found, expected: "its epoch table is out of order" });
                }
                self.head = Head { last: sync_point, base: Base::Open { sync_point } };
                self.base_epochs = Some(epochs);
                Ok(())
            }
            (Base::Awaited, _) => Err(OrderError::Base { found, expected: "expected the start of a snapshot" }),
            (Base::Open { sync_point }, piece) if sync_point == found => match piece {
                BasePiece::Start { .. } => {
                    Err(OrderError::Base { found, expected: "the snapshot has already started" })
                }
                // Truncating a record that precedes the `End` piece would remove that piece too.
                BasePiece::End { floor } => {
                    let floor = floor.max(self.head.last.index);
                    self.head.base = Base::Whole { sync_point, floor };
                    Ok(())
                }
                _ => Ok(()),
            },
            (Base::Open { .. }, _) => Err(OrderError::Base { found, expected: "another snapshot is in progress" }),
            (Base::None, _) => Err(OrderError::Base { found, expected: "no snapshot is in progress" }),
            (Base::Whole { .. }, _) => Err(OrderError::Base { found, expected: "the snapshot is already complete" }),
        }
    }
}
