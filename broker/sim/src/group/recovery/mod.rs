//! Histories in which sets are restored from any earlier point, wiped, drained, removed and added, while virtual hosts move and
//! the catalog changes. Primaries die at any step, and sets are cut off.
//!
//! Each set is a real core on one log (`set`). `actors` makes the requests, `moves` carries the moves, and `facts` has the checks.
//! `owners` has the clients with exclusive queues.

mod actors;
mod facts;
mod moves;
mod owners;
mod set;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use understudy_group::{GroupStatus, Held, Local, SetState};

use self::facts::{Facts, Subject, has_queue};
use self::moves::Move;
use self::owners::{Owner, has_exclusive_queue};
use self::set::{Loss, Set};
use super::SETS;
use super::tasks::Tasks;
use crate::report::{Situation, Situations};

const ORDINARY: [&str; 3] = ["/", "a", "b"];
pub(super) const SPREAD: &str = "jobs";

const STORM_TICKS: u64 = 1000;
const RESTS_WITHIN: u64 = 3000;

/// What a task has been told.
enum Answered {
    Confirm(&'static str, String),
    /// `losses` are those of each set when the request was made.
    Change {
        subject: Subject,
        exists: bool,
        holders: BTreeSet<usize>,
        losses: Vec<u32>,
    },
}

struct Recovery {
    rng: StdRng,
    sets: Vec<Set>,
    tasks: Tasks,
    moves: Vec<Move>,
    /// The sets that the operator wants in the group.
    wanted: BTreeSet<usize>,
    /// Also those that the first set has not dropped yet.
    listed: BTreeSet<usize>,
    /// The users whose creation has been answered, and whose deletion has not been requested.
    users: BTreeSet<String>,
    /// How often each set has lost data.
    losses: Vec<u32>,
    answers: Rc<RefCell<Vec<Answered>>>,
    facts: Facts,
    owners: Vec<Owner>,
    situations: Situations,
    story: Option<Vec<String>>,
    /// Each set as the story last described it.
    told: Vec<String>,
}

/// Runs one history, and adds to the counts and to the story, if there is one.
pub(super) fn run(seed: u64, situations: &mut Situations, story: &mut Option<Vec<String>>) -> Result<(), String> {
    let mut rng = StdRng::seed_from_u64(seed);
    let count = rng.random_range(2..=SETS.len());
    let mut recovery = Recovery {
        sets: (0..count).map(|_| Set::new(&mut rng)).collect(),
        tasks: Tasks::new(count, None),
        moves: (0..count).map(|_| Move::Idle).collect(),
        wanted: (0..rng.random_range(2..=count)).collect(),
        listed: BTreeSet::new(),
        users: BTreeSet::new(),
        losses: vec![0; count],
        answers: Rc::default(),
        facts: Facts::default(),
        owners: Vec::new(),
        situations: std::mem::take(situations),
        story: story.take(),
        told: vec![String::new(); count],
        rng,
    };
    let outcome =
        recovery.run().map_err(|why| format!("recovery history {seed}, tick {}: {why}", recovery.tasks.tick()));
    (*situations, *story) = (recovery.situations, recovery.story);
    outcome
}

impl Recovery {
    fn run(&mut self) -> Result<(), String> {
        let loss_rate = [0.0005, 0.002, 0.005][self.rng.random_range(0..3)];
        for _ in 0..STORM_TICKS {
            self.inject_faults(loss_rate);
            self.act_as_client();
            self.act_as_owner();
            self.act_as_administrator();
            self.step(true)?;
        }
        while self.close_oldest_owner() {}
        for _ in 0..RESTS_WITHIN {
            self.step(false)?;
            if self.tasks.tick().is_multiple_of(20) && self.is_at_rest() {
                let mut wanted = self.wanted.iter().filter_map(|set| Some((*set, self.sets[*set].core()?)));
                return wanted.try_for_each(|(set, core)| self.facts.check_catalog(set, core, true));
            }
        }
        Err(format!("the group does not come to rest: {:?}", self.status()))
    }

    fn step(&mut self, is_stormy: bool) -> Result<(), String> {
        let tick = self.tasks.tick();
        if tick.is_multiple_of(25) {
            self.act_as_operator();
        }
        if let Some(status) = tick.is_multiple_of(100).then(|| self.status()).flatten() {
            self.resolve_conflicts(&status);
        }
        self.sets.iter_mut().try_for_each(|set| set.step(tick, &mut self.rng))?;
        self.tasks.step(&mut self.sets, &mut self.rng, is_stormy);
        for from in 0..self.sets.len() {
            self.moves[from] =
                std::mem::take(&mut self.moves[from]).step(from, &mut self.sets, &self.tasks, &mut self.rng);
        }
        self.answers.take().into_iter().for_each(|answered| self.note(answered));
        self.tell_changes();
        // A wrong state lasts at least until a request has reached the set.
        if !tick.is_multiple_of(3) {
            return Ok(());
        }
        let members = (0..self.sets.len()).filter(|set| self.admits_clients(*set));
        let members: Vec<_> = members.filter_map(|set| Some((set, self.sets[set].core()?))).collect();
        self.check_owners(&members)?;
        self.facts.check(&members, &Vec::from_iter(self.sets.iter().filter_map(Set::core)))
    }

    fn note(&mut self, answered: Answered) {
        match answered {
            Answered::Confirm(vhost, queue) => self.facts.note_confirmed(vhost, queue),
            Answered::Change { subject, exists, mut holders, losses } => {
                self.tell(|| format!("answered by {holders:?}: {subject:?} exists: {exists}"));
                holders.retain(|set| self.losses[*set] == losses[*set] && self.wanted.contains(set));
                match &subject {
                    Subject::User(user) if exists => _ = self.users.insert(user.clone()),
                    Subject::User(_) => {}
                    Subject::Declared(queue) => {
                        self.situations.note(Situation::SpreadDeclared);
                        holders.retain(|set| self.sets[*set].core().is_some_and(|core| has_queue(core, SPREAD, queue)));
                    }
                }
                if !holders.is_empty() {
                    self.facts.note_answered(subject, exists, holders);
                }
            }
        }
    }

    fn inject_faults(&mut self, loss_rate: f64) {
        let (set, tick) = (self.rng.random_range(0..self.sets.len()), self.tasks.tick());
        let ticks =
            if self.rng.random_bool(0.7) { self.rng.random_range(1..10) } else { self.rng.random_range(10..200) };
        if self.rng.random_bool(if self.sets[set].has_uncommitted() { 0.04 } else { 0.002 }) {
            self.tell(|| format!("{} fails over", SETS[set]));
            self.sets[set].fail_over(tick + ticks, &mut self.rng);
        } else if self.rng.random_bool(0.004) {
            self.tell(|| format!("{} is cut off for {ticks} ticks", SETS[set]));
            self.tasks.cut_off(set, ticks);
        } else if tick > 100 && self.rng.random_bool(loss_rate) {
            let loss = [Loss::Restore, Loss::Restore, Loss::ForcedElection, Loss::Wipe][self.rng.random_range(0..4)];
            let is_whole_group = loss == Loss::Restore && self.rng.random_bool(0.2);
            (0..self.sets.len()).filter(|it| is_whole_group || *it == set).for_each(|set| self.lose(set, loss));
        }
    }

    fn lose(&mut self, set: usize, loss: Loss) {
        self.tell(|| format!("{}: {loss:?}", SETS[set]));
        self.situations.note(match (set, loss) {
            (0, Loss::Wipe) => Situation::FirstSetWiped,
            (0, _) => Situation::FirstSetRestored,
            (_, Loss::Wipe) => Situation::SetWiped,
            _ => Situation::SetRestored,
        });
        let committed = |other: usize| {
            let (core, tenure) = (self.sets[other].committed_core().ok()?, self.sets[other].tenure(other));
            Local::read(&core, tenure).is_ok_and(|local| other == set || !local.is_stale()).then_some(core)
        };
        let owners: Vec<_> = (0..self.sets.len()).filter(|other| *other != set).filter_map(committed).collect();
        if let Some(core) = committed(set) {
            self.facts.note_loss(set, &core, &owners);
        }
        self.losses[set] += 1;
        self.tasks.forget_calls_of(set);
        self.sets[set].lose(loss, self.tasks.tick() + self.rng.random_range(1..40), &mut self.rng);
    }

    /// A set without a group state is a standalone cluster, and a provisional first set may be one of a new group. The rules
    /// promise nothing to their clients.
    fn admits_clients(&self, set: usize) -> bool {
        let is_serving = self.sets[set].core().is_some_and(|core| !core.is_suspended());
        let has_view = self.tasks.broker(set).is_some_and(|broker| broker.has_view());
        is_serving && has_view && self.sets[set].state().is_some_and(|state| !state.is_provisional())
    }

    fn status(&self) -> Option<GroupStatus> {
        let (state, first) = (self.sets[0].state()?, self.sets[0].core()?);
        let vhosts: Vec<Held> = first.holdings().into_iter().map(Held::from).collect();
        Some(GroupStatus::new(state, &vhosts, &self.tasks.broker(0)?.with(|coordinator| coordinator.peers()).ok()?))
    }

    /// The wanted sets are active, have the latest catalog and no problem, serve every virtual host, and have
    /// no exclusive queue.
    fn is_at_rest(&self) -> bool {
        let is_applied = |it: &mut understudy_group::Coordinator| {
            it.catalog().is_some_and(|catalog| {
                catalog.state.is_settled(SPREAD) && it.sets_without(catalog.stamp).next().is_none()
            })
        };
        let is_served =
            |vhost: &'static str| self.sets.iter().filter_map(Set::core).any(|core| core.serves(&super::name(vhost)));
        self.tasks.broker(0).is_some_and(|broker| broker.with(is_applied) == Ok(true))
            && self.wanted.iter().all(|set| self.admits_clients(*set))
            && ORDINARY.into_iter().chain([SPREAD]).all(is_served)
            && !self.wanted.iter().filter_map(|set| self.sets[*set].core()).any(has_exclusive_queue)
            && self.status().is_some_and(|status| {
                status.sets.len() == self.wanted.len()
                    && status.sets.iter().all(|set| set.state == SetState::Active && set.problem.is_none())
                    && status.vhosts.iter().all(|vhost| vhost.moving.is_none() && vhost.generation > 0)
            })
    }

    fn tell(&mut self, text: impl FnOnce() -> String) {
        if let Some(story) = &mut self.story {
            story.push(format!("tick {:>5}  {}", self.tasks.tick(), text()));
        }
    }

    fn tell_changes(&mut self) {
        for (set, name) in SETS.iter().enumerate().take(self.sets.len()) {
            let Some(core) = self.sets[set].core().filter(|_| self.story.is_some()) else { continue };
            let vhosts = core.holdings().into_iter().map(Held::from);
            let vhosts: Vec<_> =
                vhosts.map(|it| format!("{} {:?} {} ({})", it.name, it.role, it.generation, it.queues)).collect();
            let state = self.sets[set].state().map(|state| {
                (
                    state.stamp(),
                    state.is_provisional(),
                    Vec::from_iter(state.sets().map(|(set, it)| format!("{set} {}", it.name()))),
                )
            });
            let text = format!("{name}: suspended {}; {}; {state:?}", core.is_suspended(), vhosts.join(", "));
            if std::mem::replace(&mut self.told[set], text.clone()) != text {
                self.tell(|| text);
            }
        }
    }
}
