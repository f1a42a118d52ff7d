//! The lists that `session.claim` and `session.requeue` carry in a long string.

use bytes::{Buf, BufMut, Bytes};
use understudy_record::{Index, QueueId};

use crate::ids::DeliveryTag;

/// Identifies one delivery of a message, on every replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeliveryId {
    pub queue: QueueId,
    pub index: Index,
    /// The number of times that the message had been requeued.
    pub requeues: u32,
}

/// A delivery that a resuming session has received, and whose settlement may not be in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Claim {
    pub tag: DeliveryTag,
    pub delivery: DeliveryId,
}

const CLAIM_BYTES: usize = 28;

impl Claim {
    /// This many claims fit into the smallest frame, together with the longest consumer tag.
    pub const PER_METHOD: usize = 128;

    pub fn encode_all(claims: impl IntoIterator<Item = Self>) -> Bytes {
        let mut bytes = Vec::new();
        for Self { tag, delivery } in claims {
            bytes.put_u64(tag.0);
            bytes.put_u64(delivery.queue.0.0);
            bytes.put_u64(delivery.index.0);
            bytes.put_u32(delivery.requeues);
        }
        bytes.into()
    }

    /// Returns `None` if the length is not a multiple of the claim size.
    pub fn decode_all(bytes: &[u8]) -> Option<Vec<Self>> {
        let decode = |mut bytes: &[u8]| Self {
            tag: DeliveryTag(bytes.get_u64()),
            delivery: DeliveryId {
                queue: QueueId(Index(bytes.get_u64())),
                index: Index(bytes.get_u64()),
                requeues: bytes.get_u32(),
            },
        };
        bytes.len().is_multiple_of(CLAIM_BYTES).then(|| bytes.chunks_exact(CLAIM_BYTES).map(decode).collect())
    }
}

impl DeliveryTag {
    pub fn encode_all(tags: impl IntoIterator<Item = Self>) -> Bytes {
        tags.into_iter().flat_map(|tag| tag.0.to_be_bytes()).collect()
    }

    /// `None` if the length is not a multiple of 8.
    pub fn decode_all(bytes: &[u8]) -> Option<Vec<Self>> {
        let (tags, rest) = bytes.as_chunks::<8>();
        rest.is_empty().then(|| tags.iter().map(|tag| Self(u64::from_be_bytes(*tag))).collect())
    }
}
