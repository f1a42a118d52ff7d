//! Chooses the consumer that owns an ordering key, by rendezvous hashing. A consumer that joins or leaves moves only its own keys.

use hashbrown::HashMap;

use super::Taker;

/// Keys share buckets, so that a change of consumers costs at most this many choices.
const BUCKETS: u64 = 4096;

#[derive(Debug, Default)]
pub(super) struct Owners {
    /// Each with a seed that survives a failover.
    candidates: Vec<(Taker, u64)>,
    by_bucket: HashMap<u16, Option<Taker>>,
}

impl Owners {
    pub(super) fn new(candidates: Vec<(Taker, u64)>) -> Self {
        Self { candidates, by_bucket: HashMap::new() }
    }

    /// `None` without a candidate.
    pub(super) fn of(&mut self, key: u64) -> Option<Taker> {
        let bucket: u64 = key % BUCKETS;
        let best = || self.candidates.iter().max_by_key(|(_, seed)| mix(mix(*seed) ^ bucket)).map(|(taker, _)| *taker);
        if self.candidates.len() < 8 { best() } else { *self.by_bucket.entry(bucket as u16).or_insert_with(best) }
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        (self.candidates.len() * size_of::<(Taker, u64)>() + self.by_bucket.allocation_size()) as u64
    }
}

/// The finaliser of MurmurHash3. Every release must use the same one, or an upgrade would move the keys.
fn mix(value: u64) -> u64 {
    let step = |value: u64, factor: u64| (value ^ value >> 33).wrapping_mul(factor);
    let value: u64 = step(step(value, 0xff51_afd7_ed55_8ccd), 0xc4ce_b9fe_1a85_ec53);
    value ^ value >> 33
}
