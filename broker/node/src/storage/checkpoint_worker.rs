//! The checkpoint writer's work: it writes pieces of the state, compacts segments and reports the result. It has no thread or
//! clock of its own. The node decides when a checkpoint begins and when it is installed.

use understudy_journal::{Checkpointer, Draft, Finished, Obsolete};
use understudy_record::{BasePiece, Index, PartRef};

use crate::CheckpointEvent;

/// The node's sequence number for a checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CheckpointId(pub u64);

#[derive(Debug)]
pub enum CheckpointCommand {
    Begin,
    Pieces {
        committed: Index,
        pieces: Vec<BasePiece>,
    },
    Finish {
        floor: Index,
        retain_from: Index,
        /// Parts that no piece refers to, but that are still needed.
        pinned: Vec<PartRef>,
    },
    /// The checkpoint is cancelled.
    GiveUp,
    /// The checkpoint will not be installed.
    Discard(Box<Finished>),
    Remove(Obsolete),
}

/// Limits the rate of the work. Each function is called between two steps.
#[derive(Debug)]
pub struct Throttles<K, R> {
    /// Receives the number of bytes written. Returning `false` cancels the checkpoint.
    pub keep: K,
    /// Called before more disk space is freed.
    pub rest: R,
}

pub struct CheckpointWorker {
    checkpointer: Checkpointer,
    draft: Option<(CheckpointId, Draft)>,
}

impl CheckpointWorker {
    pub fn new(checkpointer: Checkpointer) -> Self {
        Self { checkpointer, draft: None }
    }

    /// See [`Checkpointer::set_volume_bytes`].
    pub fn set_volume_bytes(&mut self, bytes: u64) {
        self.checkpointer.set_volume_bytes(bytes);
    }

    /// See [`Checkpointer::set_free_watermark`].
    pub fn set_free_watermark(&mut self, bytes: u64) {
        self.checkpointer.set_free_watermark(bytes);
    }

    /// Runs one command, and returns the event for the node, if any.
    pub fn carry_out<K: FnMut(u64) -> bool, R: FnMut()>(
        &mut self,
        id: CheckpointId,
        order: CheckpointCommand,
        throttles: &mut Throttles<K, R>,
    ) -> Option<CheckpointEvent> {
        let Self { checkpointer, draft } = self;
        let done = match order {
            CheckpointCommand::Begin => checkpointer.begin().map(|new| {
                *draft = Some((id, new));
                None
            }),
            CheckpointCommand::Pieces { committed, pieces } => match draft {
                Some((current, draft)) if *current == id => {
                    draft.add(committed, &pieces, &mut throttles.keep).map(|()| None)
                }
                _ => Ok(None),
            },
            CheckpointCommand::Finish { floor, retain_from, pinned } => match draft.take() {
                Some((current, mut draft)) if current == id => {
                    draft.pin(&pinned);
                    draft.finish(floor, retain_from, &mut throttles.keep).map(Some)
                }
                _ => Ok(None),
            },
            CheckpointCommand::GiveUp => {
                draft.take_if(|(current, _)| *current <= id);
                Ok(None)
            }
            CheckpointCommand::Discard(finished) => checkpointer.discard(*finished).map(|()| None),
            CheckpointCommand::Remove(obsolete) => checkpointer.remove(obsolete, &mut throttles.rest).map(|()| None),
        };
        match done {
            Ok(finished) => finished.map(|finished| CheckpointEvent::Finished(id, Box::new(finished))),
            // The node waits for this event even after a cancellation.
            Err(error) => {
                *draft = None;
                Some(CheckpointEvent::Failed(id, error))
            }
        }
    }
}
