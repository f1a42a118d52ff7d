//! [`Scenario::SharedStore`](crate::Scenario): a cluster of one replica whose store moves between machines. The storage lets a
//! successor open it only when the writer has ended. The Lease does not fence, because a lone primary confirms without it.

use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use rand::Rng;
use understudy_journal::{Journal, Options};
use understudy_record::variant::{Variant, is_broken};
use understudy_record::{Epoch, Frame, Identity, Position, ProcessId, Record, StoreId};

use crate::report::Situation;
use crate::world::{Happening, World};

/// How often the successor tries to get the store.
const INTERVAL: Duration = Duration::from_millis(100);

impl World {
    pub(crate) fn successor_step(&mut self) -> Result<(), String> {
        self.schedule.after(INTERVAL, Happening::Successor);
        let machine = &mut self.machines[0];
        if machine.process.is_some() && machine.is_frozen(self.schedule.now) {
            self.counts.situations.note(Situation::StoreAwaited);
            if is_broken(Variant::SecondWriter) {
                self.write_as_second();
            }
        } else if !machine.has_power {
            // The writes that were not synced are lost with the machine. The next one has other clocks.
            machine.clock_offset = Duration::from_millis(self.rng.random_range(0..1_000_000));
            machine.clock_rate = self.rng.random_range(0.9..1.1);
            self.counts.situations.note(Situation::StoreMoved);
            self.end_fault(crate::faults::FaultStep::PowerBack(0));
        }
        Ok(())
    }

    /// What a successor does first: it recovers the log, and starts an epoch in it.
    fn write_as_second(&mut self) {
        let machine = &self.machines[0];
        let opened = Journal::open(Arc::new(machine.disk.clone()), Options::default(), StoreId(0), &mut |_| Ok(()));
        let Ok((mut journal, _)) = opened else { return };
        let primary = Identity { name: machine.name.clone(), store: journal.store_id(), process: ProcessId(0) };
        let (last, in_sync) = (journal.last().index, vec![primary.member(false)]);
        let position = Position::new(Epoch(journal.known_epoch().0 + 1), last.next());
        _ = journal.append(&[Frame::record(
            position,
            last,
            &Record::EpochStart { primary, in_sync },
            &mut BytesMut::new(),
        )]);
    }
}
