//! Where the management ports appear, and where an upgrade must not add them.

use serde_json::{Value, json};
use understudy_operator::build::Built;
use understudy_operator::dereference::Observed;

use crate::objects::built;

const NONE: [i64; 0] = [];

pub(crate) fn object<'a>(built: &'a Built, kind: &str, name: &str) -> &'a Value {
    let found = built.objects.iter().find(|object| object.resource.kind == kind && object.name == name);
    &found.unwrap_or_else(|| panic!("no {kind} {name}")).value
}

pub(crate) fn container(built: &Built) -> &Value {
    &object(built, "StatefulSet", "orders")["spec"]["template"]["spec"]["containers"][0]
}

fn management_ports(list: &Value, key: &str) -> Vec<i64> {
    let numbers = list.as_array().unwrap().iter().filter_map(|port| port[key].as_i64());
    numbers.filter(|number| [15_672, 15_671].contains(number)).collect()
}

fn service_ports(built: &Built, name: &str) -> Vec<i64> {
    management_ports(&object(built, "Service", name)["spec"]["ports"], "targetPort")
}

fn policy_ports(built: &Built) -> Vec<i64> {
    management_ports(&object(built, "NetworkPolicy", "orders")["spec"]["ingress"][0]["ports"], "port")
}

#[test]
fn pods_services_and_the_network_policy_have_the_same_ports() {
    for (spec, expected) in [
        (json!({}), &[15_672][..]),
        (json!({"clients": {"tls": {}}}), &[15_672, 15_671]),
        (json!({"clients": {"tls": {}, "plaintext": "Refuse"}}), &[15_671]),
        (json!({"clients": {"tls": {}, "saslTlsOnly": ["PLAIN"]}}), &[15_671]),
        (json!({"management": {"enabled": false}}), &[]),
    ] {
        let built = built(spec.clone(), &Observed::default());
        assert_eq!(management_ports(&container(&built)["ports"], "containerPort"), expected, "{spec}");
        for name in ["orders", "orders-any", "orders-nodes"] {
            let ports = &object(&built, "Service", name)["spec"]["ports"];
            assert_eq!(management_ports(ports, "port"), expected, "{spec}: {name}");
            assert_eq!(service_ports(&built, name), expected, "{spec}: {name}");
        }
        assert_eq!(policy_ports(&built), expected, "{spec}");
        assert_eq!(management_ports(&object(&built, "EndpointSlice", "orders-primary")["ports"], "port").len(), 2);
    }
}

#[test]
fn a_service_that_may_be_external_gets_the_port_only_on_request() {
    for service in [
        json!({"type": "LoadBalancer"}),
        json!({"type": "NodePort"}),
        json!({"annotations": {"example.com/expose": "true"}}),
        json!({"labels": {"example.com/exported": "true"}}),
    ] {
        let upgraded = built(json!({"service": service}), &Observed::default());
        assert_eq!(service_ports(&upgraded, "orders"), NONE, "{service}");
        assert_eq!(service_ports(&upgraded, "orders-any"), [15_672], "{service}");
        let requested = built(json!({"service": service, "management": {"addToService": true}}), &Observed::default());
        assert_eq!(service_ports(&requested, "orders"), [15_672], "{service}");
    }
    let declined = built(json!({"management": {"addToService": false}}), &Observed::default());
    assert_eq!(service_ports(&declined, "orders"), NONE);
}

#[test]
fn a_service_that_was_exposed_manually_does_not_get_the_port() {
    for (spec, expected) in [
        (json!({"type": "ClusterIP"}), &[15_672][..]),
        (json!({"type": "LoadBalancer"}), &[]),
        (json!({"type": "ClusterIP", "externalIPs": ["192.0.2.1"]}), &[]),
    ] {
        let live = || serde_json::from_value(json!({"spec": spec})).unwrap();
        let built =
            built(json!({}), &Observed { failover_service: live(), any_service: live(), ..Observed::default() });
        assert_eq!(service_ports(&built, "orders"), expected, "{spec}");
        assert_eq!(service_ports(&built, "orders-any"), expected, "{spec}");
    }
}

#[test]
fn an_amqp_port_of_15672_keeps_its_meaning() {
    let built = built(json!({"service": {"amqpPort": 15_672}}), &Observed::default());
    let ports = object(&built, "Service", "orders")["spec"]["ports"].as_array().unwrap();
    let pairs = Vec::from_iter(ports.iter().map(|port| (port["port"].as_i64(), port["targetPort"].as_i64())));
    assert_eq!(pairs, [(Some(15_672), Some(5672))]);
}

#[test]
fn a_port_stays_while_an_older_pod_serves_it() {
    let template = object(&built(json!({}), &Observed::default()), "StatefulSet", "orders")["spec"]["template"].clone();
    let observed = Observed { pods: vec![serde_json::from_value(template).unwrap()], ..Observed::default() };
    let built = built(json!({"management": {"enabled": false}}), &observed);
    assert_eq!(management_ports(&container(&built)["ports"], "containerPort"), NONE);
    assert_eq!([service_ports(&built, "orders"), policy_ports(&built)], [[15_672], [15_672]]);
}

#[test]
fn the_settings_are_environment_variables() {
    let on = built(json!({"clients": {"tls": {}}, "management": {"queueMetrics": 0}}), &Observed::default());
    let off = built(json!({"clients": {"tls": {}}, "management": {"enabled": false}}), &Observed::default());
    assert_eq!(container(&on)["args"], container(&off)["args"]);
    let [on, off] = [&on, &off].map(|built| container(built)["env"].as_array().unwrap());
    assert_eq!(
        on[off.len()..],
        [
            json!({"name": "UNDERSTUDY_MANAGEMENT_LISTEN", "value": "0.0.0.0:15672"}),
            json!({"name": "UNDERSTUDY_MANAGEMENT_TLS_LISTEN", "value": "0.0.0.0:15671"}),
            json!({"name": "UNDERSTUDY_QUEUE_METRICS", "value": "0"}),
        ]
    );
}
