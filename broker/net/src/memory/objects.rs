//! Charges a connection, its channels and its consumers at fixed weights.
//!
//! They take room from messages, but are admitted against other objects only. A burst of messages therefore refuses nobody.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, LazyLock};

use understudy_protocol::{ChannelId, FieldTable};

use super::{FAIR_FACTOR, RESERVE_FRACTION, SMALL_FRACTION, Tenant};

/// New connections may exceed the fair share, so that an application can connect after channels or consumers have leaked.
const CONNECTION_FACTOR: usize = 6;

/// A connection's first channels and consumers may go further still, so that an admitted connection can work.
const FIRST_OBJECTS_FACTOR: usize = 8;
const FIRST_OBJECTS: usize = 8;

/// A virtual host that has less than this is always admitted.
const GUARANTEED_BYTES: usize = 64 << 10;

/// What a virtual host's ended connections may hold without a reservation, as a fraction of the limit.
const LEFT_BEHIND_FRACTION: usize = 16;

/// About what any connection may read without room. More needs a turn, and must not cause refusals.
const MAX_LEFT_BEHIND_BYTES: usize = 32 << 10;

/// The weight of a connection includes this much for its client properties.
const USUAL_PROPERTIES_BYTES: usize = 4 << 10;

/// A selector or filter can compile to one operation of this size per byte.
const FILTER_FACTOR: usize = 32;

/// Resident bytes per object.
#[derive(Clone, Copy)]
pub struct Weights {
    connection: usize,
    channel: usize,
    consumer: usize,
}

/// The cause of a refusal, and what the application can do about it.
#[derive(Debug, thiserror::Error)]
#[error("no memory for another {object}: {usage}; {remedy}")]
pub struct NoRoom {
    object: &'static str,
    usage: String,
    remedy: &'static str,
}

/// One connection's objects. Dropping it refunds them.
pub struct Objects {
    tenant: Arc<Tenant>,
    weights: Weights,
    charges: BTreeMap<(ChannelId, Key), usize>,
    bytes: usize,
    left_behind: usize,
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

    /// For a connection with these client properties.
    #[must_use]
    pub fn with_properties(self, properties: &FieldTable) -> Self {
        Self { connection: self.connection + properties.memory_bytes().saturating_sub(USUAL_PROPERTIES_BYTES), ..self }
    }
}

impl Objects {
    /// Charges the connection. [`Self::admit_connection`] says whether it may stay.
    pub fn new(tenant: Arc<Tenant>, weights: Weights) -> Self {
        let mut objects = Self {
            tenant,
            weights,
            charges: BTreeMap::new(),
            bytes: 0,
            left_behind: 0,
            last_unnamed: 0,
            is_exempt: false,
        };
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
        if !self.is_exempt && self.tenant.left_behind.get() > self.tenant.account.limit() / LEFT_BEHIND_FRACTION {
            let remedy = "connect again once the requests of its closed connections have run";
            return Err(NoRoom { object: "connection", usage: self.tenant.describe(), remedy });
        }
        self.check("connection", 0, CONNECTION_FACTOR)
    }

    /// The connection has ended, and its requests hold `bytes` without a reservation until they have run. Clients that
    /// reconnect could pile these up, so their virtual host gets no new connections while there are too many.
    pub fn leave_behind(&mut self, bytes: usize) {
        let before: usize = std::mem::replace(&mut self.left_behind, bytes.min(MAX_LEFT_BEHIND_BYTES));
        self.tenant.left_behind.change(before, self.left_behind);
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
        let is_filter = |name: &[u8]| name.ends_with(b"-selector") || name.ends_with(b"-filter");
        let filters =
            arguments.iter().filter_map(|(name, value)| value.as_bytes().filter(|_| is_filter(name.as_bytes())));
        let arguments: usize = arguments.memory_bytes() + filters.map(|text| text.len() * FILTER_FACTOR).sum::<usize>();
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
        let fits: bool = self.is_exempt
            || self.tenant.usage.objects.get() + bytes < GUARANTEED_BYTES
            || self.tenant.has_room(bytes, factor, |usage| &usage.objects)
            || self.fits_reserve(bytes, factor);
        let remedy = "close unused connections, channels and consumers";
        if fits { Ok(()) } else { Err(NoRoom { object, usage: self.tenant.describe(), remedy }) }
    }

    /// Small virtual hosts share the reserve, whatever the larger ones hold. This visits every virtual host, so it comes last.
    fn fits_reserve(&self, bytes: usize, factor: usize) -> bool {
        let (account, own) = (&self.tenant.account, self.tenant.usage.objects.get() + bytes);
        let is_small = |objects: &usize| *objects < account.limit() / SMALL_FRACTION;
        is_small(&own) && {
            let taken: usize = account.live_tenants().iter().map(|it| it.usage.objects.get()).filter(is_small).sum();
            own < (account.limit() / RESERVE_FRACTION).saturating_sub(taken + bytes).saturating_mul(factor)
        }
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
        self.leave_behind(0);
    }
}

impl Key {
    fn of(tag: &[u8]) -> Self {
        static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
        Self::Named(HASHER.hash_one(tag))
    }
}

/// The memory of a decoded table. The decoder limits its depth.
#[cfg(test)]
mod tests {
    use understudy_protocol::FieldValue;

    use super::*;
    use crate::memory::MemoryAccount;

    const WEIGHTS: Weights = Weights::new(1000, 100, 10);

    #[test]
    fn selectors_and_nested_values_are_charged_at_their_decoded_size() {
        let account = MemoryAccount::new(1 << 30);
        let nested = FieldTable::new().with("list", FieldValue::Array(vec![FieldValue::Void; 1000]));
        let mut objects = Objects::new(account.tenant("a"), Weights::new(0, 0, 0).with_properties(&nested));
        assert!(account.used() > 1000 * size_of::<FieldValue>());
        for arguments in [nested, FieldTable::new().with("x-understudy-selector", "a+".repeat(500).as_str())] {
            let before = account.used();
            objects.add_consumer(ChannelId(1), b"", &arguments).unwrap();
            assert!(account.used() - before > 32_000);
        }
    }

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

    /// Opens connections of 40 KB until one is refused, or there are `most`.
    fn connect(account: &Arc<MemoryAccount>, virtual_host: &str, is_resume: bool, most: usize) -> Vec<Objects> {
        let open = || {
            let mut objects = Objects::new(account.tenant(virtual_host), Weights::new(40_000, 0, 0));
            objects.set_exempt(is_resume);
            objects.admit_connection().ok().map(|()| objects)
        };
        std::iter::from_fn(open).take(most).collect()
    }

    #[test]
    fn requests_of_ended_connections_refuse_new_ones_only_in_their_virtual_host() {
        let account = MemoryAccount::new(40_000_000);
        let count = |virtual_host: &str| connect(&account, virtual_host, false, usize::MAX).len();
        let mut ended = connect(&account, "crowd", false, 400);
        assert_eq!([count("crowd"), count("other")], [457, 514]);
        ended[0].leave_behind(100_000_000);
        assert_eq!(count("crowd"), 457, "one large message");
        ended[..125].iter_mut().for_each(|objects| objects.leave_behind(20_000));
        assert_eq!(count("crowd"), 457);
        ended[125].leave_behind(1);
        assert_eq!([count("crowd"), count("other")], [0, 514]);
        assert_eq!(connect(&account, "crowd", true, 1).len(), 1, "a resuming session");
        let _kept = account.tenant("crowd");
        drop(ended);
        assert_eq!(count("crowd"), 857);
    }

    #[test]
    fn sessions_that_overfill_the_account_do_not_lock_out_a_small_virtual_host() {
        let account = MemoryAccount::new(40_000_000);
        let _crowds = [connect(&account, "direct", false, 600), connect(&account, "sessions", true, 600)];
        assert_eq!(["direct", "sessions"].map(|name| connect(&account, name, false, 1).len()), [0, 0]);
        assert_eq!(connect(&account, "small", false, 1000).len(), 62, "a sixteenth of the limit");
    }

    #[test]
    fn small_virtual_hosts_together_overdraw_the_account_by_an_eighth_at_most() {
        let account = MemoryAccount::new(40_000_000);
        let _crowd = connect(&account, "sessions", true, 1000);
        let small: Vec<_> = (0..20).map(|number| connect(&account, &number.to_string(), false, 1000)).collect();
        let beyond_guarantee: usize = small.iter().map(|connections| connections.len() - 1).sum();
        assert!((100..=125).contains(&beyond_guarantee), "{beyond_guarantee}");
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
