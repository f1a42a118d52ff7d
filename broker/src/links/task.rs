//! Drives one link: dials its ends, moves its bytes, and reports its status.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Instant, SystemTime};

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::watch;
use understudy_definitions::links::Uri;
use understudy_link::{Binding, End, Link, LinkSpec, Pause, Progress, Removal, Status};
use understudy_link_plan::Setup;
use understudy_management::LinkId;
use understudy_net::timer::Timer;
use understudy_protocol::ClientConfig;

use super::Host;
use super::amqp10::Amqp10;
use super::memory::Memory;
use super::{FORWARDER_PROPERTY, LinkMetrics, Socket, Succession, dial, group_port};
use crate::link_gate::{Party, Presence};

/// The supervisor's instructions for a running link. The task ends at once if the sender is dropped.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Control {
    /// The task holds a reference to each list until the source has applied a later one.
    pub(super) bindings: Arc<Vec<Binding>>,
    /// The total number of messages that the link of a fragment or a federated queue may move.
    pub(super) allowance: u64,
    /// A shovel does not consume until the length that it has found is stored.
    pub(super) awaits_limit: bool,
    /// Set to make the link remove its own queue and then end.
    pub(super) removal: Option<Removal>,
    /// Set to stop the link. The value says whether it deletes its own queue.
    pub(super) stop: Option<bool>,
}

pub(super) struct Task {
    host: Arc<Host>,
    id: LinkId,
    link: Link,
    memory: Memory,
    ends: [Endpoint; 2],
    /// For an AMQP 1.0 source: the name of its stored offset, and whether a connection has found a stream.
    offset_name: Option<String>,
    was_stream: bool,
    is_within_vhost: bool,
    /// Of a shovel.
    progress: Option<watch::Sender<Progress>>,
    started: Instant,
    timer: Timer,
}

/// The address of one end of a link.
pub(super) enum Address {
    /// The URIs are tried in rotation. The first is the current one.
    Uris(Vec<Uri>),
    /// The fragment in the named set, or in this set if `None`.
    Fragment(Option<String>),
}

type Dialling = BoxFuture<'static, Result<(Socket, ClientConfig), String>>;

struct Endpoint {
    address: Address,
    dialling: Option<Dialling>,
    socket: Option<Socket>,
    amqp10: Option<Amqp10>,
    succession: Succession,
}

impl Task {
    pub(super) fn new(host: Arc<Host>, id: LinkId, spec: LinkSpec, addresses: [Address; 2]) -> Self {
        let offset_name: Option<String> = spec.source.offset_name().map(str::to_owned);
        let mut link = Link::new(spec);
        if matches!(&addresses[0], Address::Uris(uris) if uris.iter().all(|uri| uri.remote.is_none())) {
            link.allow_requeues();
        }
        let is_within_vhost: bool = addresses.iter().all(|address| address.is_in(&id.vhost.to_text()));
        let ends = addresses.map(|address| Endpoint {
            address,
            dialling: None,
            socket: None,
            amqp10: None,
            succession: Succession::default(),
        });
        let memory = Memory::new(host.memory.tenant(&id.vhost.to_text()));
        Self {
            host,
            id,
            link,
            memory,
            ends,
            offset_name,
            was_stream: false,
            is_within_vhost,
            progress: None,
            started: Instant::now(),
            timer: Timer::default(),
        }
    }

    /// Any link other than between fragments.
    pub(super) fn between(
        host: Arc<Host>,
        id: LinkId,
        spec: LinkSpec,
        Setup { uris, run, .. }: Setup,
        progress: Option<watch::Sender<Progress>>,
    ) -> Self {
        let log: String = host.core.shared().log_id().map(|log| log.to_string()).unwrap_or_default();
        let upstream: String = id.upstream.as_ref().map(|(name, _)| name.to_string()).unwrap_or_default();
        // The next primary finds the link's sessions by this name, so later releases must keep it.
        let name: String = format!("{log}\0{}\0{}\0{}\0{upstream}\0{run}", id.kind.name(), id.vhost, id.name);
        let mut task: Self = Self::new(host, id, spec, uris.map(Address::Uris));
        task.link.use_sessions(name);
        progress.iter().for_each(|progress| task.link.resume(*progress.borrow()));
        Self { progress, ..task }
    }

    /// Runs the link. Returns whether a shovel has reached its limit, or the link has removed its own queue.
    pub(super) async fn run(
        mut self,
        mut control: watch::Receiver<Control>,
        status: watch::Sender<Status>,
        metrics: LinkMetrics,
    ) -> bool {
        let (mut bindings, mut superseded) = (Arc::default(), Vec::new());
        let (mut pauses, mut transit): (_, Option<Presence>) = (self.host.gate().watch(), None);
        control.mark_changed();
        while !self.link.has_ended() {
            tokio::select! {
                biased;
                changed = control.changed() => {
                    let Ok(()) = changed else { return false };
                    let wanted = control.borrow_and_update().clone();
                    wanted.removal.into_iter().for_each(|removal| self.link.remove(self.started.elapsed(), removal));
                    if !Arc::ptr_eq(&bindings, &wanted.bindings) {
                        superseded.push(std::mem::replace(&mut bindings, wanted.bindings.clone()));
                        self.link.set_bindings(Vec::clone(&wanted.bindings));
                    }
                    if self.progress.is_some() {
                        self.link.set_demand(!wanted.awaits_limit || wanted.removal.is_some());
                    }
                    self.link.set_allowance(wanted.allowance);
                    wanted.stop.into_iter().for_each(|cleans_up| self.link.stop(self.started.elapsed(), cleans_up));
                }
                _ = pauses.changed() => {}
                () = poll_fn(|context| self.poll_progress(context)) => {}
            }
            let unix_seconds = SystemTime::UNIX_EPOCH.elapsed().map_or(0, |time| time.as_secs());
            // Read after the sockets and before the link advances, so that it acts on no confirm that arrived after a freeze.
            transit.get_or_insert_with(|| self.host.gate().enter(Party::Transit));
            let pause: Pause = pauses.borrow_and_update().of_running_links();
            self.link.set_pause(pause);
            self.link.advance(self.started.elapsed(), unix_seconds);
            if pause != Pause::None && !self.link.has_messages_at_both_ends() {
                transit = None;
            }
            if !self.link.is_binding() {
                superseded.clear();
            }
            self.progress.iter().for_each(|progress| _ = progress.send_replace(self.link.progress()));
            let mut now: Status = self.link.status();
            now.problem = now.problem.or_else(|| self.memory.problem());
            let before = status.send_replace(now.clone());
            metrics.add_forwarded(now.forwarded - before.forwarded);
            if now.skipped > before.skipped {
                metrics.add_skipped(now.skipped - before.skipped);
                if before.skipped == 0 {
                    tracing::info!("{} skips copies that would run in a cycle or exceed max-hops", self.id);
                }
            }
            match now.problem {
                Some(problem) if Some(&problem) != before.problem.as_ref() => tracing::warn!("{}: {problem}", self.id),
                None if now.is_running && !before.is_running => tracing::info!("{} is running", self.id),
                _ => {}
            }
        }
        self.link.is_complete() || self.link.is_removed()
    }

    fn poll_progress(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let in_adapter: usize =
            self.ends[End::Source as usize].amqp10.as_mut().map_or(0, |it| it.adapter().assembling_bytes());
        let recheck: Option<Instant> = self.memory.review(context, &mut self.link, in_adapter);
        let mut progress = End::BOTH.map(|end| self.drive(context, end)).contains(&true);
        let of_ends = self.ends.iter().filter_map(|end| end.amqp10.as_ref()?.poll_timeout());
        let deadline = of_ends.chain(self.link.poll_timeout()).map(|at| self.started + at).chain(recheck).min();
        progress |= self.timer.poll_until(context, deadline).is_ready();
        if progress { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Dials one end or transfers its bytes. Returns whether it made progress.
    fn drive(&mut self, context: &mut Context<'_>, end: End) -> bool {
        let (now, may_read, endpoint) = (self.started.elapsed(), self.link.may_read(end), &mut self.ends[end as usize]);
        match (self.link.connection(end), &mut endpoint.socket, &mut endpoint.amqp10) {
            (Some(_), Some(socket), Some(amqp10)) => return amqp10.transfer(context, now, socket, &mut self.link, end),
            (Some(connection), Some(socket), None) => {
                if let Address::Uris(uris) = &endpoint.address
                    && endpoint.succession.has_happened(context, &self.host, uris, connection)
                {
                    self.link.handle_failure(now, end, "the broker's cluster has a new primary", false);
                    return true;
                }
                return socket.transfer(context, now, connection, may_read);
            }
            _ => (endpoint.socket, endpoint.succession) = (None, Succession::default()),
        }
        self.was_stream |= endpoint.amqp10.take().is_some_and(|mut it| it.adapter().has_found_stream());
        if self.link.wants_connection(now, end) {
            if let (Address::Uris(uris), true) = (&mut endpoint.address, self.link.has_failed(end)) {
                // The current URI may have failed for a reason that its watch does not see, such as its password.
                let next: usize = self.host.successions.best(uris).filter(|best| *best > 0).unwrap_or(1);
                uris.rotate_left(next);
            }
            endpoint.dialling = Some(endpoint.address.dial(self.host.clone(), &self.id));
        }
        let Some(Poll::Ready(outcome)) = endpoint.dialling.as_mut().map(|it| it.poll_unpin(context)) else {
            return false;
        };
        endpoint.dialling = None;
        match outcome {
            Ok((socket, mut config)) => {
                if let Address::Uris(uris) = &endpoint.address {
                    endpoint.amqp10 = Amqp10::of(now, &current(uris), end, &mut config);
                }
                if let (End::Source, Some(amqp10), Some(name)) = (end, &mut endpoint.amqp10, &self.offset_name) {
                    amqp10.adapter().resume_stream(name, self.link.stream_start(), self.was_stream);
                }
                endpoint.socket = Some(socket);
                if end == End::Destination && self.is_within_vhost {
                    config.client_properties = config.client_properties.with(FORWARDER_PROPERTY, true);
                }
                self.link.handle_connected(now, end, config, endpoint.address.label());
            }
            Err(reason) => self.link.handle_unreachable(now, end, &reason),
        }
        true
    }
}

impl Address {
    fn dial(&self, host: Arc<Host>, id: &LinkId) -> Dialling {
        let vhost = id.vhost.to_text().into_owned();
        match self {
            Self::Uris(uris) => {
                let (uri, name) = (current(uris), id.to_string());
                async move { dial(&host, &uri, &vhost, &name).await }.boxed()
            }
            Self::Fragment(set) => {
                let set = set.clone();
                async move { group_port::dial(&host, set.as_deref(), vhost).await }.boxed()
            }
        }
    }

    /// Whether it is the link's own virtual host in this broker.
    fn is_in(&self, vhost: &str) -> bool {
        let is_own = |uri: &Uri| uri.remote.is_none() && uri.vhost.as_deref().is_none_or(|named| named == vhost);
        matches!(self, Self::Uris(uris) if uris.iter().all(is_own))
    }

    fn label(&self) -> String {
        match self {
            Self::Uris(uris) => current(uris).to_string(),
            Self::Fragment(_) => "fragment".to_owned(),
        }
    }
}

fn current(uris: &[Uri]) -> Uri {
    uris.first().cloned().unwrap_or_else(Uri::local)
}
