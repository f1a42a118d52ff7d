//! The result of planning: the links that should run, and what former links have left behind.

use std::collections::{BTreeMap, BTreeSet};

use understudy_core::AdminCommand;
use understudy_definitions::links::{Upstream, Uri};
use understudy_link::{Binding, Destination, LinkId, LinkSpec};
use understudy_record::{LogId, ParameterSpec, ShortStr};

use crate::own_queue::{self, OwnQueue};
use crate::shovel_run::ShovelRun;

pub(crate) const PAUSED: &str = "it was imported stopped, or set in the cluster that this one was restored or promoted from, or under another \
     cluster name; run `understudy link resume`";

#[derive(Default)]
pub struct Plan {
    pub links: BTreeMap<LinkId, Wanted>,
    /// The virtual hosts that another set owns or is taking over. Their links' queues are kept for that set.
    pub unserved: BTreeSet<ShortStr>,
    /// The bridge queues that are unbound or whose proxy is gone, as pairs of virtual host and name.
    pub unused_bridges: Vec<(ShortStr, ShortStr)>,
    /// The bridge exchanges that have no binding yet, by ID, as pairs of virtual host and name.
    pub unbound_bridges: BTreeMap<i64, (ShortStr, ShortStr)>,
    /// Former links whose recorded queues are no longer wanted, by record key.
    pub leftovers: BTreeMap<ShortStr, (LinkId, Wanted)>,
    /// Changes to the [`own_queue`] and [`ShovelRun`] records. They must be committed before the links start.
    pub record_changes: Vec<AdminCommand>,
    /// Messages for the caller to log.
    pub warnings: Vec<String>,
}

#[derive(Clone, Debug)]
pub struct Wanted {
    pub setup: Setup,
    /// The bindings of the link's own queue. They can change without restarting the link.
    pub bindings: Vec<Binding>,
    /// The link only drains its own queue, and then ends.
    pub drains: bool,
    pub record: Option<OwnQueue>,
    /// Of a shovel, unless it has its own queue and no limit. That one may have to drain after its deletion.
    pub run: Option<ShovelRun>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Setup {
    /// The URIs of the source and of the destination.
    pub uris: [Vec<Uri>; 2],
    /// The error says why the link does not run.
    pub spec: Result<LinkSpec, String>,
    /// Whether the link's own queue at the source is deleted with the link.
    pub cleans_up: bool,
    /// The ID of the bridge exchange that the link fills.
    pub bridge: Option<i64>,
    /// The ID of [`Wanted::run`], or 0.
    pub run: u64,
}

impl Plan {
    pub fn has_work(&self) -> bool {
        !(self.links.is_empty()
            && self.unused_bridges.is_empty()
            && self.unbound_bridges.is_empty()
            && self.leftovers.is_empty())
    }

    /// The links' queues in this cluster, for [`Core::set_link_ends`](understudy_core::Core::set_link_ends).
    pub fn local_ends(&self) -> Vec<(ShortStr, ShortStr, bool)> {
        let mut ends: Vec<(ShortStr, ShortStr, bool)> = Vec::new();
        for (id, Wanted { setup, .. }) in &self.links {
            let Ok(spec) = &setup.spec else { continue };
            let destination = if let Destination::Queue(queue) = &spec.destination { Some(queue) } else { None };
            for (uris, queue, is_source) in
                [(&setup.uris[0], Some(&spec.source.queue), true), (&setup.uris[1], destination, false)]
            {
                let Some((uri, queue)) = uris.iter().find(|uri| uri.remote.is_none()).zip(queue) else { continue };
                let vhost: Option<ShortStr> =
                    uri.vhost.as_deref().map_or(Some(id.vhost.clone()), |it| it.try_into().ok());
                ends.extend(vhost.map(|vhost| (vhost, queue.name.clone(), is_source)));
            }
        }
        ends
    }

    /// Compares the `stored` queue records with the planned links, to find the record changes and the leftovers.
    pub(crate) fn add_records(&mut self, stored: Vec<ParameterSpec>, log: LogId) {
        let records = self.links.values().filter_map(|link| link.record.as_ref());
        let mut missing: BTreeMap<_, _> = records.map(|record| (record.key(), record)).collect();
        for parameter in stored {
            let record = OwnQueue::read(&parameter);
            if let Some(wanted) = missing.get(&parameter.name) {
                if parameter.owner == log && record.as_ref() == Some(wanted) {
                    missing.remove(&parameter.name);
                }
                continue;
            }
            let Some((record, (setup, bindings))) = record.and_then(|it| Some((it.clone(), it.link()?))) else {
                self.warnings
                    .push(format!("the record {} of a link's queue cannot be read, and is ignored", parameter.name));
                continue;
            };
            let (id, is_unbound) =
                (record.id().clone(), setup.bridge.is_some_and(|it| self.unbound_bridges.contains_key(&it)));
            if parameter.owner != log {
                // This cluster is a copy. The queue belongs to the original until the link is resumed and records it.
                let link = self.links.get(&id).map(|link| &link.setup);
                if link.is_some_and(|link| link.own_queue() == setup.own_queue()) {
                    // The link was resumed with another address, which may lead to the same queue.
                    self.record_changes.push(record.store(log));
                } else if link.is_none_or(|link| link.spec != Err(PAUSED.into())) {
                    self.warnings.push(format!(
                        "{id} of the cluster that this one was restored or promoted from has the queue '{}' at {:?}; delete it \
                         there if that cluster is gone",
                        setup.own_queue().cloned().unwrap_or_default(),
                        setup.uris[0]
                    ));
                    self.record_changes.push(own_queue::delete(parameter.name));
                }
            } else if !is_unbound && !self.unserved.contains(&id.vhost) {
                let link = Wanted { setup, bindings, drains: false, record: Some(record), run: None };
                self.leftovers.insert(parameter.name, (id, link));
            }
        }
        self.record_changes.extend(missing.into_values().map(|record| record.store(log)));
    }
}

impl Wanted {
    /// A link that only drains its own queue, and deletes it if [`Setup::cleans_up`].
    pub fn draining(setup: Setup, bindings: Vec<Binding>) -> Self {
        Self { setup, bindings, drains: true, record: None, run: None }
    }
}

impl Setup {
    /// The queue that collects messages for the link at its source.
    pub fn own_queue(&self) -> Option<&ShortStr> {
        self.spec.as_ref().ok().filter(|it| it.source.tap.is_some()).map(|it| &it.source.queue.name)
    }
}

pub(crate) fn incoming(upstream: Upstream, spec: LinkSpec) -> Setup {
    Setup {
        uris: [upstream.uris, vec![Uri::local()]],
        spec: Ok(spec),
        cleans_up: upstream.cleans_up,
        bridge: None,
        run: 0,
    }
}

pub(crate) fn outgoing(upstream: Upstream, bridge: ShortStr, proxy: ShortStr) -> Setup {
    let spec = Ok(upstream.outgoing_link(bridge, proxy));
    Setup { uris: [vec![Uri::local()], upstream.uris], spec, cleans_up: false, bridge: None, run: 0 }
}
