//! Writes the primary's address and epoch to the failover Service's EndpointSlices, one for each IP family. The epoch never
//! decreases while the Lease has it. The new primary writes the slices too, and whichever is second finds nothing to do.

use std::collections::BTreeMap;
use std::net::IpAddr;

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointConditions, EndpointSlice};
use kube::api::{Api, DeleteParams, PostParams, Preconditions};
use kube::{Client, ResourceExt};
use understudy_crds::ValidatedCluster;
use understudy_record::Epoch;

use crate::model::names::{EPOCH_ANNOTATION, Names, metadata};
use crate::model::slices::slice_names;
use crate::reconcile::build::slice_ports;
use crate::reconcile::ownership::{controller, may_adopt};

/// Conflicts are few: only the new primary and another operator write the slice.
const MAX_ATTEMPTS: u32 = 5;

/// Where the primary is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PrimaryAddress {
    pub(crate) epoch: Epoch,
    pub(crate) pod: String,
    pub(crate) uid: String,
    /// The pod's address in the Service's first IP family.
    pub(crate) ip: IpAddr,
    pub(crate) second: SecondSlice,
    pub(crate) node: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SecondSlice {
    /// The pod has one address, or the Service's families are not known.
    Ignore,
    /// The pod has two addresses, but the Service has one family.
    Remove,
    Write(IpAddr),
}

#[derive(Debug)]
pub(crate) struct PublishError {
    pub(crate) source: kube::Error,
    /// Whether the slice that could not be written lacks the primary's address. `None` if it was not read.
    pub(crate) is_unrouted: Option<bool>,
}

impl From<kube::Error> for PublishError {
    fn from(source: kube::Error) -> Self {
        Self { source, is_unrouted: None }
    }
}

/// The change that the live slice needs.
#[derive(Debug, PartialEq)]
enum Step {
    Nothing,
    Create(Box<EndpointSlice>),
    Replace(Box<EndpointSlice>),
    /// The address family cannot be changed in place.
    Remake(Box<EndpointSlice>),
}

/// Returns false if a slice has a later epoch and was left as it is.
///
/// # Errors
/// If the API server fails a request, or every attempt conflicts with another writer.
pub(crate) async fn publish(
    client: &Client,
    cluster: &ValidatedCluster,
    address: &PrimaryAddress,
    is_serving: bool,
) -> Result<bool, PublishError> {
    let api: Api<EndpointSlice> = Api::namespaced(client.clone(), &cluster.namespace);
    let writer = Writer { api, client, cluster, epoch: address.epoch, is_serving };
    let [first, second] = slice_names(&Names::of(&cluster.name));
    let is_current = writer.write(&first, &slice(cluster, &first, address, address.ip)).await?;
    match address.second {
        SecondSlice::Write(ip) => Ok(writer.write(&second, &slice(cluster, &second, address, ip)).await? && is_current),
        SecondSlice::Ignore => Ok(is_current),
        SecondSlice::Remove => {
            if let Some(live) = writer.api.get_opt(&second).await? {
                writer.delete(&second, &live).await?;
            }
            Ok(is_current)
        }
    }
}

struct Writer<'a> {
    api: Api<EndpointSlice>,
    client: &'a Client,
    cluster: &'a ValidatedCluster,
    epoch: Epoch,
    is_serving: bool,
}

impl Writer<'_> {
    async fn write(&self, name: &str, wanted: &EndpointSlice) -> Result<bool, PublishError> {
        let (api, params) = (&self.api, PostParams::default());
        let mut attempts = 0;
        loop {
            let live = api.get_opt(name).await?;
            let mut wanted = wanted.clone();
            if let Some(live) = &live {
                if epoch_of(live) > self.epoch && !self.is_latest_epoch().await? {
                    return Ok(false);
                }
                // Routing must not fail because the BrokerCluster cannot be read.
                if controller(&live.metadata).is_none() && !may_adopt(self.client, self.cluster).await.unwrap_or(false)
                {
                    wanted.metadata.owner_references.clone_from(&live.metadata.owner_references);
                }
            }
            let is_unrouted = live.as_ref().is_none_or(|live| addresses(live) != addresses(&wanted));
            let result = match next(live.as_ref(), wanted) {
                Step::Nothing => return Ok(true),
                Step::Create(slice) => api.create(&params, &slice).await,
                Step::Replace(slice) => api.replace(name, &params, &slice).await,
                Step::Remake(slice) => match self.delete(name, &live.unwrap_or_default()).await {
                    Ok(()) => api.create(&params, &slice).await,
                    Err(error) => Err(error),
                },
            };
            attempts += 1;
            match result {
                Ok(_) => return Ok(true),
                // A concurrent write: read again.
                Err(kube::Error::Api(status)) if [404, 409].contains(&status.code) && attempts < MAX_ATTEMPTS => {}
                Err(source) => return Err(PublishError { source, is_unrouted: Some(is_unrouted) }),
            }
        }
    }

    /// The Lease gets an epoch before any slice does. If the Lease still has this epoch after a slice was read with a later one,
    /// that slice was restored from a backup, and would otherwise never be written again.
    async fn is_latest_epoch(&self) -> Result<bool, kube::Error> {
        if !self.is_serving {
            return Ok(false);
        }
        let leases: Api<Lease> = Api::namespaced(self.client.clone(), &self.cluster.namespace);
        let lease = leases.get_opt(&Names::of(&self.cluster.name).lease()).await?;
        Ok(lease.and_then(|lease| u64::try_from(lease.spec?.lease_transitions?).ok()) == Some(self.epoch.0))
    }

    async fn delete(&self, name: &str, live: &EndpointSlice) -> Result<(), kube::Error> {
        let (uid, resource_version) = (live.metadata.uid.clone(), live.metadata.resource_version.clone());
        let params = DeleteParams::default().preconditions(Preconditions { uid, resource_version });
        self.api.delete(name, &params).await.map(drop)
    }
}

fn next(live: Option<&EndpointSlice>, mut wanted: EndpointSlice) -> Step {
    let Some(live) = live else { return Step::Create(Box::new(wanted)) };
    let pod_uid = |slice: &EndpointSlice| slice.endpoints.first()?.target_ref.as_ref()?.uid.clone();
    if epoch_of(live) == epoch_of(&wanted)
        && addresses(live) == addresses(&wanted)
        && pod_uid(live) == pod_uid(&wanted)
        && live.ports == wanted.ports
        && wanted.labels().iter().all(|(key, value)| live.labels().get(key) == Some(value))
        && live.endpoints.iter().all(is_ready)
        && controller(&live.metadata).is_some() == controller(&wanted.metadata).is_some()
    {
        return Step::Nothing;
    }
    if live.address_type != wanted.address_type {
        return Step::Remake(Box::new(wanted));
    }
    wanted.metadata.resource_version.clone_from(&live.metadata.resource_version);
    wanted.metadata.uid.clone_from(&live.metadata.uid);
    merge_under(&mut wanted.metadata.annotations, live.metadata.annotations.as_ref());
    merge_under(&mut wanted.metadata.labels, live.metadata.labels.as_ref());
    Step::Replace(Box::new(wanted))
}

fn epoch_of(slice: &EndpointSlice) -> Epoch {
    let text = slice.metadata.annotations.as_ref().and_then(|annotations| annotations.get(EPOCH_ANNOTATION));
    text.and_then(|text| text.parse().ok()).unwrap_or(Epoch(0))
}

fn addresses(slice: &EndpointSlice) -> Vec<&String> {
    slice.endpoints.iter().flat_map(|endpoint| &endpoint.addresses).collect()
}

/// Adds the entries of `theirs` whose keys are not in `ours`.
fn merge_under(ours: &mut Option<BTreeMap<String, String>>, theirs: Option<&BTreeMap<String, String>>) {
    let ours = ours.get_or_insert_default();
    for (key, value) in theirs.into_iter().flatten() {
        ours.entry(key.clone()).or_insert_with(|| value.clone());
    }
}

/// As Services and EndpointSlices name it.
pub(super) fn family(ip: IpAddr) -> &'static str {
    if ip.is_ipv6() { "IPv6" } else { "IPv4" }
}

fn is_ready(endpoint: &Endpoint) -> bool {
    endpoint.conditions.as_ref().and_then(|conditions| conditions.ready) != Some(false)
}

fn slice(cluster: &ValidatedCluster, name: &str, address: &PrimaryAddress, ip: IpAddr) -> EndpointSlice {
    let names = Names::of(&cluster.name);
    let mut metadata = metadata(cluster, name.to_owned());
    metadata.annotations = Some([(EPOCH_ANNOTATION.to_owned(), address.epoch.to_string())].into());
    metadata.labels.get_or_insert_default().extend(crate::reconcile::build::slice_labels(&names));
    EndpointSlice {
        metadata,
        address_type: family(ip).into(),
        ports: Some(slice_ports()),
        endpoints: vec![Endpoint {
            addresses: vec![ip.to_string()],
            // An elected primary is ready, so clients do not wait for a probe.
            conditions: Some(EndpointConditions { ready: Some(true), serving: Some(true), terminating: Some(false) }),
            node_name: address.node.clone(),
            target_ref: Some(ObjectReference {
                kind: Some("Pod".into()),
                namespace: Some(cluster.namespace.clone()),
                name: Some(address.pod.clone()),
                // Istio's ambient mode ignores an endpoint that names a pod without its UID.
                uid: Some(address.uid.clone()),
                ..ObjectReference::default()
            }),
            ..Endpoint::default()
        }],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster() -> ValidatedCluster {
        crate::reconcile::validate::example("u-1").cluster
    }

    fn at(epoch: u64, ip: &str) -> PrimaryAddress {
        let (pod, uid, node) = ("orders-1".into(), "p-1".into(), Some("n1".into()));
        PrimaryAddress { epoch: Epoch(epoch), pod, uid, ip: ip.parse().unwrap(), second: SecondSlice::Ignore, node }
    }

    fn wanted(address: &PrimaryAddress) -> EndpointSlice {
        slice(&cluster(), "orders-primary", address, address.ip)
    }

    fn live(epoch: u64, ip: &str) -> EndpointSlice {
        let mut live = wanted(&at(epoch, ip));
        live.metadata.resource_version = Some("41".into());
        live.metadata.uid = Some("e-1".into());
        live.metadata.annotations.get_or_insert_default().insert("theirs".into(), "kept".into());
        live
    }

    fn step(live: &EndpointSlice, address: &PrimaryAddress) -> Step {
        next(Some(live), wanted(address))
    }

    /// An old primary that comes back, or an operator that lags, cannot take the address back.
    #[tokio::test]
    async fn the_epoch_never_decreases_unless_the_slice_is_ahead_of_the_lease() {
        assert_eq!(step(&live(7, "10.0.0.7"), &at(7, "10.0.0.7")), Step::Nothing);
        for (in_lease, is_serving, is_written) in [(7, true, false), (6, false, false), (6, true, true)] {
            let api = understudy_testkit::FakeApi::default();
            let slice = serde_json::to_value(live(7, "10.0.0.7")).unwrap();
            api.put("/apis/discovery.k8s.io/v1/namespaces/shop/endpointslices/orders-primary", slice);
            let lease = serde_json::json!({"metadata": {}, "spec": {"leaseTransitions": in_lease}});
            api.put("/apis/coordination.k8s.io/v1/namespaces/shop/leases/orders", lease);
            let is_current = publish(&api.client(), &cluster(), &at(6, "10.0.0.6"), is_serving).await.unwrap();
            assert_eq!((is_current, api.take_writes().len()), (is_written, usize::from(is_written)));
        }
    }

    #[test]
    fn a_slice_without_the_pods_uid_gets_it() {
        let mut older = live(7, "10.0.0.7");
        older.endpoints[0].target_ref.as_mut().unwrap().uid = None;
        let Step::Replace(written) = step(&older, &at(7, "10.0.0.7")) else { panic!("no replace") };
        assert_eq!(written.endpoints[0].target_ref.as_ref().unwrap().uid.as_deref(), Some("p-1"));
    }

    #[test]
    fn a_higher_epoch_replaces_the_version_read_and_keeps_foreign_metadata() {
        let Step::Replace(written) = step(&live(7, "10.0.0.7"), &at(8, "10.0.0.8")) else { panic!("no replace") };
        assert_eq!(written.metadata.resource_version.as_deref(), Some("41"));
        let annotations = written.metadata.annotations.unwrap();
        assert_eq!((annotations["theirs"].as_str(), annotations[EPOCH_ANNOTATION].as_str()), ("kept", "8"));
        assert_eq!(written.endpoints[0].addresses, ["10.0.0.8"]);
    }

    #[test]
    fn another_address_in_the_same_epoch_is_written() {
        assert!(matches!(step(&live(7, "10.0.0.7"), &at(7, "10.0.0.9")), Step::Replace(_)));
    }

    #[test]
    fn a_slice_gets_the_label_back_that_the_admission_policy_selects() {
        let mut hidden = live(7, "10.0.0.7");
        hidden.labels_mut().remove("endpointslice.kubernetes.io/managed-by");
        assert!(matches!(step(&hidden, &at(7, "10.0.0.7")), Step::Replace(_)));
    }

    #[test]
    fn a_slice_without_the_management_ports_gets_them() {
        let mut released = live(7, "10.0.0.7");
        released.ports.get_or_insert_default().retain(|port| port.port < Some(15_000));
        let Step::Replace(written) = step(&released, &at(7, "10.0.0.7")) else { panic!("no replace") };
        let names = Vec::from_iter(written.ports.into_iter().flatten().filter_map(|port| port.name));
        assert_eq!(names, ["amqp", "amqps", "management", "management-tls"]);
    }

    #[test]
    fn an_empty_slice_is_filled_and_a_missing_slice_is_created() {
        let mut empty = live(0, "10.0.0.7");
        empty.endpoints.clear();
        assert!(matches!(step(&empty, &at(1, "10.0.0.7")), Step::Replace(_)));
        assert!(matches!(next(None, wanted(&at(1, "10.0.0.7"))), Step::Create(_)));
        assert!(matches!(step(&empty, &at(1, "fd00::7")), Step::Remake(_)));
    }

    #[test]
    fn a_garbled_epoch_counts_as_none() {
        let mut garbled = live(7, "10.0.0.7");
        garbled.metadata.annotations.get_or_insert_default().insert(EPOCH_ANNOTATION.into(), "seven".into());
        assert!(matches!(step(&garbled, &at(1, "10.0.0.1")), Step::Replace(_)));
    }
}
