//! The result of planning: the links that should run, and what former links have left behind.

use std::collections::{BTreeMap, BTreeSet};

use understudy_core::AdminCommand;
use understudy_definitions::links::{Upstream, Uri};
use understudy_link::{Binding, LinkId, LinkSpec};
use understudy_record::{LogId, ParameterSpec, ShortStr};

use crate::own_queue::{self, OwnQueue};

pub(crate) const PAUSED: &str =
    "it was set in the cluster that this one was restored or promoted from; run `understudy link resume`";

#[derive(Default)]
#[non_exhaustive]
pub struct Plan {
    pub links: BTreeMap<LinkId, Wanted>,
    /// The virtual hosts that are in another set, or on their way. Their links' queues stay for that set.
    pub unserved: BTreeSet<ShortStr>,
    /// The bridge queues that are unbound, or have to be, each after its virtual host.
    pub unused_bridges: Vec<(ShortStr, ShortStr)>,
    /// The bridge exchanges whose first binding is still to be made, by their IDs, each after its virtual host.
    pub unbound_bridges: BTreeMap<i64, (ShortStr, ShortStr)>,
    /// The former links whose queues are recorded and no longer wanted, by the keys of the records.
    pub leftovers: BTreeMap<ShortStr, (LinkId, Wanted)>,
    /// These must be committed before the links start.
    pub record_changes: Vec<AdminCommand>,
    /// For the log.
    pub warnings: Vec<String>,
}

#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Wanted {
    pub setup: Setup,
    /// These change without a restart.
    pub bindings: Vec<Binding>,
    /// Its bridge exchange is only left to be drained.
    pub drains: bool,
    pub record: Option<OwnQueue>,
}

#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Setup {
    /// Of the source and of the destination.
    pub uris: [Vec<Uri>; 2],
    /// The error says why it does not run.
    pub spec: Result<LinkSpec, &'static str>,
    /// Whether its own queue at the source is deleted with it.
    pub cleans_up: bool,
    /// The ID of the bridge exchange that it fills.
    pub bridge: Option<i64>,
}

impl Plan {
    pub fn has_work(&self) -> bool {
        !(self.links.is_empty()
            && self.unused_bridges.is_empty()
            && self.unbound_bridges.is_empty()
            && self.leftovers.is_empty())
    }

    /// Compares the `stored` records of queues with those of the planned links.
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
                // The queue is the original's until the link is resumed, which records it again.
                let link = self.links.get(&id).map(|link| &link.setup);
                if link.is_some_and(|link| link.own_queue() == setup.own_queue()) {
                    // It was resumed with another address, which may lead to the same queue.
                    self.record_changes.push(record.store(log));
                } else if link.is_none_or(|link| link.spec != Err(PAUSED)) {
                    self.warnings.push(format!(
                        "{id} of the cluster that this one was restored or promoted from has the queue '{}' at {:?}; delete it \
                         there if that cluster is gone",
                        setup.own_queue().cloned().unwrap_or_default(),
                        setup.uris[0]
                    ));
                    self.record_changes.push(own_queue::delete(parameter.name));
                }
            } else if !is_unbound && !self.unserved.contains(&id.vhost) {
                let link = Wanted { setup, bindings, drains: false, record: Some(record) };
                self.leftovers.insert(parameter.name, (id, link));
            }
        }
        self.record_changes.extend(missing.into_values().map(|record| record.store(log)));
    }
}

impl Wanted {
    /// A link that only drains and deletes its own queue.
    pub fn draining(setup: Setup, bindings: Vec<Binding>) -> Self {
        Self { setup, bindings, drains: true, record: None }
    }
}

impl Setup {
    /// The queue that collects messages for the link at its source.
    pub fn own_queue(&self) -> Option<&ShortStr> {
        self.spec.as_ref().ok().filter(|it| it.source.tap.is_some()).map(|it| &it.source.queue.name)
    }
}

pub(crate) fn incoming(upstream: Upstream, spec: LinkSpec) -> Setup {
    Setup { uris: [upstream.uris, vec![Uri::local()]], spec: Ok(spec), cleans_up: upstream.cleans_up, bridge: None }
}

pub(crate) fn outgoing(upstream: Upstream, bridge: ShortStr, proxy: ShortStr) -> Setup {
    let spec = Ok(upstream.outgoing_link(bridge, proxy));
    Setup { uris: [vec![Uri::local()], upstream.uris], spec, cleans_up: false, bridge: None }
}
