//! Passes an [`ExtendedRecord`] through the released types.
//!
//! A program written for release 0.2.0 decodes a log into [`Record`]s and applies them, so that type must hold every later
//! kind without loss. Its only opening that is not tied to a queue is the non-exhaustive [`BranchRecord`], whose unknown
//! variants such a program already passes on. The wrapping exists only in memory: no file or peer sees it.

use crate::branch::BranchRecord;
use crate::{BasePiece, ExtendedRecord, Record};

impl From<ExtendedRecord> for Record {
    fn from(record: ExtendedRecord) -> Self {
        Self::Branch(Box::new(BranchRecord::Extended(record)))
    }
}

impl From<ExtendedRecord> for BasePiece {
    fn from(record: ExtendedRecord) -> Self {
        Self::Branch(Box::new(BranchRecord::Extended(record)))
    }
}

impl Record {
    /// The record, if its kind has no variant in this type. Check this before matching the variants.
    #[inline]
    pub fn extended(&self) -> Option<&ExtendedRecord> {
        if let Self::Branch(carrier) = self { carried_by(carrier) } else { None }
    }
}

impl BasePiece {
    /// The piece, if its kind has no variant in this type. Check this before matching the variants.
    pub fn extended(&self) -> Option<&ExtendedRecord> {
        if let Self::Branch(carrier) = self { carried_by(carrier) } else { None }
    }
}

fn carried_by(carrier: &BranchRecord) -> Option<&ExtendedRecord> {
    if let BranchRecord::Extended(record) = carrier { Some(record) } else { None }
}
