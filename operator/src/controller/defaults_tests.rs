//! The NetworkPolicies, placement, TLS and metrics of new clusters, and of those that an earlier release has created.

use futures::future::BoxFuture;
use serde_json::{Value, json};
use understudy_testkit::FakeApi;

use super::tests::{SET, object, operator};
use super::*;

const POLICIES: &str = "/apis/networking.k8s.io/v1/namespaces/shop/networkpolicies";
const AUTHORITY: &str = "/api/v1/namespaces/shop/secrets/orders-ca";
const DEFAULTS: &str = "understudy.dev/defaults";

/// Each time with a newly started operator.
fn run(api: &FakeApi, annotations: Value, spec: &Value) -> BoxFuture<'static, Result<Action, Failures>> {
    let (cluster, operator) =
        (serde_json::from_value(object("u-1", annotations, spec.clone())).unwrap(), operator(api));
    Box::pin(async move { steps(&cluster, &operator).await })
}

fn add_policy(api: &FakeApi, selector: &Value, direction: &str) {
    let spec = json!({"podSelector": selector, "policyTypes": [direction]});
    api.put(&format!("{POLICIES}/deny"), json!({"metadata": {"name": "deny"}, "spec": spec}));
}

/// The namespaces that a policy admits to a port, or `all`.
fn admitted(api: &FakeApi, policy: &str, port: u16) -> String {
    let policy = api.get(&format!("{POLICIES}/{policy}")).unwrap();
    let items = |list: &Value| list.as_array().cloned().unwrap_or_default();
    let mut rules = items(&policy["spec"]["ingress"]).into_iter();
    let Some(rule) = rules.find(|rule| items(&rule["ports"]).iter().any(|it| it["port"] == port)) else {
        return String::new();
    };
    let sources = items(&rule["from"]);
    let names = sources.iter().map(|it| &it["namespaceSelector"]["matchLabels"]["kubernetes.io/metadata.name"]);
    if sources.is_empty() { "all".into() } else { Vec::from_iter(names.filter_map(Value::as_str)).join(" ") }
}

fn node_rule(api: &FakeApi) -> Value {
    api.get(SET).unwrap()["spec"]["template"]["spec"]["topologySpreadConstraints"][0]["whenUnsatisfiable"].clone()
}

#[tokio::test]
async fn a_namespace_that_denies_ingress_is_opened_only_to_the_namespaces_in_the_spec() {
    let api = FakeApi::default();
    let mut spec = json!({"gateway": {}, "standbyAccess": {}});
    run(&api, json!({}), &spec).await.unwrap();
    assert_eq!(admitted(&api, "orders", 5672), "all");

    add_policy(&api, &json!({}), "Ingress");
    run(&api, json!({}), &spec).await.unwrap();
    for port in [5672, 15_672, 15_692, 7673, 4143, 15_008] {
        assert_eq!([admitted(&api, "orders", port), admitted(&api, "orders-gateway", port)], ["", ""], "{port}");
    }

    spec["sidecars"] = json!({"namespaces": ["web"]});
    spec["topology"] = json!({"allowedNamespaces": ["*", "ops"], "tenants": [{"namespace": "team", "vhosts": ["a"]}]});
    run(&api, json!({}), &spec).await.unwrap();
    assert_eq!([admitted(&api, "orders", 5672), admitted(&api, "orders-gateway", 5672)], ["ops team web"; 2]);
    assert_eq!(admitted(&api, "orders", 15_692), "");

    let own = json!([{"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "own"}}}]);
    spec["networkPolicies"] = json!({"clientsFrom": own, "metricsFrom": own});
    run(&api, json!({}), &spec).await.unwrap();
    assert_eq!([admitted(&api, "orders", 5672), admitted(&api, "orders", 15_692)], ["own"; 2]);
}

#[tokio::test]
async fn an_invalid_spec_shuts_out_removed_namespaces_and_an_unreadable_one_shuts_out_none() {
    let api = FakeApi::default();
    let operator = operator(&api);
    add_policy(&api, &json!({}), "Ingress");
    let spec = |replicas: Value, sidecars: &[&str], tenants: &[&str]| {
        let tenants = Vec::from_iter(tenants.iter().map(|it| json!({"namespace": it, "vhosts": ["a"]})));
        json!({"replicas": replicas, "sidecars": {"namespaces": sidecars}, "topology": {"tenants": tenants}})
    };
    for (spec, is_valid, expected) in [
        (spec(json!(3), &["web", "jobs"], &["team", "ops"]), true, "jobs ops team web"),
        (spec(json!(0), &["web"], &["team"]), false, "team web"),
        (spec(json!("many"), &[], &[]), false, "team web"),
    ] {
        let cluster = serde_json::from_value(object("u-1", json!({}), spec)).unwrap();
        assert_eq!(steps(&cluster, &operator).await.is_ok(), is_valid);
        assert_eq!(admitted(&api, "orders", 5672), expected);
    }
}

#[tokio::test]
async fn only_an_ingress_policy_that_can_select_the_pods_counts() {
    let labels = |key: &str, value: &str| json!({"matchLabels": {key: value}});
    let without = |key: &str| json!({"matchExpressions": [{"key": key, "operator": "DoesNotExist"}]});
    for (selector, direction, expected) in [
        (json!({}), "Egress", "all"),
        (labels("app", "web"), "Ingress", "all"),
        (labels("app.kubernetes.io/instance", "payments"), "Ingress", "all"),
        (labels("app.kubernetes.io/name", "understudy-gateway"), "Ingress", "all"),
        (without("tier"), "Ingress", "all"),
        (without("public"), "Ingress", ""),
        (labels("tier", "data"), "Ingress", ""),
        (labels("team", "a"), "Ingress", ""),
        (labels("understudy.dev/role", "primary"), "Ingress", ""),
    ] {
        let api = FakeApi::default();
        add_policy(&api, &selector, direction);
        let spec = json!({"podTemplate": {"metadata": {"labels": {"tier": "data"}}},
            "commonMetadata": {"labels": {"team": "a"}}});
        run(&api, json!({}), &spec).await.unwrap();
        assert_eq!(admitted(&api, "orders", 5672), expected, "{selector} {direction}");
    }
}

#[tokio::test]
async fn a_set_admits_the_namespaces_of_its_groups_sidecars() {
    let api = FakeApi::default();
    add_policy(&api, &json!({}), "Ingress");
    let group = json!({"apiVersion": "understudy.dev/v1alpha1", "kind": "BrokerGroup", "metadata": {"name": "all"},
        "spec": {"sets": 1, "sidecars": {"namespaces": ["web"]}}});
    api.put("/apis/understudy.dev/v1alpha1/namespaces/shop/brokergroups/all", group);
    // The group's certificate is missing, which holds back only the pods.
    run(&api, json!({}), &json!({"group": {"name": "all", "catalog": "orders"}})).await.unwrap_err();
    assert_eq!(admitted(&api, "orders", 5672), "web");
}

#[tokio::test]
async fn a_cluster_of_an_earlier_release_keeps_its_reach_and_its_pods_until_it_is_annotated() {
    let (api, spec) = (FakeApi::default(), json!({}));
    run(&api, json!({DEFAULTS: "0.3"}), &spec).await.unwrap();
    for path in [SET, AUTHORITY, "/api/v1/namespaces/shop/secrets/orders-tls"] {
        api.change(path, |it| drop(it["metadata"]["annotations"].as_object_mut().unwrap().remove(DEFAULTS)));
    }
    add_policy(&api, &json!({}), "Ingress");
    for (annotations, sources, rule) in [
        (json!({}), "all", "ScheduleAnyway"),
        (json!({DEFAULTS: "0.4"}), "", "DoNotSchedule"),
        // A GitOps tool has removed the annotation.
        (json!({}), "", "DoNotSchedule"),
        (json!({DEFAULTS: "0.3"}), "all", "ScheduleAnyway"),
    ] {
        for deleted in [None, Some(SET), Some(AUTHORITY)] {
            deleted.into_iter().for_each(|path| api.remove(path));
            run(&api, annotations.clone(), &spec).await.unwrap();
            assert_eq!((admitted(&api, "orders", 5672), node_rule(&api)), (sources.into(), rule.into()), "{deleted:?}");
        }
    }
}

#[tokio::test]
async fn a_new_cluster_requires_different_nodes_unless_its_spec_has_other_rules() {
    let own = json!({"topologySpreadConstraints": [{"topologyKey": "kubernetes.io/hostname"}]});
    for (scheduling, expected) in [
        (json!({}), "DoNotSchedule"),
        (own, "ScheduleAnyway"),
        (json!({"affinity": {"podAntiAffinity": {}}}), "ScheduleAnyway"),
    ] {
        let api = FakeApi::default();
        run(&api, json!({}), &json!({"scheduling": scheduling})).await.unwrap();
        assert_eq!(node_rule(&api), expected, "{scheduling}");
    }
}

/// The cluster began on one node with local volumes, and a second node was added.
#[tokio::test]
async fn different_nodes_are_no_longer_required_once_that_keeps_a_pod_from_its_volume() {
    let spread = "1 node(s) didn't match pod topology spread constraints";
    for (cause, expected) in [
        (format!("1 Insufficient cpu, {spread}"), "DoNotSchedule"),
        ("1 node(s) were unschedulable, 2 node(s) had volume node affinity conflict".into(), "DoNotSchedule"),
        (format!("{spread}, 1 node(s) had volume node affinity conflict"), "ScheduleAnyway"),
        (format!("1 node(s) didn't match PersistentVolume's node affinity, {spread}"), "ScheduleAnyway"),
    ] {
        let (api, pod) = (FakeApi::default(), "/api/v1/namespaces/shop/pods/orders-1");
        run(&api, json!({}), &json!({})).await.unwrap();
        let condition = json!({"type": "PodScheduled", "status": "False", "message": cause});
        api.put(pod, json!({"metadata": {"name": "orders-1"}, "status": {"conditions": [condition]}}));
        for _ in 0..2 {
            run(&api, json!({}), &json!({})).await.unwrap();
            assert_eq!(node_rule(&api), expected, "{cause}");
            api.remove(pod);
        }
    }
}

#[tokio::test]
async fn the_supervisor_is_told_what_to_report() {
    let (api, key) = (FakeApi::default(), ("shop".to_owned(), "orders".to_owned()));
    let operator = operator(&api);
    add_policy(&api, &json!({}), "Ingress");
    for (version, expected) in [
        ("0.3", [Some("EarlierDefaults"), None, None]),
        ("0.4", [None, Some("RestrictedByPolicy"), Some("UsersSuspended")]),
    ] {
        let cluster = serde_json::from_value(object("u-1", json!({DEFAULTS: version}), json!({}))).unwrap();
        steps(&cluster, &operator).await.unwrap();
        let told = operator.supervisors.assigned(&key).unwrap().warnings;
        assert_eq!([told.defaults, told.network, told.users].map(|it| Some(it?.0)), expected);
        let lineage = operator.supervisors.assigned(&key).unwrap().applied.workload.lineage;
        assert_eq!(lineage.defaults.as_str(), version);
        operator.supervisors.note_users(&key, Some(("UsersSuspended", String::new())));
    }
    assert_eq!(super::tests::reason(run(&api, json!({DEFAULTS: "4"}), &json!({})).await), Some("InvalidAnnotation"));
}

#[tokio::test]
async fn a_promoted_standby_is_still_known_as_a_copy() {
    let api = FakeApi::default();
    let standby = json!({"replicaOf": {"addresses": ["source:7673"], "tlsSecretName": "missing"}});
    run(&api, json!({}), &standby).await.unwrap_err();
    run(&api, json!({}), &json!({})).await.unwrap();
    assert_eq!(api.get(SET).unwrap()["metadata"]["annotations"]["understudy.dev/copy"], "true");
}

#[tokio::test]
async fn a_new_cluster_encrypts_what_its_gateways_and_sidecars_send_and_has_a_metrics_key() {
    const GATEWAYS: &str = "/apis/apps/v1/namespaces/shop/deployments/orders-gateway";
    for (annotations, is_new) in [(json!({}), true), (json!({DEFAULTS: "0.3"}), false)] {
        let api = FakeApi::default();
        run(&api, annotations, &json!({"gateway": {}, "sidecars": {"namespaces": ["web"]}})).await.unwrap();
        let sidecar = api.get("/api/v1/namespaces/web/secrets/orders.shop-sidecar").unwrap();
        assert_eq!(sidecar["data"]["ca.crt"].is_string(), is_new);
        for (path, flag) in [(SET, "--amqps-listen"), (GATEWAYS, "--broker-ca")] {
            let pod = api.get(path).unwrap()["spec"]["template"].take();
            let container = &pod["spec"]["containers"][0];
            assert_eq!(container["args"].to_string().contains(flag), is_new, "{path}");
            assert!(container["ports"].to_string().contains("5672"), "{path}");
            let is_key = |it: &&Value| it["name"].as_str().unwrap().ends_with("_METRICS_KEY");
            let key = container["env"].as_array().unwrap().iter().find(is_key).map(|it| &it["value"]);
            assert_eq!((key, key.is_some()), (pod["metadata"]["labels"].get("understudy.dev/metrics-key"), is_new));
        }
    }
}
