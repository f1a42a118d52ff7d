//! Node ports, disruption budgets, slow replicas and single sign-on.

use serde_json::{Value, json};
use understudy_operator::build::Built;
use understudy_operator::dereference::Observed;

use crate::objects::built;

fn value<'a>(built: &'a Built, kind: &str, name: &str) -> &'a Value {
    &built.objects.iter().find(|it| it.resource.kind == kind && it.name == name).unwrap().value
}

#[test]
fn each_service_gets_its_own_node_ports() {
    let service = |port: u16| json!({"type": "NodePort", "amqpNodePort": port, "amqpsNodePort": port + 1});
    let spec = json!({
        "clients": {"tls": {}}, "service": service(30_000), "anyService": service(30_002),
        "gateway": {"service": service(30_004)}, "standbyAccess": {"serviceType": "NodePort", "nodePort": 30_006},
    });
    let built = built(spec, &Observed::default());
    let node_ports = |name| {
        let ports = value(&built, "Service", name)["spec"]["ports"].as_array().unwrap();
        Vec::from_iter(ports.iter().filter_map(|port| port["nodePort"].as_u64()))
    };
    assert_eq!(
        ["orders", "orders-any", "orders-gateway", "orders-replication", "orders-nodes"].map(node_ports),
        [vec![30_000, 30_001], vec![30_002, 30_003], vec![30_004, 30_005], vec![30_006], vec![]]
    );
}

#[test]
fn a_budget_follows_the_spec_but_keeps_enough_brokers_in_sync() {
    for (replicas, budget, expected) in [
        (3, json!(null), [Some(1), Some(1)]),
        (1, json!(null), [None, Some(1)]),
        (1, json!({}), [Some(1), Some(1)]),
        (3, json!({"enabled": false}), [None, None]),
        (3, json!({"maxUnavailable": 0}), [Some(0), Some(0)]),
        (5, json!({"maxUnavailable": 9}), [Some(3), Some(9)]),
    ] {
        let spec = json!({"replicas": replicas, "disruptionBudget": budget, "gateway": {"disruptionBudget": budget}});
        let built = built(spec, &Observed::default());
        let evictions = |name| value(&built, "PodDisruptionBudget", name)["spec"]["maxUnavailable"].as_i64();
        assert_eq!(["orders", "orders-gateway"].map(evictions), expected, "{replicas} {budget}");
    }
}

#[test]
fn only_tolerating_slow_replicas_changes_the_settings() {
    for (given, expected) in [("Avoid", None), ("Tolerate", Some("tolerate\n"))] {
        let built = built(json!({"failover": {"slowReplicas": given}}), &Observed::default());
        assert_eq!(value(&built, "ConfigMap", "orders-settings")["data"]["slow-replicas"].as_str(), expected);
    }
}

/// Another position would restart the brokers of existing clusters.
#[test]
fn the_flags_for_single_sign_on_come_last() {
    let oidc = json!({
        "issuer": "https://login.example.com", "audience": "shop",
        "groupsClaim": "teams", "adminGroups": ["$(POD_NAME)"], "roles": [{"group": "cn=shop,dc=example", "user": "shop"}],
        "console": {"clientId": "console", "scopes": ["groups"], "parameters": {"audience": "orders", "empty": ""}},
    });
    let spec = json!({"clients": {"tokens": {"oidc": oidc}}, "standbyAccess": {}, "group": {"name": "all", "catalog": "orders"}});
    let built = built(spec, &Observed::default());
    let container: &Value = &value(&built, "StatefulSet", "orders")["spec"]["template"]["spec"]["containers"][0];
    let arguments = container["args"].as_array().unwrap().iter().filter_map(Value::as_str);
    let expected = [
        "--sso-groups-claim=teams",
        "--sso-admin-group=$$(POD_NAME)",
        "--sso-role=shop=cn=shop,dc=example",
        "--sso-client-id=console",
        "--sso-scope=groups",
        "--sso-parameter=audience=orders",
    ];
    assert_eq!(Vec::from_iter(arguments.skip_while(|it| !it.starts_with("--sso-"))), expected);
}
