//! The tasks of one primary that carry out the group's decisions, as `broker/src/group` does. They decide nothing themselves.
//!
//! They are futures that `tasks` polls. Every `await` is a point at which the primary can die.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;

use tokio::sync::{Mutex, oneshot};
use understudy_core::AdminCommand;
use understudy_group::{
    Applied, Catalog, Configuration, Coordinator, GroupState, Local, PlacementChange, Receipt, Reply, Request, Stamp,
};
use understudy_node::AdminOutcomes;

use super::{SETS, short};

/// Ticks between rounds, and between the exchanges with one set.
const INTERVAL: u64 = 20;
/// Ticks for which a call or a request waits.
const TIMEOUT: u64 = 60;

pub(super) type Outcome<T> = Result<T, String>;
type Sender<T> = oneshot::Sender<Outcome<T>>;

/// What a task asks of its surroundings.
pub(super) enum Operation {
    /// With a catalog, the topology is the one that a set compares with it.
    Read(Option<Arc<Catalog>>, Sender<Snapshot>),
    Run(Vec<AdminCommand>, Sender<AdminOutcomes>),
    Call(usize, Call, Sender<Answer>),
}

pub(super) struct Snapshot {
    pub(super) local: Local,
    /// With the topology of spread virtual hosts.
    pub(super) configuration: Configuration,
    pub(super) is_suspended: bool,
}

pub(super) enum Call {
    Sync(Request),
    Place(String, PlacementChange),
    /// Declarations in a spread virtual host. Without any, it waits for the earlier ones.
    Declare(&'static str, Vec<AdminCommand>),
}

pub(super) enum Answer {
    Reply(Box<Reply>),
    Done,
}

#[derive(Default)]
pub(super) struct Broker {
    set: usize,
    tick: Cell<u64>,
    operations: RefCell<Vec<Operation>>,
    catalog: Mutex<()>,
    has_view: Cell<bool>,
    /// A reply allows a decision.
    has_news: Cell<bool>,
    applied: RefCell<Rc<Applied>>,
    coordinator: RefCell<Option<Coordinator>>,
    /// The rounds that have begun, and the number of the last that has run to its end.
    rounds: Cell<(u64, u64)>,
}

impl Broker {
    pub(super) fn new(set: usize) -> Rc<Self> {
        Rc::new(Self { set, ..Self::default() })
    }

    pub(super) fn set_tick(&self, tick: u64) {
        self.tick.set(tick);
    }

    pub(super) fn take_operations(&self) -> Vec<Operation> {
        self.operations.take()
    }

    /// Whether it may admit clients and take part in moves.
    pub(super) fn has_view(&self) -> bool {
        self.has_view.get()
    }

    pub(super) fn with<T>(&self, act: impl FnOnce(&mut Coordinator) -> T) -> Outcome<T> {
        self.coordinator.borrow_mut().as_mut().map(act).ok_or_else(|| "no coordinator".to_owned())
    }

    pub(super) async fn follow_state(self: Rc<Self>) {
        while self.refresh_view().await.is_err() {
            self.sleep(1).await;
        }
    }

    pub(super) async fn coordinate(self: Rc<Self>) {
        loop {
            let has_changed = self.has_view() && self.round().await.unwrap_or(false);
            self.sleep(1).await;
            self.pause(|| has_changed || self.has_news.take()).await;
        }
    }

    pub(super) async fn exchange_with(self: Rc<Self>, set: usize) {
        loop {
            let demand = self.with(|coordinator| coordinator.demand());
            let is_listed = self.with(|it| it.state().state_of(SETS[set]).is_some()).unwrap_or(false);
            let outcome = if is_listed { self.exchange(set).await } else { Ok(false) };
            if let Err(error) = &outcome {
                _ = self.with(|coordinator| coordinator.handle_failure(SETS[set], error.clone()));
            }
            self.sleep(1).await;
            self.pause(|| outcome == Ok(true) || self.with(|coordinator| coordinator.demand()) != demand).await;
        }
    }

    pub(super) async fn serve(&self, call: Call) -> Outcome<Answer> {
        match call {
            Call::Sync(request) => self.sync(&request).await.map(|reply| Answer::Reply(Box::new(reply))),
            Call::Place(vhost, change) => self
                .decide(|local| Ok(vec![local.change_placement(&short(&vhost), change)?]))
                .await
                .map(|()| Answer::Done),
            Call::Declare(vhost, declarations) => self.declare(vhost, declarations).await.map(|()| Answer::Done),
        }
    }

    pub(super) async fn call(&self, set: usize, call: Call) -> Outcome<Answer> {
        if set == self.set { self.serve(call).await } else { self.ask(|reply| Operation::Call(set, call, reply)).await }
    }

    /// Carries out a request that depends on the group state.
    pub(super) async fn decide(&self, decide: impl FnOnce(&Local) -> Outcome<Vec<AdminCommand>>) -> Outcome<()> {
        let _lock = self.catalog.lock().await;
        self.run(Vec::new()).await?;
        let commands = decide(&self.read().await?.local)?;
        self.run(commands).await?.pop().map_or(Ok(()), Err)
    }

    /// Changes the catalog. Returns the stamp of a catalog with the change, once every reachable set has it.
    pub(super) async fn change(&self, command: AdminCommand) -> Outcome<Stamp> {
        let term = self.with(|coordinator| coordinator.check_change())??;
        self.run(vec![command]).await?.pop().map_or(Ok(()), Err)?;
        let stamp = self.next_catalog().await?;
        let has_it = |peer: &understudy_group::Peer| peer.error.is_some() || peer.report.applied >= Some(stamp);
        _ = self.until(|| self.with(|it| it.peers().values().all(has_it)) == Ok(true)).await;
        self.with(|coordinator| coordinator.check_lasted(term))?.map(|()| stamp)
    }

    pub(super) async fn read(&self) -> Outcome<Snapshot> {
        self.ask(|reply| Operation::Read(None, reply)).await
    }

    /// Returns the refusals.
    pub(super) async fn run(&self, commands: Vec<AdminCommand>) -> Outcome<Vec<String>> {
        let outcomes = self.ask(|reply| Operation::Run(commands, reply)).await?;
        Ok(outcomes.into_iter().filter_map(|outcome| Some(outcome.err()?.to_string())).collect())
    }

    async fn refresh_view(&self) -> Outcome<()> {
        let Snapshot { local, is_suspended, .. } = self.read().await?;
        if let Some(command) =
            local.tenure.suspension(local.state.as_ref().map(GroupState::to_json).as_deref(), is_suspended)
        {
            self.run(vec![command]).await?;
        }
        self.has_view.set(true);
        Ok(())
    }

    /// Returns whether it has changed anything.
    async fn round(&self) -> Outcome<bool> {
        let _lock = self.catalog.lock().await;
        let (begun, ended) = self.rounds.get();
        self.rounds.set((begun + 1, ended));
        self.run(Vec::new()).await?;
        _ = self.with(Coordinator::begin_round);
        let (mut refusals, mut has_changed) = (Vec::new(), false);
        loop {
            let Snapshot { local, configuration, .. } = self.read_committed().await?;
            if self.coordinator.borrow().is_none() {
                self.coordinator.replace(Coordinator::new(&local));
            }
            let seconds = 1_780_000_000 + self.tick.get();
            let Some(commands) = self.with(|it| it.step(&local, &configuration, &refusals, seconds))? else { break };
            (refusals, has_changed) = (self.run(commands).await?, true);
        }
        self.refresh_view().await?;
        self.rounds.set((begun + 1, begun + 1));
        Ok(has_changed)
    }

    /// Returns whether another exchange is due at once.
    async fn exchange(&self, set: usize) -> Outcome<bool> {
        let request = self.with(|coordinator| coordinator.request(SETS[set]))?;
        let reply = if set == self.set {
            let local = self.read_committed().await?.local;
            let applied = Applied::of_first_set(request.catalog.as_deref(), local.tenure.epoch());
            Reply::new(applied.report(local, String::new(), &request.directions).0, None, None)
        } else {
            let Answer::Reply(reply) = self.call(set, Call::Sync(request.clone())).await? else { return Ok(false) };
            *reply
        };
        let news = self.with(|coordinator| coordinator.handle_reply(SETS[set], &request, reply))?;
        self.has_news.set(self.has_news.get() || news.allows_decisions);
        if let Some((vhost, to)) = self.with(|coordinator| coordinator.next_move(SETS[set]))? {
            _ = self.call(set, Call::Place(vhost, PlacementChange::MoveTo(to))).await;
        }
        Ok(news.needs_catalog)
    }

    async fn sync(&self, request: &Request) -> Outcome<Reply> {
        let mut description = None;
        if let Some(catalog) = &request.catalog {
            let _lock = self.catalog.lock().await;
            self.until(|| self.has_view()).await?;
            self.run(Vec::new()).await?;
            let (mut receipt, mut refusals) = (Receipt::new(request.directions.clone()), Vec::new());
            let own = loop {
                let Snapshot { local, configuration, .. } =
                    self.ask(|reply| Operation::Read(Some(catalog.clone()), reply)).await?;
                let step = receipt.step(catalog, &local, &configuration, refusals)?;
                refusals = self.run(step.commands).await?;
                if step.is_last {
                    break configuration;
                }
            };
            self.refresh_view().await?;
            if let Some(applied) = receipt.finish(refusals) {
                description = applied.needs_import().then_some(own);
                self.applied.replace(Rc::new(applied));
            }
        }
        let applied = self.applied.borrow().clone();
        let Snapshot { local, configuration, .. } = self.read_committed().await?;
        let (report, standing) = applied.report(local, String::new(), &request.directions);
        Ok(Reply::new(report, Some(standing), request.directions.wants_copy().then_some(configuration).or(description)))
    }

    async fn declare(&self, vhost: &str, declarations: Vec<AdminCommand>) -> Outcome<()> {
        let term = self.with(|coordinator| coordinator.check_change())??;
        if !declarations.is_empty() {
            if self.with(|coordinator| coordinator.has_declared(&declarations))? {
                return Ok(());
            }
            self.decide(|local| {
                let state = local.state.as_ref().ok_or("no group")?;
                let mark = self.with(|coordinator| coordinator.begin_declarations(state, [vhost].into_iter()))??;
                Ok([mark].into_iter().chain(declarations).collect())
            })
            .await?;
        }
        let stamp = self.next_catalog().await?;
        self.until(|| self.with(|coordinator| coordinator.sets_without(stamp).next().is_none()) == Ok(true)).await?;
        self.with(|coordinator| coordinator.check_lasted(term))?
    }

    /// The stamp of a catalog with all changes so far.
    async fn next_catalog(&self) -> Outcome<Stamp> {
        let (begun, _) = self.rounds.get();
        self.until(|| self.rounds.get().1 > begun).await?;
        self.with(|coordinator| coordinator.catalog().map(|catalog| catalog.stamp))?
            .ok_or_else(|| "no catalog".to_owned())
    }

    async fn read_committed(&self) -> Outcome<Snapshot> {
        let snapshot = self.read().await?;
        self.run(Vec::new()).await.map(|_| snapshot)
    }

    async fn ask<T>(&self, operation: impl FnOnce(Sender<T>) -> Operation) -> Outcome<T> {
        let (reply, mut answer) = oneshot::channel();
        self.operations.borrow_mut().push(operation(reply));
        let mut received = None;
        self.until(|| {
            received = match answer.try_recv() {
                Err(oneshot::error::TryRecvError::Empty) => None,
                other => Some(other.unwrap_or_else(|_| Err("no answer".to_owned()))),
            };
            received.is_some()
        })
        .await?;
        received.unwrap_or_else(|| Err("no answer".to_owned()))
    }

    /// Waits for the next interval, unless something is due earlier.
    async fn pause(&self, is_due: impl Fn() -> bool) {
        let end = self.tick.get() + INTERVAL;
        _ = self.until(|| self.tick.get() >= end || is_due()).await;
    }

    async fn sleep(&self, ticks: u64) {
        let end = self.tick.get() + ticks;
        _ = self.until(|| self.tick.get() >= end).await;
    }

    async fn until(&self, mut holds: impl FnMut() -> bool) -> Outcome<()> {
        let deadline = self.tick.get() + TIMEOUT;
        std::future::poll_fn(|_| match holds() {
            true => Poll::Ready(Ok(())),
            false if self.tick.get() >= deadline => Poll::Ready(Err("timed out".to_owned())),
            false => Poll::Pending,
        })
        .await
    }
}
