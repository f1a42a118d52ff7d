//! The objects for `spec.standbyAccess` and `spec.replicaOf`.

use serde_json::json;
use understudy_operator::build::{Built, Mode};
use understudy_operator::dereference::{Observed, StandbySecrets};

use crate::management::{container, object};
use crate::objects::built;

fn has_argument(built: &Built, argument: &str) -> bool {
    container(built)["args"].as_array().unwrap().contains(&argument.into())
}

#[test]
fn a_source_opens_its_standby_port_to_the_listed_networks() {
    let from = json!([{"ipBlock": {"cidr": "192.0.2.0/24"}}]);
    let built = built(json!({"standbyAccess": {"standbysFrom": from}}), &Observed::default());
    assert!(has_argument(&built, "--standby-listen=0.0.0.0:7673"));
    let service = &object(&built, "Service", "orders-replication")["spec"];
    assert_eq!(
        (&service["selector"]["understudy.dev/role"], &service["ports"][0]["port"]),
        (&json!("primary"), &json!(7673))
    );
    let rules = object(&built, "NetworkPolicy", "orders")["spec"]["ingress"].as_array().unwrap();
    assert_eq!(rules.last(), Some(&json!({"from": from, "ports": [{"port": 7673, "protocol": "TCP"}]})));
}

#[test]
fn the_standby_certificates_have_their_own_ca_and_are_kept() {
    let first = built(json!({"standbyAccess": {}}), &Observed::default());
    let names = ["orders-standby-authority", "orders-standby-server", "orders-standby-client"];
    let [authority, server, client] = names.map(|name| object(&first, "Secret", name));
    assert_eq!(server["data"]["ca.crt"], client["data"]["ca.crt"]);
    assert_ne!(client["data"]["ca.crt"], object(&first, "Secret", "orders-tls")["data"]["ca.crt"]);
    assert_ne!(server["data"]["tls.key"], client["data"]["tls.key"]);
    assert!(client["data"].get("ca.key").is_none());

    let [authority, server, client] = [authority, server, client].map(|it| serde_json::from_value(it.clone()).unwrap());
    let observed = Observed { standby_secrets: StandbySecrets { authority, server, client }, ..Observed::default() };
    let second = built(json!({"standbyAccess": {}}), &observed);
    assert_eq!(names.map(|name| object(&second, "Secret", name)), names.map(|name| object(&first, "Secret", name)));
}

#[test]
fn removing_the_access_deletes_the_service() {
    let set = object(&built(json!({"standbyAccess": {}}), &Observed::default()), "StatefulSet", "orders").clone();
    let built =
        built(json!({}), &Observed { stateful_set: serde_json::from_value(set).unwrap(), ..Observed::default() });
    assert!(built.objects.iter().any(|object| object.name == "orders-replication" && object.mode == Mode::Absent));
}

#[test]
fn a_standby_is_one_pod_that_follows_its_source() {
    let spec = json!({"replicas": 3, "replicaOf": {"addresses": ["a:7673", "[::1]:7673"], "tlsSecretName": "source"}});
    let built = built(spec, &Observed::default());
    let set = &object(&built, "StatefulSet", "orders")["spec"];
    assert_eq!(set["replicas"], 1);
    assert!(has_argument(&built, "--replica-of=a:7673,[::1]:7673"));
    assert_eq!(
        set["template"]["spec"]["volumes"].as_array().unwrap().last().unwrap()["secret"]["secretName"],
        "source"
    );
}

#[test]
fn an_external_service_preserves_the_address_of_the_standby() {
    for (kind, expected) in [("ClusterIP", None), ("NodePort", Some("Local")), ("LoadBalancer", Some("Local"))] {
        let built = built(json!({"standbyAccess": {"serviceType": kind}}), &Observed::default());
        assert_eq!(object(&built, "Service", "orders-replication")["spec"]["externalTrafficPolicy"].as_str(), expected);
    }
}

#[test]
fn filters_and_the_snapshot_source_are_passed_only_when_set() {
    let mut spec = json!({"replicaOf": {"addresses": ["a:7673"], "tlsSecretName": "source"}});
    let plain = container(&built(spec.clone(), &Observed::default()))["args"].to_string();
    for flag in ["--replica-queues", "--replica-vhosts", "--snapshot-source"] {
        assert!(!plain.contains(flag), "{plain}");
    }
    spec["replicaOf"]["queues"] = "^orders$".into();
    spec["replicaOf"]["vhosts"] = "shop".into();
    spec["replication"] = json!({"snapshotSource": "Backup"});
    let built = built(spec, &Observed::default());
    for argument in ["--replica-queues=^orders$$", "--replica-vhosts=shop", "--snapshot-source=backup"] {
        assert!(has_argument(&built, argument), "{argument}");
    }
}
