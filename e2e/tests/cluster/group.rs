//! A BrokerGroup: a lost node affects one primary, and sets join, take virtual hosts and leave without losing a message.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams};
use serde_json::{Value, json};
use tokio::time::timeout;
use understudy_crds::{BrokerCluster, BrokerGroup, BrokerGroupStatus, ConditionStatus, HIBERNATION_ANNOTATION};
use understudy_e2e::{
    Cluster, Failure, Goal, Load, OperatorPause, Outage, RATE, Row, Space, eventually, operator_node, replace_operator,
    with_temp_ns,
};
use understudy_loadgen::Target;

use crate::gateway::undisturbed;
use crate::lease_deleted::delete_lease;
use crate::management::{REQUEST_TIMEOUT, request};
use crate::{PATIENCE, small};

const NAME: &str = "shop";
const MAP: &str = "/api/understudy/group";
/// Enough for nine brokers to start, or for a rolling update, and for the 30 s that precede a switchover.
const SETTLES_WITHIN: Duration = Duration::from_secs(300);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn a_lost_node_fails_over_one_set_and_the_primaries_are_spread_again() {
    with_temp_ns("group_node_lost", |space| async move {
        let sets = ["shop-0", "shop-1", "shop-2"].map(|set| cluster(&space, set));
        let mut spec = small_group(3);
        spec["template"]["scheduling"] = json!({ "spread": "Required" });
        spec["placement"] = sets.iter().map(|set| json!({ "pattern": set.name, "set": set.name })).collect();
        let group = Group::create(&space, spec).await?;
        let status = group.spread().await?;
        let (mut loads, mut epochs) = (Vec::new(), Vec::new());
        for set in &sets {
            group.call("PUT", &format!("/api/vhosts/{}", set.name), &json!({})).await?;
            group.served_by(&set.name, &set.name).await?;
            loads.push(Load::start_patient(&group.target(&set.name).await?, "work").await?);
            epochs.push(set.epoch().await?);
        }

        // With one gateway, at least one node has neither it nor the operator.
        let gateway = group.gateway().await?;
        let spared = [gateway.spec.clone().and_then(|spec| spec.node_name), Some(operator_node(&sets[0]).await?)];
        let lost = status.sets.iter().position(|set| !spared.contains(&set.node)).context("every node is needed")?;
        let outage = Outage::cut_off(status.sets[lost].node.as_deref().context("the primary has no node")?)?;
        let failure = Failure::now();
        let gaps = futures::future::try_join_all(loads.iter().map(|load| load.recovery(failure))).await?;
        sets[lost].epoch_after(epochs[lost]).await?;
        for (index, set) in sets.iter().enumerate().filter(|(index, _)| *index != lost) {
            ensure!(set.epoch().await? == epochs[index], "{} changed its primary too", set.name);
        }

        outage.end()?;
        let recovered = sets[lost].ready_after(epochs[lost]).await?;
        group.spread().await?;
        let mut changes = 0;
        for (set, before) in sets.iter().zip(epochs) {
            changes += set.status().await?.failovers.iter().filter(|change| change.epoch > before).count();
        }
        ensure!(changes == 2, "{changes} changes of primary instead of one failover and one switchover");
        ensure!(group.gateway().await?.uid() == gateway.uid(), "the gateway was replaced");
        for (index, load) in loads.into_iter().enumerate() {
            load.confirms(RATE, PATIENCE).await?;
            let aftermath = undisturbed(load).await.with_context(|| sets[index].name.clone())?;
            println!("{}: confirms resumed after {} ms", sets[index].name, gaps[index].as_millis());
            if index == lost {
                Row { scenario: "group: one primary's node cut off", failure, gap: gaps[lost], goal: Goal::LostNode }
                    .write(&aftermath.account, &recovered)?;
            }
        }
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn a_cluster_joins_and_a_set_is_added_and_removed() {
    with_temp_ns("group_resized", |space| async move {
        let orders = space.ready_cluster(small()).await?;
        let known = orders.target().await?;
        let backlog = Load::start_backlog(&known, "old").await?.stop_publishing().await?;

        let mut spec = small_group(0);
        spec["join"] = json!(["orders"]);
        let group = Group::create(&space, spec).await?;
        ensure!(group.ready().await?.catalog.as_deref() == Some("orders"), "orders is not the first set");
        let target = group.target("/").await?;
        ensure!((&target.user, &target.password) == (&known.user, &known.password), "the initial user has changed");
        let load = Load::start_backlog(&target, "new").await?;
        let gateway = group.gateway().await?;

        group.scale(1).await?;
        ensure!(group.ready().await?.ready_sets == 2, "the new set is not ready");
        let pause = OperatorPause::begin(&space.client).await?;
        group.call("POST", &format!("{MAP}/vhosts/%2F/move"), &json!({ "to": "shop-0" })).await?;
        group.served_by("/", "shop-0").await?;
        load.recovery(Failure::now()).await?;
        pause.end().await?;
        eventually("the status to show the move", PATIENCE, async || {
            let vhosts = group.read().await?.status.unwrap_or_default().vhosts;
            ensure!(vhosts.iter().any(|it| it.name == "/" && it.set.as_deref() == Some("shop-0")), "{vhosts:?}");
            Ok(())
        })
        .await?;

        group.scale(0).await?;
        replace_operator(&space.client).await?;
        ensure!(group.ready().await?.set_count == 1, "the drained set is still listed");
        ensure!(orders.api::<BrokerCluster>().get_opt("shop-0").await?.is_none(), "shop-0 was not deleted");
        group.served_by("/", "orders").await?;
        load.recovery(Failure::now()).await?;
        ensure!(group.gateway().await?.uid() == gateway.uid(), "the gateway was replaced");
        load.finish().await?;
        ensure!(backlog.finish_at(&target).await?.account.confirmed > 0, "the backlog was empty");

        // The volumes of shop-0 were retained, and must not come back unnoticed.
        group.scale(1).await?;
        group.await_status("the old volumes to be reported", |status| has(status, "Stalled", "VolumesLeft")).await?;
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn the_first_set_loses_its_volumes_while_the_other_serves() {
    with_temp_ns("group_first_wiped", |space| async move {
        let mut spec = small_group(2);
        spec["placement"] = json!([{ "pattern": "orders", "set": "shop-1" }]);
        spec["spreadPrimaries"] = false.into();
        let (group, first) = (Group::create(&space, spec).await?, cluster(&space, "shop-0"));
        group.ready().await?;
        group.call("PUT", "/api/vhosts/orders", &json!({})).await?;
        group.call("PUT", "/api/users/alice", &json!({ "password": "secret", "tags": "" })).await?;
        group.served_by("orders", "shop-1").await?;
        let target = group.target("orders").await?;
        let backlog = Load::start_backlog(&target, "old").await?.stop_publishing().await?;
        let load = Load::start_patient(&target, "work").await?;
        let before = first.primary().await?.store;

        // Without pods, no replica can copy the data to another's new volume.
        first.annotate(HIBERNATION_ANNOTATION, Some("on")).await?;
        let (pods, claims) = (first.api::<Pod>(), first.api::<PersistentVolumeClaim>());
        for pod in first.pod_names(3) {
            let claim = format!("data-{pod}");
            eventually(format!("{pod} to be gone"), SETTLES_WITHIN, async || {
                ensure!(pods.get_opt(&pod).await?.is_none(), "it still exists");
                Ok(())
            })
            .await?;
            claims.delete(&claim, &DeleteParams::default()).await?;
            eventually(format!("{claim} to be gone"), SETTLES_WITHIN, async || {
                ensure!(claims.get_opt(&claim).await?.is_none(), "it still exists");
                Ok(())
            })
            .await?;
        }
        delete_lease(&first).await?;
        load.confirms(RATE, PATIENCE).await?;
        first.annotate(HIBERNATION_ANNOTATION, None).await?;
        eventually("an empty first set", SETTLES_WITHIN, async || {
            ensure!(first.primary().await?.store != before, "the old store is still the primary");
            Ok(())
        })
        .await?;
        group.call("GET", "/api/users/alice", &Value::Null).await?;
        group.served_by("orders", "shop-1").await?;
        group.ready().await?;
        undisturbed(load).await?;
        ensure!(backlog.finish_at(&target).await?.account.confirmed > 0, "the backlog was empty");
        Ok(())
    })
    .await;
}

pub(crate) fn small_group(sets: u8) -> Value {
    json!({ "sets": sets, "template": small(), "gateway": { "replicas": 1, "resources": small()["resources"] } })
}

pub(crate) fn cluster(space: &Space, name: &str) -> Cluster {
    Cluster { client: space.client.clone(), namespace: space.namespace.clone(), name: name.to_owned() }
}

/// Whether a condition is true, with this reason.
fn has(status: &BrokerGroupStatus, kind: &str, reason: &str) -> bool {
    status.conditions.iter().any(|it| it.kind == kind && it.status == ConditionStatus::True && it.reason == reason)
}

/// A group's Secret has the same name and keys as a cluster's, so a [`Cluster`] of the group's name can read it.
pub(crate) struct Group(Cluster);

impl Group {
    pub(crate) async fn create(space: &Space, spec: Value) -> Result<Self> {
        let group = Self(cluster(space, NAME));
        let object = json!({
            "apiVersion": "understudy.dev/v1alpha1", "kind": "BrokerGroup", "metadata": { "name": NAME }, "spec": spec,
        });
        crate::topology::create(&group.0, std::iter::once(object)).await?;
        Ok(group)
    }

    async fn read(&self) -> Result<BrokerGroup> {
        self.0.read(NAME).await
    }

    pub(crate) async fn patch(&self, spec: Value) -> Result<()> {
        let patch = Patch::Merge(json!({ "spec": spec }));
        self.0.api::<BrokerGroup>().patch(NAME, &PatchParams::default(), &patch).await?;
        Ok(())
    }

    async fn scale(&self, sets: u8) -> Result<()> {
        let patch = Patch::Merge(json!({ "spec": { "replicas": sets } }));
        self.0.api::<BrokerGroup>().patch_scale(NAME, &PatchParams::default(), &patch).await?;
        Ok(())
    }

    /// Waits for a status of the newest spec that satisfies `holds`.
    pub(crate) async fn await_status(
        &self,
        what: &str,
        holds: impl Fn(&BrokerGroupStatus) -> bool,
    ) -> Result<BrokerGroupStatus> {
        eventually(what, SETTLES_WITHIN, async || {
            let group = self.read().await?;
            let status = group.status.unwrap_or_default();
            ensure!(status.observed_generation == group.metadata.generation && holds(&status), "{status:?}");
            Ok(status)
        })
        .await
    }

    pub(crate) async fn ready(&self) -> Result<BrokerGroupStatus> {
        self.await_status("the group to be ready", |status| has(status, "Ready", "AsSpecified")).await
    }

    /// Waits until three ready sets have their primaries on three nodes, according to their Leases too.
    async fn spread(&self) -> Result<BrokerGroupStatus> {
        eventually("three primaries on three nodes", SETTLES_WITHIN, async || {
            let status = self.ready().await?;
            let nodes: BTreeSet<_> = status.sets.iter().filter_map(|set| set.node.as_ref()).collect();
            ensure!(nodes.len() == 3 && has(&status, "PrimariesSpread", "Even"), "{status:?}");
            for set in &status.sets {
                let primary = Cluster { name: set.name.clone(), ..self.0.clone() }.primary().await?.name.to_string();
                ensure!(set.primary.as_ref() == Some(&primary), "the status does not show {primary} yet");
            }
            Ok(status)
        })
        .await
    }

    pub(crate) async fn target(&self, vhost: &str) -> Result<Target> {
        Ok(Target { virtual_host: vhost.into(), ..self.0.target().await? })
    }

    async fn gateway(&self) -> Result<Pod> {
        let params = ListParams::default().labels("app.kubernetes.io/name=understudy-gateway");
        let mut pods = self.0.api::<Pod>().list(&params).await?.items;
        ensure!(pods.len() == 1, "{} gateway pods", pods.len());
        Ok(pods.remove(0))
    }

    /// Repeats a request to the management Service until it succeeds.
    pub(crate) async fn call(&self, method: &str, path: &str, body: &Value) -> Result<Value> {
        let (host, target) = (format!("{NAME}-management.{}.svc", self.0.namespace), self.0.target().await?);
        let attempt = async || timeout(REQUEST_TIMEOUT, request(&host, &target, method, path, body)).await?;
        eventually(format!("{method} {path} to succeed"), PATIENCE, attempt).await
    }

    /// Waits until the brokers' map shows `vhost` in `set`, with no move in progress.
    pub(crate) async fn served_by(&self, vhost: &str, set: &str) -> Result<()> {
        eventually(format!("{set} to serve {vhost}"), PATIENCE, async || {
            let map = self.call("GET", MAP, &Value::Null).await?;
            let mut vhosts = map["vhosts"].as_array().into_iter().flatten();
            ensure!(vhosts.any(|it| it["name"] == vhost && it["set"] == set && it["move"].is_null()), "{map}");
            Ok(())
        })
        .await
    }
}
