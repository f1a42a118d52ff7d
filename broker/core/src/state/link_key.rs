//! The keys of the sessions that belong to shovels and federation links. They begin with the session's role, so a new primary
//! can tell these sessions from those of clients.

use understudy_record::SessionKey;

/// Long enough that no client can find a secret whose key begins with it.
const PREFIX: &[u8; 11] = b"\0link-ends\0";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LinkEnd {
    Source = 0,
    Destination = 1,
}

impl LinkEnd {
    /// `None` for any other session.
    pub(crate) fn of(key: &SessionKey) -> Option<Self> {
        let role: u8 = *key.0.strip_prefix(PREFIX)?.first()?;
        Some(if role == Self::Destination as u8 { Self::Destination } else { Self::Source })
    }

    /// `hash` identifies the link, its user and its virtual host. Its beginning fills the key.
    pub(crate) fn key(self, hash: SessionKey) -> SessionKey {
        let mut bytes = PREFIX.iter().copied().chain([self as u8]).chain(hash.0);
        SessionKey(std::array::from_fn(|_| bytes.next().unwrap_or_default()))
    }
}
