//! Routing for `x-consistent-hash` exchanges, by weighted rendezvous hashing.
//!
//! For each binding, the message's key and the destination's name give a pseudo-random number `u` in (0, 1). The binding with
//! the lowest `-log(u) / weight` gets the message. Each destination's share of the keys is then proportional to its weight, and
//! a change of one binding moves keys only to or from its destination. Of several bindings to one destination, only the highest
//! weight has an effect, because they have the same `u`.
//!
//! An `x-modulus-hash` exchange hashes the routing key. Each of its bindings has the weight 1 and its own `u`.
//!
//! The choice depends only on the key, the names and the weights, and uses integer arithmetic. Applications rely on it to keep
//! a key's messages in one queue across upgrades, so the functions here must never change. A test pins their results.

use std::sync::Arc;

use hashbrown::HashMap;
use understudy_protocol::{FieldTable, FieldValue, Properties};
use understudy_record::{Destination, ExchangeSpec, ShortStr};

use crate::arguments;
use crate::error::{Failure, precondition_failed};
use crate::routing::binding_list::Bound;
use crate::routing::exchange::Routed;

pub(crate) const HASH_HEADER: &str = "hash-header";
pub(crate) const HASH_PROPERTY: &str = "hash-property";

/// The part of a message that is hashed.
#[derive(Debug, Default)]
pub(crate) enum HashInput {
    #[default]
    RoutingKey,
    Header(String),
    MessageId,
    CorrelationId,
    Timestamp,
}

/// The bindings of one exchange. Routing a message visits all of them.
#[derive(Debug)]
pub(crate) struct HashRoutes {
    input: HashInput,
    is_modulus: bool,
    candidates: Vec<Candidate>,
    /// Positions in `candidates`, by the address of the binding.
    positions: HashMap<usize, usize>,
}

#[derive(Debug)]
struct Candidate {
    seed: u64,
    weight: u32,
    /// Whether the destination is a queue, and its name. Breaks ties.
    identity: (bool, ShortStr),
    bound: Arc<Bound>,
}

impl HashInput {
    pub(crate) fn parse(arguments: &FieldTable) -> Result<Self, Failure> {
        let text = |name: &str, value: &FieldValue| {
            let invalid = || format!("invalid type '{}' for arg '{name}'; set it to a string", value.type_name());
            value.as_str().map(str::to_owned).ok_or_else(|| precondition_failed(invalid()))
        };
        match (arguments.get(HASH_HEADER), arguments.get(HASH_PROPERTY)) {
            (None, None) => Ok(Self::RoutingKey),
            (Some(header), None) => text(HASH_HEADER, header).map(Self::Header),
            (None, Some(property)) => match text(HASH_PROPERTY, property)?.as_str() {
                "message_id" => Ok(Self::MessageId),
                "correlation_id" => Ok(Self::CorrelationId),
                "timestamp" => Ok(Self::Timestamp),
                other => Err(precondition_failed(format!("Unsupported property: {other}"))),
            },
            (Some(_), Some(_)) => Err(precondition_failed("hash-header and hash-property are mutually exclusive")),
        }
    }

    /// A missing header or property counts as an empty string.
    fn hash_of(&self, message: &Routed<'_>) -> u64 {
        let properties = || Properties::from_raw(message.properties.clone());
        let of_text = |text: ShortStr| hash(text.as_bytes());
        let found = match self {
            Self::RoutingKey => Some(hash(message.routing_key.as_bytes())),
            Self::Header(name) => message.headers().get(name).map(hash_value),
            Self::MessageId => properties().message_id().map(of_text),
            Self::CorrelationId => properties().correlation_id().map(of_text),
            Self::Timestamp => properties().timestamp().map(|seconds| hash(seconds.to_string().as_bytes())),
        };
        found.unwrap_or_else(|| hash(b""))
    }
}

impl HashRoutes {
    /// Its arguments must have been validated.
    pub(crate) fn new(spec: &ExchangeSpec) -> Self {
        let is_modulus: bool = spec.kind.is_modulus_hash(&spec.arguments);
        let table: Option<FieldTable> = arguments::decode(&spec.arguments).filter(|_| !is_modulus);
        let input = table.and_then(|table| HashInput::parse(&table).ok()).unwrap_or_default();
        Self { input, is_modulus, candidates: Vec::new(), positions: HashMap::new() }
    }

    pub(crate) fn len(&self) -> usize {
        self.candidates.len()
    }

    /// Ignores a binding without a valid weight, which no primary writes.
    pub(crate) fn insert(&mut self, bound: &Arc<Bound>, destination_name: &ShortStr) {
        let Ok(weight) = (if self.is_modulus { Ok(1) } else { parse_weight(&bound.routing_key) }) else { return };
        let is_queue = matches!(bound.destination, Destination::Queue(_));
        let seed = mix(hash(destination_name.as_bytes()).wrapping_add(if is_queue { 1 } else { 2 }));
        let seed = if self.is_modulus { mix(seed ^ hash(bound.routing_key.as_bytes())) } else { seed };
        let identity = (is_queue, destination_name.detached());
        self.positions.insert(Arc::as_ptr(bound).addr(), self.candidates.len());
        self.candidates.push(Candidate { seed, weight, identity, bound: bound.clone() });
    }

    pub(crate) fn remove(&mut self, bound: &Arc<Bound>) {
        let Some(position) = self.positions.remove(&Arc::as_ptr(bound).addr()) else { return };
        self.candidates.swap_remove(position);
        if let Some(moved) = self.candidates.get(position) {
            self.positions.insert(Arc::as_ptr(&moved.bound).addr(), position);
        }
    }

    /// `None` if there is no live binding.
    pub(crate) fn choose(&self, message: &Routed<'_>, is_live: impl Fn(&Bound) -> bool) -> Option<&Arc<Bound>> {
        let key = self.input.hash_of(message);
        let mut best: Option<(u128, &Candidate)> = None;
        for candidate in &self.candidates {
            let cost = u128::from(negative_log2(mix(key ^ candidate.seed)));
            let wins = best.is_none_or(|(best_cost, best)| {
                (cost * u128::from(best.weight), &candidate.identity)
                    < (best_cost * u128::from(candidate.weight), &best.identity)
            });
            if wins && is_live(&candidate.bound) {
                best = Some((cost, candidate));
            }
        }
        best.map(|(_, candidate)| &candidate.bound)
    }
}

/// Parses a binding key. The first two errors are RabbitMQ's, which has no upper limit.
pub(crate) fn parse_weight(key: &ShortStr) -> Result<u32, Failure> {
    let text = key.to_text();
    let digits = text.strip_prefix(['+', '-']).unwrap_or(&text);
    if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        let quoted = if text.is_empty() { String::new() } else { format!("{text:?}") };
        return Err(precondition_failed(format!("The binding key must be an integer: <<{quoted}>>")));
    }
    if text.starts_with('-') || digits.bytes().all(|byte| byte == b'0') {
        return Err(precondition_failed("The binding key must be greater than 0"));
    }
    digits.parse().map_err(|_| precondition_failed(format!("The binding key must be at most {}", u32::MAX)))
}

/// Clients encode the same integer or string with different types, so both are hashed as text.
fn hash_value(value: &FieldValue) -> u64 {
    match (value.as_bytes(), arguments::whole(value)) {
        (Some(bytes), _) => hash(bytes),
        (_, Some(number)) => hash(number.to_string().as_bytes()),
        _ => hash(&FieldTable::new().with("", value.clone()).to_bytes()),
    }
}

/// FNV-1a, followed by [`mix`].
fn hash(bytes: &[u8]) -> u64 {
    mix(bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)))
}

/// SplitMix64's finalizer.
fn mix(value: u64) -> u64 {
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}

/// `-log2(fraction / 2^64)` with 32 fractional bits, interpolated in [`LOG2`].
fn negative_log2(fraction: u64) -> u64 {
    let exponent = (fraction | 1).leading_zeros();
    let mantissa = (fraction | 1) << exponent << 1;
    let (step, within) = ((mantissa >> 56) as usize, mantissa << 8 >> 32);
    let log = LOG2[step] + (((LOG2[step + 1] - LOG2[step]) * within) >> 32);
    (u64::from(exponent + 1) << 32) - log
}

/// `log2(1 + step / 256)` with 32 fractional bits. Each squaring of the argument yields one bit.
static LOG2: [u64; 257] = {
    let mut table = [1 << 32; 257];
    let mut step = 0;
    while step < 256 {
        // `value` has 62 fractional bits.
        let (mut value, mut log, mut bits) = ((256 + step as u128) << 54, 0, 0);
        while bits < 32 {
            value = (value * value) >> 62;
            let bit = value >> 63;
            (value, log, bits) = (value >> bit, log << 1 | bit as u64, bits + 1);
        }
        table[step] = log;
        step += 1;
    }
    table
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_integer_logarithm_is_accurate() {
        let samples = (0..10_000).map(|number| mix(number) >> (number % 64));
        for fraction in samples.chain([0, 1, 1 << 63, u64::MAX]) {
            let exact = 64.0 - ((fraction | 1) as f64).log2();
            let found = negative_log2(fraction) as f64 / 2_f64.powi(32);
            assert!((found - exact).abs() < 3e-6, "{fraction}: {found} instead of {exact}");
        }
    }
}
