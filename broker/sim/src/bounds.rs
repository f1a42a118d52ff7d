//! Checks the queues with a length limit on the primary: their bounds hold, and a change of primary neither causes a drop
//! nor undoes one.
//!
//! That every accepted message is consumed or dead-lettered is checked in `ledger`.

use std::collections::{BTreeMap, BTreeSet};

use understudy_core::{Core, QueueStats};
use understudy_node::{NodeStatus, RoleStatus};
use understudy_record::{BasePiece, Epoch, Index, Record};

use crate::client::PREFETCH;
use crate::ledger::{LIMIT, REFUSING, RING, RING_DEAD};
use crate::report::ClientCounts;

#[derive(Debug, Default)]
pub(crate) struct Bounds {
    terms: BTreeMap<Epoch, Term>,
    /// The most consumers that the `reject-publish` queue has had at once. A client's new connection can overtake the end of its
    /// old one. The limit counts only ready messages, so each consumer may hold a prefetch beyond it.
    most_consumers: usize,
}

/// The `drop-head` queue under one primary.
#[derive(Debug, Default)]
struct Term {
    /// Its length when the primary took over, or last closed its clients. The queue may stay that long.
    inherited: Option<usize>,
    /// The messages that earlier primaries have logged as displaced. `None` before its first record.
    displaced: Option<BTreeSet<Index>>,
    /// Messages that were published or requeued.
    added: usize,
    dropped: usize,
}

impl Bounds {
    /// The primary of `epoch`, whose state is `core`, has written `record`.
    ///
    /// # Errors
    /// If it has dropped more messages than were added, or has delivered one that was displaced.
    pub(crate) fn check_record(&mut self, epoch: Epoch, core: &Core, record: &Record) -> Result<(), String> {
        let term = self.terms.entry(epoch).or_default();
        let displaced: &mut BTreeSet<Index> = term.displaced.get_or_insert_with(|| displaced_in(core));
        // At the first record, `core` has already applied this primary's whole first turn.
        if let Record::Displaced { messages } = record {
            displaced.retain(|index| messages.iter().all(|(_, own)| own != index));
        }
        match record {
            Record::Dequeue { messages, .. } | Record::Requeue { messages, .. }
                if let Some(index) = messages.iter().find(|index| displaced.contains(index)) =>
            {
                return Err(format!("{RING} delivered message {index} in epoch {epoch}, after it was displaced"));
            }
            // These drops belong to the messages that an earlier primary has added.
            Record::Transaction { settled, .. } => {
                let inherited = settled.iter().flat_map(|it| &it.dequeued).filter(|index| displaced.contains(index));
                term.dropped = term.dropped.saturating_sub(inherited.count());
            }
            Record::Publish { message, .. } | Record::PublishHere { message, .. }
                if message.routing_key.as_bytes() == RING.as_bytes() =>
            {
                term.added += 1;
            }
            Record::Requeue { queue, messages } if stats(core, RING).is_some_and(|ring| ring.id == *queue) => {
                term.added += messages.len();
            }
            Record::Staged { message, .. } if message.routing_key.as_bytes() == RING_DEAD.as_bytes() => {
                term.dropped += 1;
                return Ok(());
            }
            _ => {}
        }
        match *term {
            Term { added, dropped, .. } if dropped > added => {
                Err(format!("{RING} dropped {dropped} messages in epoch {epoch}, in which {added} were added"))
            }
            _ => Ok(()),
        }
    }

    /// After each turn of a replica.
    pub(crate) fn note_turn(&mut self, status: &NodeStatus, core: &Core, counts: &mut ClientCounts) {
        let RoleStatus::Primary { isolated, .. } = status.role else { return };
        let term = self.terms.entry(status.epoch).or_default();
        if isolated || core.is_sealed() || term.inherited.is_none() {
            let length = stats(core, RING).map_or(0, |ring| ring.ready + ring.unacked);
            counts.inherited_over_limit += u64::from(term.inherited.is_none() && length > LIMIT);
            term.inherited = Some(length);
        }
    }

    /// `status` is current. `is_idle`: the replica has no work left.
    ///
    /// # Errors
    /// If a queue is longer than its limit allows.
    pub(crate) fn check_lengths(&mut self, status: &NodeStatus, core: &Core, is_idle: bool) -> Result<(), String> {
        let RoleStatus::Primary { .. } = status.role else { return Ok(()) };
        // A drop may wait for a commit, and for the consumers.
        let has_dropped = is_idle && status.committed == core.last_index();
        let inherited = self.terms.get(&status.epoch).and_then(|term| term.inherited).unwrap_or(0);
        for QueueStats { name, ready, unacked, consumers, .. } in core.queue_stats() {
            let (length, most) = match name.as_bytes() {
                name if name == RING.as_bytes() && has_dropped && consumers == 0 => (ready, LIMIT.max(inherited)),
                name if name == REFUSING.as_bytes() => {
                    self.most_consumers = self.most_consumers.max(consumers).max(1);
                    (ready + unacked, LIMIT + self.most_consumers * usize::from(PREFETCH))
                }
                _ => continue,
            };
            if length > most {
                return Err(format!("{name} holds {length} messages, and its limit allows {most}"));
            }
        }
        Ok(())
    }
}

fn displaced_in(core: &Core) -> BTreeSet<Index> {
    let of_piece = |piece: &BasePiece| match piece {
        BasePiece::Record(Record::Displaced { messages }) => messages.clone(),
        _ => Vec::new(),
    };
    core.snapshot_topology().iter().flat_map(of_piece).map(|(_, index)| index).collect()
}

fn stats(core: &Core, queue: &str) -> Option<QueueStats> {
    core.queue_stats().into_iter().find(|stats| stats.name.as_bytes() == queue.as_bytes())
}
