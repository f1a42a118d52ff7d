//! Reads one set's committed messages and deferrals from its reference core.

use std::collections::BTreeMap;

use understudy_core::Core;
use understudy_record::{Index, QueueId, Record, ShortStr};

use super::ledger::{Ledger, Stored};
use super::{ID_HEADER, Queue};
use crate::extra::{id_in_header, served_queue};
use crate::ledger::MessageId;
use crate::world::World;

#[derive(Default)]
pub(super) struct Watch {
    /// The messages that are staged or in a queue.
    messages: BTreeMap<Index, (QueueId, MessageId)>,
    serves: bool,
}

impl Watch {
    pub(super) fn check(&mut self, set: &mut World, vhost: &ShortStr, ledger: &mut Ledger) -> Result<(), String> {
        let Some(reference) = &mut set.reference else { return Ok(()) };
        while let Some((position, record, origin)) = reference.advance(&set.witness)? {
            self.note(&record, origin.wall_ms(), reference.core(), vhost, ledger)
                .map_err(|why| format!("record {position}: {why}"))?;
        }
        Ok(())
    }

    /// The queue's deferred messages, which may become ready from now on.
    pub(super) fn choose_retries(&self, queue: Queue, ledger: &mut Ledger) -> Vec<Index> {
        let deferred = self.messages.iter().filter(|(_, (_, id))| ledger.allow_retry(queue, *id));
        deferred.map(|(index, _)| *index).collect()
    }

    /// `core` has just applied the record, which its primary made at `wall_ms`.
    fn note(
        &mut self,
        record: &Record,
        wall_ms: u64,
        core: &Core,
        vhost: &ShortStr,
        ledger: &mut Ledger,
    ) -> Result<(), String> {
        if let Record::Publish { targets, message } | Record::Staged { targets, message, .. } = record
            && let Some((queue, id)) = targets.first().zip(id_in_header(message, ID_HEADER))
        {
            self.messages.insert(core.last_index(), (*queue, id));
        }
        self.messages.retain(|index, (queue, _)| core.holds(*queue, *index) || core.is_amid_transaction());
        let queues: [Option<QueueId>; 2] = Queue::ALL.map(|queue| served_queue(core, vhost, &queue.short()));
        let served =
            self.messages.iter().filter(|(index, (id, _))| queues.contains(&Some(*id)) && core.holds(*id, **index));
        let stored: Vec<Stored> = served
            .map(|(index, (queue, id))| {
                let (due_ms, failures) = core.deferral(*queue, *index).map_or((0, 0), |it| (it.due_ms, it.failures));
                Stored { id: *id, due_ms, failures }
            })
            .collect();
        let has_served: bool = std::mem::replace(&mut self.serves, queues.iter().all(Option::is_some));
        match (has_served, self.serves) {
            (true, true) => {
                let ids = requeued(record).filter_map(|index| Some(self.messages.get(index)?.1));
                ledger.note_committed(
                    stored,
                    &Vec::from_iter(ids),
                    wall_ms,
                    matches!(record, Record::EpochStart { .. }),
                )
            }
            (false, true) => ledger.note_activated(stored),
            (_, false) => Ok(()),
        }
    }
}

fn requeued(record: &Record) -> impl Iterator<Item = &Index> {
    let (alone, settled): (&[Index], &[_]) = match record {
        Record::Requeue { messages, .. } => (messages, &[]),
        Record::Transaction { settled, .. } | Record::TransactionWithRejections { settled, .. } => (&[], settled),
        _ => (&[], &[]),
    };
    alone.iter().chain(settled.iter().flat_map(|it| &it.requeued))
}
