//! The `standby` scenario: a real node follows the cluster as an observer, over a slow link that breaks. It loses power and its
//! disk, and in some runs it stands still until the cluster has recovered. It has the name of one of the replicas.
//!
//! | Check | Where |
//! | --- | --- |
//! | Its complete log is a prefix of the confirmable log, and in the end it has the primary's state | here |
//! | If it has chosen some queues, it has that state without the messages of the others | `chosen` |
//! | It never joins the in-sync set, and the cluster recovers without it | here and in `run` |
//! | A promoted copy opens with the same messages, and never follows or disturbs the source again | `fork` |
//! | Nothing beyond a seal is confirmed | `seal` |

mod chosen;
mod fork;
mod link;
mod seal;

use std::time::Duration;

use rand::Rng;
use understudy_core::{QueueFilter, Time};
use understudy_journal::sim::SimStorage;
use understudy_node::{Event, JournalCommand, JournalEvent, Throttles};
use understudy_record::{Frame, FrameKind, Index, StoreId};

use self::link::Link;
use self::seal::Seal;
use crate::branches::Queue;
use crate::machine::{Machine, Process};
use crate::node_io::Act;
use crate::ordering;
use crate::report::Situation;
use crate::stream_queues::Stream;
use crate::world::{Happening, World};

/// Process keys and store IDs start here, above those of the cluster.
const FIRST_KEY: u64 = 1 << 40;

pub(crate) struct Standby {
    machine: Machine,
    seed: u64,
    filter: Option<QueueFilter>,
    starts: u64,
    link: Option<Link>,
    seal: Seal,
    /// It takes no step before then.
    stalled_until: Duration,
    /// It has stood still since the storm, and stays so until the cluster has recovered.
    is_stuck: bool,
    /// The highest index that any primary could confirm.
    confirmable: Index,
    /// Every record that it was sent.
    received: Vec<Frame>,
}

impl Standby {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            machine: Machine::new("orders-1"),
            seed,
            filter: chosen::filter_of(seed),
            starts: 0,
            link: None,
            seal: Seal::Open,
            stalled_until: Duration::ZERO,
            is_stuck: false,
            confirmable: Index(0),
            received: Vec::new(),
        }
    }

    pub(crate) fn process(&self) -> Option<&Process> {
        self.machine.process.as_ref()
    }

    pub(crate) fn note_confirmable(&mut self, index: Index) {
        self.confirmable = self.confirmable.max(index);
    }

    fn turn(&mut self, now: Duration, step: impl FnOnce(&mut Process)) {
        let time = Time { wall_ms: self.machine.wall_ms(now), steady: self.machine.clock(now) };
        if let Some(process) = &mut self.machine.process {
            process.node.begin_turn(time);
            step(process);
            process.node.settle();
        }
    }

    fn handle(&mut self, now: Duration, event: Event) {
        self.turn(now, |process| process.node.handle(event));
    }

    /// The end of the log that a promotion would keep.
    fn complete(&self) -> Option<Index> {
        Some(self.machine.process.as_ref()?.shared.remote().standby?.complete?.index)
    }
}

impl World {
    pub(crate) fn standby_step(&mut self) -> Result<(), String> {
        let pause = self.span(2..15);
        self.schedule.after(pause, Happening::Standby);
        let Some(mut standby) = self.standby.take() else { return Ok(()) };
        let outcome = self.drive_standby(&mut standby);
        self.standby = Some(standby);
        outcome
    }

    pub(crate) fn is_unsealed(&self) -> bool {
        self.standby.as_ref().is_none_or(|standby| matches!(standby.seal, Seal::Open))
    }

    pub(crate) fn wake_standby(&mut self) {
        if self.standby.as_mut().is_some_and(|standby| std::mem::take(&mut standby.is_stuck)) {
            self.counts.situations.note(Situation::StandbyStalled);
        }
    }

    pub(crate) fn is_standby_level(&self) -> bool {
        let Some((standby, primary)) = self.standby.as_ref().zip(self.primary_process()) else { return false };
        let last = primary.node.core().last_index();
        let applied = standby.machine.process.as_ref().map(|process| process.node.core().last_index());
        standby.complete() == Some(last) && applied == Some(last)
    }

    /// Call it when the standby and all replicas have applied the whole log.
    pub(crate) fn check_standby_at_end(&mut self) -> Result<(), String> {
        let Some(standby) = self.standby.take() else { return Ok(()) };
        for frame in &standby.received {
            match standby.filter.is_some() && chosen::may_be_rewritten(frame) {
                true => self.witness.check_committed_epoch(frame.position)?,
                false => self.witness.check_committed(frame)?,
            }
        }
        let processes = standby.machine.process.as_ref().zip(self.primary_process());
        let (own, primary) = processes.ok_or("the standby or the primary is not running at the end")?;
        let (own, primary) = (own.node.core(), primary.node.core());
        if let Some(filter) = &standby.filter {
            let permanent = [
                self.plan.workload.queues(),
                Stream::ALL.map(Stream::name).to_vec(),
                Queue::ALL.map(Queue::name).to_vec(),
                ordering::Queue::ALL.map(ordering::Queue::name).to_vec(),
            ]
            .concat();
            chosen::check_state(filter, &permanent, own, primary)?;
            self.counts.situations.note(Situation::StandbyFiltered);
        } else if own.replicated_text() != primary.replicated_text() {
            return Err("the standby and the primary differ at the same record".into());
        }
        match self.fork_copy(&standby)? {
            Some(fork) => self.check_fork_is_refused(fork),
            None => Ok(()),
        }
    }

    fn primary_process(&self) -> Option<&Process> {
        self.machines[self.primary()?].process.as_ref()
    }

    fn drive_standby(&mut self, standby: &mut Standby) -> Result<(), String> {
        let now = self.schedule.now;
        self.drive_seal(&mut standby.seal)?;
        if self
            .api
            .lease()
            .is_some_and(|lease| lease.in_sync().iter().any(|member| Some(member.store) == standby.machine.store))
        {
            return Err("the standby is in the in-sync set".into());
        }
        if !self.is_calm {
            self.disturb_standby(standby)?;
        }
        if standby.is_stuck || now < standby.stalled_until {
            return Ok(());
        }
        if standby.machine.process.is_none() {
            standby.starts += 1;
            let key = FIRST_KEY + standby.starts;
            let started = standby.machine.start(now, key, StoreId(key.into()), standby.seed, &self.plan);
            started.map_err(|error| format!("the standby cannot open its log: {error}"))?;
            standby.machine.process.iter_mut().for_each(|process| process.node.set_standby());
        }
        self.receive_for_standby(standby);
        standby.turn(now, |process| process.node.tick());
        self.carry_out_standby(standby)?;
        self.send_for_standby(standby);
        let Some(process) = &mut standby.machine.process else { return Ok(()) };
        process.node.publish_status();
        if process.node.has_ended() {
            return Err(format!("the standby has failed: {:?}", process.shared.failure()));
        }
        match standby.complete() {
            Some(end) if end > standby.confirmable => {
                Err(format!("the standby's log ends at {end}, but only {} is confirmable", standby.confirmable))
            }
            _ => Ok(()),
        }
    }

    /// About three faults per second.
    fn disturb_standby(&mut self, standby: &mut Standby) -> Result<(), String> {
        let now = self.schedule.now;
        match self.rng.random_range(0..1000) {
            0..10 => self.break_standby_link(standby),
            kind @ 10..18 => {
                self.tell(|_| "the standby loses power".into());
                standby.machine.process = None;
                standby.link = None;
                standby.machine.disk.crash(self.rng.random());
                if kind < 14 {
                    standby.machine.disk = SimStorage::new();
                }
                standby.stalled_until = now + self.span(10..300);
            }
            18..20 => standby.stalled_until = now + self.span(100..3500),
            20 => standby.is_stuck = true,
            21..27 => _ = self.fork_copy(standby)?,
            _ => {}
        }
        Ok(())
    }

    fn carry_out_standby(&mut self, standby: &mut Standby) -> Result<(), String> {
        let now = self.schedule.now;
        let Some(process) = &mut standby.machine.process else { return Ok(()) };
        let mut events = Vec::new();
        // What was ordered in the last step becomes durable in this one.
        while let Some(first) = process.orders.pop_front() {
            let done = process
                .journal
                .batch(first, || process.orders.pop_front(), |_| {}, &mut |event| events.push(Event::Journal(event)));
            done.map_err(|reason| format!("the standby's journal fails on a working disk: {reason}"))?;
        }
        while let Some((id, order)) = process.checkpoint_orders.pop_front() {
            process.io.shelf().waiting_checkpoints -= 1;
            let given_up = process.io.shelf().given_up;
            let mut brakes = Throttles { keep: |_| given_up < id.0, rest: || {} };
            events.extend(process.checkpoints.carry_out(id, order, &mut brakes).map(Event::Checkpoint));
        }
        for event in events {
            if let Event::Journal(JournalEvent::BaseCompleted(_)) = event {
                self.counts.situations.note(Situation::StandbySnapshot);
            }
            standby.handle(now, event);
        }
        let acts = standby.machine.process.as_ref().map(|process| std::mem::take(&mut process.io.shelf().acts));
        for act in acts.into_iter().flatten() {
            let Some(process) = &mut standby.machine.process else { break };
            match act {
                Act::JournalCommand(order) => {
                    if let JournalCommand::Append(_, frames) = &order {
                        standby.received.extend(frames.iter().filter(|frame| frame.kind == FrameKind::Record).cloned());
                    }
                    process.orders.push_back(order);
                }
                Act::Checkpoint(id, order) => process.checkpoint_orders.push_back((id, order)),
                Act::Dial(number, _) => self.dial_source(standby, number),
                Act::HangUp => self.hang_up_source(standby),
                other => return Err(format!("a standby has no reason to ask for {other:?}")),
            }
        }
        Ok(())
    }
}
