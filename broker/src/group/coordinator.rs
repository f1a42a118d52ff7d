//! Runs the rounds of the group's [`Coordinator`] on the first set's primary, and an [`Exchange`] with each set.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;
use understudy_core::{AdminCommand, Core};
use understudy_group::{Configuration, Coordinator, Local, Peers, SetState};
use understudy_node::ClientRoute;
use understudy_proto as wire;
use understudy_record::Index;

use super::Group;
use super::board::{Running, Ticket};
use super::exchange::Exchange;
use super::wire::{catalog_definitions, catalog_message, configuration, read_configuration};

/// The time between rounds if nothing happens.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// Every declaration in this set starts a round, after a pause of this many times the last round's duration. That
/// bounds the coordinator's share of the core thread. Requests and reports start a round without a pause.
const PAUSE_FACTOR: u32 = 10;

/// The result of a round. Each [`Exchange`] calls its set when this changes.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Round {
    /// See [`Coordinator::demand`].
    demand: u64,
    pub(super) ticket: Ticket,
    /// The sets that take part in a move.
    pub(super) moving: BTreeSet<String>,
}

struct Rounds {
    group: Arc<Group>,
    configuration: Option<Read>,
    results: watch::Sender<Round>,
    exchanges: BTreeMap<String, AbortOnDropHandle<()>>,
    /// The state and the problem of each set, as they were last logged.
    logged: BTreeMap<String, (SetState, Option<String>)>,
    /// The core is known to accept additions to the catalog.
    is_unlimited: bool,
}

/// The first set's configuration, which is read again only after a change.
struct Read {
    /// The [`Core::links_index`] at which it was read.
    index: Option<Index>,
    configuration: Configuration,
    message: wire::SetConfiguration,
}

/// Coordinates whenever this replica is the first set's primary.
pub(super) async fn run(group: Arc<Group>) {
    let (mut route, mut view) = (group.node.shared().door.subscribe(), group.view());
    while route.wait_for(|route| *route == ClientRoute::Here).await.is_ok() {
        let coordinate = async {
            while !group.is_first() {
                _ = view.changed().await; // `group` holds the sender
            }
            let (results, exchanges, logged, is_unlimited) = Default::default();
            Rounds { group: group.clone(), configuration: None, results, exchanges, logged, is_unlimited }.run().await;
        };
        tokio::select! {
            _ = route.changed() => {}
            () = coordinate => {}
        }
        *group.board.running() = None;
        group.board.list(&[]);
        group.membership.iter().for_each(|membership| membership.metrics.set_sets([], &Peers::new()));
    }
}

/// An unreachable set does not count, so that it cannot stop changes for good.
fn lack_of_room(peers: &Peers) -> Option<String> {
    let mut reached = peers.iter().filter(|(_, peer)| peer.error.is_none());
    reached.find_map(|(set, peer)| Some(format!("in set '{set}', {}", peer.report.lack_of_room.as_ref()?)))
}

impl Rounds {
    async fn run(mut self) {
        let group = self.group.clone();
        let (mut changes, mut tickets) = (group.node.shared().links.subscribe(), group.board.tickets());
        let mut logged = None;
        loop {
            changes.mark_unchanged();
            let (began, ticket) = (Instant::now(), *tickets.borrow_and_update());
            let outcome = self.round().await;
            self.publish(outcome.is_ok().then_some(ticket));
            let problem = outcome.unwrap_or_else(|status| Some(status.message().to_owned()));
            if let Some(problem) = problem.as_ref().filter(|_| problem != logged) {
                tracing::warn!("cannot coordinate the group; retrying: {problem}");
            }
            logged = problem;
            let pause = (began.elapsed() * PAUSE_FACTOR).min(IDLE_INTERVAL);
            let changed = async {
                tokio::time::sleep(pause).await;
                _ = tokio::time::timeout(IDLE_INTERVAL - pause, changes.changed()).await;
            };
            tokio::select! {
                _ = tickets.changed() => {}
                () = group.board.announced() => {}
                () = changed => {}
            }
        }
    }

    /// Returns the first refusal of one of its commands.
    async fn round(&mut self) -> Result<Option<String>, Status> {
        let group = self.group.clone();
        let _lock = group.lock_catalog().await;
        group.node.await_earlier_changes().await?;
        _ = group.board.with(Coordinator::begin_round); // the first step creates it
        let (mut refusals, mut first_refusal, mut has_changed) = (Vec::new(), None, false);
        while let Some(commands) = self.step(&refusals).await? {
            // A recovery must not wait for room, because deletions wait for the recovery.
            self.limit_catalog(None).await?;
            refusals = group.node.run(commands).await?;
            (first_refusal, has_changed) = (first_refusal.or(refusals.first().cloned()), true);
        }
        self.limit_catalog(lack_of_room(&group.board.peers())).await?;
        group.refresh_view().await?;
        if has_changed && first_refusal.is_none() {
            group.board.announce();
        }
        Ok(first_refusal)
    }

    async fn limit_catalog(&mut self, refusal: Option<String>) -> Result<(), Status> {
        let accepts: bool = refusal.is_none();
        if !(std::mem::take(&mut self.is_unlimited) && accepts) {
            self.group.node.run(vec![AdminCommand::LimitCatalog(refusal)]).await?;
        }
        self.is_unlimited = accepts;
        Ok(())
    }

    async fn step(&mut self, refusals: &[String]) -> Result<Option<Vec<AdminCommand>>, Status> {
        let known = self.configuration.as_ref().map(|read| read.index);
        let read_changed = move |core: &Core, local: &Local| {
            (known != Some(core.links_index())).then(|| (core.links_index(), catalog_definitions(core, local)))
        };
        let (local, changed) = self.group.read_committed(read_changed).await?;
        if let Some((index, definitions)) = changed {
            let message = configuration(definitions, local.tenure.log());
            let configuration = read_configuration(message.clone()).map_err(Status::internal)?;
            self.configuration = Some(Read { index, configuration, message });
        }
        let mut running = self.group.board.running();
        if running.is_none() {
            *running =
                Coordinator::new(&local).map(|coordinator| Running { coordinator, message: None, revoked: None });
        }
        let Some((Running { coordinator, message, revoked }, read)) = running.as_mut().zip(self.configuration.as_ref())
        else {
            return Ok(None);
        };
        let stamp = |coordinator: &Coordinator| coordinator.catalog().map(|catalog| catalog.stamp);
        let (before, now) = (stamp(coordinator), SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default());
        let commands = coordinator.step(&local, &read.configuration, refusals, now.as_secs());
        if stamp(coordinator) != before {
            // A recovery withdraws the catalog, and may begin another term.
            *revoked = before.and(*revoked).or(stamp(coordinator));
            *message = coordinator.catalog().map(|catalog| Arc::new(catalog_message(catalog, read.message.clone())));
        }
        Ok(commands)
    }

    /// `ticket` is that of a round that has run to its end.
    fn publish(&mut self, ticket: Option<Ticket>) {
        let read = |it: &mut Coordinator| (it.state().clone(), it.peers(), it.demand(), it.moving_sets());
        let Ok((state, peers, demand, moving)) = self.group.board.with(read) else { return };
        let names: Vec<_> = state.sets().map(|(set, _)| set).collect();
        self.group.board.list(&names);
        self.group.membership.iter().for_each(|membership| membership.metrics.set_sets(state.sets(), &peers));
        let problem = |set: &str| peers.get(set).and_then(understudy_group::Peer::problem);
        self.log_changes(state.sets().map(|(set, it)| (set.to_owned(), (it, problem(set)))).collect());
        self.results.send_if_modified(|known| {
            let round = Round { demand, ticket: ticket.unwrap_or(known.ticket), moving };
            std::mem::replace(known, round) != *known
        });
        self.exchanges.retain(|set, _| names.contains(&set.as_str()));
        for set in names {
            self.exchanges.entry(set.to_owned()).or_insert_with(|| {
                AbortOnDropHandle::new(tokio::spawn(
                    Exchange::new(self.group.clone(), set).run(self.results.subscribe()),
                ))
            });
        }
    }

    fn log_changes(&mut self, sets: BTreeMap<String, (SetState, Option<String>)>) {
        for (set, (state, problem)) in &sets {
            let before = self.logged.get(set);
            if !self.logged.is_empty() && before.map(|(state, _)| state) != Some(state) {
                tracing::info!(set, state = state.name(), "a set of the group has changed its state");
            }
            match problem {
                _ if problem.as_ref() == before.and_then(|(_, problem)| problem.as_ref()) => {}
                Some(problem) => tracing::warn!(set, "a set of the group has a problem: {problem}"),
                None => tracing::info!(set, "a set of the group no longer has a problem"),
            }
        }
        self.logged = sets;
    }
}
