//! Reads the state of bridges, and decides when to remove them. The state is all topology, so it survives a failover.
//!
//! A bridge exchange is auto-delete. Before a client's unbind, its queue gets a *marker*: a binding that keeps the
//! bridge alive and is not passed to the upstream. A bridge *drains* when it has only markers, or is *closed* by a
//! binding to itself because its proxy was deleted. Its link then empties and deletes the upstream's queue, and the
//! bridge is deleted last. New bindings go to another bridge meanwhile.

use understudy_core::{BRIDGE_ID, Core, ExchangeDescription, bridge_name, bridged_name, decode_arguments};
use understudy_protocol::{Method, exchange, queue};
use understudy_record::{Binding, Destination, ShortStr};

use crate::fingerprint;

/// The argument that makes a binding a marker.
pub const MARKER: &str = "x-bridge-drain";

/// The bridge exchange for the bindings of one queue to one proxy exchange. It may not exist yet.
pub struct Inlet {
    pub name: ShortStr,
    /// The bridge has a binding, and therefore a link and a queue at the upstream.
    pub is_open: bool,
    /// The bridge is open and has no marker, so removing its last binding would delete it.
    pub needs_marker: bool,
    /// The bridge's ID, if a client has removed one of its bindings.
    pub unbound: Option<i64>,
}

/// The next cleanup step for a bridge queue that was unbound, or whose proxy is gone.
pub enum Tidying {
    /// The queue is empty, and its link must stop before it can be deleted.
    StopLink,
    Send(Vec<Method>),
}

impl Inlet {
    /// `local` is the queue in the client's `bind`, or that queue's bridge. `None` if the proxy's name is too long.
    pub fn find(core: &Core, vhost: &ShortStr, bind: &queue::Bind, local: &ShortStr) -> Option<Self> {
        let is_closed =
            |name: &ShortStr| core.bindings_to(vhost, &Destination::Exchange(name.clone())).iter().any(closes);
        let mut bindings = bindings_of(core, vhost, local);
        bindings.retain(|it| bridged_name(&it.source).as_ref() == Some(&bind.exchange));
        // Concurrent binds can open two bridges. Prefer the one that has this routing key.
        bindings.sort_by_key(|it| it.routing_key != bind.routing_key);
        if let Some(open) = bindings.iter().find(|it| !is_marker(it) && !is_closed(&it.source)) {
            let needs_marker = !bindings.iter().any(|it| it.source == open.source && is_marker(it));
            let unbound = core.describe_exchange(vhost, &open.source).filter(|_| !needs_marker).map(|it| id_of(&it));
            return Some(Self { name: open.source.clone(), is_open: true, needs_marker, unbound });
        }
        // Hash the queue's ID too: the link of a deleted queue with this name may still publish to its old bridge.
        let id = core.find_queue(vhost, local).map_or(0, |id| id.0.0);
        let first = fingerprint(&[bind.queue.as_bytes(), &id.to_be_bytes()].concat());
        let mut names = (0..=u64::MAX).map_while(|later| bridge_name(&bind.exchange, first.wrapping_add(later)));
        let name = names.find(|name| !is_closed(name) && !bindings.iter().any(|it| it.source == *name))?;
        Some(Self { name, is_open: false, needs_marker: false, unbound: None })
    }
}

/// The ID that distinguishes a bridge exchange from earlier ones with the same name.
pub fn id_of(bridge: &ExchangeDescription) -> i64 {
    decode_arguments(&bridge.spec.arguments).and_then(|it| it.get(BRIDGE_ID)?.as_int()).unwrap_or_default()
}

pub(crate) fn is_marker(binding: &Binding) -> bool {
    !binding.arguments.is_empty() && decode_arguments(&binding.arguments).is_some_and(|it| it.contains(MARKER))
}

pub(crate) fn closes(binding: &Binding) -> bool {
    matches!(&binding.destination, Destination::Exchange(name) if *name == binding.source)
}

/// Whether the bridge exchange with these bindings is draining.
pub fn drains(bindings: &[Binding]) -> bool {
    bindings.iter().any(closes) || !bindings.is_empty() && bindings.iter().all(is_marker)
}

pub fn close(bridge: ShortStr) -> Method {
    exchange::Bind { destination: bridge.clone(), source: bridge, ..Default::default() }.into()
}

/// Whether neither a proxy nor a local queue has the name that a bridge queue stands for.
fn is_abandoned(core: &Core, vhost: &ShortStr, bridge: &ShortStr) -> bool {
    bridged_name(bridge)
        .is_some_and(|it| core.queue_proxy(vhost, &it).is_none() && core.find_queue(vhost, &it).is_none())
}

/// Returns the next cleanup step for a bridge queue, or `None` if it is in use or already deleted.
pub fn tidy_queue(core: &Core, vhost: &ShortStr, bridge: &ShortStr) -> Option<Tidying> {
    let figures = core.queue_figures(core.find_queue(vhost, bridge)?)?;
    let bindings = bindings_of(core, vhost, bridge);
    if bindings.is_empty() && figures.ready + figures.unacknowledged + figures.retained == 0 {
        let delete = queue::Delete { queue: bridge.clone(), if_unused: true, if_empty: true, no_wait: false };
        return Some(if figures.consumers > 0 { Tidying::StopLink } else { Tidying::Send(vec![delete.into()]) });
    }
    let unbind = |Binding { source: exchange, routing_key, arguments, .. }| {
        let arguments = decode_arguments(&arguments).unwrap_or_default();
        Method::from(queue::Unbind { queue: bridge.clone(), exchange, routing_key, arguments })
    };
    // Stay bound to bridge exchanges: an unbind would delete one, and the messages collected at its upstream.
    let is_due = |it: &Binding| bridged_name(&it.source).is_none() && is_abandoned(core, vhost, bridge);
    let methods: Vec<_> = bindings.into_iter().filter(is_due).map(unbind).collect();
    (!methods.is_empty()).then_some(Tidying::Send(methods))
}

/// Whether a bridge exchange still has this ID and is draining. A client may have bound or replaced it since the plan.
pub fn is_drained(bridge: &ExchangeDescription, id: i64, bindings: impl Iterator<Item = Binding>) -> bool {
    id_of(bridge) == id && drains(&Vec::from_iter(bindings.filter(|it| it.source == bridge.spec.name)))
}

fn bindings_of(core: &Core, vhost: &ShortStr, queue: &ShortStr) -> Vec<Binding> {
    core.find_queue(vhost, queue).map(|id| core.bindings_to(vhost, &Destination::Queue(id))).unwrap_or_default()
}
