//! Routing: directs clients to the primary through the EndpointSlice, and backups through `Follow` requests.

mod endpoint;

use std::net::IpAddr;
use std::time::Duration;

use understudy_lease::api_error_text;
use understudy_proto as wire;
use understudy_record::{Epoch, ReplicaName};

use self::endpoint::{PrimaryAddress, PublishError, SecondSlice, family};
use super::context::Context;
use super::job::{API_TIMEOUT, RETRY_AFTER, RetryingJob};
use super::observe::Observer;
use super::observe::peer::{Command, grpc_address};
use super::observe::peers::Peers;
use crate::model::names::GRPC_PORT;
use crate::reconcile::apply::is_refusal;
use crate::status::Unrouted;

/// The EndpointSlice is checked this often, in case a watch missed a change.
const RECHECK_EVERY: Duration = Duration::from_secs(120);

/// The delay after a refusal, which an administrator has to resolve.
const REFUSED_RETRY_AFTER: Duration = Duration::from_secs(5);

/// The result is `None` after a timeout.
pub(crate) struct Published(PrimaryAddress, Option<Result<bool, PublishError>>);

pub(crate) struct Routing {
    published: Option<PrimaryAddress>,
    unrouted: Option<Unrouted>,
    recheck_at: Duration,
    job: RetryingJob,
}

impl Routing {
    pub(crate) fn new(cx: &Context) -> Self {
        // Until its own first attempt, a new operator keeps reporting what the previous one found.
        let unrouted = cx.assignment.status.as_ref().and_then(Unrouted::in_status);
        Self { published: None, unrouted, recheck_at: RECHECK_EVERY, job: RetryingJob::default() }
    }

    /// Why the Service is known not to lead to the primary.
    pub(crate) fn unrouted(&self) -> Option<&Unrouted> {
        self.unrouted.as_ref()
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
        let Some(address) = primary_address(cx, observer) else {
            // A reconciliation may remove the address meanwhile.
            self.published = None;
            return None;
        };
        if self.published.as_ref() == Some(&address) || !self.job.try_start(now) {
            return None;
        }
        let (client, cluster) = (cx.client.clone(), cx.cluster().clone());
        let is_serving = observer.serving(now).is_some();
        Some(async move {
            let published = endpoint::publish(&client, &cluster, &address, is_serving);
            let result = tokio::time::timeout(API_TIMEOUT * 2, published).await.ok();
            Published(address, result)
        })
    }

    /// Returns the epoch whose primary was published, if the job succeeded.
    pub(crate) fn handle_published(&mut self, cx: &Context, Published(address, result): Published) -> Option<Epoch> {
        self.job.finish();
        let (error, pause) = match result {
            Some(Ok(true)) => {
                self.unrouted = None;
                return Some(self.published.insert(address).epoch);
            }
            Some(Ok(false)) => (None, RETRY_AFTER),
            Some(Err(PublishError { source, is_unrouted })) => {
                let (error, is_refused) = (api_error_text(&source), is_refusal(&source));
                if let Some(is_unrouted) = is_unrouted {
                    self.unrouted = is_unrouted.then(|| Unrouted::new(&address.pod, &error, is_refused));
                }
                (Some(error), if is_refused { REFUSED_RETRY_AFTER } else { RETRY_AFTER })
            }
            None => (Some("the API server did not answer in time".to_owned()), RETRY_AFTER),
        };
        if let Some(error) = error {
            tracing::warn!(cluster = %cx.cluster().name, error, "failed to write the primary's EndpointSlice; retrying");
        }
        self.job.set_retry_at(cx.now() + pause);
        None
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
fn primary_address(cx: &Context, observer: &Observer) -> Option<PrimaryAddress> {
    let lease = observer.lease()?;
    let holder = lease.holder()?;
    let replica = observer.state().replica(&holder.name).filter(|replica| replica.identity() == Some(holder))?;
    let pod = replica.pod.as_ref()?;
    let ips: Vec<IpAddr> = pod.ip.iter().chain(&pod.second_ip).filter_map(|ip| ip.parse().ok()).collect();
    let families = &cx.workload().ip_families;
    let in_family =
        |index: usize| ips.iter().copied().find(|ip| families.get(index).is_some_and(|it| it == family(*ip)));
    let second = match in_family(1) {
        _ if ips.len() < 2 || families.is_empty() => SecondSlice::Ignore,
        Some(ip) => SecondSlice::Write(ip),
        None => SecondSlice::Remove,
    };
    Some(PrimaryAddress {
        epoch: lease.epoch(),
        pod: holder.name.to_string(),
        uid: pod.uid.clone(),
        ip: in_family(0).or(ips.first().copied())?,
        second,
        node: pod.node.clone(),
    })
}
