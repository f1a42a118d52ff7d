//! The record of a graceful stop is never durable unless the whole log is (rule 8).

use std::sync::Arc;

use understudy_journal::Journal;
use understudy_journal::sim::{Faults, SimStorage};
use understudy_record::{Index, ProcessId};

use crate::story::{SMALL, STORE, records};

const PROCESS: ProcessId = ProcessId(7);

fn open(disk: &SimStorage) -> Journal {
    Journal::open(Arc::new(disk.clone()), SMALL, STORE, &mut |_| Ok(())).expect("the journal opens").0
}

#[test]
fn a_power_loss_during_the_stop_leaves_no_mark_or_the_whole_log() {
    let mut marked = 0;
    for (step, seed) in (0..20).flat_map(|step| (0..8).map(move |seed| (step, seed))) {
        let disk = SimStorage::new();
        let mut journal = open(&disk);
        journal.append(&records(1, 1..=3)).unwrap();
        disk.set_faults(Faults { power_loss_at: Some(step), ..Faults::default() });
        let is_done = journal.mark_stopped(PROCESS).is_ok();
        drop(journal);
        disk.crash(seed);
        disk.set_faults(Faults::default());

        let mut journal = open(&disk);
        if is_done || !journal.stopped().is_empty() {
            assert_eq!((journal.stopped(), journal.last().index), (vec![PROCESS], Index(3)), "step {step}");
            marked += 1;
            journal.clear_stopped().unwrap();
            drop(journal);
            disk.crash(seed);
            assert_eq!(open(&disk).stopped(), []);
        }
    }
    assert!((1..160).contains(&marked), "{marked} of 160 runs left a mark");
}
