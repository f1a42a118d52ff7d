//! Stands in for the task of each broker process that carries a move to its target. Requests and answers are delayed or lost,
//! and a request that has timed out may still arrive, at a current or a deposed primary.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use tokio::sync::oneshot::{self, error::TryRecvError};
use understudy_core::{OutgoingTransfer, TransferAnswer, TransferRequest, TransferStep, TransferTicket};
use understudy_node::{AdminReply, ControlEvent, RoleStatus, TransferReader};

use super::deadlines::Deadlines;
use super::{SETS, check_arrival, name, set_named};
use crate::report::Situation;
use crate::world::World;

const TIMEOUT: Duration = Duration::from_millis(400);

type Answer<T> = oneshot::Receiver<Result<T, String>>;

#[derive(Default)]
pub(super) struct Transfers {
    /// By set and process.
    tasks: BTreeMap<(usize, u64), Task>,
    /// When each request arrives, and at which set.
    under_way: Vec<(Duration, usize, TransferRequest, AdminReply<()>)>,
    deadlines: Deadlines,
}

enum Task {
    Asking(Answer<Option<OutgoingTransfer>>),
    Sending(Box<Sending>),
    Waiting(Duration),
}

struct Sending {
    reader: TransferReader,
    ticket: TransferTicket,
    to: usize,
    /// The situation that the target's acceptance means.
    outcome: Option<Situation>,
    request: Option<(Answer<()>, Duration)>,
}

impl Transfers {
    pub(super) fn step(&mut self, sets: &mut [World], rng: &mut StdRng) -> Result<(), String> {
        let now = sets[0].schedule.now;
        for (_, to, request, reply) in self.under_way.extract_if(.., |(at, ..)| *at <= now) {
            if let Some((machine, _)) = primaries(&sets[to]).choose(rng) {
                let core = sets[to].machines[*machine].process.as_ref().map(|process| process.node.core());
                if let Some(core) = core.filter(|_| request.step == TransferStep::Activate) {
                    self.deadlines.check_target(core)?;
                }
                match core.map_or(Ok(()), |core| check_arrival(core, &request)) {
                    Ok(()) => sets[to].control(*machine, ControlEvent::ReceiveTransfer(Box::new(request), reply)),
                    Err(reason) => _ = reply.send(Err(reason)),
                }
            }
        }
        for (number, set) in sets.iter_mut().enumerate() {
            for (machine, key) in primaries(set) {
                if !set.machines[machine].is_frozen(now) {
                    let task = self.tasks.remove(&(number, key)).unwrap_or(Task::Waiting(now));
                    let task = self.run(task, number, set, machine, rng)?;
                    self.tasks.insert((number, key), task);
                }
            }
        }
        Ok(())
    }

    fn run(
        &mut self,
        task: Task,
        number: usize,
        set: &mut World,
        machine: usize,
        rng: &mut StdRng,
    ) -> Result<Task, String> {
        let now = set.schedule.now;
        Ok(match task {
            Task::Waiting(until) if now < until => task,
            Task::Waiting(_) => ask(set, machine, None),
            Task::Asking(mut answer) => match answer.try_recv() {
                Err(TryRecvError::Empty) => Task::Asking(answer),
                Ok(Ok(Some(outgoing))) => {
                    let to = set_named(outgoing.to.as_bytes()).ok_or("a move goes to an unknown set")?;
                    let outcome = match outgoing.step {
                        TransferStep::Finish(_) => Some(Situation::VhostCopied),
                        TransferStep::Activate => Some(Situation::VhostMoved),
                        TransferStep::Begin | TransferStep::Records(_) => None,
                    };
                    if let (TransferStep::Finish(_), Some(process)) = (&outgoing.step, &set.machines[machine].process) {
                        self.deadlines.note_source(outgoing.ticket.generation, process.node.core());
                    }
                    let ticket: TransferTicket = outgoing.ticket;
                    let reader = TransferReader::new(outgoing, name(SETS[number]));
                    self.send(Box::new(Sending { reader, ticket, to, outcome, request: None }), set, machine, rng)
                }
                _ => Task::Waiting(now + Duration::from_millis(rng.random_range(10..60))),
            },
            Task::Sending(sending) => self.send(sending, set, machine, rng),
        })
    }

    fn send(&mut self, mut sending: Box<Sending>, set: &mut World, machine: usize, rng: &mut StdRng) -> Task {
        let (now, is_stormy) = (set.schedule.now, !set.is_calm);
        let accepted = match sending.request.as_mut().map(|(answer, deadline)| (answer.try_recv(), *deadline)) {
            Some((Err(TryRecvError::Empty), deadline)) if now < deadline => return Task::Sending(sending),
            Some((Ok(_), _)) if is_stormy && rng.random_bool(0.03) => Err("the answer is lost".to_owned()),
            Some((answer, _)) => answer.unwrap_or_else(|_| Err("the target does not answer".to_owned())),
            None => Ok(()),
        };
        let mut reader = set.machines[machine].process.as_ref().map(|process| process.reader.clone());
        let next = accepted.and_then(|()| {
            sending
                .reader
                .next_request(reader.as_mut().ok_or("the process has ended")?)
                .map_err(|error| error.to_string())
        });
        let outcome = match next {
            Ok(Some(request)) => {
                let delay = if is_stormy && rng.random_bool(0.03) { rng.random_range(100..2000) } else { 0 };
                let (reply, answer) = oneshot::channel();
                self.under_way.push((now + Duration::from_millis(delay), sending.to, request, reply));
                sending.request = Some((answer, now + TIMEOUT));
                return Task::Sending(sending);
            }
            Ok(None) => Ok(()),
            Err(reason) => Err(reason),
        };
        match (&outcome, sending.outcome) {
            (Err(_), Some(Situation::VhostMoved)) => set.counts.situations.note(Situation::ActivationRepeated),
            (Err(_), _) => set.counts.situations.note(Situation::MoveAttemptFailed),
            (Ok(()), Some(situation)) => set.counts.situations.note(situation),
            (Ok(()), None) => {}
        }
        // The source is about to write its seal, which may then reach no backup.
        let seals = outcome.is_ok() && matches!(sending.outcome, Some(Situation::VhostCopied));
        if seals && is_stormy && !set.plan.faults.is_empty() && rng.random_bool(0.15) {
            set.isolate(machine);
        }
        set.tell(|_| format!("move of generation {}: {outcome:?}", sending.ticket.generation));
        ask(set, machine, Some((sending.ticket, outcome)))
    }
}

fn ask(set: &mut World, machine: usize, last: Option<TransferAnswer>) -> Task {
    let (reply, answer) = oneshot::channel();
    set.control(machine, ControlEvent::AdvanceTransfer(last, reply));
    Task::Asking(answer)
}

/// The machine and the key of each process that takes itself for the primary.
fn primaries(set: &World) -> Vec<(usize, u64)> {
    let processes = set.machines.iter().enumerate().filter_map(|(machine, it)| Some((machine, it.process.as_ref()?)));
    let primaries = processes.filter(|(_, it)| matches!(it.shared.status.borrow().role, RoleStatus::Primary { .. }));
    primaries.map(|(machine, process)| (machine, process.key)).collect()
}
