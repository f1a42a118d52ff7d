//! The digests in a [`Record::Scrub`](crate::Record::Scrub), and their encoding. The core computes and compares them.

use crate::record::RecordError;
use crate::wire::{Reader, Writer};
use crate::{Index, QueueId};

/// A digest of one part of the state, at the index of the record that contains it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StateDigest {
    /// The state outside the queues: virtual hosts, exchanges, bindings to exchanges, users, permissions, limits,
    /// policies, sessions and unclaimed parts. Queues are only counted.
    Topology { exchanges: u64, queues: u64, digest: u64 },
    /// A queue's messages with indexes in `from..to`. If `from` is 0, it also covers the queue and its bindings.
    Queue { queue: QueueId, from: Index, to: Index, messages: u64, digest: u64 },
}

/// The size of the smallest encoded digest, used to validate the length of a list.
const MIN_BYTES: usize = 25;

const TOPOLOGY: u8 = 1;
const QUEUE: u8 = 2;

pub(crate) fn write_digests(w: &mut Writer<'_>, digests: &[StateDigest]) {
    w.list(digests, |w, digest| match *digest {
        StateDigest::Topology { exchanges, queues, digest } => {
            w.u8(TOPOLOGY).u64(exchanges).u64(queues).u64(digest);
        }
        StateDigest::Queue { queue, from, to, messages, digest } => {
            w.u8(QUEUE).u64(queue.0.0).u64(from.0).u64(to.0).u64(messages).u64(digest);
        }
    });
}

pub(crate) fn read_digests(r: &mut Reader) -> Result<Vec<StateDigest>, RecordError> {
    (0..r.count(MIN_BYTES)?).map(|_| read_digest(r)).collect()
}

fn read_digest(r: &mut Reader) -> Result<StateDigest, RecordError> {
    match r.u8()? {
        TOPOLOGY => Ok(StateDigest::Topology { exchanges: r.u64()?, queues: r.u64()?, digest: r.u64()? }),
        QUEUE => Ok(StateDigest::Queue {
            queue: r.queue()?,
            from: r.index()?,
            to: r.index()?,
            messages: r.u64()?,
            digest: r.u64()?,
        }),
        other => Err(RecordError::Malformed { what: "kind of digest", value: other.into() }),
    }
}
