//! The cluster version determines which records and replication messages may be used. The Lease holds it, and every
//! store records it. This module defines the versions that this build supports, and the version that each tag needs.
//! The primary raises the cluster version once every replica supports the next one.
//!
//! | Version | Adds |
//! | --- | --- |
//! | 1 | Exchanges, queues, bindings and messages, including large messages in parts |
//! | 2 | Transactions, unreplicated queues, scrub records |
//! | 3 | Time, expiry, priorities in checkpoints, virtual hosts, users, permissions, limits, policies, deduplication |
//! | 4 | The features in the next paragraph |
//! | 5 | Streams, distributed transactions, paused queues, location tables in checkpoints |
//! | 6 | Quotas of virtual hosts, explicit deadlines and keys in moves, the key horizon, displaced messages, the claim on a seal, deferrals, modulus-hash exchanges, annotations, refusers, the generations of stored offsets |
//!
//! Version 4 adds delivery marks, the consumer history of auto-delete queues, the log ID on the replication stream,
//! batched backlog requests, rejections in transactions, retained dead letters, property sizes in checkpoints, default
//! queue types, global parameters, look-around in patterns, stored `BCC` keys, client sessions, consistent-hash and
//! delayed-message exchanges, unreplicated messages in replicated queues, the seal, runtime parameters, and groups with
//! the placement of virtual hosts.
//!
//! Assign a new tag to the next unreleased version, in this table and in `Record::since` or `BasePiece::since`. A build reads
//! the stores and backups of every earlier version, but serves only from [`ClusterVersion::OLDEST`] on. For upgrade tests,
//! the feature `made-up-version` adds a fictitious next version with one record that has no effect.

use std::fmt;

use crate::variant::{Variant, is_broken};
use crate::{BasePiece, Record};

/// A version that every replica of the cluster supports. It never decreases. A Lease, hello message or store that
/// predates cluster versions is at version 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterVersion(pub u32);

impl ClusterVersion {
    pub const FIRST: Self = Self(1);

    /// The oldest version at which this build joins a cluster. An election raises an older one once no older build runs.
    pub const OLDEST: Self = Self(6);

    /// The release that can join both an older cluster and one at [`Self::OLDEST`].
    pub const BRIDGE_RELEASE: &str = "0.3.0";

    /// The newest cluster version that this build supports.
    pub const NEWEST: Self = Self(6 + cfg!(feature = "made-up-version") as u32);

    /// Converts a number from a message or a file, where 0 means that the version was omitted.
    pub fn said(number: u32) -> Self {
        Self(number.max(Self::FIRST.0))
    }
}

impl Default for ClusterVersion {
    fn default() -> Self {
        Self::FIRST
    }
}

impl fmt::Display for ClusterVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The cluster versions that a build supports, including both ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct VersionRange {
    pub oldest: ClusterVersion,
    pub newest: ClusterVersion,
}

impl VersionRange {
    /// The versions that this build supports.
    pub const OWN: Self = Self { oldest: ClusterVersion::OLDEST, newest: ClusterVersion::NEWEST };

    /// The versions of the stores and backups that a build opens.
    pub const fn readable(newest: ClusterVersion) -> Self {
        Self { oldest: ClusterVersion::FIRST, newest }
    }

    pub fn contains(self, version: ClusterVersion) -> bool {
        (self.oldest..=self.newest).contains(&version)
    }

    /// # Errors
    /// If `cluster` is outside this range.
    pub fn check(self, cluster: ClusterVersion) -> Result<(), UnknownVersion> {
        let is_known = self.contains(cluster) || is_broken(Variant::AcceptUnknownVersion);
        if is_known { Ok(()) } else { Err(UnknownVersion { knows: self, cluster }) }
    }

    /// The newest version in all of `ranges`. `None` if there are no ranges, or they have no version in common.
    pub fn newest_common(ranges: impl IntoIterator<Item = Self>) -> Option<ClusterVersion> {
        let both = |a: Self, b: Self| Self { oldest: a.oldest.max(b.oldest), newest: a.newest.min(b.newest) };
        let common = ranges.into_iter().reduce(both)?;
        common.contains(common.newest).then_some(common.newest)
    }
}

impl fmt::Display for VersionRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { oldest, newest } = self;
        if oldest == newest { write!(f, "version {newest}") } else { write!(f, "versions {oldest} to {newest}") }
    }
}

/// A build does not support the version of its cluster or store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnknownVersion {
    pub knows: VersionRange,
    pub cluster: ClusterVersion,
}

impl std::error::Error for UnknownVersion {}

/// The caller supplies the subject: `this build ` and then `supports versions 1 to 2, but the cluster is at …`.
impl fmt::Display for UnknownVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { knows, cluster } = self;
        write!(f, "supports {knows}, but the cluster is at version {cluster}: ")?;
        if *cluster > knows.newest {
            write!(f, "upgrade to a build that supports version {cluster}; the cluster version cannot be lowered")
        } else {
            write!(f, "upgrade all replicas to release {} first", ClusterVersion::BRIDGE_RELEASE)
        }
    }
}

impl Record {
    /// The first cluster version in which a record with this tag may be written. `None` if the tag is unknown.
    pub(crate) const fn since(tag: u8) -> Option<ClusterVersion> {
        match tag {
            1..=15 => Some(ClusterVersion(1)),
            16..=29 => Some(ClusterVersion(2)),
            30 | 40..=50 | 60..=61 | 70..=72 => Some(ClusterVersion(3)),
            80..=90 | 95..=96 | 110 => Some(ClusterVersion(4)),
            120..=121 => Some(ClusterVersion(5)),
            130..=139 => Some(ClusterVersion(6)),
            #[cfg(feature = "made-up-version")]
            Self::MADE_UP => Some(ClusterVersion::NEWEST),
            _ => None,
        }
    }

    /// The record that a primary writes once per epoch when the cluster is at the fictitious test version.
    #[cfg(feature = "made-up-version")]
    pub fn once_an_epoch(epoch: crate::Epoch, cluster: ClusterVersion) -> Option<Self> {
        (cluster >= ClusterVersion::NEWEST).then_some(Self::MadeUp { epoch })
    }

    /// Always `None`. Only the feature `made-up-version` has a record that the primary writes once per epoch.
    #[cfg(not(feature = "made-up-version"))]
    pub fn once_an_epoch(_: crate::Epoch, _: ClusterVersion) -> Option<Self> {
        None
    }
}

impl BasePiece {
    /// The first cluster version in which a piece with this tag may be written. `None` if the tag is unknown.
    pub(crate) const fn since(tag: u8) -> Option<ClusterVersion> {
        match tag {
            1..=12 => Some(ClusterVersion(1)),
            13..=15 => Some(ClusterVersion(2)),
            16..=25 => Some(ClusterVersion(3)),
            30..=35 | 40..=42 | 50 => Some(ClusterVersion(4)),
            60..=61 => Some(ClusterVersion(5)),
            134..=136 | 138..=139 => Some(ClusterVersion(6)),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::{Body, RecordError};

    fn range(oldest: u32, newest: u32) -> VersionRange {
        VersionRange { oldest: ClusterVersion(oldest), newest: ClusterVersion(newest) }
    }

    #[test]
    fn every_known_tag_has_a_cluster_version() {
        for tag in 0..=u8::MAX {
            let unknown = Err(RecordError::UnknownTag { tag });
            let record = Record::decode(Bytes::copy_from_slice(&[tag]), Body::default());
            assert_eq!(Record::since(tag).is_none(), record.map(drop) == unknown, "record tag {tag}");
            let piece = BasePiece::decode(Bytes::copy_from_slice(&[tag]), Body::default());
            assert_eq!(BasePiece::since(tag).is_none(), piece.map(drop) == unknown, "piece tag {tag}");
            for since in [Record::since(tag), BasePiece::since(tag)].into_iter().flatten() {
                assert!(since <= ClusterVersion::NEWEST, "tag {tag} is of version {since}");
            }
        }
    }

    #[test]
    fn finds_the_newest_common_version() {
        let table: [(&[VersionRange], Option<u32>); 5] = [
            (&[], None),
            (&[range(1, 2)], Some(2)),
            (&[range(1, 3), range(1, 2), range(2, 4)], Some(2)),
            (&[range(1, 2), range(3, 4)], None),
            (&[range(2, 1)], None),
        ];
        for (ranges, expected) in table {
            assert_eq!(VersionRange::newest_common(ranges.iter().copied()), expected.map(ClusterVersion), "{ranges:?}");
        }
    }

    #[test]
    fn an_unsupported_version_error_names_the_remedy() {
        let told = |knows: VersionRange, cluster| knows.check(ClusterVersion(cluster)).unwrap_err().to_string();
        assert_eq!(range(1, 2).check(ClusterVersion(2)), Ok(()));
        assert_eq!(
            told(range(1, 2), 3),
            "supports versions 1 to 2, but the cluster is at version 3: upgrade to a build that supports version 3; \
             the cluster version cannot be lowered"
        );
        assert_eq!(
            told(range(6, 6), 5),
            "supports version 6, but the cluster is at version 5: upgrade all replicas to release 0.3.0 first"
        );
    }
}
