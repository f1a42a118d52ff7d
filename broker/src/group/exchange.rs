//! Carries the coordinator's requests to one set, and starts the moves of its drain. The task for the first set itself makes no
//! calls.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tonic::Status;
use understudy_group::{Applied, PlacementChange, Reply, Request};
use understudy_proto as wire;
use understudy_proto::catalog_client::CatalogClient;

use super::Group;
use super::board::{Running, Ticket};
use super::coordinator::Round;
use super::wire::{read_reply, to_json};

/// The time between reports: normally, during a move, and after a failure.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const MOVE_INTERVAL: Duration = Duration::from_millis(100);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

pub(super) struct Exchange {
    group: Arc<Group>,
    set: String,
}

impl Exchange {
    pub(super) fn new(group: Arc<Group>, set: &str) -> Self {
        Self { group, set: set.to_owned() }
    }

    pub(super) async fn run(self, mut rounds: watch::Receiver<Round>) {
        loop {
            let (ticket, is_moving) = {
                let round = rounds.borrow_and_update();
                (round.ticket, round.moving.contains(&self.set))
            };
            let interval = match self.step(ticket).await {
                Ok(true) => continue,
                Ok(false) if is_moving => MOVE_INTERVAL,
                Ok(false) => POLL_INTERVAL,
                Err(status) => {
                    let board = &self.group.board;
                    _ = board.with(|coordinator| coordinator.handle_failure(&self.set, status.message().to_owned()));
                    board.note_exchange(&self.set, ticket, true);
                    RETRY_INTERVAL
                }
            };
            if let Ok(Err(_)) = tokio::time::timeout(interval, rounds.changed()).await {
                return;
            }
        }
    }

    /// Gets one report, and sends the catalog if the set needs it. Returns whether another step is due at once.
    async fn step(&self, ticket: Ticket) -> Result<bool, Status> {
        let board = &self.group.board;
        let next = |running: &mut Running| (running.coordinator.request(&self.set), running.message.clone());
        let Some((request, message)) = board.running().as_mut().map(next) else { return Ok(false) };
        let reply = match self.group.own_set() == Some(&self.set) {
            true => self.own_reply(&request).await?,
            false => self.sync(&request, message.filter(|_| request.catalog.is_some())).await?,
        };
        let news = board.with(|coordinator| coordinator.handle_reply(&self.set, &request, reply))?;
        board.note_exchange(&self.set, if news.needs_catalog { 0 } else { ticket }, false);
        if news.allows_decisions {
            board.announce();
        }
        Ok(news.needs_catalog || self.drain().await?)
    }

    async fn own_reply(&self, request: &Request) -> Result<Reply, Status> {
        let applied = Applied::of_first_set(request.catalog.as_deref(), self.group.node.epoch());
        let (report, _, _) = self.group.report(&applied, &request.directions).await?;
        Ok(Reply::new(report, None, None))
    }

    async fn sync(&self, request: &Request, catalog: Option<Arc<wire::GroupCatalog>>) -> Result<Reply, Status> {
        let (catalog, directions) = (catalog.map(Arc::unwrap_or_clone), to_json(&request.directions));
        let call = |mut set: CatalogClient<_>, to| async move {
            set.sync(wire::CatalogSync { to, catalog, directions }).await
        };
        read_reply(self.group.call_catalog(&self.set, call).await?)
            .map_err(|why| Status::internal(format!("the report of set '{}' cannot be read: {why}", self.set)))
    }

    /// Starts the next move out of a draining set. Returns whether it started one.
    async fn drain(&self) -> Result<bool, Status> {
        let board = &self.group.board;
        let (mut has_begun, mut refusal) = (false, None);
        if let Some((vhost, to)) = board.with(|coordinator| coordinator.next_move(&self.set))? {
            let refused = self.group.place_at(&self.set, &vhost, PlacementChange::MoveTo(to.clone())).await?;
            refusal = refused.map(|why| format!("it cannot move vhost '{vhost}' to set '{to}': {why}"));
            has_begun = refusal.is_none();
            if has_begun {
                tracing::info!(set = self.set, ?vhost, to, "moving a virtual host out of a draining set");
            }
        }
        board.with(|coordinator| coordinator.handle_drain(&self.set, refusal))?;
        Ok(has_begun)
    }
}
