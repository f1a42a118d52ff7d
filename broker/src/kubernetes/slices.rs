//! Directs the failover Service to the primary.
//!
//! An admission policy accepts only the addresses that the operator has listed, and a pod that was created while no operator
//! ran has none. As the primary, such a pod publishes a backup instead, which relays the clients.

use std::net::IpAddr;
use std::time::Duration;

use k8s_openapi::api::core::v1::{ObjectReference, Pod};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointConditions, EndpointSlice};
use kube::api::{Api, Patch, PatchParams, PostParams};
use kube::{Client, Error};
use serde_json::json;
use tokio::sync::watch;
use understudy_lease::api_error_text;
use understudy_node::{NodeStatus, RoleStatus};
use understudy_record::Epoch;

use super::{RETRY, bounded};

const EPOCH_ANNOTATION: &str = "understudy.dev/epoch";

/// Appended to the cluster's name. The second slice exists only for a dual-stack Service.
const SLICE_SUFFIXES: [&str; 2] = ["primary", "primary-2"];
/// The operator writes the slices at the same moment, so a conflict is normal.
const MAX_CONFLICTS: u32 = 3;

/// How often a refused primary offers its own address again, and looks for another backup.
const RELAY_RETRY: Duration = Duration::from_secs(1);

/// A primary's epoch, and its connected backups, with those in sync first.
#[derive(Clone, PartialEq)]
pub(super) struct Lead {
    epoch: Epoch,
    backups: Vec<String>,
}

impl Lead {
    pub(super) fn of(status: &NodeStatus) -> Option<Self> {
        let RoleStatus::Primary { followers, .. } = &status.role else { return None };
        let those = |in_sync: bool| followers.iter().filter(move |it| it.in_sync == in_sync);
        let backups = those(true).chain(those(false)).map(|it| it.identity.name.to_string());
        Some(Self { epoch: status.epoch, backups: backups.collect() })
    }
}

/// A pod as an endpoint names it.
pub(super) struct Target {
    pub(super) ips: Vec<IpAddr>,
    pub(super) node: Option<String>,
    pub(super) pod: ObjectReference,
}

/// The failover Service's EndpointSlices, one for each IP family. The operator creates them.
pub(super) struct Slices {
    api: Api<EndpointSlice>,
    pods: Api<Pod>,
    cluster: String,
    own: Target,
}

impl Slices {
    pub(super) fn new(client: &Client, namespace: &str, cluster: String, own: Target) -> Self {
        let (api, pods) = (Api::namespaced(client.clone(), namespace), Api::namespaced(client.clone(), namespace));
        Self { api, pods, cluster, own }
    }

    /// Publishes each epoch in which this replica is the primary, until the sender is dropped.
    pub(super) async fn follow(self, mut leads: watch::Receiver<Option<Lead>>) {
        let (mut published, mut logged): (Option<Epoch>, String) = (None, String::new());
        loop {
            let is_due = |lead: &Option<Lead>| lead.as_ref().is_some_and(|it| Some(it.epoch) != published);
            let Ok(Some(lead)) = leads.wait_for(is_due).await.map(|it| it.clone()) else { return };
            let (problem, pause): (String, Duration) = match bounded(self.offer(lead.epoch, &self.own)).await {
                Ok(None) => {
                    (published, logged) = (Some(lead.epoch), String::new());
                    continue;
                }
                Ok(Some(refusal)) => match self.publish_backup(&lead).await {
                    Some(backup) => (format!("{refusal}; {backup} relays the clients meanwhile"), RELAY_RETRY),
                    None => (refusal, RELAY_RETRY),
                },
                Err(error) => (error, RETRY),
            };
            if problem != logged {
                tracing::warn!("cannot update the failover Service's EndpointSlice: {problem}");
                logged = problem;
            }
            tokio::time::sleep(pause).await;
        }
    }

    /// Publishes the first backup that the API server accepts, and returns its name.
    async fn publish_backup<'a>(&self, lead: &'a Lead) -> Option<&'a String> {
        for backup in &lead.backups {
            if let Ok(target) = bounded(self.find(backup)).await
                && !target.ips.is_empty()
                && bounded(self.publish(lead.epoch, &target)).await.is_ok()
            {
                return Some(backup);
            }
        }
        None
    }

    async fn find(&self, name: &str) -> Result<Target, Error> {
        // Brokers may only patch their pods. An empty patch changes nothing and returns the pod.
        let Pod { metadata, spec, status } =
            self.pods.patch(name, &PatchParams::default(), &Patch::Merge(json!({}))).await?;
        let ips = status.and_then(|it| it.pod_ips).into_iter().flatten().filter_map(|it| it.ip.parse().ok());
        let pod = ObjectReference { name: metadata.name, uid: metadata.uid, ..self.own.pod.clone() };
        Ok(Target { ips: ips.collect(), node: spec.and_then(|it| it.node_name), pod })
    }

    /// Returns the reason if the API server forbids the target.
    async fn offer(&self, epoch: Epoch, target: &Target) -> Result<Option<String>, Error> {
        match self.publish(epoch, target).await {
            Err(error) if has_code(&error, 403) => Ok(Some(api_error_text(&error))),
            outcome => outcome.map(|()| None),
        }
    }

    async fn publish(&self, epoch: Epoch, target: &Target) -> Result<(), Error> {
        for suffix in SLICE_SUFFIXES.iter().take(target.ips.len()) {
            let (name, mut conflicts) = (format!("{}-{suffix}", self.cluster), 0);
            while let Err(error) = self.update(&name, epoch, target).await {
                conflicts += 1;
                if !has_code(&error, 409) || conflicts > MAX_CONFLICTS {
                    return Err(error);
                }
            }
        }
        Ok(())
    }

    /// One conditional update, which never lowers the epoch.
    async fn update(&self, name: &str, epoch: Epoch, target: &Target) -> Result<(), Error> {
        let Some(mut slice) = self.api.get_opt(name).await? else { return Ok(()) };
        let is_ipv6 = slice.address_type == "IPv6";
        let Some(ip) = target.ips.iter().find(|ip| ip.is_ipv6() == is_ipv6).map(IpAddr::to_string) else {
            return Ok(());
        };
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
            node_name: target.node.clone(),
            target_ref: Some(target.pod.clone()),
            ..Endpoint::default()
        }];
        self.api.replace(name, &PostParams::default(), &slice).await.map(drop)
    }
}

fn has_code(error: &Error, code: u16) -> bool {
    matches!(error, Error::Api(status) if status.code == code)
}

#[cfg(test)]
mod tests {
    use understudy_testkit::{Access, FakeApi, Fault};

    use super::*;

    const SLICES: &str = "/apis/discovery.k8s.io/v1/namespaces/shop/endpointslices";

    fn dual_stack(api: &FakeApi) -> Slices {
        for (name, family) in [("orders-primary", "IPv6"), ("orders-primary-2", "IPv4")] {
            let slice = json!({"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": family,
                "metadata": {"name": name, "resourceVersion": "1", "annotations": {EPOCH_ANNOTATION: "4"}}, "endpoints": []});
            api.put(&format!("{SLICES}/{name}"), slice);
        }
        let own = Target {
            ips: vec!["192.0.2.7".parse().unwrap(), "2001:db8::7".parse().unwrap()],
            node: None,
            pod: ObjectReference { uid: Some("p-1".into()), ..ObjectReference::default() },
        };
        Slices::new(&api.client(), "shop", "orders".into(), own)
    }

    fn lead(epoch: u64, backups: &[&str]) -> Lead {
        Lead { epoch: Epoch(epoch), backups: backups.iter().map(ToString::to_string).collect() }
    }

    #[tokio::test]
    async fn each_slice_gets_the_address_of_its_family_and_the_pods_uid() {
        let api = FakeApi::default();
        let slices = dual_stack(&api);
        slices.offer(Epoch(3), &slices.own).await.unwrap();
        assert_eq!(api.take_writes(), [""; 0], "the slices have a later epoch");
        slices.offer(Epoch(5), &slices.own).await.unwrap();
        for (name, ip) in [("orders-primary", "2001:db8::7"), ("orders-primary-2", "192.0.2.7")] {
            let endpoint = &api.get(&format!("{SLICES}/{name}")).unwrap()["endpoints"][0];
            assert_eq!((&endpoint["addresses"], &endpoint["targetRef"]["uid"]), (&json!([ip]), &json!("p-1")));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_update_is_retried_only_by_a_primary() {
        for (later, expected) in [(Some(lead(5, &[])), "5"), (None, "4")] {
            let (api, leads) = (FakeApi::default(), watch::Sender::new(Some(lead(5, &[]))));
            api.fail_next(Access::Write, Fault::Status(500));
            tokio::spawn(dual_stack(&api).follow(leads.subscribe()));
            tokio::time::sleep(RETRY / 2).await;
            leads.send_replace(later);
            tokio::time::sleep(RETRY).await;
            let slice = api.get(&format!("{SLICES}/orders-primary")).unwrap();
            assert_eq!(slice["metadata"]["annotations"][EPOCH_ANNOTATION], expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_refused_primary_publishes_a_backup_until_it_is_accepted() {
        let api = FakeApi::default();
        let status = json!({"podIPs": [{"ip": "192.0.2.8"}, {"ip": "2001:db8::8"}]});
        let pod = json!({"metadata": {"name": "orders-2", "uid": "p-2"}, "spec": {"nodeName": "b", "containers": []}, "status": status});
        api.put("/api/v1/namespaces/shop/pods/orders-2", pod);
        let leads = watch::Sender::new(Some(lead(5, &["deleted", "orders-2"])));
        tokio::spawn(dual_stack(&api).follow(leads.subscribe()));
        api.fail_next(Access::Write, Fault::Status(403));
        let endpoint = || api.get(&format!("{SLICES}/orders-primary-2")).unwrap()["endpoints"][0].clone();
        tokio::time::sleep(RELAY_RETRY / 2).await;
        let relay = endpoint();
        assert_eq!(
            json!([relay["addresses"], relay["targetRef"]["uid"], relay["nodeName"]]),
            json!([["192.0.2.8"], "p-2", "b"])
        );
        tokio::time::sleep(RELAY_RETRY).await;
        assert_eq!(endpoint()["addresses"], json!(["192.0.2.7"]));
    }

    #[tokio::test]
    async fn a_conflict_is_retried_and_a_refusal_is_quoted() {
        let api = FakeApi::default();
        let slices = dual_stack(&api);
        api.fail_next(Access::Write, Fault::Status(409));
        assert_eq!(bounded(slices.offer(Epoch(5), &slices.own)).await, Ok(None));
        assert_eq!(api.take_writes().len(), 3);
        api.fail_next(Access::Write, Fault::Status(403));
        assert_eq!(bounded(slices.offer(Epoch(6), &slices.own)).await, Ok(Some("injected fault (HTTP 403)".into())));
    }
}
