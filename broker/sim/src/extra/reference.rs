//! A core that applies the committed records one by one, and never a snapshot. It shows the state wherever the log could be
//! cut, and the replicas must agree with it however they got their state.

use std::collections::BTreeMap;
use std::time::Duration;

use understudy_core::Core;
use understudy_protocol::Properties;
use understudy_record::{Epoch, Frame, Message, Position, QueueId, Record, ShortStr, VhostRole};

use crate::ledger::MessageId;
use crate::machine::Process;
use crate::network::Place;
use crate::witness::Witness;
use crate::world::World;

pub(crate) struct Reference {
    core: Core,
    /// The records of all primaries that it has not applied.
    waiting: BTreeMap<Position, (Frame, Origin)>,
    /// The epoch whose log each epoch continues.
    parents: BTreeMap<Epoch, Option<Epoch>>,
    /// The epoch of each machine's last record, after its last turn.
    ends: BTreeMap<usize, Epoch>,
}

/// When a record was made.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Origin {
    time: Duration,
    wall_ms: u64,
}

impl Origin {
    pub(crate) fn time(self) -> Duration {
        self.time
    }

    /// By its primary's clock.
    pub(crate) fn wall_ms(self) -> u64 {
        self.wall_ms
    }
}

impl Reference {
    pub(crate) fn new() -> Self {
        let core = Core::new(0);
        Self { core, waiting: BTreeMap::new(), parents: BTreeMap::new(), ends: BTreeMap::new() }
    }

    pub(crate) fn core(&self) -> &Core {
        &self.core
    }

    pub(crate) fn note_end(&mut self, machine: usize, last: Position) {
        if self.parents.contains_key(&last.epoch) {
            self.ends.insert(machine, last.epoch);
        }
    }

    /// Applies the next record, if it is committed.
    pub(crate) fn advance(&mut self, witness: &Witness) -> Result<Option<(Position, Record, Origin)>, String> {
        let index = self.core.last_index().next();
        let Some(epoch) = witness.committed_epoch_from(index) else { return Ok(None) };
        // The witness misses the commit of a record that a new primary has only in a snapshot.
        let mut history = std::iter::successors(Some(epoch), |epoch| *self.parents.get(epoch)?);
        let found = history.find_map(|epoch| self.waiting.remove_entry(&Position { epoch, index }));
        let (position, (frame, origin)) = found.ok_or("no primary has made a committed record")?;
        let record = frame.decode_record().map_err(|error| error.to_string())?;
        self.core.apply(position.index, &record).map_err(|error| format!("record {position}: {error}"))?;
        Ok(Some((position, record, origin)))
    }
}

/// Whether the process certainly has a state of the committed log.
pub(crate) fn has_committed_state(process: &Process) -> bool {
    let (core, status) = (process.node.core(), process.shared.status.borrow());
    core.base_complete() && core.last_index() <= status.committed
}

/// `None` also if the core has only a copy of the virtual host.
pub(crate) fn served_queue(core: &Core, vhost: &ShortStr, queue: &ShortStr) -> Option<QueueId> {
    let serves = core.placement(vhost).is_none_or(|it| matches!(it.role, VhostRole::Owned | VhostRole::Sending { .. }));
    core.find_queue(vhost, queue).filter(|_| serves)
}

/// The ID that a workload has put into this header.
pub(crate) fn id_in_header(message: &Message, header: &str) -> Option<MessageId> {
    let headers = Properties::from_raw(message.properties.clone()).headers().unwrap_or_default();
    headers.get(header)?.as_int()?.try_into().ok()
}

impl World {
    /// The primary at `place` has made these records.
    pub(crate) fn note_for_reference(&mut self, place: Place, frames: &[Frame]) {
        let (machine, time) = (&self.machines[place.machine], self.schedule.now);
        let Some(reference) = &mut self.reference else { return };
        let origin = Origin { time, wall_ms: machine.wall_ms(time) };
        for frame in frames {
            reference.parents.entry(frame.position.epoch).or_insert(reference.ends.get(&place.machine).copied());
            reference.waiting.insert(frame.position, (frame.clone(), origin));
        }
    }
}
