//! Fetches a snapshot's messages from an in-sync backup, the *donor*, for `--snapshot-source=backup`. The primary plans
//! each chunk, and sends it itself whenever no donor can.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Code, Status};
use understudy_lease::with_causes;
use understudy_proto as wire;
use understudy_proto::backlogs_client::BacklogsClient;
use understudy_record::ReplicaName;

use super::{MAX_MESSAGE_BYTES, Route};
use crate::config::Config;

/// Timeouts for connecting to a donor and for one read. Their sum is below the snapshot's stall timeout of 10 s.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const READ_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Donors {
    config: Arc<Config>,
    /// Held while connecting, so that parallel fetches share one connection.
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    current: Option<(wire::Identity, Channel)>,
    /// Processes that failed as donors. They are not asked again.
    failed: Vec<wire::Identity>,
}

impl Donors {
    pub(super) fn new(config: Arc<Config>) -> Self {
        Self { config, known: Mutex::default() }
    }

    /// Returns the same chunks as `Backlogs.FetchQueues`.
    ///
    /// # Errors
    /// If the primary refuses the request.
    pub(super) async fn fetch(
        &self,
        route: &Route,
        primary: Channel,
        request: wire::FetchQueuesRequest,
    ) -> Result<Vec<wire::BacklogChunk>, Status> {
        let mut primary = client(primary);
        let wire::ChunkPlans { donors, chunks } = primary.plan_chunks(request.clone()).await?.into_inner();
        let read = wire::ReadChunksRequest {
            donor: None,
            follower: request.follower.clone(),
            sync_id: request.sync_id,
            chunks,
        };
        match self.read(route, &donors, read).await {
            Some(chunks) => Ok(chunks),
            None => Ok(primary.fetch_queues(request).await?.into_inner().chunks),
        }
    }

    async fn read(
        &self,
        route: &Route,
        donors: &[wire::Identity],
        request: wire::ReadChunksRequest,
    ) -> Option<Vec<wire::BacklogChunk>> {
        let (donor, channel) = self.choose(route, donors, request.sync_id).await?;
        let (planned, request) =
            (request.chunks.len(), wire::ReadChunksRequest { donor: Some(donor.clone()), ..request });
        let reason = match timeout(READ_TIMEOUT, client(channel).read_chunks(request)).await {
            Ok(Ok(reply)) if reply.get_ref().chunks.len() == planned => return Some(reply.into_inner().chunks),
            Ok(Ok(_)) => "its response does not match the request".to_owned(),
            // For example, a message was consumed and has left the donor's log since the plan was made.
            Ok(Err(status)) if status.code() == Code::FailedPrecondition => {
                tracing::debug!(donor = %donor.name, "fetching a chunk from the primary: {}", status.message());
                return None;
            }
            Ok(Err(status)) => with_causes(&status),
            Err(_) => format!("no response within {} s", READ_TIMEOUT.as_secs()),
        };
        self.known.lock().await.give_up(donor, &reason);
        None
    }

    /// Keeps the current donor for as long as the primary names it.
    async fn choose(
        &self,
        route: &Route,
        donors: &[wire::Identity],
        sync_id: u64,
    ) -> Option<(wire::Identity, Channel)> {
        // A fetch that has waited for another's connection attempt makes none itself, which bounds its delay.
        let (mut known, has_waited) = match self.known.try_lock() {
            Ok(known) => (known, false),
            Err(_) => (timeout(CONNECT_TIMEOUT, self.known.lock()).await.ok()?, true),
        };
        let current = known.current.clone().filter(|(donor, _)| donors.contains(donor));
        if current.is_some() || has_waited {
            return current;
        }
        let donor = donors.iter().find(|donor| !known.failed.contains(donor))?.clone();
        let connected = timeout(CONNECT_TIMEOUT, self.connect(route, &donor, sync_id)).await;
        match connected.unwrap_or_else(|_| Err(format!("no connection within {} s", CONNECT_TIMEOUT.as_secs()))) {
            Ok(channel) => {
                tracing::info!(donor = %donor.name, "fetching the snapshot's messages from a backup");
                known.current = Some((donor, channel));
                known.current.clone()
            }
            Err(reason) => {
                known.give_up(donor, &reason);
                None
            }
        }
    }

    async fn connect(&self, route: &Route, donor: &wire::Identity, sync_id: u64) -> Result<Channel, String> {
        let address = match route {
            Route::Backup(dialer, _) | Route::Observer(dialer, _) => {
                let name = ReplicaName::new(&donor.name);
                let configured = self.config.address_of(&name).ok_or("its address is unknown")?;
                dialer.connect(&name, &configured).await?.address
            }
            // A standby does not know which of its source's addresses belongs to which replica.
            Route::Standby(source) => {
                let probe = wire::ReadChunksRequest { donor: Some(donor.clone()), sync_id, ..Default::default() };
                let is_donor = |channel| {
                    let probe = probe.clone();
                    async move { client(channel).read_chunks(probe).await.map(drop) }
                };
                source.find(is_donor).await?.1
            }
        };
        route.tls().backlog_channel(address).map_err(|error| with_causes(&error))
    }
}

impl Known {
    fn give_up(&mut self, donor: wire::Identity, reason: &str) {
        self.current.take_if(|(current, _)| *current == donor);
        if !self.failed.contains(&donor) {
            tracing::warn!(donor = %donor.name, "cannot fetch from this backup; another one or the primary takes over: {reason}");
            self.failed.push(donor);
        }
    }
}

fn client(channel: Channel) -> BacklogsClient<Channel> {
    BacklogsClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES)
}
