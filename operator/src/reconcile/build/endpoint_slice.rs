//! The failover Service's initial EndpointSlice, which has no address. It is created once and never applied again,
//! because the primary and the supervisor write the address into it (see `supervisor::routing`).

use std::collections::BTreeMap;

use k8s_openapi::api::discovery::v1::{EndpointPort, EndpointSlice};
use understudy_crds::ValidatedCluster;

use super::service::{CLIENT_PORTS, MANAGEMENT_PORTS, app_protocol};
use crate::model::names::{EPOCH_ANNOTATION, Names, metadata};

pub(super) fn empty(cluster: &ValidatedCluster) -> EndpointSlice {
    let names = Names::of(&cluster.name);
    let mut metadata = metadata(cluster, names.primary_slice());
    metadata.annotations = Some(BTreeMap::from([(EPOCH_ANNOTATION.to_owned(), "0".to_owned())]));
    metadata.labels.get_or_insert_default().extend(slice_labels(&names));
    EndpointSlice { metadata, address_type: "IPv4".into(), endpoints: Vec::new(), ports: Some(slice_ports()) }
}

/// All possible ports, named as in the Service. Only those that the Service has take effect.
pub(crate) fn slice_ports() -> Vec<EndpointPort> {
    let port = |(name, number): (&str, i32)| EndpointPort {
        name: Some(name.into()),
        port: Some(number),
        protocol: Some("TCP".into()),
        app_protocol: app_protocol(name),
    };
    CLIENT_PORTS.into_iter().chain(MANAGEMENT_PORTS).map(port).collect()
}

/// Labels that link the slice to its Service and keep the built-in Kubernetes controllers from changing it.
pub(crate) fn slice_labels(names: &Names) -> [(String, String); 2] {
    [
        ("kubernetes.io/service-name".to_owned(), names.failover_service()),
        ("endpointslice.kubernetes.io/managed-by".to_owned(), "understudy.dev".to_owned()),
    ]
}
