//! Carries a queue's deduplication key to another set without its message.
//!
//! The source sends a *stand-in*, an empty message whose header value is the key itself. The target logs only the key.
//!
//! Below cluster version 6 a target published and removed the stand-in, so a stored cache may hold the hash of the key in the
//! key's place. Each such move hashed it again, and a lookup hashes as often. The number of moves is part of the stored expiry.

use bytes::Bytes;
use understudy_protocol::FieldValue;
use understudy_record::MessageKey;

use crate::bounds::MAX_KEY_MOVES;

/// The top byte of a stand-in's stored expiry. The number of moves follows, and then 48 bits of time.
const TAG: u8 = 0x4d;

/// The year 10889.
const LATEST_MS: u64 = (1 << 48) - 1;

/// Keeps a stand-in's value apart from those that publishers choose.
const PREFIX: &[u8] = b"\xffunderstudy.moved\xff";

/// The meaning of a key's stored expiry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Lifetime {
    /// How often the key was replaced by its hash.
    pub(super) moves: u8,
    /// 0: never expires.
    expires_ms: u64,
}

impl Lifetime {
    pub(super) fn of(stored: u64) -> Self {
        match stored.to_be_bytes() {
            [TAG, moves @ 1..=MAX_KEY_MOVES, ..] => Self { moves, expires_ms: stored & LATEST_MS },
            _ => Self { moves: 0, expires_ms: stored },
        }
    }

    pub(super) fn lasts(self, now_ms: u64) -> bool {
        self.expires_ms == 0 || self.expires_ms > now_ms
    }

    /// The stored expiry of the key's stand-in. `None` if it has moved too often.
    pub(super) fn after_move(self) -> Option<u64> {
        (self.moves < MAX_KEY_MOVES).then(|| self.stored(self.moves + 1))
    }

    /// The inverse of [`Self::after_move`].
    pub(super) fn before_move(self) -> Option<u64> {
        self.moves.checked_sub(1).map(|moves| if moves == 0 { self.expires_ms } else { self.stored(moves) })
    }

    fn stored(self, moves: u8) -> u64 {
        u64::from_be_bytes([TAG, moves, 0, 0, 0, 0, 0, 0]) | self.expires_ms.min(LATEST_MS)
    }
}

/// The header value of the key's stand-in.
pub(super) fn stand_in_value(key: MessageKey) -> FieldValue {
    FieldValue::Text(Bytes::from([PREFIX, &key.0[..]].concat()))
}

/// The inverse of [`stand_in_value`].
pub(super) fn key_in(value: &FieldValue) -> Option<MessageKey> {
    value.as_bytes()?.strip_prefix(PREFIX)?.try_into().ok().map(MessageKey)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// These values are in logs.
    #[test]
    fn the_encoding_is_fixed() {
        assert_eq!(Lifetime::of(0x1234).after_move(), Some(0x4d01_0000_0000_1234));
        assert_eq!(Lifetime::of(0x4d01_0000_0000_1234), Lifetime { moves: 1, expires_ms: 0x1234 });
        assert_eq!(Lifetime::of(u64::MAX).after_move(), Some(0x4d01_ffff_ffff_ffff));
        assert_eq!(Lifetime::of(0x4d10_0000_0000_0000).after_move(), None);
        let value = Bytes::from_static(b"\xffunderstudy.moved\xffkkkkkkkkkkkkkkkk");
        assert_eq!(stand_in_value(MessageKey([b'k'; 16])), FieldValue::Text(value));
    }
}
