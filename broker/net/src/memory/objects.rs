//! Charges a connection, its channels and its consumers at fixed weights.
//!
//! They take room from messages, but are admitted against other objects only. A burst of messages therefore refuses nobody.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, LazyLock};

use understudy_protocol::{ChannelId, FieldTable, FieldValue};

use super::{FAIR_FACTOR, Tenant};

/// New connections may exceed the fair share, so that an application can connect after channels or consumers have leaked.
const CONNECTION_FACTOR: usize = 6;

/// A connection's first channels and consumers may go further still, so that an admitted connection can work.
const FIRST_OBJECTS_FACTOR: usize = 8;
const FIRST_OBJECTS: usize = 8;

/// Resumed sessions can overfill the account. A virtual host that has less than this is admitted even then.
const GUARANTEED_BYTES: usize = 64 << 10;

/// Resident bytes per object.
#[derive(Clone, Copy)]
pub struct Weights {
    connection: usize,
    channel: usize,
    consumer: usize,
}

/// The cause of a refusal, and what the application can do about it.
#[derive(Debug, thiserror::Error)]
#[error("no memory for another {object}: {usage}; close unused connections, channels and consumers")]
pub struct NoRoom {
    object: &'static str,
    usage: String,
}

/// One connection's objects. Dropping it refunds them.
pub struct Objects {
    tenant: Arc<Tenant>,
    weights: Weights,
    charges: BTreeMap<(ChannelId, Key), usize>,
    bytes: usize,
    last_unnamed: u64,
    is_exempt: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Key {
    Channel,
    /// A consumer whose tag the server has yet to choose, numbered in the order of the requests.
    Unnamed(u64),
    /// The hash of a consumer's tag.
    Named(u64),
}

impl Weights {
    pub const fn new(connection: usize, channel: usize, consumer: usize) -> Self {
        Self { connection, channel, consumer }
    }
}

impl Objects {
    /// Charges the connection. [`Self::admit_connection`] says whether it may stay.
    pub fn new(tenant: Arc<Tenant>, weights: Weights) -> Self {
        let mut objects =
            Self { tenant, weights, charges: BTreeMap::new(), bytes: 0, last_unnamed: 0, is_exempt: false };
        objects.charge(weights.connection);
        objects
    }

    pub fn is_exempt(&self) -> bool {
        self.is_exempt
    }

    /// An exempt connection, such as one that restores a session, is charged but never refused.
    pub fn set_exempt(&mut self, is_exempt: bool) {
        self.is_exempt = is_exempt;
    }

    /// # Errors
    /// If the virtual host has no room.
    pub fn admit_connection(&self) -> Result<(), NoRoom> {
        self.check("connection", 0, CONNECTION_FACTOR)
    }

    /// # Errors
    /// If the virtual host has no room.
    pub fn open_channel(&mut self, channel: ChannelId) -> Result<(), NoRoom> {
        self.add("channel", (channel, Key::Channel), self.weights.channel)
    }

    /// Also refunds the channel's consumers.
    pub fn close_channel(&mut self, channel: ChannelId) {
        let all = (channel, Key::Channel)..=(channel, Key::Named(u64::MAX));
        let freed: usize = self.charges.extract_if(all, |_, _| true).map(|(_, bytes)| bytes).sum();
        self.charge(self.bytes - freed);
    }

    /// # Errors
    /// If the virtual host has no room.
    pub fn add_consumer(&mut self, channel: ChannelId, tag: &[u8], arguments: &FieldTable) -> Result<(), NoRoom> {
        self.last_unnamed += 1;
        let key = if tag.is_empty() { Key::Unnamed(self.last_unnamed) } else { Key::of(tag) };
        let arguments = arguments.to_bytes().len() + arguments.len() * 2 * size_of::<FieldValue>();
        self.add("consumer", (channel, key), self.weights.consumer + tag.len() + arguments)
    }

    /// Takes the tag of a `basic.consume-ok`.
    pub fn name_consumer(&mut self, channel: ChannelId, tag: &[u8]) {
        let (named, unnamed) = ((channel, Key::of(tag)), (channel, Key::Unnamed(0))..(channel, Key::Named(0)));
        if !self.charges.contains_key(&named) {
            let oldest = self.charges.extract_if(unnamed, |_, _| true).next();
            self.charges.extend(oldest.map(|(_, bytes)| (named, bytes)));
        }
    }

    pub fn remove_consumer(&mut self, channel: ChannelId, tag: &[u8]) {
        let freed = self.charges.remove(&(channel, Key::of(tag))).unwrap_or(0);
        self.charge(self.bytes - freed);
    }

    fn add(&mut self, object: &'static str, key: (ChannelId, Key), bytes: usize) -> Result<(), NoRoom> {
        self.check(object, bytes, if self.charges.len() < FIRST_OBJECTS { FIRST_OBJECTS_FACTOR } else { FAIR_FACTOR })?;
        let replaced = self.charges.insert(key, bytes).unwrap_or(0);
        self.charge(self.bytes + bytes - replaced);
        Ok(())
    }

    fn check(&self, object: &'static str, bytes: usize, factor: usize) -> Result<(), NoRoom> {
        let is_small = self.tenant.usage.objects.get() + bytes < GUARANTEED_BYTES;
        let fits = self.is_exempt || is_small || self.tenant.has_room(bytes, factor, |usage| &usage.objects);
        if fits { Ok(()) } else { Err(NoRoom { object, usage: self.tenant.describe() }) }
    }

    fn charge(&mut self, bytes: usize) {
        let before = std::mem::replace(&mut self.bytes, bytes);
        self.tenant.change(before, bytes, |usage| &usage.used);
        self.tenant.change(before, bytes, |usage| &usage.reserved);
        self.tenant.change(before, bytes, |usage| &usage.objects);
    }
}

impl Drop for Objects {
    fn drop(&mut self) {
        self.charge(0);
    }
}

impl Key {
    fn of(tag: &[u8]) -> Self {
        static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
        Self::Named(HASHER.hash_one(tag))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::MemoryAccount;

    const WEIGHTS: Weights = Weights::new(1000, 100, 10);

    #[test]
    fn consumers_are_refunded_once_however_they_end() {
        let (account, channel) = (MemoryAccount::new(100_000), ChannelId(1));
        let mut objects = Objects::new(account.tenant("a"), WEIGHTS);
        objects.open_channel(channel).unwrap();
        for tag in ["own", ""] {
            objects.add_consumer(channel, tag.as_bytes(), &FieldTable::new()).unwrap();
        }
        ["own", "chosen"].iter().for_each(|tag| objects.name_consumer(channel, tag.as_bytes()));
        ["own", "own", "unknown", "chosen"].iter().for_each(|tag| objects.remove_consumer(channel, tag.as_bytes()));
        assert_eq!(account.used(), 1100);
        objects.add_consumer(channel, b"", &FieldTable::new()).unwrap();
        objects.close_channel(channel);
        assert_eq!(account.used(), 1000);
    }

    #[test]
    fn leaked_channels_leave_room_for_a_new_connection_and_a_resume() {
        let account = MemoryAccount::new(100_000);
        let mut leaking = Objects::new(account.tenant("a"), WEIGHTS);
        assert_eq!((1..2000).find(|number| leaking.open_channel(ChannelId(*number)).is_err()), Some(790));
        let mut new = Objects::new(account.tenant("a"), WEIGHTS);
        new.admit_connection().and(new.open_channel(ChannelId(1))).unwrap();
        new.set_exempt(true);
        assert!((2..2000).all(|number| new.open_channel(ChannelId(number)).is_ok()));
    }
}
