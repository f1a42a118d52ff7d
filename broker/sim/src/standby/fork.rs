//! Promotes a copy of the standby's disk, with a power loss at a random step, and checks the result.

use std::sync::Arc;

use rand::Rng;
use tokio::sync::mpsc;
use understudy_journal::sim::{Faults, SimStorage};
use understudy_journal::{Journal, Options, StandbyState};
use understudy_node::{ClientRoute, Event, FollowerEvent, ObserverEvent, Rebuild, Recovered, fork};
use understudy_record::version::VersionRange;
use understudy_record::{Identity, Index, LogId, Member, ProcessId, ReplicaName, StoreId};
use understudy_replication::{Backup, BackupConfig, Hello, PrimaryMessage, StreamId};

use super::Standby;
use crate::network::Place;
use crate::plan::BACKUP_TIMEOUT;
use crate::report::Situation;
use crate::world::World;

/// The messages of each queue, their total size, and the XA branches.
type Contents = (Vec<(understudy_record::QueueId, u64, u64)>, u64, Vec<understudy_core::BranchDescription>);

fn open(disk: &SimStorage) -> Result<(Journal, Recovered), String> {
    let mut rebuild = Rebuild::new(0, false);
    let opened =
        Journal::open(Arc::new(disk.clone()), Options::default(), StoreId(1), &mut |frame| rebuild.take(frame));
    let (journal, _) = opened.map_err(|error| format!("a copy of the standby cannot be opened: {error}"))?;
    let recovered = rebuild.finish(&journal)?;
    Ok((journal, recovered))
}

/// Applies the whole log, as an elected replica does.
fn contents(recovered: &mut Recovered) -> Result<Contents, String> {
    if let Some(divergence) = &recovered.inconsistency {
        return Err(format!("a copy of the standby has diverged: {}", divergence.text));
    }
    for frame in &recovered.log.pending {
        let record = frame.decode_record().map_err(|error| error.to_string())?;
        recovered
            .core
            .apply(frame.position.index, &record)
            .map_err(|error| format!("record {}: {error}", frame.position))?;
    }
    Ok((recovered.core.queues(), recovered.core.replicated_messages(), recovered.core.branches().collect()))
}

impl World {
    /// Returns the first message of the promoted store, if the standby had a complete log.
    pub(super) fn fork_copy(&mut self, standby: &Standby) -> Result<Option<Hello>, String> {
        let disk = standby.machine.disk.fork_unsynced();
        disk.crash(self.rng.random());
        let (mut journal, mut before) = open(&disk)?;
        let (last, name) = (journal.last(), ReplicaName::new("far-0"));
        if last.index == Index(0) {
            return Ok(None);
        }
        if last.index > standby.confirmable || journal.committed() > last.index {
            let (stamped, confirmable) = (journal.committed(), standby.confirmable);
            return Err(format!(
                "the standby's disk ends at {last} and calls {stamped} committed; {confirmable} is confirmable"
            ));
        }
        journal.persist_standby_state(Some(StandbyState::Promoted)).map_err(|error| error.to_string())?;
        disk.set_faults(Faults { power_loss_at: Some(self.rng.random_range(0..30)), ..Faults::default() });
        _ = fork(&mut journal, &name, LogId(self.rng.random()));
        disk.crash(self.rng.random());
        disk.set_faults(Faults::default());
        let (mut journal, _) = open(&disk)?;
        if journal.standby_state().is_some() {
            fork(&mut journal, &name, LogId(self.rng.random())).map_err(|error| error.to_string())?;
        }
        let (journal, mut after) = open(&disk)?;
        if contents(&mut before)? != contents(&mut after)? || after.core.is_sealed() || after.core.is_amid_transaction()
        {
            return Err(format!("the promotion at {last} changed the queues, or left a seal or a partial transaction"));
        }
        let me = Identity { name: name.clone(), store: journal.store_id(), process: ProcessId(1) };
        if after.recorded_sets.latest() != [Member { name, store: me.store, process: None }] {
            return Err(format!("the promoted log names the members {:?}", after.recorded_sets.latest()));
        }
        self.counts.situations.note(Situation::StandbyForked);
        let config =
            BackupConfig { me, replicated_only: false, backup_timeout: BACKUP_TIMEOUT, knows: VersionRange::OWN };
        Ok(Some(Backup::new(self.schedule.now, config, after.log).handle_connected(self.schedule.now)))
    }

    /// The promoted store connects to the source's primary, as an observer and as a backup.
    pub(super) fn check_fork_is_refused(&mut self, hello: Hello) -> Result<(), String> {
        let Some((machine, process)) = self.primary().zip(self.primary_process().map(|it| it.key)) else {
            return Ok(());
        };
        for is_observer in [true, false] {
            let ((sender, mut messages), hello) = (mpsc::unbounded_channel(), Box::new(hello.clone()));
            let event = match is_observer {
                true => FollowerEvent::Observer(ObserverEvent::Hello(hello, None, sender)),
                false => FollowerEvent::Hello(hello, sender),
            };
            let event = Event::Follower(StreamId(self.network.number()), event);
            self.turn(Place { machine, process }, |process| process.node.handle(event))?;
            let is_refused =
                std::iter::from_fn(|| messages.try_recv().ok()).any(|it| matches!(it, PrimaryMessage::Refusal(_)));
            let serves =
                self.machines[machine].process.as_ref().is_some_and(|it| *it.shared.door.borrow() == ClientRoute::Here);
            if !is_refused || !serves {
                return Err(format!(
                    "a promoted standby connected to its source; refused: {is_refused}, the primary serves: {serves}"
                ));
            }
        }
        Ok(())
    }
}
