//! Reads one set's committed state from its reference core, and compares the branches of its replicas and its standby with it.

use std::collections::{BTreeMap, BTreeSet};

use understudy_core::Core;
use understudy_record::branch::{Decision, Xid};
use understudy_record::{Index, QueueId, Record, ShortStr};

use super::ledger::Ledger;
use super::{Entry, ID_HEADER, Queue};
use crate::extra::{has_committed_state, id_in_header, served_queue};
use crate::ledger::MessageId;
use crate::report::Situation;
use crate::world::World;

/// Each branch's heuristic decision, and its numbers of publishes and settlements.
pub(super) type Table = BTreeMap<Xid, (Option<Decision>, usize, usize)>;

#[derive(Default)]
pub(super) struct Watch {
    /// The messages that are staged or in a queue.
    messages: Vec<(QueueId, Index, MessageId)>,
    /// From each record on that has changed it.
    tables: BTreeMap<Index, Table>,
    serves: bool,
}

impl Watch {
    pub(super) fn check(&mut self, set: &mut World, vhost: &ShortStr, ledger: &mut Ledger) -> Result<(), String> {
        let Some(reference) = &mut set.reference else { return Ok(()) };
        while let Some((position, record, _)) = reference.advance(&set.witness)? {
            self.note(&record, reference.core(), vhost, ledger).map_err(|why| format!("record {position}: {why}"))?;
            if matches!(record, Record::EpochStart { .. }) && reference.core().branch_figures().in_doubt > 0 {
                set.counts.situations.note(Situation::BranchInherited);
            }
        }
        let replicas = set.machines.iter().filter_map(|machine| machine.process.as_ref());
        for process in replicas.chain(set.standby.as_ref().and_then(|standby| standby.process())) {
            let core = process.node.core();
            if has_committed_state(process)
                && let Some((_, expected)) = self.tables.range(..=core.last_index()).next_back()
                && table_of(core) != *expected
            {
                let (name, found) = (&process.identity, table_of(core));
                return Err(format!("{name} has the branches {found:?}, but its log gives {expected:?}"));
            }
        }
        Ok(())
    }

    /// `core` has just applied the record.
    fn note(&mut self, record: &Record, core: &Core, vhost: &ShortStr, ledger: &mut Ledger) -> Result<(), String> {
        if let Record::Publish { targets, message } | Record::Staged { targets, message, .. } = record
            && let Some(id) = id_in_header(message, ID_HEADER)
        {
            self.messages.extend(targets.iter().map(|queue| (*queue, core.last_index(), id)));
        }
        let table = table_of(core);
        if self.tables.values().next_back() != Some(&table) {
            self.tables.insert(core.last_index(), table.clone());
        }
        let queues = Queue::ALL.map(|queue| served_queue(core, vhost, &queue.short()));
        let mut entries: Vec<Entry> = Vec::new();
        self.messages.retain(|(queue, index, id)| {
            let is_held = core.holds(*queue, *index);
            entries.extend(queues.iter().position(|it| is_held && *it == Some(*queue)).map(|at| (*id, Queue::ALL[at])));
            is_held || core.is_amid_transaction()
        });
        let distinct = BTreeSet::from_iter(entries.iter().copied());
        if distinct.len() < entries.len() {
            return Err(format!("a queue has a message twice: {entries:?}"));
        }
        let has_served = std::mem::replace(&mut self.serves, queues.iter().all(Option::is_some));
        match (has_served, self.serves) {
            (true, true) => ledger.note_committed(distinct, table),
            (false, true) => ledger.note_activated(distinct, &table),
            (_, false) => Ok(()),
        }
    }
}

fn table_of(core: &Core) -> Table {
    core.branches().map(|it| (it.xid, (it.heuristic, it.publishes, it.settlements))).collect()
}
