//! What links add to the session protocol. See "Links and receipts" in `docs/replication.md`.

use bytes::{BufMut, Bytes};
use understudy_record::{Index, Outcome, OutcomeKind, QueueId, ShortStr};

use crate::claim::DeliveryId;
use crate::table::FieldTable;

/// The server capability of a pull connection that can carry a [`PullSession`].
pub const RECEIPTS_CAPABILITY: &str = "understudy.pull-receipts";

/// The server capability of a broker that lets a shovel or a federation link attach a [`PullSession`]. A link that has it as a
/// client capability may get [`Extension::Leave`](crate::extension::Extension::Leave).
pub const LINK_RECEIPTS_CAPABILITY: &str = "understudy.link-receipts";

/// The capability with which a gateway offers, and a link asks, to have its connection relayed to the primary. The link then has
/// a session of its own, instead of the gateway's.
pub const LINK_RELAY_CAPABILITY: &str = "understudy.link-relay";

/// The server property in which a group's gateway names its group. Its `cluster_id` is that of whichever set it has reached.
pub const GROUP_NAME_PROPERTY: &str = "understudy.group-name";

/// Adds [`RECEIPTS_CAPABILITY`] to a server's properties.
pub fn offer_receipts(properties: FieldTable) -> FieldTable {
    properties.with_capability(RECEIPTS_CAPABILITY)
}

/// Names one of the two sessions of a link, in place of a secret. A later link finds it by the same name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PullSession {
    /// The session publishes the pulled messages. Otherwise it consumes them.
    pub is_destination: bool,
    /// The fragment at this end, or the source queue of another kind of link.
    pub queue: ShortStr,
    /// The cluster ID of the other fragment, or whatever else identifies the link.
    pub peer: Bytes,
}

impl PullSession {
    pub fn new(is_destination: bool, queue: ShortStr, peer: &str) -> Self {
        Self { is_destination, queue, peer: Bytes::copy_from_slice(peer.as_bytes()) }
    }

    pub fn encode(&self) -> Bytes {
        let mut bytes = vec![u8::from(self.is_destination), self.queue.as_bytes().len() as u8];
        bytes.put_slice(self.queue.as_bytes());
        bytes.put_slice(&self.peer);
        bytes.into()
    }

    /// `None` if the bytes are not such a name.
    pub fn decode(bytes: &Bytes) -> Option<Self> {
        let (&[role @ (0 | 1), length], rest) = bytes.split_first_chunk()? else { return None };
        let (queue, peer) = rest.split_at_checked(length.into())?;
        let queue = ShortStr::new(bytes.slice_ref(queue))?;
        Some(Self { is_destination: role == 1, queue, peer: bytes.slice_ref(peer) })
    }
}

/// The outcome with which a destination logs that it has stored this delivery of the source.
pub fn receipt(delivery: DeliveryId) -> Outcome {
    Outcome { sequence: delivery.index.0, channel: 0, kind: OutcomeKind::Applied { count: delivery.requeues } }
}

/// The delivery that a [`receipt`] names. Its queue is left to the source, whose session has only one.
pub fn delivery_of(receipt: &Outcome) -> Option<DeliveryId> {
    let OutcomeKind::Applied { count } = receipt.kind else { return None };
    Some(DeliveryId { queue: QueueId(Index(0)), index: Index(receipt.sequence), requeues: count })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_decoded_only_if_it_is_whole() {
        let name = PullSession::new(true, ShortStr::from_static("jobs"), "abc");
        assert_eq!(name.encode(), &b"\x01\x04jobsabc"[..]);
        assert_eq!(PullSession::decode(&name.encode()), Some(name));
        for malformed in [&b""[..], b"\x01", b"\x02\x01q", b"\x00\x05jobs"] {
            assert_eq!(PullSession::decode(&Bytes::from_static(malformed)), None, "{malformed:?}");
        }
    }
}
