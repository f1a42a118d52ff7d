//! Every kind of object that the operator owns is edited and then deleted, under load.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use understudy_e2e::{Cluster, Load, RATE, Space, eventually, with_temp_ns};

use crate::PATIENCE;
use crate::gateway::with_gateways;
use crate::group::{Group, cluster, small_group};
use crate::kubectl::kubectl;
use crate::mistakes::condition;
use crate::tampering::claims;

const OWNED: &str = "app.kubernetes.io/managed-by=understudy-operator";

/// Each kind, with a field and a harmful value for it. Secrets and claims follow separately.
const EDITS: [(&str, &str, &str); 13] = [
    ("poddisruptionbudgets", "/spec/maxUnavailable", "3"),
    ("cronjobs", "/spec/suspend", "true"),
    ("configmaps", "/data", r#"{"other":"x"}"#),
    ("networkpolicies", "/spec/ingress", r#"[{"ports":[{"port":1,"protocol":"TCP"}]}]"#),
    ("roles", "/rules/0/verbs", r#"["get"]"#),
    ("rolebindings", "/subjects/0/name", r#""other""#),
    ("endpointslices", "/endpoints", r#"[{"addresses":["192.0.2.1"],"conditions":{"ready":false}}]"#),
    ("leases", "/spec/holderIdentity", r#""""#),
    ("services", "/spec/ports/0/targetPort", "1"),
    ("deployments", "/spec/replicas", "0"),
    ("serviceaccounts", "/automountServiceAccountToken", "true"),
    ("statefulsets", "/spec/replicas", "0"),
    ("brokerclusters", "/spec/replicas", "1"),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn of_a_cluster_that_retains_its_claims() {
    with_temp_ns("every_cluster_retain", |space| Box::pin(tamper(space, false, "Retain"))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn of_a_cluster_that_deletes_its_claims() {
    with_temp_ns("every_cluster_delete", |space| Box::pin(tamper(space, false, "Delete"))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn of_a_group_that_retains_its_claims() {
    with_temp_ns("every_group_retain", |space| Box::pin(tamper(space, true, "Retain"))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn of_a_group_that_deletes_its_claims() {
    with_temp_ns("every_group_delete", |space| Box::pin(tamper(space, true, "Delete"))).await;
}

/// A cluster, or a group with one set.
struct Subject {
    brokers: Cluster,
    group: Option<Group>,
}

async fn tamper(space: Space, is_group: bool, retention: &str) -> Result<()> {
    let subject = Subject::create(&space, is_group, retention).await?;
    let (brokers, logins) = (&subject.brokers, cluster(&space, if is_group { "shop" } else { "orders" }));
    let load = Load::start_patient_backlog(&logins.target().await?, "kept").await?;
    let volumes = claims(brokers).await?;
    for (kind, path, value) in EDITS.into_iter().filter(|(kind, ..)| is_group || *kind != "brokerclusters") {
        subject.edit(kind, path, &serde_json::from_str(value)?).await.context(format!("edited {kind}"))?;
        subject.delete(kind).await.context(format!("deleted {kind}"))?;
        load.confirms(RATE, PATIENCE * 2).await.context(kind)?;
        ensure!(claims(brokers).await? == volumes, "claims were replaced after changes to {kind}");
    }

    // The remedy that the status names.
    kubectl(brokers, "delete persistentvolumeclaims --all --wait=false").await?;
    for pod in brokers.pod_names(3) {
        condition(brokers, "Stalled", "ClaimDeleted", &pod).await?;
        let before = brokers.in_sync().await?;
        brokers.delete_pod(&pod).await?;
        eventually(format!("{pod} to resync"), PATIENCE * 2, async || {
            let members = brokers.in_sync().await?;
            ensure!(members.len() == 3 && members != before, "{members:?}");
            Ok(())
        })
        .await?;
    }
    subject.ready().await?;

    // Last, because the initial user gets a new password.
    subject.delete("secrets").await.context("deleted secrets")?;
    load.confirms(RATE, PATIENCE).await?;
    let published = load.stop_publishing().await?;
    kubectl(brokers, "delete pods --all").await?;
    subject.ready().await?;
    published.finish_at(&logins.target().await?).await.map(drop)
}

impl Subject {
    async fn create(space: &Space, is_group: bool, retention: &str) -> Result<Self> {
        let retention = json!({ "whenDeleted": retention, "whenScaled": retention });
        let mut spec = if is_group { small_group(1) } else { with_gateways(1) };
        // It runs on leap days only.
        spec["backup"] = json!({ "destination": "s3://unused/", "schedule": "0 0 29 2 *" });
        spec["sidecars"] = json!({ "namespaces": [space.namespace] });
        let subject = if is_group {
            spec["template"]["storage"]["retention"] = retention;
            Self { brokers: cluster(space, "shop-0"), group: Some(Group::create(space, spec).await?) }
        } else {
            spec["storage"]["retention"] = retention;
            Self { brokers: space.create_cluster(spec).await?, group: None }
        };
        subject.ready().await.map(|()| subject)
    }

    /// The status may be older than the last change, so the pods and the Lease are checked too.
    async fn ready(&self) -> Result<()> {
        eventually("the recovery", PATIENCE * 4, async || {
            self.brokers.ready().await?;
            if let Some(group) = &self.group {
                group.ready().await?;
            }
            kubectl(&self.brokers, "wait pods --all --for=condition=Ready --timeout=0").await?;
            ensure!(
                self.brokers.pod_uids().await?.len() == 3 && self.brokers.in_sync().await?.len() == 3,
                "one is missing"
            );
            Ok(())
        })
        .await
    }

    async fn list(&self, kind: &str) -> Result<Vec<Value>> {
        let not_generated = "endpointslice.kubernetes.io/managed-by!=endpointslice-controller.k8s.io";
        let list = kubectl(&self.brokers, &format!("get {kind} -l {OWNED},{not_generated} -o json")).await?;
        let items: Vec<Value> = serde_json::from_value(serde_json::from_str::<Value>(&list)?["items"].take())?;
        ensure!(!items.is_empty(), "there are no {kind}");
        Ok(items)
    }

    async fn edit(&self, kind: &str, path: &str, value: &Value) -> Result<()> {
        let patch = json!([{ "op": "add", "path": path, "value": value }]);
        kubectl(&self.brokers, &format!("patch {kind} {} --type json -p {patch}", names(&self.list(kind).await?)))
            .await?;
        eventually("the repair", PATIENCE, async || {
            let objects = self.list(kind).await?;
            ensure!(objects.iter().all(|object| object.pointer(path) != Some(value)), "{path} is still {value}");
            Ok(())
        })
        .await?;
        self.ready().await
    }

    async fn delete(&self, kind: &str) -> Result<()> {
        let before = names(&self.list(kind).await?);
        kubectl(&self.brokers, &format!("delete {kind} {before}")).await?;
        eventually("new objects", PATIENCE, async || {
            let now = names(&self.list(kind).await?);
            ensure!(now == before, "{now} instead of {before}");
            Ok(())
        })
        .await?;
        if kind == "serviceaccounts" {
            self.brokers.epoch_after(self.brokers.epoch().await?).await?;
        }
        self.ready().await
    }
}

fn names(objects: &[Value]) -> String {
    objects.iter().filter_map(|object| object["metadata"]["name"].as_str()).collect::<Vec<_>>().join(" ")
}
