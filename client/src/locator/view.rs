//! What DNS and the brokers have reported, and the decision that follows from it. It does no I/O, and time is an argument.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::Instant;
use understudy_protocol::FieldTable;
use understudy_protocol::discovery::Announcement;

use super::Primary;

/// Bounds the announced hosts that are followed, and the addresses of each host. A cluster has at most nine replicas.
const MAX_ENTRIES: usize = 32;

/// How long the primary's own watch may lag behind a backup's before connections go through that backup.
pub(super) const PROXY_DELAY: Duration = Duration::from_millis(250);

/// How long no broker must have reported an epoch before a lower one is accepted. A deposed primary steps down sooner; a
/// recreated cluster keeps its lower epoch.
pub(super) const LOWER_EPOCH_DELAY: Duration = Duration::from_secs(3);

/// The latest result of watching one address.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Report {
    Announced(Box<Announcement>),
    /// An AMQP broker without the watch protocol.
    Unsupported,
    Failed(String),
}

/// Where new connections go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Route {
    pub(super) epoch: u64,
    /// Never empty.
    addresses: Vec<SocketAddr>,
}

impl Route {
    fn new(epoch: u64, addresses: Vec<SocketAddr>) -> Option<Self> {
        (!addresses.is_empty()).then_some(Self { epoch, addresses })
    }

    pub(super) fn address(&self, attempt: usize) -> SocketAddr {
        self.addresses[attempt % self.addresses.len()]
    }
}

#[derive(Debug, Default, PartialEq)]
pub(super) struct Decision {
    pub(super) primary: Option<Primary>,
    pub(super) route: Option<Route>,
    /// When the decision may change without new input.
    pub(super) expires: Option<Instant>,
}

#[derive(Default)]
struct Resolution {
    /// From the last successful lookup.
    addresses: Vec<SocketAddr>,
    error: Option<String>,
}

pub(super) struct View {
    seeds: BTreeSet<String>,
    /// The seeds and the announced hosts.
    hosts: BTreeMap<String, Resolution>,
    reports: BTreeMap<SocketAddr, Report>,
    /// The cluster that answers at the seeds. Another cluster's broker may have taken over an announced IP address.
    cluster: Option<String>,
    /// The last accepted epoch, and since when no broker has reported its primary.
    epoch: (u64, Option<Instant>),
    /// Since when the primary has not been directly reachable.
    indirect_since: Option<Instant>,
}

impl View {
    pub(super) fn new(seeds: Vec<String>) -> Self {
        Self {
            hosts: seeds.iter().map(|seed| (seed.clone(), Resolution::default())).collect(),
            seeds: seeds.into_iter().collect(),
            reports: BTreeMap::new(),
            cluster: None,
            epoch: (0, None),
            indirect_since: None,
        }
    }

    /// The names to resolve.
    pub(super) fn hosts(&self) -> BTreeSet<String> {
        self.hosts.keys().cloned().collect()
    }

    /// The addresses to watch. A watch that works is kept even if DNS no longer lists its address.
    pub(super) fn addresses(&self) -> BTreeSet<SocketAddr> {
        let resolved = self.hosts.values().flat_map(|host| &host.addresses).copied();
        resolved.chain(self.members().map(|(address, _)| address)).collect()
    }

    pub(super) fn handle_resolved(&mut self, host: &str, answer: Result<Vec<SocketAddr>, String>) {
        let Some(resolution) = self.hosts.get_mut(host) else { return };
        match answer {
            Ok(mut addresses) => {
                addresses.sort_unstable();
                addresses.truncate(MAX_ENTRIES);
                *resolution = Resolution { addresses, error: None };
            }
            Err(error) => resolution.error = Some(error),
        }
    }

    /// Returns the previous report.
    pub(super) fn handle_report(&mut self, address: SocketAddr, report: Report) -> Option<Report> {
        self.reports.insert(address, report)
    }

    /// Call it after any input, and when the last decision expires.
    pub(super) fn decide(&mut self, now: Instant) -> Decision {
        self.follow_announcements();
        let best = self.best_report().map(|(address, report)| (address, report.clone()));
        let (accepted, missing_since) = self.epoch;
        let lower_from = missing_since.unwrap_or(now) + LOWER_EPOCH_DELAY;
        let Some((address, report)) = best.filter(|(_, report)| report.epoch >= accepted || now >= lower_from) else {
            self.epoch.1.get_or_insert(now);
            let route = Route::new(0, self.unsupported());
            return self.indirect(now, None, route, (accepted > 0 && now < lower_from).then_some(lower_from));
        };
        let (epoch, is_direct) = (report.epoch, report.is_primary());
        self.epoch = (epoch, None);
        let primary = report.primary.map(|name| Primary { epoch, name, address });
        if is_direct {
            self.indirect_since = None;
            return Decision { primary, route: Route::new(epoch, vec![address]), expires: None };
        }
        let proxies = self.members().filter(|(_, other)| other.epoch == epoch && other.primary.is_some());
        let proxies = proxies.filter(|(_, other)| other.accepts_clients).map(|(address, _)| address).collect();
        let route = Route::new(epoch, proxies).or_else(|| Route::new(epoch, self.unsupported()));
        self.indirect(now, primary, route, None)
    }

    /// Withholds a route that does not lead straight to the primary for [`PROXY_DELAY`].
    fn indirect(
        &mut self,
        now: Instant,
        primary: Option<Primary>,
        route: Option<Route>,
        expires: Option<Instant>,
    ) -> Decision {
        if route.is_none() {
            self.indirect_since = None;
            return Decision { primary, route, expires };
        }
        match *self.indirect_since.get_or_insert(now) + PROXY_DELAY {
            from if now < from => Decision { primary, route: None, expires: Some(from) },
            _ => Decision { primary, route, expires },
        }
    }

    /// The properties of the best-informed broker, and whether it knows a primary.
    pub(super) fn server_properties(&self) -> Option<(&FieldTable, bool)> {
        let (_, report) = self.best_report().or_else(|| self.members().next())?;
        Some((&report.server_properties, report.primary.is_some()))
    }

    /// The state of every name and address, for an error message.
    pub(super) fn describe(&self) -> String {
        if self.seeds.is_empty() {
            return "no broker address is configured".to_owned();
        }
        let hosts = self.hosts.iter().filter_map(|(host, resolution)| match &resolution.error {
            Some(error) => Some(format!("{host}: {error}")),
            None => resolution.addresses.is_empty().then(|| format!("{host}: not resolved yet")),
        });
        let addresses = self.addresses().into_iter().map(|address| match self.reports.get(&address) {
            None => format!("{address}: no answer yet"),
            Some(Report::Failed(reason)) => format!("{address}: {reason}"),
            Some(Report::Unsupported) => format!("{address}: does not support the watch protocol"),
            Some(Report::Announced(report)) if !self.is_member(report) => {
                format!("{address}: belongs to another cluster, {}", report.cluster)
            }
            Some(Report::Announced(report)) => match &report.primary {
                None => format!("{address}: {} knows no primary", report.name),
                Some(primary) => format!("{address}: {} reports {primary} in epoch {}", report.name, report.epoch),
            },
        });
        let states = hosts.chain(addresses).collect::<Vec<_>>().join("; ");
        format!("no primary is reachable ({})", understudy_text::escape(&states))
    }

    /// Updates the cluster's identity and the announced hosts, and forgets addresses that are no longer watched.
    fn follow_announcements(&mut self) {
        let at_seeds = self.seeds.iter().filter_map(|seed| self.hosts.get(seed)).flat_map(|host| &host.addresses);
        let clusters: Vec<_> = at_seeds.filter_map(|address| Some(&self.announced(address)?.cluster)).collect();
        if let Some(first) = clusters.first().filter(|_| !clusters.iter().any(|it| self.cluster.as_ref() == Some(it))) {
            self.cluster = Some((*first).clone());
        }
        // While no broker answers, the hosts that were announced last are the best guess.
        if self.members().next().is_some() {
            let announced: BTreeSet<_> = self.members().flat_map(|(_, report)| report.known_hosts.clone()).collect();
            let announced: BTreeSet<_> = announced.into_iter().take(MAX_ENTRIES).collect();
            self.hosts.retain(|host, _| self.seeds.contains(host) || announced.contains(host));
            announced.into_iter().for_each(|host| _ = self.hosts.entry(host).or_default());
        }
        let watched = self.addresses();
        self.reports.retain(|address, _| watched.contains(address));
    }

    /// The report of a primary with the highest epoch. The primary's own is preferred, and among those the one from its
    /// announced address, because the next connection to a load balancer may reach another broker.
    fn best_report(&self) -> Option<(SocketAddr, &Announcement)> {
        self.members().filter(|(_, report)| report.primary.is_some()).max_by_key(|(address, report)| {
            let own = report.host.as_ref().and_then(|host| self.hosts.get(host));
            (report.epoch, report.is_primary(), own.is_some_and(|own| own.addresses.contains(address)))
        })
    }

    fn members(&self) -> impl Iterator<Item = (SocketAddr, &Announcement)> {
        let announced = self.reports.keys().filter_map(|address| Some((*address, self.announced(address)?)));
        announced.filter(|(_, report)| self.is_member(report))
    }

    fn is_member(&self, report: &Announcement) -> bool {
        self.cluster.as_ref() == Some(&report.cluster)
    }

    fn announced(&self, address: &SocketAddr) -> Option<&Announcement> {
        match self.reports.get(address)? {
            Report::Announced(report) => Some(report),
            Report::Unsupported | Report::Failed(_) => None,
        }
    }

    /// The configured addresses of brokers without the watch protocol. Announced ones are left out, because nothing shows
    /// that such a server belongs to this cluster.
    fn unsupported(&self) -> Vec<SocketAddr> {
        let at_seeds = self.seeds.iter().filter_map(|seed| self.hosts.get(seed)).flat_map(|host| &host.addresses);
        at_seeds.filter(|address| self.reports.get(address) == Some(&Report::Unsupported)).copied().collect()
    }
}
