//! Exports the definitions of the whole group. The topology comes from its owners; every set has the rest.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use tonic::Status;
use understudy_core::{Core, Definitions, QueueLifetime};
use understudy_group::{GroupState, Hints, SetState, Target};
use understudy_proto as wire;
use understudy_proto::catalog_client::CatalogClient;
use understudy_record::QueueSpec;

use super::wire::{joined, retain_topology};
use super::{Group, held};
use crate::admin::{definitions_to_wire, topology_messages};

/// The sets are read at different moments, so one attempt can miss a virtual host that is moving.
const ATTEMPTS: usize = 3;

impl Group {
    /// Returns the definitions in messages of bounded size. Fails rather than omit a virtual host's topology.
    pub(crate) async fn read_definitions(&self, topology: bool) -> Result<Vec<wire::Definitions>, Status> {
        let state = if topology { self.state().await? } else { None };
        let Some(state) = state else {
            return Ok(definitions_to_wire(self.node.definitions(topology).await?.with_written_patterns()));
        };
        let mut outcome = self.merge(&state).await;
        for _ in 1..ATTEMPTS {
            if outcome.as_ref().is_err_and(|status| status.code() == tonic::Code::Aborted) {
                outcome = self.merge(&state).await;
            }
        }
        outcome.map_err(|status| Status::unavailable(status.message()))
    }

    /// The topology of the virtual hosts that this set owns, and in the first set also of the spread ones. The
    /// fragments of exclusive queues are omitted.
    pub(super) async fn own_topology(&self, is_first: bool) -> Result<wire::SetTopology, Status> {
        let (vhosts, mut all) = self.node.inspect(|core| (held(core), core.definitions(true))).await?;
        let claims = vhosts.into_iter().filter_map(|held| Some((held.claim("")?, held.name)));
        let claims = claims.filter(|(hint, _)| is_first || hint.target != Target::Spread);
        let vhosts: Vec<_> =
            claims.map(|(hint, vhost)| wire::VhostClaim { vhost, generation: hint.generation }).collect();
        retain_topology(&mut all, &vhosts.iter().map(|claim| claim.vhost.as_bytes()).collect());
        let Definitions { exchanges, mut queues, mut bindings, .. } = all;
        let is_exclusive =
            |spec: &QueueSpec| QueueLifetime::of(false, &spec.arguments).is_some_and(|it| it.is_exclusive);
        let exclusive: BTreeSet<_> =
            queues.extract_if(.., |(_, spec)| is_exclusive(spec)).map(|(vhost, spec)| (vhost, spec.name)).collect();
        let queues = queues.into_iter().map(|(vhost, spec)| (vhost, QueueLifetime::as_declared(spec))).collect();
        bindings.retain(|it| !(it.to_queue && exclusive.contains(&(it.vhost.clone(), it.destination.clone()))));
        let topology = Some(joined(Definitions { exchanges, queues, bindings, ..Definitions::default() }));
        Ok(wire::SetTopology { vhosts, topology })
    }

    /// Makes one attempt. `ABORTED` means that all sets answered, so another attempt may succeed.
    async fn merge(&self, state: &GroupState) -> Result<Vec<wire::Definitions>, Status> {
        let (vhosts, rest) = self.node.inspect(|core: &Core| (held(core), core.definitions(false))).await?;
        let asked = state.sets().filter(|(set, it)| *it != SetState::Drained || *set == state.spec().first_set());
        let (mut parts, mut causes) = (Vec::new(), String::new());
        for outcome in join_all(asked.map(|(set, _)| self.topology_of(state, set)).collect::<Vec<_>>()).await {
            match outcome {
                Ok(part) => parts.push(part),
                Err(status) => causes.extend(["; ", status.message()]),
            }
        }
        // For each virtual host: the highest generation, which identifies the owner (rule 11), and its part.
        let mut owners = BTreeMap::new();
        for (at, part) in parts.iter().enumerate() {
            for wire::VhostClaim { vhost, generation } in &part.vhosts {
                let owner = owners.entry(vhost.clone()).or_insert((*generation, at));
                *owner = (*generation, at).max(*owner);
            }
        }
        let hints = Hints::of(state.own_set(), &vhosts);
        let mut placed = hints.iter().filter(|(_, hint)| hint.target != Target::Deleting);
        if let Some((vhost, _)) =
            placed.find(|(vhost, hint)| owners.get(*vhost).is_none_or(|it| it.0 < hint.generation))
        {
            let text =
                format!("cannot export the topology of vhost '{vhost}', because its owner did not supply it{causes}");
            return Err(if causes.is_empty() { Status::aborted(text) } else { Status::unavailable(text) });
        }
        let mut whole = wire::Definitions::default();
        for (at, mut part) in parts.into_iter().map(|part| part.topology.unwrap_or_default()).enumerate() {
            let counts = |vhost: &str| hints.get(vhost).is_some() && owners.get(vhost).is_some_and(|it| it.1 == at);
            part.exchanges.retain(|exchange| counts(&exchange.vhost));
            part.queues.retain(|queue| counts(&queue.vhost));
            part.bindings.retain(|binding| counts(&binding.vhost));
            whole.append(part);
        }
        Ok(definitions_to_wire(rest.with_written_patterns()).into_iter().chain(topology_messages(whole)).collect())
    }

    async fn topology_of(&self, state: &GroupState, set: &str) -> Result<wire::SetTopology, Status> {
        if set == state.own_set() {
            return self.own_topology(state.is_first()).await;
        }
        let call = |mut client: CatalogClient<_>, to: Option<_>| async move {
            client.read_topology(to.unwrap_or_else(wire::SetAddress::default)).await
        };
        self.call_catalog(set, call).await
    }
}
