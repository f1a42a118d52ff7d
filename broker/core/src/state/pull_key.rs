//! The keys of the sessions that belong to links between fragments. Unlike a client's key they are not hashes, so a new primary
//! can tell these sessions from the others, and knows their queues.

use understudy_record::{Index, QueueId, SessionKey};

/// Long enough that no client can find a secret whose key begins with it.
const PREFIX: &[u8; 11] = b"\0pull-link\0";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PullKey {
    /// The session publishes the pulled messages. Otherwise it consumes them.
    pub(crate) is_destination: bool,
    pub(crate) queue: QueueId,
}

impl PullKey {
    /// `None` for a client's session.
    pub(crate) fn of(key: &SessionKey) -> Option<Self> {
        let (role, rest) = key.0.strip_prefix(PREFIX)?.split_first()?;
        Some(Self { is_destination: *role == 1, queue: QueueId(Index(u64::from_be_bytes(*rest.first_chunk()?))) })
    }

    /// `peer` is a hash of the other set's identity, whose beginning fills the key.
    pub(crate) fn with_peer(self, peer: &[u8; 32]) -> SessionKey {
        let (role, queue) = ([u8::from(self.is_destination)], self.queue.0.0.to_be_bytes());
        let mut bytes = PREFIX.iter().chain(&role).chain(&queue).chain(peer).copied();
        SessionKey(std::array::from_fn(|_| bytes.next().unwrap_or_default()))
    }
}
