//! What DNS and the brokers have reported, and the decision that follows from it. It does no I/O, and time is an argument.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::Instant;
use understudy_protocol::FieldTable;
use understudy_protocol::discovery::Announcement;

use super::Primary;
use super::other_sets::{OtherSets, set_of};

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

struct AtSeed {
    cluster: String,
    known_hosts: Vec<String>,
}

pub(super) struct View {
    seeds: BTreeSet<String>,
    /// The seeds and the announced hosts.
    hosts: BTreeMap<String, Resolution>,
    /// The hosts that the cluster has announced.
    own_hosts: Vec<String>,
    reports: BTreeMap<SocketAddr, Report>,
    /// The cluster that answers at the seeds. Another cluster's broker may have taken over an announced IP address.
    cluster: Option<String>,
    /// The seeds at which that cluster has answered.
    own_seeds: BTreeSet<String>,
    /// The cluster that has answered last at each address of a seed.
    at_seeds: BTreeMap<SocketAddr, AtSeed>,
    /// The set names of those clusters that are in a group.
    set_names: BTreeMap<String, String>,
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
            own_hosts: Vec::new(),
            reports: BTreeMap::new(),
            cluster: None,
            own_seeds: BTreeSet::new(),
            at_seeds: BTreeMap::new(),
            set_names: BTreeMap::new(),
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

    /// The other sets that answer at the seeds, or have answered there.
    pub(super) fn other_sets(&self) -> OtherSets {
        let mut sets = OtherSets::default();
        for seed in &self.seeds {
            let addresses = self.hosts.get(seed).map_or(&[][..], |host| &host.addresses);
            let found = Vec::from_iter(addresses.iter().filter_map(|at| Some((at, self.at_seeds.get(at)?))));
            sets.is_incomplete |= found.len() < addresses.len().max(1);
            // A name that leads to several sets is of no use for one of them.
            let is_of_one_set = found.iter().all(|(_, it)| it.cluster == found[0].1.cluster);
            for (address, it) in found.iter().filter(|(_, it)| self.cluster.as_ref() != Some(&it.cluster)) {
                let Some(name) = self.set_names.get(&it.cluster) else {
                    sets.is_incomplete = true;
                    continue;
                };
                let own = if is_of_one_set { seed.clone() } else { address.to_string() };
                let known = sets.addresses.entry(name.clone()).or_default();
                known.extend(it.known_hosts.iter().cloned().chain([own]));
                known.sort_unstable();
                known.dedup();
            }
        }
        sets
    }

    /// Notes which cluster answers at each seed, and chooses the one to follow.
    fn identify_clusters(&mut self) {
        let seeded = self.seeds.iter().filter_map(|seed| self.hosts.get(seed)).flat_map(|host| &host.addresses);
        let seeded = Vec::from_iter(seeded.copied());
        let mut answering = Vec::new();
        for address in &seeded {
            let Some(Report::Announced(report)) = self.reports.get(address) else { continue };
            let known_hosts = report.known_hosts.iter().take(MAX_ENTRIES).cloned().collect();
            self.at_seeds.insert(*address, AtSeed { cluster: report.cluster.clone(), known_hosts });
            answering.push(report.cluster.clone());
        }
        self.at_seeds.retain(|address, _| seeded.contains(address));
        let is_at_seed = |cluster: &String| self.at_seeds.values().any(|it| it.cluster == *cluster);
        for report in self.reports.values() {
            if let Report::Announced(report) = report
                && let Some(name) = set_of(report)
            {
                self.set_names.insert(report.cluster.clone(), name.to_owned());
            }
        }
        self.set_names.retain(|cluster, _| is_at_seed(cluster) || self.cluster.as_ref() == Some(cluster));
        let stays = |own: &String| answering.contains(own) || self.set_names.contains_key(own) && !self.is_replaced();
        if !self.cluster.as_ref().is_some_and(stays) && !answering.is_empty() {
            (self.cluster, self.own_seeds) = (Some(answering.swap_remove(0)), BTreeSet::new());
        }
        let own = self.seeds.iter().filter(|seed| self.reports_at(seed).flatten().any(|it| self.is_member(it)));
        let own = Vec::from_iter(own.cloned());
        self.own_seeds.extend(own);
    }

    /// Whether only other clusters answer at a seed of this one. The other seeds may be other sets of its group, which do not
    /// replace it while it is down.
    fn is_replaced(&self) -> bool {
        let is_foreign = |report: Option<&Announcement>| report.is_some_and(|it| !self.is_member(it));
        self.own_seeds
            .iter()
            .any(|seed| self.reports_at(seed).next().is_some() && self.reports_at(seed).all(is_foreign))
    }

    /// One item for each address of the host.
    fn reports_at(&self, host: &str) -> impl Iterator<Item = Option<&Announcement>> {
        self.hosts.get(host).into_iter().flat_map(|host| &host.addresses).map(|address| self.announced(address))
    }

    /// Updates the cluster's identity and the announced hosts, and forgets addresses that are no longer watched.
    fn follow_announcements(&mut self) {
        self.identify_clusters();
        // While no broker answers, the hosts that were announced last are the best guess.
        if self.members().next().is_some() {
            let announced: BTreeSet<_> = self.members().flat_map(|(_, report)| report.known_hosts.clone()).collect();
            self.own_hosts = announced.into_iter().take(MAX_ENTRIES).collect();
        }
        // Another cluster's first host is its primary, which is watched until it has told the name of its set.
        let is_unnamed =
            |it: &&AtSeed| self.cluster.as_ref() != Some(&it.cluster) && !self.set_names.contains_key(&it.cluster);
        let others = self.at_seeds.values().filter(is_unnamed).filter_map(|it| it.known_hosts.first());
        let announced: BTreeSet<_> = self.own_hosts.iter().chain(others).cloned().collect();
        self.hosts.retain(|host, _| self.seeds.contains(host) || announced.contains(host));
        announced.into_iter().for_each(|host| _ = self.hosts.entry(host).or_default());
        let watched = self.addresses();
        self.reports.retain(|address, _| watched.contains(address));
    }

    /// The report of a primary with the highest epoch, preferably the primary's own. It comes with the broker's announced
    /// address if the broker answers there, because the next connection to a load balancer may reach another one.
    fn best_report(&self) -> Option<(SocketAddr, &Announcement)> {
        let informed = self.members().filter(|(_, report)| report.primary.is_some());
        let (heard_at, best) = informed.max_by_key(|(_, report)| (report.epoch, report.is_primary()))?;
        let announced = best.host.as_ref().and_then(|host| self.hosts.get(host)).map_or(&[][..], |it| &it.addresses);
        let own = self.members().filter(|(address, report)| report.name == best.name && announced.contains(address));
        let own = own.max_by_key(|(_, report)| (report.epoch, report.is_primary()));
        Some((own.map_or(heard_at, |(address, _)| address), best))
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
