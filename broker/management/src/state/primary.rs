//! Access to this process's replica while it is the primary. In any other role the methods fail with a 503.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::{Semaphore, mpsc, oneshot};
use understudy_core::{AdminCommand, ConnectionId, ConnectionInfo, Core};
use understudy_journal::LogReader;
use understudy_node::{AdminReply, ClientEvent, ControlEvent, Event, Flow, Inspection, NodeStatus, RoleStatus, Shared};
use understudy_record::ShortStr;

use crate::error::{ApiError, Result};
use crate::state::direct::Direct;
use crate::state::placement::{Location, listed_queues};
use crate::state::sample::{DelaySample, QueueSample};

/// Objects per turn of the core thread, about a millisecond's worth: figures of queues, and full descriptions of anything.
const FIGURES_PER_SLICE: usize = 4096;
pub(crate) const DESCRIPTIONS_PER_SLICE: usize = 256;

/// Reads that wait for the core thread at once. Clients' commands queue behind no more than these.
const MAX_INSPECTIONS: usize = 2;

/// The channels to this process's replica.
pub struct Replica {
    pub events: mpsc::Sender<Event>,
    pub clients: mpsc::Sender<ClientEvent>,
    pub shared: Arc<Shared>,
    pub reader: LogReader,
}

pub(crate) struct Primary {
    replica: Replica,
    next_connection: AtomicU64,
    inspections: Semaphore,
}

impl Primary {
    pub(crate) fn new(replica: Replica) -> Self {
        let next_connection = AtomicU64::new(ConnectionId::FIRST_INTERNAL.0);
        Self { replica, next_connection, inspections: Semaphore::new(MAX_INSPECTIONS) }
    }

    pub(crate) fn shared(&self) -> &Arc<Shared> {
        &self.replica.shared
    }

    pub(crate) fn status(&self) -> NodeStatus {
        self.shared().status.borrow().clone()
    }

    pub(crate) fn name(&self) -> String {
        self.shared().status.borrow().me.name.to_string()
    }

    pub(crate) fn reader(&self) -> LogReader {
        self.replica.reader.clone()
    }

    /// Clients' requests that wait for the core thread.
    pub(crate) fn backlog(&self) -> usize {
        self.replica.clients.max_capacity() - self.replica.clients.capacity()
    }

    /// Why confirms are held, if they are.
    pub(crate) fn confirms_held(&self) -> Option<String> {
        if let RoleStatus::Primary { held, .. } = &self.shared().status.borrow().role { held.clone() } else { None }
    }

    /// Waits until everything that is in the log now is committed.
    pub(crate) async fn await_commit(&self) -> Result<()> {
        let (end, mut status) = (self.inspect(Core::last_index).await?, self.shared().status.subscribe());
        status.wait_for(|status| status.committed >= end).await.map(drop).map_err(ApiError::internal)
    }

    /// Waits out a short pause of publishers. Fails while they are blocked.
    pub(crate) async fn may_publish(&self, vhost: &ShortStr) -> Result<()> {
        let mut flow = self.shared().flow.subscribe();
        flow.wait_for(|flow| *flow != Flow::Paused).await.map(drop).map_err(ApiError::internal)?;
        match self.shared().block_reason(vhost) {
            Some(reason) => Err(ApiError::unavailable(format!("publishers are blocked: {reason}"))),
            None => Ok(()),
        }
    }

    pub(crate) async fn connect(&self, info: ConnectionInfo) -> Result<Direct> {
        let id = ConnectionId(self.next_connection.fetch_add(1, Ordering::Relaxed));
        Direct::open(self.replica.clients.clone(), id, info).await
    }

    /// Whether a move has paused one of these virtual hosts, or taken it to another set.
    pub(crate) async fn has_left(&self, vhosts: Vec<ShortStr>) -> Result<bool> {
        let has_left = |core: &Core, vhost| matches!(Location::read(core, &vhost), Location::Paused | Location::At(_));
        self.inspect(move |core| vhosts.into_iter().any(|vhost| has_left(core, vhost))).await
    }

    /// Runs `read` on the core thread.
    pub(crate) async fn inspect<T: Send + 'static>(&self, read: impl FnOnce(&Core) -> T + Send + 'static) -> Result<T> {
        let _turn = self.inspections.acquire().await;
        let (inspection, answer) = Inspection::new(read);
        self.send(ControlEvent::Inspect(inspection)).await?;
        answer.await.map_err(|_| ApiError::primary_changed())
    }

    /// Describes the objects with these keys, in order and one slice at a time. `describe` yields any number of results for each.
    pub(crate) async fn describe<K, I>(&self, keys: &[K], describe: fn(&Core, K) -> I) -> Result<Vec<I::Item>>
    where
        K: Clone + Send + Sync + 'static,
        I: IntoIterator<Item: Send> + 'static,
    {
        self.in_slices(keys, DESCRIPTIONS_PER_SLICE, describe).await
    }

    /// The figures of all queues, or those of some virtual hosts, oldest queue first. They have no rates or ages yet.
    pub(crate) async fn queue_samples(&self, vhosts: Option<Vec<ShortStr>>) -> Result<Vec<QueueSample>> {
        let mut ids = match vhosts {
            Some(vhosts) => self.describe(&vhosts, |core, vhost| listed_queues(core, Some(vhost))).await?,
            None => self.inspect(|core| listed_queues(core, None)).await?,
        };
        // Queues that were created together are close in memory.
        ids.sort_unstable();
        self.in_slices(&ids, FIGURES_PER_SLICE, QueueSample::read).await
    }

    pub(crate) async fn delay_samples(&self) -> Result<Vec<DelaySample>> {
        self.in_slices(&self.inspect(Core::delay_queue_ids).await?, FIGURES_PER_SLICE, DelaySample::read).await
    }

    /// Carries out the commands and waits for their commit. Fails with the first refusal.
    pub(crate) async fn administer(&self, commands: Vec<AdminCommand>) -> Result<()> {
        let outcomes = self.ask(|reply| ControlEvent::Administer(commands, reply)).await?;
        let refusal = outcomes.into_iter().find_map(std::result::Result::err);
        refusal.map_or(Ok(()), |refusal| Err(ApiError::bad_request(refusal.to_string())))
    }

    pub(crate) async fn ask<T>(&self, event: impl FnOnce(AdminReply<T>) -> ControlEvent) -> Result<T> {
        let (reply, answer) = oneshot::channel();
        self.send(event(reply)).await?;
        answer.await.map_err(|_| ApiError::primary_changed())?.map_err(ApiError::unavailable)
    }

    async fn in_slices<K, I>(&self, keys: &[K], size: usize, describe: fn(&Core, K) -> I) -> Result<Vec<I::Item>>
    where
        K: Clone + Send + Sync + 'static,
        I: IntoIterator<Item: Send> + 'static,
    {
        let mut all = Vec::with_capacity(keys.len());
        for slice in keys.chunks(size) {
            let slice = slice.to_vec();
            let read = move |core: &Core| {
                slice.into_iter().for_each(|key| all.extend(describe(core, key)));
                all
            };
            all = self.inspect(read).await?;
        }
        Ok(all)
    }

    async fn send(&self, event: ControlEvent) -> Result<()> {
        let sent = self.replica.events.send(Event::Control(event)).await;
        sent.map_err(|_| ApiError::unavailable("the broker is shutting down"))
    }
}
