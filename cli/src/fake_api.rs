//! Test fixtures on top of the fake API server: a healthy cluster, and a check of requests against the documented Role.

use std::collections::BTreeSet;
use std::ops::Deref;

use http::{Method, StatusCode};
use k8s_openapi::api::rbac::v1::Role;
use serde_json::{Value, json};

use crate::kubernetes::Kubernetes;

pub(crate) const NAMESPACE: &str = "shop";

/// API group, resource with its subresource, and verb.
type Grant = (String, String, String);

#[derive(Clone, Default)]
pub(crate) struct FakeApi(understudy_testkit::FakeApi);

pub(crate) fn cluster_path(name: &str) -> String {
    format!("/apis/understudy.dev/v1alpha1/namespaces/{NAMESPACE}/brokerclusters/{name}")
}

/// A cluster of three in-sync replicas whose primary is `NAME-0`.
pub(crate) fn cluster(name: &str) -> Value {
    let pod = |ordinal: u8| format!("{name}-{ordinal}");
    let condition = |kind: &str, status: &str, reason: &str, message: &str| {
        json!({"type": kind, "status": status, "reason": reason, "message": message,
               "lastTransitionTime": "2026-01-02T03:00:00.000Z"})
    };
    json!({
        "apiVersion": "understudy.dev/v1alpha1", "kind": "BrokerCluster",
        "metadata": {"name": name, "namespace": NAMESPACE, "resourceVersion": "1", "annotations": {}},
        "spec": {"replicas": 3, "minInSync": 2},
        "status": {
            "replicas": 3, "primary": pod(0), "epoch": 4, "clusterVersion": 2, "inSync": [pod(0), pod(1), pod(2)],
            "replicaStatuses": [
                {"name": pod(0), "role": "Primary", "inSync": true, "position": "4:130"},
                {"name": pod(1), "role": "Backup", "inSync": true, "position": "4:120", "lag": 10},
                {"name": pod(2), "role": "Backup", "inSync": true, "position": "4:128", "lag": 2},
            ],
            "conditions": [
                condition("Available", "True", "PrimaryServing", "orders-0 serves as primary of epoch 4"),
                condition("Ready", "True", "AsSpecified", "3 replicas, all in sync"),
            ],
        },
    })
}

impl FakeApi {
    pub(crate) fn with_cluster(name: &str) -> Self {
        let api = Self::default();
        api.put(&cluster_path(name), cluster(name));
        api
    }

    pub(crate) fn kubernetes(&self) -> Kubernetes {
        Kubernetes { client: self.client(), namespace: NAMESPACE.into() }
    }

    pub(crate) fn object(&self, path: &str) -> Option<Value> {
        self.get(path)
    }

    /// Refuses reads of `path` from now on.
    pub(crate) fn refuse(&self, path: &str, code: StatusCode) {
        self.0.refuse(&Method::GET, path, code.as_u16(), code.canonical_reason().unwrap());
    }

    /// The first recorded request in the namespace that the documented Role does not allow.
    pub(crate) fn first_not_granted(&self) -> Option<String> {
        let (granted, here) = (granted(), format!("/namespaces/{NAMESPACE}/"));
        self.requests().into_iter().find(|request| request.contains(&here) && !granted.contains(&grant(request)))
    }
}

impl Deref for FakeApi {
    type Target = understudy_testkit::FakeApi;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

/// The permissions of the Role in `docs/kubectl.md`.
fn granted() -> BTreeSet<Grant> {
    let text = include_str!("../../docs/kubectl.md");
    let role = text.split("```yaml\n").nth(1).unwrap().split("```").next().unwrap();
    let role: Role = serde_yaml::from_str(role).unwrap();
    let mut granted = BTreeSet::new();
    for rule in role.rules.unwrap() {
        for group in rule.api_groups.iter().flatten() {
            for resource in rule.resources.iter().flatten() {
                granted.extend(rule.verbs.iter().map(|verb| (group.clone(), resource.clone(), verb.clone())));
            }
        }
    }
    granted
}

/// The permission that a request needs.
fn grant(request: &str) -> Grant {
    let (method, path) = request.split_once(' ').unwrap();
    let path = path.split('?').next().unwrap();
    let (api, rest) = path.split_once(&format!("/namespaces/{NAMESPACE}/")).unwrap();
    let group = api.strip_prefix("/apis/").map_or("", |api| api.split('/').next().unwrap());
    let mut parts = rest.split('/');
    let resource = parts.next().unwrap();
    let (name, part) = (parts.next(), parts.next());
    let verb = match (method, name) {
        ("GET", None) => "list",
        ("GET", Some(_)) => "get",
        ("PATCH", _) => "patch",
        ("POST", _) => "create",
        ("DELETE", _) => "delete",
        other => panic!("{other:?}"),
    };
    let resource = part.map_or_else(|| resource.to_owned(), |part| format!("{resource}/{part}"));
    (group.to_owned(), resource, verb.to_owned())
}
