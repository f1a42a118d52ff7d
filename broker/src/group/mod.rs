//! This cluster as a resource set of a group. [`understudy_group`] computes placement, joining and draining, and the
//! core decides the steps of a move (rule 11). This module decides when to run them, and checks and routes requests.
//!
//! - Every set serves the group port (`service`), finds the other sets' primaries (`channels`), and applies the catalog
//!   (`member`).
//! - The first set's primary publishes the catalog (`coordinator`), exchanges it with each set for a report
//!   (`exchange`), and answers the group's HTTP routes (`requests`).
//! - `transfer` sends and receives the steps of a virtual host's move.
//! - `routing` and `definitions` make the sets look like one cluster to the CLI and the operator.

mod board;
mod channels;
mod coordinator;
mod definitions;
mod exchange;
mod member;
mod metrics;
mod policies;
mod requests;
mod routing;
mod service;
mod transfer;
mod view;
mod wire;

use std::sync::Arc;

use tokio::sync::{Mutex, MutexGuard, watch};
use tonic::Status;
use understudy_core::Core;
use understudy_group::{GroupState, Held};
use understudy_journal::LogReader;

use self::board::Board;
use self::channels::Channels;
use self::member::Applied;
pub(crate) use self::metrics::GroupMetrics;
pub(crate) use self::service::CatalogService;
pub(crate) use self::transfer::TransferService;
pub(crate) use self::view::View;
use crate::admin::LocalNode;
use crate::peers::Tls;

/// Exists in every broker, and is inert without `--group-set`.
pub(crate) struct Group {
    node: LocalNode,
    membership: Option<Membership>,
    view: watch::Sender<Option<Arc<View>>>,
    /// Whether `view` has been read since this replica became the primary.
    has_view: watch::Sender<bool>,
    /// The stored state behind `view`. Locked during an update, so that an older state never replaces a newer one.
    viewed: Mutex<Option<String>>,
    channels: Channels,
    /// Held while a catalog is applied, and while the first set reads or changes its group state.
    catalog: Mutex<()>,
    /// Held on the first set from the check of a policy until its commit.
    policy_changes: Mutex<()>,
    applied: watch::Sender<Arc<Applied>>,
    board: Board,
}

/// The parts that exist only with the group flags.
pub(crate) struct Membership {
    pub(crate) set: String,
    pub(crate) tls: Tls,
    pub(crate) metrics: GroupMetrics,
}

impl Group {
    pub(crate) fn new(node: LocalNode, membership: Option<Membership>) -> Arc<Self> {
        Arc::new(Self {
            node,
            membership,
            view: watch::Sender::default(),
            has_view: watch::Sender::default(),
            viewed: Mutex::default(),
            channels: Channels::default(),
            catalog: Mutex::default(),
            policy_changes: Mutex::default(),
            applied: watch::Sender::default(),
            board: Board::default(),
        })
    }

    /// Starts the tasks that work while this replica is the primary.
    pub(crate) fn start(self: &Arc<Self>, log: LogReader) {
        if self.membership.is_some() {
            tokio::spawn(self.clone().follow_state());
            tokio::spawn(coordinator::run(self.clone()));
            tokio::spawn(transfer::send_moves(self.clone(), log));
        }
    }

    /// The certificates of the group port. `None` outside a group.
    pub(crate) fn tls(&self) -> Option<&Tls> {
        self.membership.as_ref().map(|membership| &membership.tls)
    }

    pub(crate) fn own_set(&self) -> Option<&str> {
        self.membership.as_ref().map(|membership| membership.set.as_str())
    }

    /// `None` on a backup, and before the first catalog.
    pub(crate) fn view(&self) -> watch::Receiver<Option<Arc<View>>> {
        self.view.subscribe()
    }

    /// Whether this is the primary of the set that holds the catalog.
    pub(crate) fn is_first(&self) -> bool {
        let view = self.view.borrow();
        view.as_ref().and_then(|view| view.sets.first()).is_some_and(|first| Some(&*first.name) == self.own_set())
    }

    /// No catalog is applied or published while the guard exists. Its holder must not call [`Self::settle`].
    pub(crate) async fn lock_catalog(&self) -> MutexGuard<'_, ()> {
        self.catalog.lock().await
    }

    /// The group state in this primary's log. `None` outside a group.
    async fn state(&self) -> Result<Option<GroupState>, Status> {
        if self.membership.is_none() {
            return Ok(None);
        }
        self.parse_state(self.node.inspect(state_text).await?)
    }

    /// Like [`Self::state`], and also reads the virtual hosts in the same turn of the core thread.
    async fn state_and_vhosts(&self) -> Result<(Option<GroupState>, Vec<Held>), Status> {
        let (text, vhosts) = self.node.inspect(|core| (state_text(core), held(core))).await?;
        Ok((self.parse_state(text)?, vhosts))
    }

    /// Rejects another set's state: with a copy of its data, two sets would own the same virtual hosts (rule 11).
    fn parse_state(&self, text: Option<String>) -> Result<Option<GroupState>, Status> {
        let state = text.as_deref().map(GroupState::parse).transpose().map_err(Status::internal)?;
        match state {
            Some(state) if Some(state.own_set()) != self.own_set() => Err(Status::aborted(format!(
                "this cluster has the data of set '{}' of group '{}'; correct --group-set, or start it without the group \
                 flags and run `understudy group leave`",
                state.own_set(),
                state.spec().name
            ))),
            state => Ok(state),
        }
    }
}

fn state_text(core: &Core) -> Option<String> {
    core.group().map(str::to_owned)
}

fn held(core: &Core) -> Vec<Held> {
    core.holdings().into_iter().map(Held::from).collect()
}
