//! Routing: directs clients to the primary through the EndpointSlice, and backups through `Follow` requests.

mod endpoint;

use std::time::Duration;

use understudy_proto as wire;
use understudy_record::{Epoch, ReplicaName};

use self::endpoint::PrimaryAddress;
use super::context::Context;
use super::job::{API_TIMEOUT, RETRY_AFTER, RetryingJob, with_timeout};
use super::observe::Observer;
use super::observe::peer::{Command, grpc_address};
use super::observe::peers::Peers;
use crate::model::names::GRPC_PORT;

/// The EndpointSlice is checked this often, in case a watch missed a change.
const RECHECK_EVERY: Duration = Duration::from_secs(120);

pub(crate) struct Published(PrimaryAddress, Result<(), String>);

pub(crate) struct Routing {
    published: Option<PrimaryAddress>,
    recheck_at: Duration,
    job: RetryingJob,
}

impl Routing {
    pub(crate) fn new() -> Self {
        Self { published: None, recheck_at: RECHECK_EVERY, job: RetryingJob::default() }
    }

    /// Returns a job that writes the primary's address to the EndpointSlice, if one is due.
    pub(crate) fn publish(
        &mut self,
        cx: &Context,
        observer: &Observer,
    ) -> Option<impl Future<Output = Published> + use<>> {
        let now = cx.now();
        if now >= self.recheck_at {
            (self.published, self.recheck_at) = (None, now + RECHECK_EVERY);
        }
        let address = primary_address(observer)?;
        if self.published.as_ref() == Some(&address) || !self.job.try_start(now) {
            return None;
        }
        let (client, cluster) = (cx.client.clone(), cx.cluster().clone());
        Some(async move {
            let result = with_timeout(API_TIMEOUT * 2, endpoint::publish(&client, &cluster, &address)).await;
            Published(address, result)
        })
    }

    /// Returns the epoch whose primary was published, if the job succeeded.
    pub(crate) fn handle_published(&mut self, cx: &Context, Published(address, result): Published) -> Option<Epoch> {
        self.job.finish();
        match result {
            Ok(()) => Some(self.published.insert(address).epoch),
            Err(error) => {
                tracing::warn!(cluster = %cx.cluster().name, error,
                    "failed to write the primary's EndpointSlice; retrying");
                self.job.set_retry_at(cx.now() + RETRY_AFTER);
                None
            }
        }
    }

    /// A new primary is published without waiting for a retry delay.
    pub(crate) fn handle_new_term(&mut self) {
        self.job.set_retry_at(Duration::ZERO);
    }

    /// Checks the EndpointSlice in the next turn.
    pub(crate) fn recheck(&mut self) {
        self.recheck_at = Duration::ZERO;
    }

    pub(crate) fn deadlines(&self) -> [Duration; 2] {
        [self.recheck_at, self.job.retry_at()]
    }
}

/// Tells a replica where the primary is, unless it is the primary.
pub(crate) fn send_follow(cx: &Context, observer: &Observer, peers: &Peers, name: &ReplicaName) {
    let Some(lease) = observer.lease() else { return };
    let Some(holder) = observer.holder().filter(|holder| *holder != name) else { return };
    let ip = observer.address(cx, holder).map(|address| address.ip);
    let request = wire::FollowRequest {
        epoch: lease.epoch().0,
        primary: holder.to_string(),
        grpc_address: ip.map_or_else(|| format!("{}:{GRPC_PORT}", cx.pod_host(holder)), grpc_address),
    };
    peers.send(name, Command::Follow(request));
}

/// The Lease holder's address, if its pod still runs the process that the Lease names.
fn primary_address(observer: &Observer) -> Option<PrimaryAddress> {
    let lease = observer.lease()?;
    let holder = lease.holder()?;
    let replica = observer.state().replica(&holder.name).filter(|replica| replica.identity() == Some(holder))?;
    let pod = replica.pod.as_ref()?;
    let ip = pod.ip.as_ref()?.parse().ok()?;
    Some(PrimaryAddress { epoch: lease.epoch(), pod: holder.name.to_string(), ip, node: pod.node.clone() })
}
