//! Gives each replica a volume that the standard clients fill. No journal may fail.
//!
//! Some queues have no consumer until the end of a run, so a volume grows after a long alarm, and without limit after the faults.

use std::ops::Range;
use std::time::Duration;

use rand::Rng;
use rand::rngs::StdRng;
use understudy_core::EffectKind;
use understudy_journal::Storage;
use understudy_journal::sim::Faults;
use understudy_node::{Event, JournalCommand, disk_alarm};
use understudy_record::{Alarms, Frame, Shortage};

use crate::extra::{Extra, ExtraWorkload};
use crate::machine::Process;
use crate::network::Place;
use crate::report::Situation;
use crate::world::World;

const WATERMARK: u64 = 128 << 10;

/// An eighth of it holds a checkpoint and the start of a new log, as it does in a real broker.
const FULL_VOLUME_WATERMARK: u64 = 4 * WATERMARK;

/// The free space of a new or expanded volume.
const FREE_BYTES: Range<u64> = 160 << 10..300 << 10;
const EXPAND_AFTER: Duration = Duration::from_secs(3);

pub(crate) struct SmallVolumes {
    rng: StdRng,
    alarm_since: Option<Duration>,
}

impl SmallVolumes {
    pub(crate) fn new(rng: StdRng) -> Self {
        Self { rng, alarm_since: None }
    }
}

impl ExtraWorkload for SmallVolumes {
    fn step(&mut self, sets: &mut [World]) -> Result<(), String> {
        let (now, world): (Duration, &mut World) = (sets[0].schedule.now, &mut sets[0]);
        let has_alarm: bool = world.machines.iter().flat_map(|it| &it.process).any(|it| it.disk_alarm.is_some());
        self.alarm_since = has_alarm.then(|| self.alarm_since.unwrap_or(now));
        let expands: bool = self.alarm_since.is_some_and(|since| now >= since + EXPAND_AFTER);
        for at in 0..world.machines.len() {
            let machine = &mut world.machines[at];
            if !world.is_calm && (expands || !machine.disk.has_faults()) {
                machine.disk.set_faults(Faults { space: Some(self.rng.random_range(FREE_BYTES)), ..Faults::default() });
            }
            let Some(process) = &mut machine.process else { continue };
            let place = Place { machine: at, process: process.key };
            world.measure_volume(place)?;
        }
        Ok(())
    }

    fn finish(&mut self) {}

    fn is_checked(&self) -> bool {
        true
    }

    fn awaited(&self) -> Option<String> {
        None
    }
}

impl Process {
    pub(crate) fn bytes_to_append(&self) -> usize {
        let bytes =
            |order: &_| if let JournalCommand::Append(_, it) = order { it.iter().map(Frame::len).sum() } else { 0 };
        self.orders.iter().map(bytes).sum()
    }
}

impl World {
    pub(crate) fn has_small_volumes(&self) -> bool {
        self.plan.extra == Some(Extra::SmallVolumes)
    }

    /// In a third of the runs, a backup that the others can do without.
    pub(crate) fn backup_to_strand(&mut self) -> Option<usize> {
        let replicas: usize = self.machines.len();
        let is_chosen: bool =
            self.has_small_volumes() && replicas > self.plan.min_in_sync && self.rng.random_ratio(1, 3);
        self.primary().filter(|_| is_chosen).map(|primary| (primary + 1) % replicas)
    }

    /// Leaves room for neither messages nor compaction.
    pub(crate) fn fill_volume(&mut self, machine: usize) {
        let (machine, space) = (&mut self.machines[machine], Some(FULL_VOLUME_WATERMARK / 8 - 1));
        machine.disk.set_faults(Faults { space, ..Faults::default() });
        machine.is_filled = true;
    }

    pub(crate) fn free_volume(&mut self, machine: usize) {
        self.machines[machine].disk.set_faults(Faults::default());
        self.machines[machine].is_filled = false;
    }

    fn watermark(&self, place: Place) -> u64 {
        if self.machines[place.machine].is_filled { FULL_VOLUME_WATERMARK } else { WATERMARK }
    }

    /// A volume may have no room for the large messages that are under way.
    pub(crate) fn is_refusal_for_space(&self, effect: &EffectKind) -> bool {
        self.has_small_volumes()
            && matches!(effect, EffectKind::CloseChannel { error } if error.text.contains("unfinished large messages need"))
    }

    pub(crate) fn show_free_bytes(&mut self, place: Place) {
        let free: u64 = self.machines[place.machine].disk.free_space().unwrap_or(0);
        let watermark: u64 = self.watermark(place);
        let Some(process) = self.process_at(place) else { return };
        process.io.shelf().free_bytes = Some(free.saturating_sub(process.bytes_to_append() as u64));
        process.shared.usage.send_modify(|usage| usage.disk_free_watermark = watermark);
        process.checkpoints.set_free_watermark(watermark);
    }

    /// Checks rule 17 by its purpose: the confirmed messages in this log keep their second copy.
    pub(crate) fn order_release(&mut self, place: Place) -> Result<(), String> {
        self.witness.check_dispensable(place.machine, self.plan.min_in_sync.min(2))?;
        self.counts.situations.note(Situation::OldLogReleased);
        let Some(process) = self.process_at(place) else { return Ok(()) };
        process.release_after = Some(process.orders.len());
        if process.batch_since.is_none() {
            self.begin_batch(place);
        }
        Ok(())
    }

    /// What a broker does at intervals, and before it reports a batch of its journal.
    pub(crate) fn measure_volume(&mut self, place: Place) -> Result<(), String> {
        let free: u64 = self.machines[place.machine].disk.free_space().map_err(|error| error.to_string())?;
        let watermark: u64 = self.watermark(place);
        let Some(process) = self.process_at(place) else { return Ok(()) };
        let disk: Option<Shortage> = disk_alarm(process.disk_alarm, free, watermark);
        match std::mem::replace(&mut process.disk_alarm, disk) {
            before if before == disk => return Ok(()),
            None => self.counts.situations.note(Situation::DiskAlarm),
            Some(_) => {}
        }
        self.turn(place, |process| process.node.handle(Event::Alarms(Alarms { memory: None, disk })))
    }
}
