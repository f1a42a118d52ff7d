//! Runs the group's tasks of each set's primary, and the network between them. Calls are delayed or lost, and one that has timed
//! out may still arrive.

use std::collections::BTreeSet;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Waker};

use rand::Rng;
use rand::rngs::StdRng;
use tokio::sync::oneshot::Sender;
use understudy_core::{AdminCommand, BindingDefinition, Core};
use understudy_group::{Catalog, Configuration, Held, Local, Receipt, Role, Tenure};
use understudy_node::{AdminOutcomes, AdminReply};
use understudy_record::QueueSpec;

use super::broker::{Answer, Broker, Call, Operation, Outcome, Snapshot};

/// A set, as its primary's tasks see it.
pub(super) trait Cluster {
    /// A number that identifies the primary and its epoch, its core, and its tenure as the set with this number.
    fn serving(&self, set: usize) -> Option<((u64, u64), &Core, Tenure)>;

    /// Answers after the commit. Without a primary the request is dropped.
    fn administer(&mut self, commands: Vec<AdminCommand>, reply: AdminReply<AdminOutcomes>);
}

struct Primary {
    key: (u64, u64),
    broker: Rc<Broker>,
    tasks: Vec<Pin<Box<dyn Future<Output = ()>>>>,
}

struct UnderWay {
    arrives: u64,
    from: usize,
    to: usize,
    call: Call,
    reply: Sender<Outcome<Answer>>,
}

pub(super) struct Tasks {
    tick: u64,
    primaries: Vec<Option<Primary>>,
    under_way: Vec<UnderWay>,
    /// The tick until which each set is cut off from the others.
    cut_until: Vec<u64>,
    /// A virtual host that each set has for itself, and of which the group knows nothing.
    private: Option<&'static str>,
}

impl Tasks {
    pub(super) fn new(sets: usize, private: Option<&'static str>) -> Self {
        let primaries = (0..sets).map(|_| None).collect();
        Self { tick: 0, primaries, under_way: Vec::new(), cut_until: vec![0; sets], private }
    }

    pub(super) fn tick(&self) -> u64 {
        self.tick
    }

    pub(super) fn broker(&self, set: usize) -> Option<&Rc<Broker>> {
        self.primaries[set].as_ref().map(|primary| &primary.broker)
    }

    /// Starts a task on the set's primary, if it has one. The task ends with that primary.
    pub(super) fn spawn<F: Future<Output = ()> + 'static>(&mut self, set: usize, task: impl FnOnce(Rc<Broker>) -> F) {
        if let Some(primary) = &mut self.primaries[set] {
            primary.tasks.push(Box::pin(task(primary.broker.clone())));
        }
    }

    pub(super) fn cut_off(&mut self, set: usize, ticks: u64) {
        self.cut_until[set] = self.tick + ticks;
    }

    pub(super) fn connects(&self, one: usize, other: usize) -> bool {
        self.cut_until[one].max(self.cut_until[other]) <= self.tick
    }

    /// Drops the calls of a set whose log is replaced. Rule 12 assumes that its former brokers have ended.
    pub(super) fn forget_calls_of(&mut self, set: usize) {
        self.under_way.retain(|call| call.from != set);
        self.primaries[set] = None;
    }

    pub(super) fn step(&mut self, sets: &mut [impl Cluster], rng: &mut StdRng, is_stormy: bool) {
        self.tick += 1;
        for (number, set) in sets.iter().enumerate() {
            self.follow_primary(number, set.serving(number).map(|(key, ..)| key));
        }
        let tick = self.tick;
        for UnderWay { from, to, call, reply, .. } in
            self.under_way.extract_if(.., |it| it.arrives <= tick).collect::<Vec<_>>()
        {
            let is_answer_lost = is_stormy && rng.random_bool(0.02);
            if self.connects(from, to) {
                self.spawn(to, async move |broker| {
                    let answer = broker.serve(call).await;
                    _ = reply.send(if is_answer_lost { Err("the answer is lost".to_owned()) } else { answer });
                });
            }
        }
        for (number, set) in sets.iter_mut().enumerate() {
            let Some(Primary { broker, tasks, .. }) = &mut self.primaries[number] else { continue };
            broker.set_tick(tick);
            // Reads take no time, so the tasks are polled again after them.
            for _ in 0..3 {
                tasks.retain_mut(|task| task.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
                for operation in broker.take_operations() {
                    match operation {
                        Operation::Read(catalog, reply) => {
                            _ = reply.send(snapshot(set, number, self.private, catalog.as_deref()))
                        }
                        Operation::Run(commands, reply) => set.administer(commands, reply),
                        Operation::Call(to, call, reply) => {
                            let delay = if is_stormy && rng.random_bool(0.03) { rng.random_range(10..150) } else { 1 };
                            self.under_way.push(UnderWay { arrives: tick + delay, from: number, to, call, reply });
                        }
                    }
                }
            }
        }
    }

    fn follow_primary(&mut self, set: usize, key: Option<(u64, u64)>) {
        if self.primaries[set].as_ref().map(|primary| primary.key) == key {
            return;
        }
        self.primaries[set] = key.map(|key| Primary { key, broker: Broker::new(set), tasks: Vec::new() });
        self.spawn(set, Broker::follow_state);
        if set == 0 {
            self.spawn(set, Broker::coordinate);
            (0..self.primaries.len()).for_each(|other| self.spawn(set, |broker| broker.exchange_with(other)));
        }
    }
}

fn snapshot(set: &impl Cluster, number: usize, private: Option<&str>, catalog: Option<&Catalog>) -> Outcome<Snapshot> {
    let (_, core, tenure) = set.serving(number).ok_or("no primary")?;
    let mut local = Local::read(core, tenure)?;
    local.vhosts.retain(|held| Some(held.name.as_str()) != private);
    let is_chosen = |held: &Held| match catalog {
        Some(catalog) => Receipt::compares_topology(catalog, &local) && catalog.hints.is_spread(&held.name),
        None => matches!(held.role, Role::Spread | Role::Draining(_)),
    };
    Ok(Snapshot { configuration: configuration(core, &local, is_chosen), local, is_suspended: core.is_suspended() })
}

/// Has the kinds of definition that the scenarios create.
fn configuration(core: &Core, local: &Local, is_chosen: impl Fn(&Held) -> bool) -> Configuration {
    let spread = local.vhosts.iter().filter(|held| is_chosen(held));
    let spread: BTreeSet<_> = spread.map(|held| held.name.as_bytes()).collect();
    let all = core.definitions(!spread.is_empty());
    let vhosts = all.vhosts.into_iter().filter(|vhost| local.vhost(&vhost.spec.name.to_text()).is_some());
    let queues = all.queues.into_iter().filter(|(vhost, _)| spread.contains(vhost.as_bytes()));
    let bindings = all.bindings.into_iter().filter(|it: &BindingDefinition| spread.contains(it.vhost.as_bytes()));
    let commands = (vhosts.map(|vhost| AdminCommand::AddVhost(vhost.spec)))
        .chain(all.users.into_iter().map(|user| AdminCommand::PutUser(user.spec)))
        .chain(queues.map(|(vhost, QueueSpec { name, durable, auto_delete, arguments, .. })| {
            AdminCommand::DeclareQueue { vhost, name, durable, auto_delete, arguments }
        }))
        .chain(bindings.map(AdminCommand::Bind));
    Configuration::new(commands, all.has_open_guest)
}
