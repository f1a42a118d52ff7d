//! The deduplication keys of a queue or an exchange, and their lifetimes.
//!
//! Without a cache size (queues only), a key lives as long as its message, so the keys follow from the queue's
//! contents. Two messages can briefly share a key while the first is about to be removed. With a cache size, that many
//! of the latest keys are kept, each for at most its TTL, regardless of their messages.
//!
//! The keys are replicated state: only records change them, and the time comes from the last [`Record::Time`]. Only the
//! primary checks for duplicates, using its own clock; see `primary::methods::deduplication`.
//!
//! A key is the first half of the SHA-256 of a header value. The values are not stored, because publishers choose them
//! and they can be long. Finding a collision takes 2^64 attempts, and the probability of an accidental one among a
//! billion keys is 10^-21. The hash is unkeyed, because every replica must always derive the same key from a value.
//!
//! [`Record::Time`]: understudy_record::Record::Time

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use sha2::{Digest, Sha256};
use understudy_protocol::{BasicProperties, FieldTable, FieldValue, Properties};
use understudy_record::{BasePiece, Body, HeldKey, Index, KeyedBy, Message, MessageKey, ShortStr};

use crate::arguments::{self, CACHE_SIZE, CACHE_TTL, DEDUPLICATION_HEADER};
use crate::bounds::SEEN_PER_RECORD;
use crate::routing::moved_keys::{Lifetime, key_in, stand_in_value};

/// The header that is hashed, unless the arguments name another.
const DEFAULT_HEADER: &str = "x-deduplication-header";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KeyRules {
    header: ShortStr,
    /// The cache size. `None`: each key lives as long as its message.
    size: Option<usize>,
    /// In milliseconds. A message can override it.
    ttl: Option<u64>,
}

impl KeyRules {
    /// `arguments` must have been validated.
    pub(crate) fn of(arguments: &bytes::Bytes) -> Self {
        let table = arguments::decode(arguments).unwrap_or_default();
        let number = |name| table.get(name).and_then(arguments::whole_or_text);
        let size = number(CACHE_SIZE).map(|size| usize::try_from(size).unwrap_or(usize::MAX));
        let header = table.get(DEDUPLICATION_HEADER).and_then(FieldValue::as_str);
        let header = header.and_then(|name| ShortStr::try_from(name).ok());
        let header = header.unwrap_or_else(|| ShortStr::from_static(DEFAULT_HEADER));
        Self { header, size, ttl: number(CACHE_TTL) }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct StoredKey {
    key: MessageKey,
    /// See [`Lifetime`].
    expires_ms: u64,
}

impl StoredKey {
    fn is_due(&self, now_ms: u64) -> bool {
        (1..=now_ms).contains(&self.expires_ms)
    }
}

#[derive(Debug)]
pub(crate) struct Keys {
    rules: KeyRules,
    /// Keyed by *place*, oldest first: the message's index in a queue, or a counter in an exchange.
    kept: BTreeMap<u64, StoredKey>,
    /// The same entries, ordered by key.
    places: BTreeSet<(MessageKey, u64)>,
    /// A checksum of the entries, equal on every replica: the wrapping sum of [`number_of`].
    sum: u64,
    /// The number of stand-ins, by their number of moves.
    moved: BTreeMap<u8, usize>,
}

impl Keys {
    pub(crate) fn new(rules: KeyRules) -> Self {
        Self { rules, kept: BTreeMap::new(), places: BTreeSet::new(), sum: 0, moved: BTreeMap::new() }
    }

    pub(crate) fn len(&self) -> usize {
        self.kept.len()
    }

    pub(crate) fn sum(&self) -> u64 {
        self.sum
    }

    pub(crate) fn outlive_messages(&self) -> bool {
        self.rules.size.is_some()
    }

    /// The key of a message with these headers. `None`: the message is never a duplicate.
    pub(crate) fn key_of(&self, headers: &FieldTable) -> Option<MessageKey> {
        // The configured name is valid UTF-8, so it never matches a header name that is not.
        headers.get(&self.rules.header.to_text()).and_then(key_of)
    }

    /// The expiry time for the key of a message that arrives now. 0: never expires.
    pub(crate) fn expiry(&self, headers: &FieldTable, now_ms: u64) -> u64 {
        if !self.outlive_messages() {
            return 0;
        }
        let own = headers.get(CACHE_TTL).and_then(arguments::whole_or_text).filter(|ttl| *ttl > 0);
        own.or(self.rules.ttl).map_or(0, |ttl| now_ms.saturating_add(ttl))
    }

    /// The places that hold `key` or a stand-in for it, and have not expired at `now_ms`.
    pub(crate) fn find(&self, key: MessageKey, now_ms: u64) -> impl Iterator<Item = u64> {
        let most = self.moved.last_key_value().map_or(0, |(moves, _)| *moves);
        let next = move |(moves, key): &(u8, MessageKey)| match *moves < most {
            true => key_of(&stand_in_value(*key)).map(|hash| (moves + 1, hash)),
            false => None,
        };
        let places = std::iter::successors(Some((0, key)), next).flat_map(move |(_, key)| self.places_of(key));
        places.filter(move |place| self.kept.get(place).is_some_and(|kept| Lifetime::of(kept.expires_ms).lasts(now_ms)))
    }

    fn places_of(&self, key: MessageKey) -> impl Iterator<Item = u64> {
        self.places.range((key, 0)..=(key, u64::MAX)).map(|(_, place)| *place)
    }

    /// The message that leaves a [stand-in](super::moved_keys) for this key, if it is published at the logged time 0. `None`
    /// if the key has moved too often.
    pub(crate) fn stand_in(&self, key: MessageKey, expires_ms: u64) -> Option<Message> {
        let ttl = i64::try_from(Lifetime::of(expires_ms).after_move()?).ok()?;
        let mut headers = FieldTable::new().with(CACHE_TTL, FieldValue::I64(ttl));
        headers.insert(self.rules.header.clone(), stand_in_value(key));
        let properties = BasicProperties { headers: Some(headers), ..BasicProperties::default() }.encode();
        Some(Message {
            exchange: ShortStr::EMPTY,
            routing_key: ShortStr::EMPTY,
            properties: properties.as_bytes().clone(),
            persistent: false,
            parts: None,
            body: Body::default(),
        })
    }

    /// The arguments of [`Self::stand_in`], if that has made the message. A client's imitation cannot be lost this way: the
    /// move would fail when it compares the lengths of the queues.
    pub(crate) fn carried_by(&self, message: &Message) -> Option<(MessageKey, u64)> {
        let headers: FieldTable = message.body.is_empty().then(|| headers_of(&message.properties))?;
        let key: MessageKey = key_in(headers.get(&self.rules.header.to_text())?)?;
        let expires_ms: u64 = Lifetime::of(self.expiry(&headers, 0)).before_move()?;
        (self.stand_in(key, expires_ms)? == *message).then_some((key, expires_ms))
    }

    /// Adds the key of an enqueued message. `now_ms` is the log's time at its record. `given_ms` replaces the expiry
    /// that the TTL of a cache would yield.
    pub(crate) fn note(&mut self, index: Index, headers: &FieldTable, given_ms: Option<u64>, now_ms: u64) {
        if let Some(key) = self.key_of(headers) {
            let expires_ms: u64 =
                given_ms.filter(|_| self.outlive_messages()).unwrap_or_else(|| self.expiry(headers, now_ms));
            self.add(HeldKey { place: index.0, key, expires_ms }, now_ms);
        }
    }

    /// Adds the key of a message that passed the exchange.
    pub(crate) fn pass(&mut self, key: MessageKey, expires_ms: u64, now_ms: u64) {
        let place = self.kept.last_key_value().map_or(1, |(last, _)| last.saturating_add(1));
        self.add(HeldKey { place, key, expires_ms }, now_ms);
    }

    /// `held.place` must be above all existing places. Drops the oldest keys while the cache is full or they have
    /// expired.
    pub(crate) fn add(&mut self, held: HeldKey, now_ms: u64) {
        if let Some(size) = self.rules.size {
            let former = self.places_of(held.key).next();
            former.into_iter().for_each(|former| self.forget(former));
            while let Some((first, kept)) = self.kept.first_key_value()
                && (self.kept.len() >= size || kept.is_due(now_ms))
            {
                self.forget(*first);
            }
        }
        self.put(held);
    }

    /// Whether adding a key at `now_ms` would drop at least `count` expired ones.
    pub(crate) fn has_expired(&self, count: usize, now_ms: u64) -> bool {
        self.kept.len() > count && self.kept.values().take(count).all(|kept| kept.is_due(now_ms))
    }

    /// The place of the oldest key or stand-in, if it has expired at `now_ms`.
    pub(crate) fn first_expired(&self, now_ms: u64) -> Option<u64> {
        let (place, kept) = self.kept.first_key_value()?;
        (!Lifetime::of(kept.expires_ms).lasts(now_ms)).then_some(*place)
    }

    /// Drops up to `limit` of the oldest keys while they have expired, and returns their number.
    pub(crate) fn drop_expired(&mut self, limit: usize, now_ms: u64) -> usize {
        let mut dropped: usize = 0;
        while dropped < limit
            && let Some(place) = self.first_expired(now_ms)
        {
            self.forget(place);
            dropped += 1;
        }
        dropped
    }

    pub(crate) fn newest(&self) -> Option<HeldKey> {
        self.held_from(*self.kept.last_key_value()?.0).next()
    }

    /// Inserts a key as given, for example from a snapshot, without dropping older keys.
    pub(crate) fn put(&mut self, HeldKey { place, key, expires_ms }: HeldKey) {
        self.forget(place);
        self.places.insert((key, place));
        let kept = StoredKey { key, expires_ms };
        self.kept.insert(place, kept);
        self.sum = self.sum.wrapping_add(number_of(place, kept));
        if let moves @ 1.. = Lifetime::of(expires_ms).moves {
            *self.moved.entry(moves).or_default() += 1;
        }
    }

    /// Adds the key of a message from a snapshot's backlog.
    pub(crate) fn arrive(&mut self, index: Index, key: MessageKey) {
        if !self.outlive_messages() {
            self.put(HeldKey { place: index.0, key, expires_ms: 0 });
        }
    }

    fn forget(&mut self, place: u64) {
        let Some(kept) = self.kept.remove(&place) else { return };
        self.sum = self.sum.wrapping_sub(number_of(place, kept));
        self.places.remove(&(kept.key, place));
        if let Some(count) = self.moved.get_mut(&Lifetime::of(kept.expires_ms).moves) {
            *count -= 1;
            self.moved.retain(|_, count| *count > 0);
        }
    }

    /// Called when a message is removed from the queue.
    pub(crate) fn left(&mut self, index: Index) {
        if !self.outlive_messages() {
            self.forget(index.0);
        }
    }

    /// Called when a moved message turns out to be here only for its dead letter. The publisher may send it again.
    pub(crate) fn refused(&mut self, index: Index) {
        self.forget(index.0);
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::new(self.rules.clone());
    }

    /// Oldest first.
    pub(crate) fn held(&self) -> impl Iterator<Item = HeldKey> {
        self.held_from(0)
    }

    /// The keys at or above this place, oldest first.
    pub(crate) fn held_from(&self, place: u64) -> impl Iterator<Item = HeldKey> {
        let kept = self.kept.range(place..);
        kept.map(|(place, kept)| HeldKey { place: *place, key: kept.key, expires_ms: kept.expires_ms })
    }

    /// The keys as snapshot pieces.
    pub(crate) fn pieces(&self, of: KeyedBy) -> impl Iterator<Item = BasePiece> {
        let mut held = self.held();
        std::iter::from_fn(move || {
            let keys: Vec<HeldKey> = held.by_ref().take(SEEN_PER_RECORD).collect();
            (!keys.is_empty()).then(|| BasePiece::Keys { of: of.clone(), keys })
        })
    }

    pub(crate) fn of(&self, index: Index) -> Option<MessageKey> {
        self.kept.get(&index.0).map(|kept| kept.key)
    }

    /// `holds` tells whether the queue contains a message.
    pub(crate) fn assert_consistent(&self, holds: impl Fn(Index) -> bool) {
        assert_eq!(self.kept.len(), self.places.len(), "each key is where it is");
        let is_twice = self.places.iter().zip(self.places.iter().skip(1)).any(|((one, _), (next, _))| one == next);
        assert!(!self.outlive_messages() || !is_twice, "each key is there once");
        let mut sum = 0_u64;
        for (place, kept) in &self.kept {
            assert!(self.places.contains(&(kept.key, *place)), "the place of a key");
            assert!(self.outlive_messages() || holds(Index(*place)), "the key of message {place}, which is gone");
            sum = sum.wrapping_add(number_of(*place, *kept));
        }
        assert_eq!(self.sum, sum, "the sum of the keys");
        assert!(self.rules.size.is_none_or(|size| self.kept.len() <= size), "more keys than there may be");
    }
}

/// Hashes an entry with the SplitMix finalizer. The result is part of the log format and must never change.
fn number_of(place: u64, kept: StoredKey) -> u64 {
    let mix = |value: u64| {
        let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        value ^ (value >> 31)
    };
    let key = u128::from_be_bytes(kept.key.0);
    let [low, high] = [key as u64, (key >> 64) as u64];
    mix(mix(mix(mix(place.wrapping_add(0x9e37_79b9_7f4a_7c15)) ^ low) ^ high) ^ kept.expires_ms)
}

/// Numbers hash alike regardless of width, and so do strings and byte arrays. `1`, `"1"` and `1.0` are three different
/// keys. `None`: the value's type cannot be a key.
fn key_of(value: &FieldValue) -> Option<MessageKey> {
    let mut hash = Sha256::new();
    match value {
        FieldValue::Text(bytes) | FieldValue::Binary(bytes) => {
            hash.update(b"s");
            hash.update(bytes);
        }
        FieldValue::Bool(value) => hash.update([b'b', u8::from(*value)]),
        FieldValue::F32(value) => hash.update([&b"f"[..], &f64::from(*value).to_be_bytes()].concat()),
        FieldValue::F64(value) => hash.update([&b"f"[..], &value.to_be_bytes()].concat()),
        FieldValue::Decimal { scale, value } => hash.update([&b"d"[..], &[*scale], &value.to_be_bytes()].concat()),
        FieldValue::Timestamp(seconds) => hash.update([&b"i"[..], &i128::from(*seconds).to_be_bytes()].concat()),
        FieldValue::Array(_) | FieldValue::Table(_) | FieldValue::Void => return None,
        number => hash.update([&b"i"[..], &i128::from(number.as_int()?).to_be_bytes()].concat()),
    }
    let hash = hash.finalize();
    Some(MessageKey(*hash.first_chunk().expect("a SHA-256 has 32 octets")))
}

pub(crate) fn headers_of(properties: &Bytes) -> FieldTable {
    Properties::from_raw(properties.clone()).headers().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn keys(size: Option<i64>, ttl: Option<i64>) -> Keys {
        let mut table = FieldTable::new().with("x-message-deduplication", true);
        for (name, value) in [(CACHE_SIZE, size), (CACHE_TTL, ttl)] {
            if let Some(value) = value {
                table.insert(ShortStr::from_static(name), value);
            }
        }
        Keys::new(KeyRules::of(&arguments::encode(&table)))
    }

    fn headers(key: i64) -> FieldTable {
        FieldTable::new().with(DEFAULT_HEADER, key)
    }

    fn has(keys: &Keys, key: i64, now_ms: u64) -> bool {
        keys.find(keys.key_of(&headers(key)).unwrap(), now_ms).next().is_some()
    }

    fn note(keys: &mut Keys, index: u64, key: i64, now_ms: u64) {
        keys.note(Index(index), &headers(key), None, now_ms);
        keys.assert_consistent(|_| true);
    }

    #[test]
    fn values_are_the_same_by_what_they_say() {
        let text = |text: &'static str| FieldValue::Text(Bytes::from_static(text.as_bytes()));
        let same = [
            (FieldValue::I8(7), FieldValue::I64(7)),
            (FieldValue::U32(7), FieldValue::Timestamp(7)),
            (text("a"), FieldValue::Binary(Bytes::from_static(b"a"))),
            (FieldValue::F32(0.5), FieldValue::F64(0.5)),
        ];
        same.iter().for_each(|(one, other)| assert_eq!(key_of(one), key_of(other), "{one:?} and {other:?}"));
        let apart = [FieldValue::I8(1), text("1"), FieldValue::F64(1.0), FieldValue::Bool(true), text(""), text("2")];
        for (place, one) in apart.iter().enumerate() {
            apart[..place].iter().for_each(|other| assert_ne!(key_of(one), key_of(other), "{one:?} and {other:?}"));
        }
        for none in [FieldValue::Void, FieldValue::Array(Vec::new()), FieldValue::Table(FieldTable::new())] {
            assert_eq!(key_of(&none), None, "{none:?}");
        }
        // Keys are part of the log format.
        assert_eq!(key_of(&text("a")), Some(MessageKey(KEY_OF_A.to_be_bytes())));
        assert_eq!(key_of(&FieldValue::I8(-1)), Some(MessageKey(KEY_OF_MINUS_ONE.to_be_bytes())));
    }

    /// The first halves of the SHA-256 of `sa`, and of `i` followed by sixteen 0xff bytes.
    const KEY_OF_A: u128 = 0x4cf6_829a_a937_28e8_f3c9_7df9_13fb_1bfa;
    const KEY_OF_MINUS_ONE: u128 = 0xaed0_645b_a34f_c953_8e66_23c5_c6f2_9871;

    #[test]
    fn a_key_goes_with_its_message() {
        let mut keys = keys(None, None);
        keys.note(Index(3), &headers(1), None, 0);
        keys.note(Index(4), &headers(2), None, 0);
        keys.note(Index(5), &FieldTable::new(), None, 0);
        assert_eq!(keys.len(), 2);
        keys.left(Index(3));
        assert!(!has(&keys, 1, 0) && has(&keys, 2, 0));
        // Either of two messages with the same key may be removed first.
        for (first, second) in [(6, 7), (7, 6)] {
            note(&mut keys, 6, 1, 0);
            note(&mut keys, 7, 1, 0);
            keys.left(Index(first));
            keys.assert_consistent(|index| index != Index(first));
            assert!(has(&keys, 1, 0));
            keys.left(Index(second));
            assert!(!has(&keys, 1, 0));
        }
        keys.left(Index(4));
        assert_eq!((keys.len(), keys.sum()), (0, 0));
    }

    #[test]
    fn the_oldest_go_when_there_are_too_many_or_they_are_due() {
        let mut keys = keys(Some(2), Some(100));
        note(&mut keys, 1, 1, 1000);
        keys.left(Index(1));
        assert!(has(&keys, 1, 1099) && !has(&keys, 1, 1100));
        note(&mut keys, 2, 2, 1050);
        note(&mut keys, 3, 3, 1060);
        assert!(!has(&keys, 1, 1060) && has(&keys, 2, 1060) && has(&keys, 3, 1060));
        note(&mut keys, 4, 2, 1150);
        assert_eq!(keys.held().map(|held| held.place).collect::<Vec<_>>(), [3, 4], "the same key once more");
        note(&mut keys, 5, 9, 1160);
        assert_eq!(keys.held().map(|held| held.place).collect::<Vec<_>>(), [4, 5]);
        note(&mut keys, 6, 8, 2000);
        assert_eq!(keys.held().map(|held| held.place).collect::<Vec<_>>(), [6]);
    }

    #[test]
    fn a_stand_in_is_found_by_its_key_for_a_limited_number_of_moves() {
        let mut source = keys(Some(2), Some(100));
        note(&mut source, 1, 7, 1000);
        for moves in 1..=crate::bounds::MAX_KEY_MOVES {
            let (held, mut target) = (source.held().next().unwrap(), keys(Some(2), Some(100)));
            target.note(
                Index(1),
                &headers_of(&source.stand_in(held.key, held.expires_ms).unwrap().properties),
                None,
                0,
            );
            assert!(has(&target, 7, 1099) && !has(&target, 7, 1100) && !has(&target, 8, 0), "{moves} moves");
            let message = source.stand_in(held.key, held.expires_ms).unwrap();
            assert_eq!(target.carried_by(&message), Some((held.key, held.expires_ms)));
            assert_eq!(target.carried_by(&Message { routing_key: ShortStr::from_static("q"), ..message }), None);
            source = target;
        }
        let held = source.held().next().unwrap();
        assert_eq!(source.stand_in(held.key, held.expires_ms), None);
        note(&mut source, 2, 8, 1000);
        note(&mut source, 3, 9, 1000);
        assert!(!has(&source, 7, 1000) && source.moved.is_empty(), "an evicted stand-in costs nothing");
    }

    #[test]
    fn a_message_may_say_how_long_its_key_is_remembered() {
        let keys = keys(Some(2), Some(100));
        let expiry = |ttl: FieldValue| keys.expiry(&headers(1).with(CACHE_TTL, ttl), 1000);
        assert_eq!(expiry(FieldValue::I32(7)), 1007);
        assert_eq!(expiry(FieldValue::Text(Bytes::from_static(b"8"))), 1008);
        assert_eq!((expiry(FieldValue::I32(0)), expiry(FieldValue::Void)), (1100, 1100));
        assert_eq!(expiry(FieldValue::I64(i64::MAX)), 1000 + i64::MAX as u64);
    }
}
