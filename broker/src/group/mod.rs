//! This cluster as a resource set of a group. [`understudy_group`] makes the group's decisions, and the core those of a move
//! (rules 11 to 15). This module carries them out, and routes requests.
//!
//! - Every set serves the group port (`service`), finds the other sets' primaries (`channels`), and applies the catalog
//!   (`member`). While it is stale, `view` keeps it suspended.
//! - The first set's primary runs the coordinator's rounds (`coordinator`) and its exchanges with each set (`exchange`). It
//!   answers the group's HTTP routes (`requests`), and makes declarations in spread virtual hosts (`declarations`).
//! - `spread` carries out clients' other commands in spread virtual hosts: temporary queues, removals and purges.
//! - `transfer` sends and receives the steps of a virtual host's move, if there is `room` for it.
//! - `routing` and `definitions` make the sets look like one cluster to the CLI and the operator.

mod board;
mod channels;
mod coordinator;
mod declarations;
mod definitions;
mod exchange;
mod member;
mod metrics;
mod policies;
mod preview;
mod requests;
mod revocations;
mod room;
mod routing;
mod service;
mod spread;
mod transfer;
mod view;
mod wire;

use std::sync::{Arc, OnceLock};

use tokio::sync::{Mutex, MutexGuard, watch};
use tonic::Status;
use understudy_core::Core;
use understudy_group::{Applied, GroupState, Held, Local, Tenure};
use understudy_journal::LogReader;

use self::board::Board;
use self::channels::Channels;
pub(crate) use self::metrics::GroupMetrics;
pub(crate) use self::room::OfferService;
pub(crate) use self::service::CatalogService;
pub(crate) use self::transfer::TransferService;
pub(crate) use self::view::View;
use crate::admin::LocalNode;
use crate::handle::RequestError;
use crate::link_gate::Gate;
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
    link_gate: Arc<Gate>,
    /// Set once the log is open.
    log: OnceLock<LogReader>,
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
            link_gate: Arc::default(),
            log: OnceLock::new(),
        })
    }

    pub(crate) fn link_gate(&self) -> &Arc<Gate> {
        &self.link_gate
    }

    /// Starts the tasks that work while this replica is the primary.
    pub(crate) fn start(self: &Arc<Self>, log: LogReader) {
        if self.membership.is_some() {
            self.log.get_or_init(|| log.clone());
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
        let (tenure, text) = self.inspect(|core, tenure| (tenure, core.group().map(str::to_owned))).await?;
        tenure.parse_state(text.as_deref()).map_err(Status::aborted)
    }

    /// This set's state and virtual hosts. It may show changes that are not committed.
    async fn local(&self) -> Result<Local, Status> {
        Ok(self.read(|_, _| ()).await?.0)
    }

    /// Like [`Self::local`], and also runs `read` in the same turn of the core thread.
    async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Core, &Local) -> T + Send + 'static,
    ) -> Result<(Local, T), Status> {
        let read = |core: &Core, tenure| Local::read(core, tenure).map(|local| (read(core, &local), local));
        let (value, local) = self.inspect(read).await?.map_err(Status::aborted)?;
        Ok((local, value))
    }

    /// Like [`Self::read`], but waits until no failover can undo what it saw (rule 3).
    async fn read_committed<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Core, &Local) -> T + Send + 'static,
    ) -> Result<(Local, T), Status> {
        let (local, value) = self.read(read).await?;
        self.node.await_earlier_changes().await?;
        if self.node.epoch() == local.tenure.epoch() {
            Ok((local, value))
        } else {
            Err(RequestError::PrimaryChanged.into())
        }
    }

    /// The tenure is read on the core thread too, so that it is that of the primary which runs `read`.
    async fn inspect<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Core, Tenure) -> T + Send + 'static,
    ) -> Result<T, Status> {
        let (node, set) = (self.node.clone(), self.own_set().unwrap_or_default().to_owned());
        let read = move |core: &Core| {
            let (epoch, since) = (node.shared().status.borrow().epoch, node.shared().continuous_since());
            node.log_id().map(|log| read(core, Tenure::new(&set, epoch, log, since)))
        };
        self.node.inspect(read).await?
    }
}

fn held(core: &Core) -> Vec<Held> {
    core.holdings().into_iter().map(Held::from).collect()
}
