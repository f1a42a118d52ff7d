//! The keys by which a session is found from its secret. Another user or virtual host gets other keys from the same secret.
//!
//! A session is opened under its [`native_key`]. That depends on the virtual host's ID, which differs between sets, so a session
//! travels under its [`PortableKey`], from which the target derives the key in its log.

use std::ops::RangeInclusive;

use sha2::{Digest, Sha256};
use understudy_record::{Index, SessionKey, VhostId};

use crate::command::{Account, ConnectionInfo};

pub(crate) fn native_key(info: &ConnectionInfo, vhost: VhostId, secret: &[u8]) -> SessionKey {
    let hash = Sha256::new()
        .chain_update(secret)
        .chain_update(vhost.0.0.to_be_bytes())
        .chain_update([u8::from(info.account == Account::Elsewhere)])
        .chain_update(&info.user);
    SessionKey(hash.finalize().into())
}

/// A hash of a user, by which revocations find the sessions that have no connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct UserTag([u8; 16]);

impl UserTag {
    pub(crate) fn of(user: &[u8], account: Account) -> Self {
        Self(half(Sha256::new().chain_update([u8::from(account == Account::Elsewhere)]).chain_update(user)))
    }
}

/// The same in every set: a hash of the secret and the virtual host's name, followed by the [`UserTag`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct PortableKey(pub(crate) SessionKey);

impl PortableKey {
    pub(crate) fn of(info: &ConnectionInfo, secret: &[u8]) -> Self {
        let hash =
            half(Sha256::new().chain_update("portable").chain_update(secret).chain_update(info.vhost.as_bytes()));
        Self(joined(hash, UserTag::of(info.principal().person().as_bytes(), info.account).0))
    }

    pub(crate) fn user(self) -> UserTag {
        UserTag(second_half(self.0))
    }

    /// The key in a target's log. No record has fields for the [`Provenance`], so it is the key's second half.
    pub(crate) fn stored(self, vhost: VhostId, Provenance { origin, outcome_base }: Provenance) -> SessionKey {
        joined(self.stem(vhost), ((u128::from(origin.0.0) << 64) | u128::from(outcome_base)).to_be_bytes())
    }

    /// The values of [`Self::stored`] for any provenance.
    pub(crate) fn stored_range(self, vhost: VhostId) -> RangeInclusive<SessionKey> {
        let stem = self.stem(vhost);
        joined(stem, [0; 16])..=joined(stem, [u8::MAX; 16])
    }

    fn stem(self, vhost: VhostId) -> [u8; 16] {
        half(Sha256::new().chain_update(self.0.0).chain_update(vhost.0.0.to_be_bytes()))
    }
}

/// What a session keeps from the sets on which it has been.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Provenance {
    /// The virtual host's ID where the session was opened. The names of its reply queues derive from the native key there.
    pub(crate) origin: VhostId,
    /// The outcomes that the client had received before those in this log.
    pub(crate) outcome_base: u64,
}

impl Provenance {
    /// `key` is a result of [`PortableKey::stored`].
    pub(crate) fn of_stored(key: SessionKey) -> Self {
        let both = u128::from_be_bytes(second_half(key));
        Self { origin: VhostId(Index((both >> 64) as u64)), outcome_base: both as u64 }
    }
}

fn half(hash: Sha256) -> [u8; 16] {
    second_half(SessionKey(hash.finalize().into()))
}

fn second_half(key: SessionKey) -> [u8; 16] {
    std::array::from_fn(|at| key.0[16 + at])
}

fn joined(first: [u8; 16], second: [u8; 16]) -> SessionKey {
    SessionKey(std::array::from_fn(|at| if at < 16 { first[at] } else { second[at - 16] }))
}
