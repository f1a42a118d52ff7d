//! Checks `spec.replicaOf` and `spec.standbyAccess`.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use k8s_openapi::api::networking::v1::NetworkPolicyPeer;

use super::{InvalidCluster, clients, labels, sources};
use crate::spec::{ReplicaOf, ServiceType, StandbyAccess};

/// The broker's limit for `--replica-queues` and `--replica-vhosts`.
const MAX_PATTERN_BYTES: usize = 1024;

#[derive(Clone, Debug, PartialEq)]
pub struct StandbyAccessSettings {
    pub service_type: ServiceType,
    pub service_annotations: BTreeMap<String, String>,
    pub node_port: Option<i32>,
    /// `None` admits every source, and an empty list admits none.
    pub sources: Option<Vec<NetworkPolicyPeer>>,
}

pub(super) fn parse_access(given: &StandbyAccess) -> Result<StandbyAccessSettings, InvalidCluster> {
    Ok(StandbyAccessSettings {
        service_type: given.service_type,
        service_annotations: given.service_annotations.clone(),
        node_port: given.node_port,
        sources: sources::peers("spec.standbyAccess.standbysFrom", given.standbys_from.as_deref())?,
    })
}

pub(super) fn parse_replica_of(given: &ReplicaOf) -> Result<ReplicaOf, InvalidCluster> {
    const FIELD: &str = "spec.replicaOf.addresses";
    if given.addresses.is_empty() {
        return Err(InvalidCluster::Field {
            field: FIELD,
            remedy: "list at least one HOST:PORT address of the source",
        });
    }
    if let Some(address) = given.addresses.iter().find(|address| !is_address(address)) {
        return Err(InvalidCluster::value(FIELD, address, "use HOST:PORT, such as orders-replication.shop.svc:7673"));
    }
    labels::check_object_name("spec.replicaOf.tlsSecretName", &given.tls_secret_name)?;
    for (field, pattern) in [("spec.replicaOf.queues", &given.queues), ("spec.replicaOf.vhosts", &given.vhosts)] {
        if pattern.as_deref().is_some_and(|pattern| !is_storable(pattern)) {
            let remedy = "use a regular expression of 1 to 1024 bytes without control characters";
            return Err(InvalidCluster::Field { field, remedy });
        }
    }
    Ok(given.clone())
}

/// The syntax is left to the broker, which defines it.
fn is_storable(pattern: &str) -> bool {
    (1..=MAX_PATTERN_BYTES).contains(&pattern.len()) && !pattern.contains(char::is_control)
}

fn is_address(text: &str) -> bool {
    let Some((host, port)) = text.rsplit_once(':') else { return false };
    let is_name = clients::is_host_name(host.strip_suffix('.').unwrap_or(host)) && !host.contains('*');
    port.parse::<u16>().is_ok_and(|port| port > 0) && (is_name || text.parse::<SocketAddr>().is_ok())
}
