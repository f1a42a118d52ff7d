//! Derives the links that should run from the runtime parameters, policies, queues, exchanges and bindings.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use regex::{Regex, RegexBuilder};
use serde_json::{Map, Value, json};
use understudy_core::{
    AdminCommand, Core, ExchangeDescription, PatternKind, QueueDescription, SHOVEL_RUN, bridged_name, decode_arguments,
};
use understudy_definitions::links::{SHOVEL, Shovel, UPSTREAM, UPSTREAM_SET, Upstream, UpstreamSet, Uri};
use understudy_link::{Binding, Kind, LinkId, LinkKind, LinkSpec, Tap};
use understudy_protocol::{FieldTable, FieldValue};
use understudy_record::{Destination, Index, LogId, ParameterSpec, ShortStr, VhostRole};

use crate::own_queue::{self, OwnQueue};
use crate::plan::{PAUSED, Plan, Setup, Wanted, incoming, outgoing};
use crate::shovel_run::{self, ShovelRun};
use crate::{Inspect, bridges, fingerprint, value_of};

/// The number of queues or exchanges that one inspection describes.
const OBJECTS_PER_SLICE: usize = 256;

/// Longer queue names are cut here and get a hash. This leaves room for that and for the suffix of a link's exchange.
const MAX_QUEUE_NAME_BYTES: usize = 232;

const SPREAD: &str = "its vhost is spread over several sets, where no shovel or federation runs; define it in a vhost that is not spread";

const OWN_STREAM: &str = "the queue that collects an exchange's messages cannot be a stream; remove x-queue-type from src-queue-args, or bind a stream and use src-queue";

const NO_TARGET: &str = "its proxy queue has no upstream; restore the policy and the upstream, declare a local queue of the proxy's name, or delete the bridge";

/// The destination of a bridge queue's messages.
enum Outlet {
    Upstream(String),
    /// A local queue has replaced the proxy.
    Local,
    /// Neither a proxy nor a local queue has the name any more.
    None,
}

/// Upstream names, each with the fields that override the upstream's own.
type Members = Vec<(String, Map<String, Value>)>;

/// Tries the `regex` crate's syntax before PCRE, so that a stored pattern keeps its meaning.
fn upstream_pattern(text: &str) -> Option<Regex> {
    let build = |text: &str| RegexBuilder::new(text).size_limit(1 << 20).build().ok();
    build(text).or_else(|| build(&PatternKind::Name.to_stored(text)))
}

/// Plans one virtual host.
struct Planner<'a, I> {
    state: &'a I,
    log: LogId,
    vhost: &'a ShortStr,
    parameters: Vec<&'a ParameterSpec>,
    is_spread: bool,
    /// A cache, because thousands of queues can have the same pattern.
    upstreams_by_pattern: RefCell<BTreeMap<String, Members>>,
    previous: &'a Plan,
    plan: &'a mut Plan,
}

/// Plans all links. `log` is this cluster's log ID. Returns `None` if this replica is not the primary.
pub async fn plan(state: &impl Inspect, log: LogId, previous: &Plan) -> Option<Plan> {
    // Read the records first. A bridge's record is written after its exchange, so the exchange is then seen too.
    let records = state.inspect(|core| core.internal_parameters(&ShortStr::from_static(own_queue::COMPONENT))).await?;
    // A virtual host that is arriving may not have brought its shovels' runs yet.
    let read =
        |core: &Core| (core.internal_parameters(&ShortStr::from_static(SHOVEL_RUN)), core.last_index(), unserved(core));
    let (runs, last, unserved_before) = state.inspect(read).await?;
    let (parameters, of_bridges) = state.inspect(|core| (core.parameters(), core.vhosts_of_bridges())).await?;
    let mut plan = Plan { unserved: unserved_before, ..Plan::default() };
    let of_bridges = BTreeSet::from_iter(of_bridges);
    let mut by_vhost: BTreeMap<_, _> = of_bridges.iter().map(|vhost| (vhost, Vec::new())).collect();
    let of_links = parameters.iter().filter(|(_, parameter)| !parameter.is_quota());
    of_links.for_each(|(vhost, parameter)| by_vhost.entry(vhost).or_default().push(parameter));
    for (vhost, parameters) in by_vhost {
        let name = vhost.clone();
        let read = move |core: &Core| {
            runs_links(core, &name)
                .then(|| (core.is_spread(&name), core.has_federation(&name) || core.has_proxies(&name)))
        };
        let Some((is_spread, has_federation)) = state.inspect(read).await?.filter(|_| !plan.unserved.contains(vhost))
        else {
            continue;
        };
        let upstreams_by_pattern = RefCell::default();
        let mut planner =
            Planner { state, log, vhost, parameters, is_spread, upstreams_by_pattern, previous, plan: &mut plan };
        planner.add_shovels(last);
        if has_federation || of_bridges.contains(vhost) {
            planner.add_federation().await?;
        }
    }
    // Read this again: a virtual host that moved away meanwhile looks as if its objects had been deleted.
    plan.unserved.extend(state.inspect(unserved).await?);
    plan.add_records(records, log);
    shovel_run::add_stored(&mut plan, runs);
    // A bridge's upstream queue has the bridge's bindings, which the link must know in order to remove them.
    for (id, link) in plan.leftovers.values_mut().filter(|(id, _)| id.kind == LinkKind::Bridge) {
        let (vhost, name) = (id.vhost.clone(), id.name.clone());
        let bindings = state.inspect(move |core| core.bindings(&vhost)).await?;
        link.bindings =
            bindings.filter(|it| it.source == name && !bridges::closes(it)).map(|it| for_link(&it)).collect();
    }
    Some(plan)
}

/// Whether this set runs the virtual host's links (rule 11). They keep retrying during a move's pause, because the
/// pause can end without a record, and then nothing would trigger a new plan.
pub fn runs_links(core: &Core, vhost: &ShortStr) -> bool {
    core.serves(vhost) || core.placement(vhost).is_some_and(|it| matches!(it.role, VhostRole::Sending { .. }))
}

fn unserved(core: &Core) -> BTreeSet<ShortStr> {
    core.vhost_names().into_iter().filter(|vhost| !runs_links(core, vhost) && !is_deleting(core, vhost)).collect()
}

pub fn is_deleting(core: &Core, vhost: &ShortStr) -> bool {
    core.placement(vhost).is_some_and(|it| it.role == VhostRole::Deleting)
}

/// The name of a bridge exchange's queue at the upstream. A recreated bridge gets a new name, because its predecessor's
/// link may still be about to delete the old queue.
pub fn bridge_queue(upstream: &ParameterSpec, bridge: &ExchangeDescription) -> ShortStr {
    let (id, proxy) = (bridges::id_of(bridge), bridged_name(&bridge.spec.name).unwrap_or_default());
    own_queue_name("proxy", upstream, &bridge.vhost, &format!("{id:016x}:{proxy}"))
}

/// The command that records [`bridge_queue`]. `None` if the upstream is configured to keep its queues.
pub fn record_bridge_queue(upstream: &ParameterSpec, bridge: &ExchangeDescription) -> Option<AdminCommand> {
    let (id, setup) = bridge_link(upstream, bridge)?;
    Some(OwnQueue::of(&id, &setup, value_of(upstream))?.store(upstream.owner))
}

/// The link that fills a bridge exchange.
fn bridge_link(parameter: &ParameterSpec, bridge: &ExchangeDescription) -> Option<(LinkId, Setup)> {
    let (name, remote) = (bridge.spec.name.clone(), bridged_name(&bridge.spec.name)?);
    let (upstream, _) = Upstream::parse(&value_of(parameter)).ok()?;
    let tap = Tap { exchange: remote.clone(), exchange_type: None, uses_own_exchange: false };
    let spec = upstream.exchange_link(tap, bridge_queue(parameter, bridge), name.clone());
    let id = LinkId {
        vhost: bridge.vhost.clone(),
        kind: LinkKind::Bridge,
        name,
        upstream: Some((parameter.name.clone(), remote)),
    };
    Some((id, Setup { bridge: Some(bridges::id_of(bridge)), ..incoming(upstream, spec) }))
}

/// The name of a link's queue at its source. It survives a failover, and differs between clusters with the same name.
fn own_queue_name(kind: &str, parameter: &ParameterSpec, vhost: &ShortStr, object: &str) -> ShortStr {
    let mut name = format!("{kind}: {:012x}:{vhost}:{}:{object}", parameter.origin.0 >> 80, parameter.name);
    if name.len() > MAX_QUEUE_NAME_BYTES {
        let hash = fingerprint(name.as_bytes());
        name = format!("{}{hash:016x}", &name[..name.floor_char_boundary(MAX_QUEUE_NAME_BYTES)]);
    }
    ShortStr::try_from(name.trim_end_matches(':')).unwrap_or_default()
}

impl<'a, I: Inspect> Planner<'a, I> {
    /// `last` is the end of the log.
    fn add_shovels(&mut self, last: Index) {
        for parameter in self.of(SHOVEL) {
            let queue = own_queue_name("shovel", parameter, self.vhost, "");
            let Ok((shovel, warnings)) = Shovel::parse(&value_of(parameter), &parameter.name.to_text(), queue.clone())
            else {
                continue;
            };
            let uris = [shovel.source, shovel.destination];
            let spec = shovel.link.map_err(|_| warnings.join("; ")).and_then(|spec| with_stored_offset(spec, queue));
            let has_run =
                |it: &LinkSpec| it.source.tap.is_none() || matches!(it.kind, Kind::Shovel { limit: Some(_), .. });
            let run = spec.as_ref().is_ok_and(has_run).then(|| ShovelRun::new(self.vhost, parameter, last));
            let setup = Setup { uris, spec, cleans_up: true, bridge: None, run: 0 };
            let id = self.id(LinkKind::Shovel, &parameter.name, None);
            self.add(id.clone(), parameter, setup, shovel.binding.into_iter().collect(), false);
            self.plan.links.entry(id).and_modify(|link| link.run = run);
        }
    }

    async fn add_federation(&mut self) -> Option<()> {
        let vhost = self.vhost.clone();
        let read =
            move |core: &Core| (core.exchange_names(Some(&vhost)), core.queue_ids(Some(&vhost)), core.bindings(&vhost));
        let (exchanges, queues, bindings) = self.state.inspect(read).await?;
        let mut by_source = BTreeMap::<_, Vec<_>>::new();
        let mut bound_queues = BTreeSet::new();
        for binding in bindings {
            if let Destination::Queue(queue) = binding.destination {
                bound_queues.insert(queue);
            }
            by_source.entry(binding.source.clone()).or_default().push(binding);
        }
        for slice in exchanges.chunks(OBJECTS_PER_SLICE).map(<[_]>::to_vec) {
            let describe = |core: &Core, (vhost, name): (ShortStr, ShortStr)| {
                let proxy = bridged_name(&name).and_then(|it| Some(core.exchange_proxy(&vhost, &it)?.to_owned()));
                Some((core.describe_exchange(&vhost, &name)?, proxy))
            };
            let read = move |core: &Core| slice.into_iter().filter_map(|it| describe(core, it)).collect::<Vec<_>>();
            for (exchange, proxy) in self.state.inspect(read).await? {
                self.add_exchange(&exchange, proxy, &by_source.remove(&exchange.spec.name).unwrap_or_default());
            }
        }
        for slice in queues.chunks(OBJECTS_PER_SLICE).map(<[_]>::to_vec) {
            let describe = |core: &Core, id| {
                let queue = core.describe_queue(id)?;
                let proxy = bridged_name(&queue.spec.name).map(|it| (Outlet::of(core, &queue.figures.vhost, &it), it));
                Some((queue, proxy))
            };
            let read = move |core: &Core| slice.into_iter().filter_map(|id| describe(core, id)).collect::<Vec<_>>();
            for (queue, proxy) in self.state.inspect(read).await? {
                match proxy {
                    Some((outlet, proxy)) => {
                        self.add_bridge_queue(&queue, bound_queues.contains(&queue.figures.id), &outlet, proxy);
                    }
                    None => self.add_queue(&queue),
                }
            }
        }
        Some(())
    }

    /// `proxy` is the name of the proxy's upstream, if the exchange is a bridge.
    fn add_exchange(
        &mut self,
        exchange: &ExchangeDescription,
        proxy: Option<String>,
        bindings: &[understudy_record::Binding],
    ) {
        let name = &exchange.spec.name;
        if proxy.is_some() && bindings.is_empty() {
            self.plan.unbound_bridges.insert(bridges::id_of(exchange), (self.vhost.clone(), name.clone()));
        } else if let Some(parameter) = proxy.and_then(|upstream| self.named(UPSTREAM, &upstream))
            && let Some((id, setup)) = bridge_link(parameter, exchange)
        {
            let drains = bridges::drains(bindings);
            // A draining link needs the bindings to remove them.
            let selected = bindings.iter().filter(|it| !bridges::closes(it) && (drains || !bridges::is_marker(it)));
            self.add(id, parameter, setup, selected.map(for_link).collect(), drains);
        }
        // Internal exchanges accept no publishes. They include the exchanges that other clusters' links declare.
        if exchange.spec.internal || bridged_name(name).is_some() || name.as_bytes() == b"amq.failover" {
            return;
        }
        for (parameter, upstream) in self.upstreams(&exchange.policies.definition) {
            let parameter = &parameter;
            let remote = upstream.exchange_for(name).clone();
            let id = self.id(LinkKind::Exchange, name, Some((parameter, &remote)));
            let queue = own_queue_name("federation", parameter, self.vhost, &format!("{remote} -> {name}"));
            // The `x-` types need arguments or a plugin, so the link does not declare them at the upstream.
            let kind = Some(exchange.spec.kind.name()).filter(|kind| !kind.starts_with("x-"));
            let tap = Tap { exchange: remote, exchange_type: kind.map(ShortStr::from_static), uses_own_exchange: true };
            let spec = upstream.exchange_link(tap, queue, name.clone());
            self.add(id, parameter, incoming(upstream, spec), bindings.iter().map(for_link).collect(), false);
        }
    }

    fn add_bridge_queue(&mut self, queue: &QueueDescription, is_bound: bool, outlet: &Outlet, proxy: ShortStr) {
        let name = &queue.spec.name;
        if !is_bound || matches!(outlet, Outlet::None) {
            self.plan.unused_bridges.push((self.vhost.clone(), name.clone()));
        }
        if !is_bound && queue.figures.bytes == 0 {
            return;
        }
        let own_id = self.id(LinkKind::Bridge, name, None);
        let found = match outlet {
            Outlet::Upstream(upstream) => {
                if let Some((parameter, upstream)) = self.upstream(upstream, Map::new()) {
                    let id = self.id(LinkKind::Bridge, name, Some((&parameter, &proxy)));
                    return self.add(id, &parameter, outgoing(upstream, name.clone(), proxy), Vec::new(), false);
                }
                None
            }
            Outlet::Local => {
                let here = Upstream::parse(&json!({"uri": "amqp://", "trust-user-id": true})).ok();
                here.map(|(here, _)| (own_id.clone(), outgoing(here, name.clone(), proxy)))
            }
            // Only the previous plan still knows the upstream.
            Outlet::None => {
                let next = self.previous.links.range(&own_id..).next();
                let same = next.filter(|(id, _)| LinkId { upstream: None, ..LinkId::clone(id) } == own_id);
                same.filter(|(_, it)| it.setup.bridge.is_none() && it.setup.spec.is_ok())
                    .map(|(id, it)| (id.clone(), it.setup.clone()))
            }
        };
        let uris = [vec![Uri::local()], Vec::new()];
        let (id, setup) = found
            .unwrap_or((own_id, Setup { uris, spec: Err(NO_TARGET.into()), cleans_up: false, bridge: None, run: 0 }));
        self.plan.links.insert(id, Wanted { setup, bindings: Vec::new(), drains: false, record: None, run: None });
    }

    fn add_queue(&mut self, queue: &QueueDescription) {
        let name = &queue.spec.name;
        // Do not federate the queue of another cluster's link, which would spread its name to a third cluster.
        let is_of_link =
            ["amq.", "federation: ", "proxy: ", "shovel: "].iter().any(|it| name.as_bytes().starts_with(it.as_bytes()));
        let arguments: FieldTable = decode_arguments(&queue.spec.arguments).unwrap_or_default();
        // A stream's readers take no messages, so they create no demand.
        if queue.spec.exclusive || is_of_link || is_stream(&arguments) {
            return;
        }
        for (parameter, upstream) in self.upstreams(&queue.policies.definition) {
            let spec: LinkSpec = upstream.queue_link(name.clone(), arguments.clone());
            let id = self.id(LinkKind::Queue, name, Some((&parameter, &spec.source.queue.name)));
            self.add(id, &parameter, incoming(upstream, spec), Vec::new(), false);
        }
    }

    /// The upstreams that a policy selects.
    fn upstreams(&self, policy: &FieldTable) -> Vec<(ParameterSpec, Upstream)> {
        let key = |key| policy.get(key).and_then(FieldValue::as_str);
        let matching = |is_match: &dyn Fn(&str) -> bool| {
            let names = self.of(UPSTREAM).into_iter().map(|it| it.name.to_text().into_owned());
            names.filter(|name| is_match(name)).map(|name| (name, Map::new())).collect()
        };
        let members =
            match (key("federation-upstream"), key("federation-upstream-set"), key("federation-upstream-pattern")) {
                (Some(name), ..) => vec![(name.to_owned(), Map::new())],
                (_, Some("all"), _) => matching(&|_| true),
                (_, Some(set), _) => {
                    let set = self.named(UPSTREAM_SET, set).and_then(|set| UpstreamSet::parse(&value_of(set)).ok());
                    set.map(|set| set.0).unwrap_or_default()
                }
                (.., Some(pattern)) => {
                    let mut known = self.upstreams_by_pattern.borrow_mut();
                    let select =
                        || upstream_pattern(pattern).map(|it| matching(&|name| it.is_match(name))).unwrap_or_default();
                    known.entry(pattern.to_owned()).or_insert_with(select).clone()
                }
                _ => Vec::new(),
            };
        members.into_iter().filter_map(|(name, fields)| self.upstream(&name, fields)).collect()
    }

    /// Finds an upstream by name, and applies the `replaced` fields to both it and the returned parameter.
    fn upstream(&self, name: &str, replaced: Map<String, Value>) -> Option<(ParameterSpec, Upstream)> {
        let parameter = self.named(UPSTREAM, name)?;
        let mut value = value_of(parameter);
        value.as_object_mut()?.extend(replaced);
        Some((ParameterSpec { value: value.to_string(), ..parameter.clone() }, Upstream::parse(&value).ok()?.0))
    }

    fn of(&self, component: &str) -> Vec<&'a ParameterSpec> {
        self.parameters.iter().copied().filter(|it| it.component.as_bytes() == component.as_bytes()).collect()
    }

    fn named(&self, component: &str, name: &str) -> Option<&'a ParameterSpec> {
        self.of(component).into_iter().find(|it| it.name.as_bytes() == name.as_bytes())
    }

    fn id(&self, kind: LinkKind, name: &ShortStr, upstream: Option<(&ParameterSpec, &ShortStr)>) -> LinkId {
        let upstream = upstream.map(|(parameter, remote)| (parameter.name.clone(), remote.clone()));
        LinkId { vhost: self.vhost.clone(), kind, name: name.clone(), upstream }
    }

    fn add(&mut self, id: LinkId, parameter: &ParameterSpec, mut setup: Setup, bindings: Vec<Binding>, drains: bool) {
        if self.is_spread {
            setup.spec = Err(SPREAD.into());
        } else if parameter.owner != self.log {
            setup.spec = Err(PAUSED.into());
        }
        let record = OwnQueue::of(&id, &setup, value_of(parameter));
        self.plan.links.insert(id, Wanted { setup, bindings, drains, record, run: None });
    }
}

/// A link's own queue is removed once it is empty, which a stream never becomes.
fn with_stored_offset(mut spec: LinkSpec, name: ShortStr) -> Result<LinkSpec, String> {
    if spec.source.tap.is_some() && spec.source.queue.arguments.as_ref().is_some_and(is_stream) {
        return Err(OWN_STREAM.into());
    }
    spec.source.store_offset_as(name);
    Ok(spec)
}

fn is_stream(arguments: &FieldTable) -> bool {
    arguments.get("x-queue-type").and_then(FieldValue::as_str) == Some("stream")
}

fn for_link(binding: &understudy_record::Binding) -> Binding {
    let mut arguments = decode_arguments(&binding.arguments).unwrap_or_default();
    arguments.remove(bridges::MARKER);
    Binding { routing_key: binding.routing_key.clone(), arguments }
}

impl Outlet {
    fn of(core: &Core, vhost: &ShortStr, proxy: &ShortStr) -> Self {
        match core.queue_proxy(vhost, proxy) {
            Some(upstream) => Self::Upstream(upstream.to_owned()),
            None if core.find_queue(vhost, proxy).is_some() => Self::Local,
            None => Self::None,
        }
    }
}
