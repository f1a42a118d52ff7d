//! Flips bits in the stored messages of all replicas, and runs their scrubs. Each message keeps one good copy, or else is
//! damaged in another place on each replica, so the `ledger` allows no loss. At the end, a scrub of each store must find
//! nothing.
//!
//! What recovery reads is damaged only just before a start, where it cannot be taken for a torn tail.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use rand::Rng;
use rand::rngs::StdRng;
use understudy_journal::sim::{Faults, SimStorage};
use understudy_journal::{
    CopyRequest, DamageReport, Journal, LogReader, OpenError, Options, Peers, Recovery, Scrub, Storage,
};
use understudy_record::{FRAME_HEADER_BYTES, Frame, FrameKind, Index, StoreId};

use crate::extra::ExtraWorkload;
use crate::machine::Machine;
use crate::report::Situation;
use crate::world::World;

/// The chances in each step.
const ROT_CHANCE: f64 = 0.3;
const SCRUB_CHANCE: f64 = 0.2;
const READ_ERROR_CHANCE: f64 = 0.03;

const SCRUB_BYTES: u64 = 6000;

/// While a machine is down, damage goes to the end of the log, which its recovery will read.
const RECENT_RECORDS: u64 = 150;

/// The damage that one machine finds when it starts.
#[derive(Default)]
pub(crate) struct StartupRot {
    /// Records, each with the bit to flip.
    planned: Vec<(Frame, usize)>,
    originals: Vec<Frame>,
}

impl StartupRot {
    /// Returns whether this disk has ever been damaged in this way.
    pub(crate) fn apply(&mut self, disk: &SimStorage) -> bool {
        let planned = self.planned.drain(..).filter(|_| !disk.has_faults());
        self.originals.extend(planned.filter_map(|(frame, bit)| flip(disk, &frame, bit, true).map(|()| frame)));
        !self.originals.is_empty()
    }

    /// Recovery yields a damaged record without its body. If the rest is right, the checkers get the original.
    pub(crate) fn original_of(&self, frame: &Frame) -> Frame {
        let meta = |frame: &Frame| frame.pieces().next().map(|head| head.slice(FRAME_HEADER_BYTES..));
        let is_same = |it: &&Frame| it.position == frame.position && it.len() == frame.len() && meta(it) == meta(frame);
        self.originals.iter().find(is_same).unwrap_or(frame).clone()
    }
}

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

    fn ask(&self, peer: usize, request: &CopyRequest) -> Option<Bytes> {
        self.readers().get_mut(peer)?.as_mut()?.copies(request).ok()
    }
}

pub(crate) struct BitRot {
    rng: StdRng,
    /// By process.
    scrubs: BTreeMap<u64, Scrub>,
    is_finishing: bool,
    is_checked: bool,
    /// Of each running machine, once the run is finishing.
    reports: Vec<DamageReport>,
}

impl BitRot {
    pub(crate) fn new(rng: StdRng) -> Self {
        Self { rng, scrubs: BTreeMap::new(), is_finishing: false, is_checked: false, reports: Vec::new() }
    }

    fn rot(&mut self, world: &mut World) -> Option<()> {
        let last: u64 = world.machines.iter().filter_map(settled).max()?.0;
        let is_any_down: bool = world.machines.iter().any(|machine| machine.process.is_none());
        let first: u64 = if is_any_down { last.saturating_sub(RECENT_RECORDS) } else { 0 };
        let index: Index = Index(self.rng.random_range(first..=last));
        let spared: usize = index.0 as usize % (world.machines.len() + 1);
        let Some(keeper) = world.machines.get(spared) else { return self.rot_all(world, index) };
        let good: Frame = stored_frame(keeper, index)?;
        let mut damaged: usize = 0;
        for (_, machine) in world.machines.iter_mut().enumerate().filter(|(at, _)| *at != spared) {
            if let Some(frame) = stored_frame(machine, index) {
                damaged += flip(&machine.disk, &frame, self.rng.random_range(0..8 * frame.len()), false).iter().len();
            } else if machine.process.is_none() && good.kind == FrameKind::Record {
                machine.rot.planned.push((good.clone(), self.rng.random_range(0..8 * good.len())));
            }
        }
        match damaged {
            0 => {}
            1 => world.counts.situations.note(Situation::CopyDamaged),
            _ => world.counts.situations.note(Situation::LastCopyLeft),
        }
        Some(())
    }

    /// Damages another part of the body on each replica.
    fn rot_all(&mut self, world: &mut World, index: Index) -> Option<()> {
        let frames: Vec<Frame> = world.machines.iter().map(|it| stored_frame(it, index)).collect::<Option<_>>()?;
        let share: usize = Some(frames.iter().map(|it| it.body().len()).min()? / frames.len()).filter(|it| *it > 0)?;
        for (at, (machine, frame)) in world.machines.iter().zip(&frames).enumerate() {
            let end: usize = frame.len() - at * share;
            flip(&machine.disk, frame, self.rng.random_range(8 * (end - share)..8 * end), false)?;
        }
        world.counts.situations.note(Situation::AllCopiesDamaged);
        Some(())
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
        if self.is_finishing {
            self.reports = readers().map(LogReader::damage).collect();
        }
        if self.is_finishing && !self.is_checked && self.reports.iter().all(|it| it.files == 0) {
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
        (!self.is_checked).then(|| format!("a damaged file is not repaired: {:?}", self.reports))
    }
}

/// Flips a bit of the frame, if it is stored intact, and recovery reads it exactly if `stops_recovery`.
fn flip(disk: &SimStorage, frame: &Frame, bit: usize, stops_recovery: bool) -> Option<()> {
    let frame: Vec<u8> = frame.pieces().flatten().copied().collect();
    let locate = |name: String| Some((disk.read(&name)?.windows(frame.len()).position(|it| it == frame)?, name));
    let (offset, name): (usize, String) = disk.list().ok()?.into_iter().find_map(locate)?;
    let trial: SimStorage = disk.fork();
    trial.flip(&name, 8 * offset + bit);
    let opened: Result<(Journal, Recovery), OpenError> =
        Journal::open(Arc::new(trial.clone()), Options::default(), StoreId(0), &mut |_| Ok(()));
    let is_wanted: bool = match opened {
        // Recovery deletes the files of a full resync in progress, but reads them once that is complete.
        Ok((_, recovery)) => !stops_recovery && recovery.cut.is_none() && trial.read(&name).is_some(),
        Err(OpenError::Damaged { segment, offset: at, .. }) => stops_recovery && segment == name && at == offset as u64,
        Err(_) => false,
    };
    is_wanted.then(|| disk.flip(&name, 8 * offset + bit))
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
