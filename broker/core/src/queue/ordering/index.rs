//! The examined messages of a queue by ordering key, and which of them each consumer may take next.

use std::collections::{BTreeSet, VecDeque};
use std::hash::{DefaultHasher, Hasher};

use hashbrown::HashMap;
use understudy_record::Index;
use understudy_record::variant::{Variant, is_broken};

use super::owners::Owners;
use super::{Rank, Taker};
use crate::arguments::ordering::Mode;
use crate::inspection::BlockedKey;

/// A message in the map of members, in its key's list and among the heads.
pub(super) const MEMBER_BYTES: u64 = 96;

/// A key with its name and the smallest list.
pub(super) const KEY_BYTES: u64 = 320;

/// The part of a key that is kept for administrators.
const NAME_BYTES: usize = 96;

#[derive(Debug)]
pub(super) struct KeyIndex {
    mode: Mode,
    members: HashMap<Index, Member>,
    /// By hash. Two keys with the same hash are ordered together, which is safe.
    keys: HashMap<u64, Key>,
    /// The first ready message of each key, and every ready one without a key.
    heads: BTreeSet<(Taker, Rank)>,
    /// Messages that have left, and keep their keys until this record is committed. `None` while that is being applied.
    departed: VecDeque<(Option<Index>, u64, Use)>,
    owners: Owners,
    ready: usize,
    ready_bytes: u64,
}

#[derive(Clone, Copy, Debug)]
struct Member {
    key: Option<u64>,
    rank: Rank,
    bytes: u32,
    /// `None` if it is ready.
    used: Option<Use>,
}

/// How a message that is not ready occupies its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Use {
    /// The key's holder has it, and may get further ones.
    Held,
    Blocking,
}

#[derive(Debug)]
struct Key {
    name: Box<[u8]>,
    /// Sorted.
    ready: VecDeque<Rank>,
    held: u32,
    blocking: u32,
    holder: Taker,
    /// Its entry among the heads.
    listed: Option<(Taker, Rank)>,
}

impl Key {
    fn count(&mut self, used: Use) -> &mut u32 {
        if used == Use::Held { &mut self.held } else { &mut self.blocking }
    }

    /// `None` occupies the key for nobody.
    fn occupy(&mut self, taker: Option<Taker>) -> Use {
        let taker = taker.filter(|it| self.held == 0 || self.holder == *it || is_broken(Variant::IgnoreKeyHolder));
        let used: Use = taker.map_or(Use::Blocking, |_| Use::Held);
        self.holder = taker.unwrap_or(self.holder);
        *self.count(used) += 1;
        used
    }

    fn taker(&self, mode: Mode, owner: impl FnOnce() -> Option<Taker>) -> Taker {
        let holder: Option<Taker> = (self.held > 0).then_some(self.holder);
        match mode {
            _ if self.blocking > 0 => Taker::NOBODY,
            Mode::Serial => holder.map_or(Taker::ANY, |_| Taker::NOBODY),
            Mode::Consumer => match (holder, owner()) {
                (Some(holder), Some(owner)) if holder != owner && !is_broken(Variant::IgnoreKeyHolder) => Taker::NOBODY,
                (holder, owner) => owner.or(holder).unwrap_or(Taker::ANY),
            },
        }
    }
}

impl KeyIndex {
    pub(super) fn new(mode: Mode) -> Self {
        let (members, keys, heads, departed, owners) = Default::default();
        Self { mode, members, keys, heads, departed, owners, ready: 0, ready_bytes: 0 }
    }

    /// The number and the size of the ready members.
    pub(super) fn ready(&self) -> (usize, u64) {
        (self.ready, self.ready_bytes)
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        (self.members.len() + self.departed.len()) as u64 * MEMBER_BYTES
            + self.keys.len() as u64 * KEY_BYTES
            + self.owners.memory_bytes()
    }

    /// The first message that this consumer may take.
    pub(super) fn next_for(&self, taker: Taker) -> Option<Rank> {
        let first = |taker: Taker| self.heads_of(taker).next();
        first(Taker::ANY).into_iter().chain((self.mode == Mode::Consumer).then(|| first(taker)).flatten()).min()
    }

    pub(super) fn heads_of(&self, taker: Taker) -> impl Iterator<Item = Rank> {
        self.heads.range((taker, Rank(0))..).take_while(move |(of, _)| *of == taker).map(|(_, rank)| *rank)
    }

    pub(super) fn add(&mut self, rank: Rank, bytes: u32, key: Option<&[u8]>) {
        let hash: Option<u64> = key.map(|name| {
            let mut hasher = DefaultHasher::new();
            hasher.write(name);
            let hash: u64 = hasher.finish();
            let key: &mut Key = self.keys.entry(hash).or_insert_with(|| Key {
                name: match name.split_at_checked(NAME_BYTES) {
                    Some((start, [_, ..])) => [start, "…".as_bytes()].concat().into(),
                    _ => name.into(),
                },
                ready: VecDeque::new(),
                held: 0,
                blocking: 0,
                holder: Taker::NOBODY,
                listed: None,
            });
            key.blocking += 1;
            hash
        });
        self.members.insert(rank.index(), Member { key: hash, rank, bytes, used: Some(Use::Blocking) });
        self.make_ready(rank.index());
    }

    pub(super) fn make_ready(&mut self, index: Index) {
        let Some(member) = self.members.get_mut(&index) else { return };
        let (Member { key, rank, bytes, .. }, Some(used)) = (*member, member.used.take()) else { return };
        (self.ready, self.ready_bytes) = (self.ready + 1, self.ready_bytes + u64::from(bytes));
        match key {
            None => _ = self.heads.insert((Taker::ANY, rank)),
            Some(hash) => self.change(hash, |key| {
                *key.count(used) -= 1;
                key.ready.insert(key.ready.partition_point(|other| *other < rank), rank);
            }),
        }
    }

    pub(super) fn is_ready(&self, index: Index) -> bool {
        self.members.get(&index).is_some_and(|member| member.used.is_none())
    }

    /// The message is with this consumer, or with none. Returns `false` if it has not been examined.
    pub(super) fn take(&mut self, index: Index, taker: Option<Taker>) -> bool {
        let Some(member) = self.members.get_mut(&index) else { return false };
        let (Member { key, rank, bytes, used: before }, mut used) = (*member, Use::Blocking);
        if before.is_none() {
            (self.ready, self.ready_bytes) = (self.ready - 1, self.ready_bytes - u64::from(bytes));
        }
        match key {
            None => _ = self.heads.remove(&(Taker::ANY, rank)),
            Some(hash) => self.change(hash, |key| {
                match before {
                    Some(before) => *key.count(before) -= 1,
                    None => _ = key.ready.binary_search(&rank).map(|place| key.ready.remove(place)),
                }
                used = key.occupy(taker);
            }),
        }
        self.members.entry(index).and_modify(|member| member.used = Some(used));
        true
    }

    /// Returns `false` if the message has not been examined. [`Self::stamp`] must follow.
    pub(super) fn remove(&mut self, index: Index) -> bool {
        if self.is_ready(index) {
            self.take(index, None);
        }
        let Some(Member { key, used, .. }) = self.members.remove(&index) else { return false };
        self.departed.extend(key.zip(used).map(|(hash, used)| (None, hash, used)));
        true
    }

    /// Names the record of the latest removals. Returns whether there were any.
    pub(super) fn stamp(&mut self, record: Index) -> bool {
        let record: Index = if is_broken(Variant::FreeKeyBeforeCommit) { Index(0) } else { record };
        let unstamped = self.departed.iter_mut().rev().take_while(|(record, ..)| record.is_none());
        unstamped.map(|departed| departed.0 = Some(record)).count() > 0
    }

    /// The record whose commit frees the next key.
    pub(super) fn awaited(&self) -> Option<Index> {
        self.departed.front()?.0
    }

    /// Returns the number of messages whose keys it has freed.
    pub(super) fn free_up_to(&mut self, committed: Index) -> usize {
        let before: usize = self.departed.len();
        while let Some((_, hash, used)) =
            self.departed.pop_front_if(|(record, ..)| record.is_some_and(|it| it <= committed))
        {
            self.change(hash, |key| *key.count(used) -= 1);
        }
        if self.members.capacity() > 8 * self.members.len() + 4096 {
            self.members.shrink_to_fit();
            self.keys.shrink_to_fit();
        }
        before - self.departed.len()
    }

    /// Returns the number of keys that it has visited.
    pub(super) fn set_owners(&mut self, owners: Owners) -> usize {
        self.owners = owners;
        let listed: Vec<u64> = self.heads.iter().filter_map(|(_, rank)| self.members.get(&rank.index())?.key).collect();
        listed.iter().for_each(|hash| self.change(*hash, |_| {}));
        listed.len()
    }

    /// The keys whose ready messages no consumer may take.
    pub(super) fn blocked_keys(&self) -> impl Iterator<Item = BlockedKey> {
        self.heads_of(Taker::NOBODY).filter_map(|rank| {
            let key: &Key = self.keys.get(&self.members.get(&rank.index())?.key?)?;
            let name: String = String::from_utf8_lossy(&key.name).into_owned();
            Some(BlockedKey { name, messages: key.ready.len() as u64, is_delivered: key.blocking == 0 })
        })
    }

    /// Changes a key, and then its entry among the heads. An idle key is removed.
    fn change(&mut self, hash: u64, change: impl FnOnce(&mut Key)) {
        let Some(key) = self.keys.get_mut(&hash) else { return };
        change(key);
        let listed = key.ready.front().map(|rank| (key.taker(self.mode, || self.owners.of(hash)), *rank));
        if listed != key.listed {
            std::mem::replace(&mut key.listed, listed).into_iter().for_each(|before| _ = self.heads.remove(&before));
            self.heads.extend(listed);
        }
        if listed.is_none() && key.held + key.blocking == 0 {
            self.keys.remove(&hash);
        }
    }

    pub(super) fn assert_consistent(&self, examined: impl Iterator<Item = (Index, bool)>) {
        let expected: BTreeSet<(Index, bool)> = examined.collect();
        assert_eq!(BTreeSet::from_iter(self.members.keys().map(|it| (*it, self.is_ready(*it)))), expected, "members");
        assert_eq!(self.ready, expected.iter().filter(|(_, is_ready)| *is_ready).count(), "ready members");
        let in_keys: usize = self.keys.values().map(|key| key.ready.len() + (key.held + key.blocking) as usize).sum();
        assert_eq!(in_keys, self.members.values().filter(|it| it.key.is_some()).count() + self.departed.len(), "keys");
        assert!(self.departed.iter().all(|(record, ..)| record.is_some()), "a removal has no record");
    }
}
