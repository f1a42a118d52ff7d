//! Publishes this replica's role in Kubernetes: as a pod label and, on the primary, in the failover Service's
//! EndpointSlices, which the operator also updates. Safety depends on neither, only on the Lease.

mod role_label;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointConditions, EndpointSlice};
use kube::api::{Api, PostParams};
use kube::{Client, Error};
use tokio::sync::watch;
use understudy_lease::api_error_text;
use understudy_record::Epoch;

use understudy_node::{NodeStatus, RoleStatus, Shared};

use self::role_label::RoleLabel;

const EPOCH_ANNOTATION: &str = "understudy.dev/epoch";
const PRIMARY: &str = "primary";

/// Set by the operator.
const POD_IPS_VARIABLE: &str = "UNDERSTUDY_POD_IPS";
const POD_UID_VARIABLE: &str = "UNDERSTUDY_POD_UID";

/// Appended to the cluster's name. The second slice exists only for a dual-stack Service.
const SLICE_SUFFIXES: [&str; 2] = ["primary", "primary-2"];
/// The operator writes the slices at the same moment, so a conflict is normal.
const MAX_CONFLICTS: u32 = 3;

/// The pause after a failed write. The role may change meanwhile, so the retry reads it again.
const RETRY: Duration = Duration::from_millis(250);

/// A write that takes longer is retried.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) struct Announcer {
    pub(crate) client: Client,
    pub(crate) namespace: String,
    pub(crate) cluster: String,
    pub(crate) pod: String,
    pub(crate) pod_ip: Option<String>,
    pub(crate) node: Option<String>,
    /// The Services of the group port and the standby port select the primary by its role label.
    pub(crate) label_is_selector: bool,
    pub(crate) shared: Arc<Shared>,
}

fn role_name(status: &NodeStatus) -> &'static str {
    match &status.role {
        RoleStatus::Primary { .. } => PRIMARY,
        RoleStatus::Backup { catch_up: Some(_), .. } => "catching-up",
        RoleStatus::Backup { primary: Some(_), .. } => "backup",
        RoleStatus::Backup { .. }
        | RoleStatus::Recovering
        | RoleStatus::Outdated
        | RoleStatus::Fenced
        | RoleStatus::Ended => "idle",
    }
}

impl Announcer {
    /// The label and the slices have separate tasks, so that a slow update of the pod does not delay clients.
    pub(crate) async fn run(self) {
        let mut statuses = self.shared.status.subscribe();
        let (roles, epochs) = (watch::Sender::new(role_name(&statuses.borrow())), watch::Sender::new(None));
        let pods = Api::namespaced(self.client.clone(), &self.namespace);
        tokio::spawn(RoleLabel::new(pods, self.pod.clone(), self.label_is_selector).follow(roles.subscribe()));
        tokio::spawn(self.slices().follow(epochs.subscribe()));
        let mut known = None;
        while let Ok(status) = statuses.wait_for(|status| known != Some((role_name(status), status.epoch))).await {
            let role = role_name(&status);
            known = Some((role, status.epoch));
            epochs.send_replace((role == PRIMARY).then_some(status.epoch));
            roles.send_replace(role);
        }
    }

    fn slices(&self) -> Slices {
        let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
        let ips = variable(POD_IPS_VARIABLE).or_else(|| self.pod_ip.clone()).unwrap_or_default();
        Slices {
            api: Api::namespaced(self.client.clone(), &self.namespace),
            cluster: self.cluster.clone(),
            ips: ips.split(',').filter_map(|ip| ip.parse().ok()).collect(),
            node: self.node.clone(),
            pod: ObjectReference {
                kind: Some("Pod".into()),
                namespace: Some(self.namespace.clone()),
                name: Some(self.pod.clone()),
                // Istio's ambient mode ignores an endpoint that names a pod without its UID.
                uid: variable(POD_UID_VARIABLE),
                ..ObjectReference::default()
            },
        }
    }
}

/// The failover Service's EndpointSlices, one for each IP family. The operator creates them.
struct Slices {
    api: Api<EndpointSlice>,
    cluster: String,
    ips: Vec<IpAddr>,
    node: Option<String>,
    pod: ObjectReference,
}

impl Slices {
    /// Publishes each epoch in which this replica is the primary, until the sender is dropped.
    async fn follow(self, mut epochs: watch::Receiver<Option<Epoch>>) {
        let mut published = None;
        while let Ok(Some(epoch)) = epochs.wait_for(|it| it.is_some() && *it != published).await.map(|it| *it) {
            match bounded(self.publish(epoch)).await {
                Ok(()) => published = Some(epoch),
                Err(error) => {
                    tracing::warn!("cannot update the failover Service's EndpointSlice: {error}");
                    tokio::time::sleep(RETRY).await;
                }
            }
        }
    }

    async fn publish(&self, epoch: Epoch) -> Result<(), Error> {
        for suffix in SLICE_SUFFIXES.iter().take(self.ips.len()) {
            let (name, mut conflicts) = (format!("{}-{suffix}", self.cluster), 0);
            while let Err(error) = self.update(&name, epoch).await {
                conflicts += 1;
                if !matches!(&error, Error::Api(status) if status.code == 409) || conflicts > MAX_CONFLICTS {
                    return Err(error);
                }
            }
        }
        Ok(())
    }

    /// One conditional update, which never lowers the epoch.
    async fn update(&self, name: &str, epoch: Epoch) -> Result<(), Error> {
        let Some(mut slice) = self.api.get_opt(name).await? else { return Ok(()) };
        let is_ipv6 = slice.address_type == "IPv6";
        let Some(ip) = self.ips.iter().find(|ip| ip.is_ipv6() == is_ipv6).map(IpAddr::to_string) else { return Ok(()) };
        let annotations = slice.metadata.annotations.get_or_insert_default();
        let known = annotations.get(EPOCH_ANNOTATION).and_then(|text| text.parse().ok()).unwrap_or(Epoch(0));
        let is_current = slice.endpoints.iter().any(|endpoint| endpoint.addresses.contains(&ip));
        if known > epoch || (known == epoch && is_current) {
            return Ok(());
        }
        annotations.insert(EPOCH_ANNOTATION.into(), epoch.to_string());
        slice.endpoints = vec![Endpoint {
            addresses: vec![ip],
            conditions: Some(EndpointConditions { ready: Some(true), serving: Some(true), terminating: Some(false) }),
            // Needed for `externalTrafficPolicy: Local`.
            node_name: self.node.clone(),
            target_ref: Some(self.pod.clone()),
            ..Endpoint::default()
        }];
        self.api.replace(name, &PostParams::default(), &slice).await.map(drop)
    }
}

async fn bounded(request: impl Future<Output = Result<(), Error>>) -> Result<(), String> {
    match tokio::time::timeout(REQUEST_TIMEOUT, request).await {
        Ok(outcome) => outcome.map_err(|error| api_error_text(&error)),
        Err(_) => Err("the request to the API server timed out".into()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use understudy_testkit::{Access, FakeApi, Fault};

    use super::*;

    const SLICES: &str = "/apis/discovery.k8s.io/v1/namespaces/shop/endpointslices";

    fn dual_stack(api: &FakeApi) -> Slices {
        for (name, family) in [("orders-primary", "IPv6"), ("orders-primary-2", "IPv4")] {
            let slice = json!({"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": family,
                "metadata": {"name": name, "resourceVersion": "1", "annotations": {EPOCH_ANNOTATION: "4"}}, "endpoints": []});
            api.put(&format!("{SLICES}/{name}"), slice);
        }
        Slices {
            api: Api::namespaced(api.client(), "shop"),
            cluster: "orders".into(),
            ips: vec!["192.0.2.7".parse().unwrap(), "2001:db8::7".parse().unwrap()],
            node: None,
            pod: ObjectReference { uid: Some("p-1".into()), ..ObjectReference::default() },
        }
    }

    #[tokio::test]
    async fn each_slice_gets_the_address_of_its_family_and_the_pods_uid() {
        let api = FakeApi::default();
        let slices = dual_stack(&api);
        slices.publish(Epoch(3)).await.unwrap();
        assert_eq!(api.take_writes(), [""; 0], "the slices have a later epoch");
        slices.publish(Epoch(5)).await.unwrap();
        for (name, ip) in [("orders-primary", "2001:db8::7"), ("orders-primary-2", "192.0.2.7")] {
            let endpoint = &api.get(&format!("{SLICES}/{name}")).unwrap()["endpoints"][0];
            assert_eq!((&endpoint["addresses"], &endpoint["targetRef"]["uid"]), (&json!([ip]), &json!("p-1")));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_update_is_retried_only_by_a_primary() {
        for (later, expected) in [(Some(Epoch(5)), "5"), (None, "4")] {
            let (api, epochs) = (FakeApi::default(), watch::Sender::new(Some(Epoch(5))));
            api.fail_next(Access::Write, Fault::Status(500));
            tokio::spawn(dual_stack(&api).follow(epochs.subscribe()));
            tokio::time::sleep(RETRY / 2).await;
            epochs.send_replace(later);
            tokio::time::sleep(RETRY).await;
            let slice = api.get(&format!("{SLICES}/orders-primary")).unwrap();
            assert_eq!(slice["metadata"]["annotations"][EPOCH_ANNOTATION], expected);
        }
    }

    #[tokio::test]
    async fn a_conflict_is_retried_and_a_refusal_is_quoted() {
        let api = FakeApi::default();
        let slices = dual_stack(&api);
        api.fail_next(Access::Write, Fault::Status(409));
        assert_eq!(bounded(slices.publish(Epoch(5))).await, Ok(()));
        assert_eq!(api.take_writes().len(), 3);
        api.fail_next(Access::Write, Fault::Status(403));
        assert_eq!(bounded(slices.publish(Epoch(6))).await, Err("injected fault (HTTP 403)".into()));
    }
}
