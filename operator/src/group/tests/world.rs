//! A group `shop` in the namespace `prod`, with a virtual clock.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures::future::BoxFuture;
use http::Method;
use k8s_openapi::ByteString;
use k8s_openapi::jiff::Timestamp;
use kube::Client;
use serde_json::{Value, json};
use understudy_crds::{BrokerCluster, BrokerGroupStatus};
use understudy_group::{GroupSpec, GroupStatus, SetState, SetStatus};
use understudy_testkit::FakeApi;

use crate::group::access::ClusterAccess;
use crate::group::pass::{self, Context};
use crate::model::assignment::ClusterKey;
use crate::model::node::Nodes;
use crate::reconcile::validate::Defaults;
use crate::topology::{Request, Response};

const GROUP: &str = "/apis/understudy.dev/v1alpha1/namespaces/prod/brokergroups/shop";
pub(super) const GATEWAYS: &str = "/apis/apps/v1/namespaces/prod/deployments/shop-gateway";
/// Every BrokerCluster that a test may have.
const NAMES: [&str; 6] = ["billing", "orders", "shop-0", "shop-1", "shop-2", "shop-3"];
const LONG_AGO: &str = "2020-01-01T00:00:00.000Z";

/// The spec of a cluster that fits a group with the default certificate.
pub(super) fn fitting() -> Value {
    json!({"clients": {"tls": {"secretName": "shop-client-tls"}}})
}

pub(super) fn cluster_path(name: &str) -> String {
    format!("/apis/understudy.dev/v1alpha1/namespaces/prod/brokerclusters/{name}")
}

pub(super) fn secret_path(name: &str) -> String {
    format!("/api/v1/namespaces/prod/secrets/{name}")
}

pub(super) struct World {
    pub(super) api: FakeApi,
    brokers: Arc<Brokers>,
    cx: Context,
    pub(super) now: Timestamp,
}

struct Brokers {
    api: FakeApi,
    state: Mutex<State>,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) spec: Option<GroupSpec>,
    pub(super) map: GroupStatus,
    pub(super) puts: usize,
    pub(super) is_down: bool,
    pub(super) refuses: bool,
    /// Replaces the status of a ready cluster whose primary is its first pod, on node `a`.
    pub(super) statuses: BTreeMap<String, Value>,
    pub(super) nodes: Nodes,
}

impl World {
    pub(super) fn new(spec: Value) -> Self {
        let api = FakeApi::default();
        let metadata = json!({"name": "shop", "namespace": "prod", "uid": "g-1", "generation": 0});
        api.put(GROUP, json!({"apiVersion": "understudy.dev/v1alpha1", "kind": "BrokerGroup", "metadata": metadata}));
        api.react(|path, object| {
            if path == GATEWAYS {
                object["metadata"]["generation"] = 1.into();
                object["status"] =
                    json!({"observedGeneration": 1, "replicas": 2, "updatedReplicas": 2, "readyReplicas": 2});
            }
        });
        let brokers = Arc::new(Brokers { api: api.clone(), state: Mutex::default() });
        let cx = context(api.client(), &brokers);
        let world = Self { api, brokers, cx, now: "2026-01-01T00:00:00Z".parse().unwrap() };
        world.set_spec(spec);
        world
    }

    /// A group whose sets have all joined.
    pub(super) async fn running(spec: Value) -> Self {
        let mut world = Self::new(spec);
        world.settle().await;
        world.activate().await;
        assert_eq!(world.ready(), "AsSpecified: all sets and gateways are ready");
        world
    }

    pub(super) async fn activate(&mut self) {
        for set in self.state().map.sets.iter_mut().filter(|set| set.state == SetState::Joining) {
            (set.state, set.reachable) = (SetState::Active, true);
        }
        self.settle().await;
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.brokers.state.lock().unwrap()
    }

    pub(super) fn change_set(&self, name: &str, change: impl FnOnce(&mut SetStatus)) {
        change(self.state().map.sets.iter_mut().find(|set| set.name == name).unwrap());
    }

    pub(super) fn set_spec(&self, spec: Value) {
        self.change_group(|group| {
            group["spec"] = spec;
            group["metadata"]["generation"] = (group["metadata"]["generation"].as_i64().unwrap() + 1).into();
        });
    }

    pub(super) fn change_group(&self, change: impl FnOnce(&mut Value)) {
        self.api.change(GROUP, change);
    }

    /// Creates a cluster outside the group.
    pub(super) fn add_cluster(&self, name: &str, spec: &Value, password: &str) {
        let metadata = json!({"name": name, "namespace": "prod", "uid": format!("u-{name}"), "resourceVersion": "1"});
        let cluster = json!({"apiVersion": "understudy.dev/v1alpha1", "kind": "BrokerCluster", "metadata": metadata, "spec": spec});
        self.api.put(&cluster_path(name), cluster);
        self.set_password(name, password);
    }

    pub(super) fn set_password(&self, cluster: &str, password: &str) {
        let name = format!("{cluster}-user");
        let data = json!({"username": ByteString("app".into()), "password": ByteString(password.into())});
        self.api.put(&secret_path(&name), json!({"metadata": {"name": name}, "data": data}));
        self.api.change(&secret_path(&name), |_| {});
    }

    pub(super) fn cluster(&self, name: &str) -> Option<Value> {
        self.api.get(&cluster_path(name))
    }

    /// Replaces the operator with a process that has this client.
    pub(super) fn restart(&mut self, client: Client) {
        self.cx = context(client, &self.brokers);
    }

    /// Runs one pass, `seconds` after the last.
    pub(super) async fn pass(&mut self, seconds: u64) {
        self.now += Duration::from_secs(seconds);
        if self.cluster("shop-0").is_some() && self.api.get(&secret_path("shop-0-user")).is_none() {
            self.set_password("shop-0", "generated");
        }
        // The fake API server keeps a subresource as a separate object.
        let (group, status_path) = (self.api.get(GROUP).unwrap(), format!("{GROUP}/status"));
        self.api.put(&status_path, group.clone());
        let _killed = Box::pin(pass::run(&self.cx, &serde_json::from_value(group).unwrap(), self.now)).await;
        self.api.put(GROUP, self.api.get(&status_path).unwrap());
    }

    pub(super) async fn settle(&mut self) {
        for _ in 0..6 {
            self.pass(2).await;
        }
    }

    pub(super) fn status(&self) -> BrokerGroupStatus {
        serde_json::from_value(self.api.get(GROUP).unwrap()["status"].take()).unwrap()
    }

    pub(super) fn condition(&self, kind: &str) -> Option<String> {
        let condition = self.status().conditions.into_iter().find(|condition| condition.kind == kind)?;
        Some(format!("{}: {}", condition.reason, condition.message))
    }

    pub(super) fn ready(&self) -> String {
        self.condition("Ready").unwrap()
    }

    /// The sets in the spec that the first set has, with `-` after those that drain.
    pub(super) fn sent(&self) -> String {
        let sets = self.state().spec.clone().map(|spec| spec.sets).unwrap_or_default();
        Vec::from_iter(sets.iter().map(|set| format!("{}{}", set.name, if set.draining { "-" } else { "" }))).join(" ")
    }
}

fn context(client: Client, brokers: &Arc<Brokers>) -> Context {
    Context::new(client, Defaults { broker_image: "broker:1".into(), ..Defaults::default() }, brokers.clone())
}

/// The status of a ready cluster. Its pods run on the nodes `a`, `b` and `c`.
pub(super) fn cluster_status(name: &str, primary: usize) -> Value {
    let replica = |(ordinal, node)| {
        let role = if ordinal == primary { "Primary" } else { "Backup" };
        json!({"name": format!("{name}-{ordinal}"), "role": role, "inSync": true, "node": node})
    };
    let condition =
        |kind| json!({"type": kind, "status": "True", "reason": "AsSpecified", "lastTransitionTime": LONG_AGO});
    json!({
        "primary": format!("{name}-{primary}"),
        "epoch": 1,
        "clusterVersion": 6,
        "replicaStatuses": Vec::from_iter(["a", "b", "c"].into_iter().enumerate().map(replica)),
        "conditions": [condition("Ready"), condition("Available")],
    })
}

impl ClusterAccess for Brokers {
    fn list(&self, _: &str, is_relevant: &dyn Fn(&BrokerCluster) -> bool) -> Vec<BrokerCluster> {
        let read = |name: &str| {
            let mut cluster = self.api.get(&cluster_path(name))?;
            let mut hasher = DefaultHasher::new();
            cluster["spec"].hash(&mut hasher);
            let generation = json!(hasher.finish() >> 1);
            let status = self.state.lock().unwrap().statuses.get(name).cloned();
            cluster["status"] = status.unwrap_or_else(|| cluster_status(name, 0));
            for condition in cluster["status"]["conditions"].as_array_mut().unwrap() {
                condition.as_object_mut().unwrap().entry("observedGeneration").or_insert(generation.clone());
            }
            cluster["metadata"]["generation"] = generation;
            Some(serde_json::from_value(cluster).unwrap())
        };
        NAMES.into_iter().filter_map(read).filter(|it: &BrokerCluster| is_relevant(it)).collect()
    }

    fn nodes(&self) -> Nodes {
        self.state.lock().unwrap().nodes.clone()
    }

    fn call<'a>(&'a self, (_, name): &'a ClusterKey, request: Request) -> BoxFuture<'a, Result<Response, String>> {
        let mut state = self.state.lock().unwrap();
        let result = match state.is_down || self.api.get(&cluster_path(name)).is_none() {
            true => Err("it has no primary".to_owned()),
            false => Ok(state.answer(name, request)),
        };
        Box::pin(std::future::ready(result.map(|(status, body)| Response { status, body })))
    }
}

impl State {
    fn answer(&mut self, set: &str, request: Request) -> (u32, Value) {
        assert_eq!(request.path, "/api/understudy/group");
        if request.method == Method::GET {
            return if self.spec.is_some() { (200, json!(self.map)) } else { (404, Value::Null) };
        }
        self.puts += 1;
        let spec: GroupSpec = serde_json::from_value(request.body.unwrap()).unwrap();
        assert_eq!(spec.first_set(), set);
        if let Err(error) = spec.validate() {
            return (400, json!({"reason": error.to_string()}));
        }
        let is_needed = |set: &&SetStatus| matches!(set.state, SetState::Active | SetState::Draining);
        if self.refuses || self.map.sets.iter().filter(is_needed).any(|set| spec.set(&set.name).is_none()) {
            return (409, json!({"reason": "a set is not drained"}));
        }
        let sets = spec.sets.iter().map(|given| {
            let known = self.map.set(&given.name).cloned();
            let mut set = known.unwrap_or_else(|| SetStatus { name: given.name.clone(), ..SetStatus::default() });
            set.state = match (set.state, given.draining) {
                (SetState::Active, true) => SetState::Draining,
                (SetState::Draining | SetState::Drained, false) => SetState::Active,
                (state, _) => state,
            };
            set
        });
        self.map.sets = sets.collect();
        self.spec = Some(spec);
        (204, Value::Null)
    }
}
