//! Flips bits in the stored messages of all replicas, and runs their scrubs. One replica's copy of each message stays good, so
//! the `ledger` allows no loss. At the end, a scrub of each store must find nothing.
//!
//! What recovery reads is spared, because a full resync may be its only repair. Read errors make the stores replace those
//! files too.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rand::Rng;
use rand::rngs::StdRng;
use understudy_journal::sim::{Faults, SimStorage};
use understudy_journal::{CopyRequest, Journal, LogReader, Options, Peers, Scrub, Storage};
use understudy_record::{Frame, Index, StoreId};

use crate::extra::ExtraWorkload;
use crate::machine::Machine;
use crate::report::Situation;
use crate::world::World;

/// The chances in each step.
const ROT_CHANCE: f64 = 0.3;
const SCRUB_CHANCE: f64 = 0.2;
const READ_ERROR_CHANCE: f64 = 0.03;

const SCRUB_BYTES: u64 = 6000;

/// The other replicas of one machine. `None` for one that it cannot reach.
#[derive(Default)]
pub(crate) struct SimPeers(Mutex<Vec<Option<LogReader>>>);

impl SimPeers {
    fn readers(&self) -> MutexGuard<'_, Vec<Option<LogReader>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Also ends the cycle of references between the machines' journals.
    pub(crate) fn disconnect(&self) {
        self.readers().fill(None);
    }
}

impl Peers for SimPeers {
    fn count(&self) -> usize {
        self.readers().len()
    }

    fn ask(&self, peer: usize, request: &CopyRequest) -> Option<Vec<Frame>> {
        self.readers().get_mut(peer)?.as_mut()?.copies(request).ok()
    }
}

pub(crate) struct BitRot {
    rng: StdRng,
    /// By process.
    scrubs: BTreeMap<u64, Scrub>,
    is_finishing: bool,
    is_checked: bool,
}

impl BitRot {
    pub(crate) fn new(rng: StdRng) -> Self {
        Self { rng, scrubs: BTreeMap::new(), is_finishing: false, is_checked: false }
    }

    fn rot(&mut self, world: &mut World) -> Option<()> {
        let index: Index = Index(self.rng.random_range(0..=world.machines.iter().filter_map(settled).max()?.0));
        let spared: usize = index.0 as usize % world.machines.len();
        stored_frame(&world.machines[spared], index)?;
        let victims = world.machines.iter().enumerate().filter(|(at, _)| *at != spared);
        match victims.filter_map(|(_, machine)| self.flip(machine, index)).count() {
            0 => {}
            1 => world.counts.situations.note(Situation::CopyDamaged),
            _ => world.counts.situations.note(Situation::LastCopyLeft),
        }
        Some(())
    }

    fn flip(&mut self, machine: &Machine, index: Index) -> Option<()> {
        let frame: Vec<u8> = stored_frame(machine, index)?.pieces().flatten().copied().collect();
        let locate =
            |name: String| Some((machine.disk.read(&name)?.windows(frame.len()).position(|it| it == frame)?, name));
        let (offset, name): (usize, String) = machine.disk.list().ok()?.into_iter().find_map(locate)?;
        let (bit, trial): (usize, SimStorage) =
            (8 * offset + self.rng.random_range(0..8 * frame.len()), machine.disk.fork());
        trial.flip(&name, bit);
        let (_, recovery) =
            Journal::open(Arc::new(trial.clone()), Options::default(), StoreId(0), &mut |_| Ok(())).ok()?;
        // Recovery deletes the files of a full resync in progress, but reads them once that is complete.
        (recovery.cut.is_none() && trial.read(&name).is_some()).then(|| machine.disk.flip(&name, bit))
    }

    fn scrub(&mut self, machine: &Machine, is_calm: bool) {
        let Some(process) = machine.process.as_ref().filter(|_| !machine.disk.has_faults()) else { return };
        let fails: bool = !is_calm && self.rng.random_bool(READ_ERROR_CHANCE);
        let scrub: &mut Scrub = self.scrubs.entry(process.key).or_insert_with(|| Scrub::new(process.reader.clone(), 0));
        machine.disk.set_faults(Faults { read_error_after: fails.then_some(0), ..Faults::default() });
        if scrub.step(SCRUB_BYTES).is_none() {
            self.scrubs.remove(&process.key);
        }
        machine.disk.set_faults(Faults::default());
    }
}

impl ExtraWorkload for BitRot {
    fn step(&mut self, sets: &mut [World]) -> Result<(), String> {
        let world: &mut World = &mut sets[0];
        connect(world);
        if !world.is_calm && self.rng.random_bool(ROT_CHANCE) {
            self.rot(world);
        }
        for machine in world.machines.iter().filter(|machine| machine.disk_is_sound()) {
            if self.rng.random_bool(SCRUB_CHANCE) {
                self.scrub(machine, world.is_calm);
            }
        }
        let readers = || world.machines.iter().filter_map(|machine| Some(&machine.process.as_ref()?.reader));
        if self.is_finishing && !self.is_checked && readers().all(|it| it.damage().files == 0) {
            self.is_checked = readers().all(is_intact);
            if self.is_checked && readers().any(|it| it.damage().fetched_total > 0) {
                world.counts.situations.note(Situation::RepairedFromPeer);
            }
        }
        Ok(())
    }

    fn finish(&mut self) {
        self.is_finishing = true;
    }

    fn is_checked(&self) -> bool {
        self.is_checked
    }

    fn awaited(&self) -> Option<String> {
        (!self.is_checked).then(|| "a damaged file is not repaired".into())
    }
}

fn connect(world: &World) {
    let (now, machines) = (world.schedule.now, || world.machines.iter().enumerate());
    for (from, machine) in machines() {
        let reach = |(to, peer): (usize, &Machine)| {
            let is_cut: bool = world.network.is_cut(from, to, now) || world.network.is_cut(to, from, now);
            peer.process.as_ref().filter(|_| !is_cut && !peer.is_frozen(now)).map(|process| process.reader.clone())
        };
        *machine.peers.readers() = machines().filter(|(to, _)| *to != from).map(reach).collect();
    }
}

/// The last record that the machine will keep whatever happens.
fn settled(machine: &Machine) -> Option<Index> {
    let status = machine.process.as_ref().filter(|_| machine.disk_is_sound())?.shared.status.borrow();
    status.is_ready().then(|| status.committed.min(status.durable.index))
}

/// Not a part of a large message, because the simulated connections cannot wait for one.
fn stored_frame(machine: &Machine, index: Index) -> Option<Frame> {
    let mut reader: LogReader = machine.process.as_ref().filter(|_| settled(machine) >= Some(index))?.reader.clone();
    let fetched: u64 = reader.damage().fetched_total;
    let frame: Frame = reader.messages_if_there(&[index]).ok()?.pop()??;
    (frame.part().is_none() && reader.damage().fetched_total == fetched).then_some(frame)
}

fn is_intact(reader: &LogReader) -> bool {
    let mut scrub: Scrub = Scrub::new(reader.clone(), 0);
    while scrub.step(u64::MAX).is_some() {}
    reader.damage().files == 0
}
