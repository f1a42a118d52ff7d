//! Rebuilds the state from the log, at startup and after a demotion.
//!
//! Records are applied up to the highest commit index stamped on any frame. The rest wait, in order, until a primary commits
//! them or this replica is elected.
//!
//! If the log diverges (a record cannot be applied, or a scrub record does not match), it is read to its end but no longer
//! applied. The replica then needs a snapshot. It does not exit, because it would meet the same record at every start.

use std::collections::VecDeque;

use understudy_core::{ApplyError, Core};
use understudy_journal::{Flaw, Journal};
use understudy_record::{BasePiece, Frame, FrameKind, Index};
use understudy_replication::{History, RecoveredLog};

use crate::RecordedSets;

/// A divergence from the primary's state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Inconsistency {
    /// The record that showed it.
    pub at: Index,
    pub text: String,
}

/// The state rebuilt from a log.
#[derive(Debug)]
pub struct Recovered {
    pub core: Core,
    pub log: RecoveredLog,
    pub recorded_sets: RecordedSets,
    /// If set, the state is unusable.
    pub inconsistency: Option<Inconsistency>,
}

/// Takes a log's frames in physical order.
#[derive(Debug)]
pub struct Rebuild {
    core: Core,
    pending: VecDeque<Frame>,
    committed: Index,
    /// From the stamps of records and of a snapshot's start. Its later pieces may be stamped with a position ahead of the commit.
    known_committed: Index,
    applied: Index,
    recorded_sets: RecordedSets,
    inconsistency: Option<Inconsistency>,
    accepts_divergence: bool,
}

impl Rebuild {
    /// `accept_differences`: an administrator has allowed a diverged state to be used.
    pub fn new(seed: u64, accept_differences: bool) -> Self {
        Self {
            accepts_divergence: accept_differences,
            core: Core::new(seed),
            pending: VecDeque::new(),
            committed: Index(0),
            known_committed: Index(0),
            applied: Index(0),
            recorded_sets: RecordedSets::default(),
            inconsistency: None,
        }
    }

    pub fn take(&mut self, frame: Frame) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        self.committed = self.committed.max(frame.committed);
        self.recorded_sets.note(&frame);
        if self.inconsistency.is_some() {
            return Ok(());
        }
        match frame.kind {
            FrameKind::Base => {
                let piece = frame.decode_base()?;
                if matches!(piece, BasePiece::Start { .. }) {
                    self.known_committed = self.known_committed.max(frame.committed);
                }
                let applied = self.core.apply_base(piece);
                self.applied = self.applied.max(frame.position.index);
                self.check(frame.position.index, applied);
            }
            FrameKind::Record => {
                self.known_committed = self.known_committed.max(frame.committed);
                self.pending.push_back(frame);
            }
        }
        while self.pending.front().is_some_and(|frame| frame.position.index <= self.committed)
            && let Some(frame) = self.pending.pop_front()
        {
            let index = frame.position.index;
            let applied = self.core.apply(index, &frame.decode_record()?);
            // Later records may need this memory, and no client is waiting.
            while self.core.has_deleted() {
                self.core.free_deleted();
            }
            self.applied = index;
            self.check(index, applied);
        }
        Ok(())
    }

    fn check(&mut self, at: Index, applied: Result<(), ApplyError>) {
        let text = match (applied, self.core.take_difference()) {
            (Ok(()), None) => return,
            (Err(error), _) => format!("record {at} of the log cannot be applied: {error}"),
            (Ok(()), Some(divergence)) if self.accepts_divergence => {
                return tracing::error!(
                    "continuing with a diverged state because --accept-differences is set: {divergence}"
                );
            }
            (Ok(()), Some(divergence)) => divergence.to_string(),
        };
        self.inconsistency = Some(Inconsistency { at, text });
        self.pending.clear();
        self.core = Core::new(0); // the partial state must not be used
    }

    pub fn finish(self, journal: &Journal) -> Result<Recovered, String> {
        let (epochs, last) = (journal.epochs(), journal.last());
        let history = History::new(epochs.to_vec(), last.index)
            .filter(|history| history.last() == last)
            .ok_or_else(|| format!("the log's epochs {epochs:?} do not lead to its end {last}"))?
            .with_log_id(journal.log_id())
            .with_committed(self.known_committed);
        let Self { core, pending, applied, recorded_sets, inconsistency, accepts_divergence, .. } = self;
        let accepted = |flaw: &Flaw| accepts_divergence && matches!(flaw, Flaw::Inconsistent(_));
        let flaw = journal.flaw().filter(|flaw| !accepted(flaw));
        let known_before = match flaw {
            Some(Flaw::Inconsistent(at)) => {
                let text = format!("an earlier process found a divergence at record {at}");
                Some(Inconsistency { at, text })
            }
            Some(Flaw::Unreadable) | None => None,
        };
        let inconsistency = known_before.or(inconsistency);
        let damaged = flaw.is_some() || inconsistency.is_some();
        let (known_epoch, first, floor) = (journal.known_epoch(), journal.first(), journal.floor());
        Ok(Recovered {
            core,
            log: RecoveredLog {
                known_epoch,
                cluster_version: journal.cluster_version(),
                history,
                first,
                floor,
                applied,
                pending,
                damaged,
            },
            recorded_sets,
            inconsistency,
        })
    }
}
