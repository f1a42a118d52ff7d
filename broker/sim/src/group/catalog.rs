//! Stands in for the first set's catalog and for an administrator. It reads committed placements from the sets, sends them any
//! entry of the cluster map that it has ever had, and starts and cancels moves without waiting for an answer.

use rand::Rng;
use rand::rngs::StdRng;
use tokio::sync::oneshot::{self, error::TryRecvError};
use understudy_core::{AdminCommand, Assignment};
use understudy_node::{AdminOutcomes, ControlEvent};
use understudy_record::{Epoch, VhostPlacement, VhostRole, VhostSpec};

use super::{SETS, VHOST, name, primary_core};
use crate::report::Situation;
use crate::world::World;

type Answer = oneshot::Receiver<Result<AdminOutcomes, String>>;

pub(super) struct Catalog {
    /// Every entry so far as the generation and its owner, oldest first.
    history: Vec<(u64, usize)>,
    sets: Vec<Member>,
}

enum Member {
    Joining(Option<Answer>),
    Idle,
    /// A generation in which the set was the owner. It counts once that is known to be committed in this epoch.
    Reporting(u64, Epoch, Answer),
}

impl Catalog {
    pub(super) fn new(sets: usize) -> Self {
        Self { history: vec![(1, 0)], sets: (0..sets).map(|_| Member::Joining(None)).collect() }
    }

    pub(super) fn is_set_up(&self) -> bool {
        !self.sets.iter().any(|set| matches!(set, Member::Joining(_)))
    }

    pub(super) fn step(&mut self, sets: &mut [World], rng: &mut StdRng, starts_moves: bool) {
        for (number, set) in sets.iter_mut().enumerate() {
            self.poll(number, set, rng);
            if matches!(self.sets[number], Member::Joining(_)) {
                continue;
            }
            if rng.random_bool(0.05) {
                let newest = self.history.len() - 1;
                let entry = if rng.random_bool(0.5) { newest } else { rng.random_range(0..=newest) };
                if entry < newest {
                    set.counts.situations.note(Situation::StaleMap);
                }
                administer(set, vec![assign(self.history[entry], number)]);
            }
            if starts_moves && rng.random_bool(0.02) {
                let to = (number + rng.random_range(1..self.sets.len())) % self.sets.len();
                administer(set, vec![AdminCommand::MoveVhost { vhost: name(VHOST), to: name(SETS[to]) }]);
            }
            if starts_moves && rng.random_bool(0.004) {
                administer(set, vec![AdminCommand::CancelMove { vhost: name(VHOST) }]);
            }
        }
    }

    fn poll(&mut self, number: usize, set: &mut World, rng: &mut StdRng) {
        let member = &mut self.sets[number];
        match member {
            Member::Joining(answer) => match answer.as_mut().map(Answer::try_recv) {
                Some(Err(TryRecvError::Empty)) => {}
                Some(Ok(Ok(outcomes))) if outcomes.iter().all(Result::is_ok) => *member = Member::Idle,
                _ => *answer = Some(administer(set, join(number))),
            },
            Member::Idle if rng.random_bool(0.1) => {
                let placement = primary_core(set).and_then(|core| core.placement(&name(VHOST)).cloned());
                if let Some(VhostPlacement { generation, role }) = placement
                    && matches!(role, VhostRole::Owned | VhostRole::Sending { .. } | VhostRole::Sealed { .. })
                    && let Some(epoch) = epoch_of(set)
                {
                    *member = Member::Reporting(generation, epoch, administer(set, Vec::new()));
                }
            }
            Member::Idle => {}
            Member::Reporting(generation, epoch, answer) => match answer.try_recv() {
                Err(TryRecvError::Empty) => {}
                outcome => {
                    let is_newer = self.history.last().is_none_or(|(last, _)| last < generation);
                    if matches!(outcome, Ok(Ok(_))) && epoch_of(set) == Some(*epoch) && is_newer {
                        self.history.push((*generation, number));
                    }
                    *member = Member::Idle;
                }
            },
        }
    }
}

fn join(set: usize) -> Vec<AdminCommand> {
    vec![
        // The standard clients of every set use its default virtual host.
        AdminCommand::Assign { vhost: name("/"), generation: 1, to: Assignment::Here },
        AdminCommand::SetGroup { state: "{}".to_owned() },
        AdminCommand::AddVhost(VhostSpec { name: name(VHOST), ..VhostSpec::default() }),
        assign((1, 0), set),
    ]
}

fn assign((generation, owner): (u64, usize), set: usize) -> AdminCommand {
    let to = if owner == set { Assignment::Here } else { Assignment::Set(name(SETS[owner])) };
    AdminCommand::Assign { vhost: name(VHOST), generation, to }
}

/// Without a primary the request is dropped.
fn administer(set: &mut World, commands: Vec<AdminCommand>) -> Answer {
    let (reply, answer) = oneshot::channel();
    if let Some(primary) = set.primary() {
        set.control(primary, ControlEvent::Administer(commands, reply));
    }
    answer
}

fn epoch_of(set: &World) -> Option<Epoch> {
    Some(set.machines[set.primary()?].process.as_ref()?.shared.status.borrow().epoch)
}
