//! The world's disks at work: the journal's batches and the checkpoints, each after what it takes.

use std::sync::atomic::Ordering;
use std::time::Duration;

use rand::Rng;
use understudy_node::{Event, JournalEvent, Throttles};

use crate::faults::POWER_IS_BACK;
use crate::machine::Process;
use crate::network::Place;
use crate::world::{ForProcess, Happening, World};

/// One sync of a slow disk: below the backup timeout, and long enough for the backup to count as slow.
const SLOW_SYNC: Duration = Duration::from_millis(300);
/// The time for each order on a disk that writes less than the clients publish.
const UNBATCHED_SYNC: Duration = Duration::from_millis(40);

impl World {
    pub(crate) fn begin_batch(&mut self, place: Place) {
        let now = self.schedule.now;
        let takes = Duration::from_micros(match self.rng.random_range(0..50) {
            0 => self.rng.random_range(5_000..80_000),
            _ => self.rng.random_range(100..2_500),
        });
        let takes = if now < self.machines[place.machine].slow_until { SLOW_SYNC } else { takes };
        let takes = if now < self.machines[place.machine].unbatched_until { UNBATCHED_SYNC } else { takes };
        let at = (now + takes).max(self.machines[place.machine].stalled_until);
        if let Some(process) = self.process_at(place) {
            process.batch_since = Some(now);
        }
        self.schedule.at(at, Happening::To(place, ForProcess::Batch));
    }

    pub(crate) fn carry_out_batch(&mut self, place: Place) -> Result<(), String> {
        let stalled_until = self.machines[place.machine].stalled_until;
        if self.schedule.now < stalled_until {
            self.schedule.at(stalled_until, Happening::To(place, ForProcess::Batch));
            return Ok(());
        }
        let is_batched: bool = self.schedule.now >= self.machines[place.machine].unbatched_until;
        let Some(process) = self.process_at(place) else { return Ok(()) };
        process.batch_since = None;
        process.io.shelf().stalled_for = Duration::ZERO;
        if process.release_after.take_if(|orders| *orders == 0).is_some() {
            process.journal.release_old_log()?;
        }
        // Orders after a release wait for the next batch.
        let later: usize = process.release_after.map_or(0, |before| process.orders.len() - before);
        let Some(first) = process.orders.pop_front() else { return Ok(()) };
        let who = process.identity.clone();
        let (orders, journal) = (&mut process.orders, &mut process.journal);
        let mut events = Vec::new();
        let next = || (is_batched && orders.len() > later).then(|| orders.pop_front())?;
        let outcome = journal.batch(first, next, |_| {}, &mut |event| events.push(event));
        process.release_after = process.release_after.map(|_| process.orders.len() - later);
        if self.machines[place.machine].disk.is_dead() {
            self.lose_power(place.machine, POWER_IS_BACK);
            return Ok(());
        }
        for event in &events {
            self.witness.reported(place.machine, &who, event)?;
            if let JournalEvent::Installed(installed) = event {
                self.counts.checkpoints += u64::from(installed.outcome.is_some());
            }
        }
        if events.iter().any(|event| matches!(event, JournalEvent::BaseCompleted(_))) {
            self.recheck_members("a snapshot")?;
        }
        if let Err(reason) = outcome {
            if self.plan.scenario.is_about_replication() || self.has_small_volumes() {
                return Err(format!("the journal of {who} fails on a working disk: {reason}"));
            }
            events.push(JournalEvent::Failed(reason));
        }
        if self.has_small_volumes() {
            self.measure_volume(place)?;
        }
        for event in events {
            self.turn(place, |process| process.node.handle(Event::Journal(event)))?;
        }
        let has_work = |process: &Process| !process.orders.is_empty() || process.release_after.is_some();
        if self.process_at(place).is_some_and(|process| has_work(process) && process.batch_since.is_none()) {
            self.begin_batch(place);
        }
        Ok(())
    }

    pub(crate) fn carry_out_checkpoint(&mut self, place: Place) -> Result<(), String> {
        let Some(process) = self.process_at(place) else { return Ok(()) };
        process.checkpoint_busy = false;
        let Some((id, order)) = process.checkpoint_orders.pop_front() else { return Ok(()) };
        let given_up = {
            let mut shelf = process.io.shelf();
            shelf.waiting_checkpoints -= 1;
            shelf.given_up
        };
        let mut brakes = Throttles { keep: |_| given_up < id.0, rest: || {} };
        process.queued_bytes.store(process.bytes_to_append(), Ordering::Release);
        let event = process.checkpoints.carry_out(id, order, &mut brakes);
        if self.machines[place.machine].disk.is_dead() {
            self.lose_power(place.machine, POWER_IS_BACK);
            return Ok(());
        }
        let Some(process) = self.process_at(place) else { return Ok(()) };
        if !process.checkpoint_orders.is_empty() {
            process.checkpoint_busy = true;
            self.soon(place, ForProcess::Checkpoint);
        }
        match event {
            Some(event) => self.turn(place, |process| process.node.handle(Event::Checkpoint(event))),
            None => Ok(()),
        }
    }
}
