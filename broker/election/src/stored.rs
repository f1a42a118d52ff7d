//! The state of a lease store at one moment. Does not know how the Lease is stored or who may change it.
//!
//! Any process may create the Lease at any time, but only *blank*; a compare-and-swap then writes its content. A create
//! request that takes effect late, even after further deletions, therefore cannot bring back old content (rule 7).

use std::fmt;

use understudy_record::LogId;

use crate::Lease;

/// The result of reading a lease store.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Stored {
    /// The Lease does not exist.
    Absent,
    /// The Lease exists, but has no holder, epoch or in-sync set.
    Blank(Version),
    Held(Lease, Version),
}

/// Identifies one state of the Lease. A compare-and-swap names the version that it replaces. Never reused.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Version {
    incarnation: Incarnation,
    revision: String,
}

/// Distinguishes a Lease from deleted ones of the same name: `metadata.uid` on Kubernetes, a random number in a file.
/// It is opaque, stays the same from creation to deletion, and is never reused.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Incarnation(String);

impl Stored {
    pub fn lease(&self) -> Option<&Lease> {
        match self {
            Self::Held(lease, _) => Some(lease),
            Self::Absent | Self::Blank(_) => None,
        }
    }

    pub fn version(&self) -> Option<&Version> {
        match self {
            Self::Absent => None,
            Self::Blank(version) | Self::Held(_, version) => Some(version),
        }
    }

    /// The incarnation of the Lease, if it is blank.
    pub fn blank(&self) -> Option<&Incarnation> {
        match self {
            Self::Blank(version) => Some(version.incarnation()),
            Self::Absent | Self::Held(..) => None,
        }
    }

    /// The Lease and its version, unless it is absent or blank.
    pub fn into_held(self) -> Option<(Lease, Version)> {
        match self {
            Self::Held(lease, version) => Some((lease, version)),
            Self::Absent | Self::Blank(_) => None,
        }
    }
}

impl Version {
    /// `revision` is the `resourceVersion` on Kubernetes, or a counter in a file.
    pub fn new(incarnation: Incarnation, revision: impl Into<String>) -> Self {
        Self { incarnation, revision: revision.into() }
    }

    pub fn incarnation(&self) -> &Incarnation {
        &self.incarnation
    }

    pub fn revision(&self) -> &str {
        &self.revision
    }
}

impl Incarnation {
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The ID that a primary assigns to its log if neither its store nor the Lease has one (rule 9). It is the 128-bit
    /// FNV-1a hash of the incarnation, so a successor that never received the ID chooses the same one.
    pub fn log_id(&self) -> LogId {
        const OFFSET: u128 = 0x6c62_272e_07bb_0142_62b8_2175_6295_c58d;
        const PRIME: u128 = 0x0100_0000_0000_0000_0000_013b;
        LogId(self.0.bytes().fold(OFFSET, |hash, byte| (hash ^ u128::from(byte)).wrapping_mul(PRIME)))
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {}", self.revision, self.incarnation)
    }
}

impl fmt::Display for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
