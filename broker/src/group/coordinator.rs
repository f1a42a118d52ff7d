//! The group's coordinator, which runs on the first set's primary. Each round places virtual hosts, publishes the
//! catalog and advances the sets' states. A new primary rebuilds all it needs from the log and from fresh reports.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;
use understudy_core::Core;
use understudy_group::{Catalog, Hints, Join, Peers, Role, Target, advance, place};
use understudy_node::ClientRoute;
use understudy_proto as wire;
use understudy_record::Index;

use super::board::Ticket;
use super::exchange::{Description, Exchange};
use super::wire::{configuration, read_catalog, retain_topology, to_json};
use super::{Group, held, state_text};

/// The time between rounds if nothing happens.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// Every declaration in this set starts a round, after a pause of this many times the last round's duration. That
/// bounds the coordinator's share of the core thread. Requests and reports start a round without a pause.
const PAUSE_FACTOR: u32 = 10;

/// The result of a round, which each [`Exchange`] acts on.
#[derive(Clone)]
pub(super) struct Round {
    pub(super) publication: Arc<Publication>,
    pub(super) ticket: Ticket,
    /// The sets that take part in a move.
    pub(super) moving: BTreeSet<String>,
}

/// A committed catalog.
pub(super) struct Publication {
    pub(super) catalog: Catalog,
    pub(super) message: wire::GroupCatalog,
}

struct Coordinator {
    group: Arc<Group>,
    /// The latest publication, with the [`Core::links_index`] at which it was last found current.
    published: Option<(Option<Index>, Arc<Publication>)>,
    rounds: watch::Sender<Option<Round>>,
    exchanges: BTreeMap<String, Running>,
}

struct Running {
    description: watch::Receiver<Option<Arc<Description>>>,
    _task: AbortOnDropHandle<()>,
}

/// Coordinates whenever this replica is the first set's primary.
pub(super) async fn run(group: Arc<Group>) {
    let (mut route, mut view) = (group.node.shared().door.subscribe(), group.view());
    while route.wait_for(|route| *route == ClientRoute::Here).await.is_ok() {
        let coordinate = async {
            while !group.is_first() {
                _ = view.changed().await; // `group` holds the sender
            }
            let rounds = watch::Sender::default();
            Coordinator { group: group.clone(), published: None, rounds, exchanges: BTreeMap::new() }.run().await;
        };
        tokio::select! {
            _ = route.changed() => {}
            () = coordinate => {}
        }
        group.board.list(&[]);
        group.membership.iter().for_each(|membership| membership.metrics.set_sets([], &Peers::new()));
    }
}

impl Coordinator {
    async fn run(mut self) {
        let group = self.group.clone();
        let (mut changes, mut tickets) = (group.node.shared().links.subscribe(), group.board.tickets());
        let mut logged = None;
        loop {
            changes.mark_unchanged();
            let (began, ticket) = (Instant::now(), *tickets.borrow_and_update());
            let problem = self.round(ticket).await.err().map(|status| status.message().to_owned());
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

    async fn round(&mut self, ticket: Ticket) -> Result<(), Status> {
        let group = self.group.clone();
        let _lock = group.lock_catalog().await;
        group.node.await_earlier_changes().await?;
        let (Some(state), vhosts) = group.state_and_vhosts().await? else { return Ok(()) };
        let peers = group.board.peers();
        let refusals = group.node.run(place(&state, &vhosts, &peers)).await?;
        let publication = self.read_catalog().await?;
        group.refresh_view().await?;
        self.publish(&publication, ticket, &peers);

        // Advancing and importing each overwrite the state that was read above, so a round does only one of them.
        let catalog = &publication.catalog;
        let commands = advance(catalog, &peers);
        if commands.is_empty() {
            self.import(catalog).await?;
        } else if let Some(refusal) = group.node.run(commands).await?.pop() {
            return Err(Status::aborted(refusal));
        } else {
            group.board.announce();
        }
        refusals.into_iter().next().map_or(Ok(()), |refusal| Err(Status::aborted(refusal)))
    }

    /// Reads the committed catalog. Returns the previous publication if nothing has changed.
    async fn read_catalog(&mut self) -> Result<Arc<Publication>, Status> {
        let node = &self.group.node;
        let current = node.inspect(Core::links_index).await?;
        if let Some((_, publication)) = self.published.as_ref().filter(|(index, _)| *index == current) {
            return Ok(publication.clone());
        }
        let read = |core: &Core| {
            let vhosts = held(core);
            let has_spread = vhosts.iter().any(|held| matches!(held.role, Role::Spread | Role::Draining(_)));
            (core.links_index(), core.last_index(), state_text(core), vhosts, core.definitions(has_spread))
        };
        let (epoch, (current, index, state, vhosts, mut definitions)) = node.committed(read).await?;
        let hints = Hints::of(self.group.own_set().unwrap_or_default(), &vhosts);
        let spread = hints.iter().filter(|(_, hint)| hint.target == Target::Spread).map(|(name, _)| name.as_bytes());
        retain_topology(&mut definitions, &spread.collect());
        let message = wire::GroupCatalog {
            epoch,
            index: index.0,
            state: state.unwrap_or_default(),
            hints: to_json(&hints),
            configuration: Some(configuration(definitions, node.log_id()?)),
        };
        let is_same = |known: &wire::GroupCatalog| {
            (&known.state, &known.hints, &known.configuration)
                == (&message.state, &message.hints, &message.configuration)
        };
        let publication = match self.published.take() {
            Some((_, known)) if is_same(&known.message) => known,
            _ => Arc::new(Publication { catalog: read_catalog(message.clone()).map_err(Status::internal)?, message }),
        };
        Ok(self.published.insert((current, publication)).1.clone())
    }

    fn publish(&mut self, publication: &Arc<Publication>, ticket: Ticket, peers: &Peers) {
        let state = &publication.catalog.state;
        let names: Vec<_> = state.sets().map(|(set, _)| set).collect();
        self.group.board.list(&names);
        self.group.membership.iter().for_each(|membership| membership.metrics.set_sets(state.sets(), peers));
        let moves = peers.iter().flat_map(|(set, peer)| peer.report.destinations().flat_map(move |to| [set, to]));
        let round = Round { publication: publication.clone(), ticket, moving: moves.map(str::to_owned).collect() };
        self.rounds.send_if_modified(|known| {
            let before = known.as_ref().map(|known| &known.publication.catalog.state);
            for (set, now) in state.sets().filter(|(set, now)| before.is_some_and(|it| it.state_of(set) != Some(*now)))
            {
                tracing::info!(set, state = now.name(), "a set of the group has changed its state");
            }
            let is_new = known.as_ref().is_none_or(|known| {
                !Arc::ptr_eq(&known.publication, publication)
                    || (known.ticket, &known.moving) != (ticket, &round.moving)
            });
            *known = Some(round);
            is_new
        });
        self.exchanges.retain(|set, _| names.contains(&set.as_str()));
        for set in names {
            self.exchanges.entry(set.to_owned()).or_insert_with(|| {
                let (exchange, description) = Exchange::new(self.group.clone(), set, self.rounds.subscribe());
                Running { description, _task: AbortOnDropHandle::new(tokio::spawn(exchange.run())) }
            });
        }
    }

    /// Imports from at most one joining set, because the next set's check must see what this one has added.
    async fn import(&mut self, catalog: &Catalog) -> Result<(), Status> {
        let Group { node, board, .. } = &*self.group;
        for (set, Running { description, .. }) in &mut self.exchanges {
            let is_new = description.has_changed().unwrap_or(false);
            let Some(described) = description.borrow_and_update().clone().filter(|_| is_new) else { continue };
            let Description { configuration, report } = &*described;
            if let Join::Import(commands) = Join::check(catalog, set, configuration, &report.vhosts, node.log_id()?) {
                let refusal = node.run(commands).await?.into_iter().next();
                if refusal.is_none() {
                    tracing::info!(set, "imported the virtual hosts, users and settings of a joining set");
                }
                let refusal = refusal.map(|why| format!("the group cannot import its definitions: {why}"));
                board.update(set, 0, |peer| peer.refusal = refusal);
                board.announce();
                break;
            }
        }
        Ok(())
    }
}
