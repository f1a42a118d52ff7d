//! Graceful stops with `durability: Replicated`. The machine loses its cache afterwards, so only what was synced is left.

use rand::Rng;
use understudy_node::{ControlEvent, JournalCommand};

use crate::network::Place;
use crate::world::World;

impl World {
    /// Half of the time the replicas are told first, as in a hibernation. The notice may arrive late.
    pub(crate) fn shut_down_all(&mut self) {
        if self.rng.random_bool(0.5) {
            (0..self.machines.len()).for_each(|machine| self.control(machine, ControlEvent::PrepareHibernation));
        }
        (0..self.machines.len()).for_each(|machine| self.control(machine, ControlEvent::Shutdown));
    }

    /// Ends a process whose node has ended. The journal first records a graceful stop, if there is one to record.
    pub(crate) fn finish_process(&mut self, place: Place) -> Result<(), String> {
        let Some(process) = self.process_at(place) else { return Ok(()) };
        let is_recorded = process.node.finish();
        if is_recorded {
            let (orders, journal) = (&mut process.orders, &mut process.journal);
            orders.push_back(JournalCommand::MarkStopped(process.identity.process, std::sync::mpsc::channel().0));
            while let Some(first) = orders.pop_front() {
                journal.batch(first, || orders.pop_front(), |_| {}, &mut |_| {})?;
            }
        }
        self.end_process(place.machine, true);
        if is_recorded {
            let seed = self.rng.random();
            self.machines[place.machine].disk.crash(seed);
        }
        Ok(())
    }
}
