//! Identities and log positions. Each has its own type, so that an epoch cannot be mistaken for an index.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use bytes::Bytes;

/// The number of a primary's term, stored in the Lease's `leaseTransitions`. 0 means before the first primary.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Epoch(pub u64);

/// The number of a record in the log, counted from 1. 0 denotes the empty log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Index(pub u64);

impl Index {
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }

    /// The previous index. Saturates at 0.
    #[must_use]
    pub fn previous(self) -> Self {
        Self(self.0.saturating_sub(1))
    }
}

/// A record's index and the epoch in which it was written. Two logs that share a position are identical up to it.
/// Positions are ordered by epoch first, so the "longest" log is the one whose last position is highest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position {
    pub epoch: Epoch,
    pub index: Index,
}

impl Position {
    pub fn new(epoch: Epoch, index: Index) -> Self {
        Self { epoch, index }
    }
}

/// Identifies a store: one data directory. A pod that loses its volume gets a new store. Written as 32 hex digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StoreId(pub u128);

/// Identifies one cluster's log across all its stores. Epochs and positions of different logs are not comparable
/// (rule 9). Written as 32 hex digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogId(pub u128);

/// Identifies one start of a broker process (rule 8). Written as 16 hex digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProcessId(pub u64);

/// A replica's name, which on Kubernetes is the pod's name. It stays the same across restarts and volume replacements.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReplicaName(Arc<str>);

impl ReplicaName {
    /// The Kubernetes limit for a pod's name.
    pub const MAX_BYTES: usize = 253;

    pub fn new(name: &str) -> Self {
        Self(name.into())
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// One process of a replica, with its store. Written `name/store/process`, as in the Lease's `holderIdentity`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Identity {
    pub name: ReplicaName,
    pub store: StoreId,
    pub process: ProcessId,
}

/// One entry of the in-sync set, written `name/store`. With `durability: Replicated` a restart loses acknowledged
/// records, so the entry also names the process: `name/store/process`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Member {
    pub name: ReplicaName,
    pub store: StoreId,
    pub process: Option<ProcessId>,
}

impl Member {
    /// Whether `identity` has this entry's name and store and, if the entry names a process, that process.
    pub fn is(&self, identity: &Identity) -> bool {
        self.name == identity.name
            && self.store == identity.store
            && self.process.is_none_or(|process| process == identity.process)
    }
}

impl Identity {
    /// This identity as an entry of the in-sync set. Pass `with_process` for `durability: Replicated`.
    pub fn member(&self, with_process: bool) -> Member {
        Member { name: self.name.clone(), store: self.store, process: with_process.then_some(self.process) }
    }
}

/// The index of the record that declared a queue. A queue that is deleted and declared again gets a new ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct QueueId(pub Index);

/// The index of the record that created a virtual host. One that is deleted and created again gets a new ID.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct VhostId(pub Index);

impl VhostId {
    /// The virtual host `/`, which exists without a record.
    pub const DEFAULT: Self = Self(Index(0));
}

/// An AMQP short string: up to 255 arbitrary bytes. It shares the buffer that it was read from.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ShortStr(Bytes);

impl ShortStr {
    pub const MAX_BYTES: usize = 255;
    pub const EMPTY: Self = Self(Bytes::new());

    /// `None` if longer than 255 bytes.
    pub fn new(bytes: Bytes) -> Option<Self> {
        (bytes.len() <= Self::MAX_BYTES).then_some(Self(bytes))
    }

    /// For text known at compile time to be short.
    ///
    /// # Panics
    /// If `text` is longer than 255 bytes.
    pub fn from_static(text: &'static str) -> Self {
        assert!(text.len() <= Self::MAX_BYTES, "{} bytes in a short string: {text}", text.len());
        Self(Bytes::from_static(text.as_bytes()))
    }

    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    pub fn bytes(&self) -> &Bytes {
        &self.0
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// A copy that does not keep the original buffer alive. Use it for long-lived values, such as a queue's name.
    #[must_use]
    pub fn detached(&self) -> Self {
        Self(Bytes::copy_from_slice(&self.0))
    }

    /// The text for display, with invalid UTF-8 replaced.
    pub fn to_text(&self) -> std::borrow::Cow<'_, str> {
        String::from_utf8_lossy(&self.0)
    }
}

impl TryFrom<&str> for ShortStr {
    type Error = ParseIdError;

    fn try_from(text: &str) -> Result<Self, ParseIdError> {
        Self::new(Bytes::copy_from_slice(text.as_bytes())).ok_or_else(|| ParseIdError::new("short string", text))
    }
}

impl std::borrow::Borrow<[u8]> for ShortStr {
    fn borrow(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for ShortStr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.to_text())
    }
}

impl fmt::Display for ShortStr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.to_text())
    }
}

/// The text is not a valid identifier of the expected kind.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid {what}: {text:?}")]
pub struct ParseIdError {
    what: &'static str,
    text: String,
}

impl ParseIdError {
    fn new(what: &'static str, text: &str) -> Self {
        Self { what, text: text.chars().take(300).collect() }
    }
}

macro_rules! decimal {
    ($type:ident, $what:literal) => {
        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}", self.0)
            }
        }
        impl FromStr for $type {
            type Err = ParseIdError;
            fn from_str(text: &str) -> Result<Self, ParseIdError> {
                text.parse().map(Self).map_err(|_| ParseIdError::new($what, text))
            }
        }
    };
}
decimal!(Epoch, "epoch");
decimal!(Index, "log index");

macro_rules! hex {
    ($type:ident, $int:ty, $digits:literal, $format:literal, $what:literal) => {
        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, $format, self.0)
            }
        }
        impl FromStr for $type {
            type Err = ParseIdError;
            fn from_str(text: &str) -> Result<Self, ParseIdError> {
                let well_formed = text.len() == $digits && text.bytes().all(|b| b.is_ascii_hexdigit());
                let value = well_formed.then(|| <$int>::from_str_radix(text, 16).ok()).flatten();
                value.map(Self).ok_or_else(|| ParseIdError::new($what, text))
            }
        }
    };
}
hex!(StoreId, u128, 32, "{:032x}", "store id");
hex!(LogId, u128, 32, "{:032x}", "log id");
hex!(ProcessId, u64, 16, "{:016x}", "process id");

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.epoch, self.index)
    }
}

impl fmt::Debug for ReplicaName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Display for ReplicaName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Display for VhostId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

impl fmt::Display for QueueId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// Whether `name` can be a replica's name: it fits into a record and into a comma-separated list.
fn is_name(name: &str) -> bool {
    (1..=ReplicaName::MAX_BYTES).contains(&name.len()) && !name.contains(',')
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.name, self.store, self.process)
    }
}

impl FromStr for Identity {
    type Err = ParseIdError;

    fn from_str(text: &str) -> Result<Self, ParseIdError> {
        let mut parts = text.split('/');
        match (parts.next(), parts.next(), parts.next(), parts.next()) {
            (Some(name), Some(store), Some(process), None) if is_name(name) => {
                Ok(Self { name: ReplicaName::new(name), store: store.parse()?, process: process.parse()? })
            }
            _ => Err(ParseIdError::new("replica identity (name/store/process)", text)),
        }
    }
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.name, self.store)?;
        self.process.map_or(Ok(()), |process| write!(f, "/{process}"))
    }
}

impl FromStr for Member {
    type Err = ParseIdError;

    fn from_str(text: &str) -> Result<Self, ParseIdError> {
        let mut parts = text.split('/');
        match (parts.next(), parts.next(), parts.next(), parts.next()) {
            (Some(name), Some(store), process, None) if is_name(name) => Ok(Self {
                name: ReplicaName::new(name),
                store: store.parse()?,
                process: process.map(str::parse).transpose()?,
            }),
            _ => Err(ParseIdError::new("in-sync member (name/store or name/store/process)", text)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identities_are_read_as_they_are_written() {
        let identity = Identity { name: ReplicaName::new("orders-0"), store: StoreId(0xabc), process: ProcessId(7) };
        assert_eq!(identity.to_string(), "orders-0/00000000000000000000000000000abc/0000000000000007");
        assert_eq!(identity.to_string().parse::<Identity>(), Ok(identity.clone()));
        for member in [identity.member(false), identity.member(true)] {
            assert_eq!(member.to_string().parse::<Member>(), Ok(member.clone()));
            assert!(member.is(&identity));
        }
    }

    #[test]
    fn a_member_matches_by_store_and_optionally_by_process() {
        let identity = Identity { name: ReplicaName::new("orders-0"), store: StoreId(1), process: ProcessId(7) };
        let restarted = Identity { process: ProcessId(8), ..identity.clone() };
        let wiped = Identity { store: StoreId(2), ..identity.clone() };
        assert!(identity.member(false).is(&restarted));
        assert!(!identity.member(true).is(&restarted));
        assert!(!identity.member(false).is(&wiped));
    }

    #[test]
    fn malformed_identities_are_refused() {
        for text in [
            "",
            "a",
            "a/b/c",
            "/00000000000000000000000000000abc/0000000000000007",
            "a/+0000000000000000000000000000abc/1",
        ] {
            assert!(text.parse::<Identity>().is_err(), "{text}");
            assert!(text.parse::<Member>().is_err(), "{text}");
        }
    }
}
