//! Compares a cluster's objects with the golden files. `UPDATE_EXPECT=1 cargo test -p understudy-operator` regenerates
//! the files. Review the diff before you commit it, because a change to the pod template restarts every broker.

use expect_test::expect_file;
use serde_json::Value;
use time::OffsetDateTime;
use understudy_crds::BrokerCluster;
use understudy_operator::build::{Built, Mode, Prepared, VerifiedCredentials, build};
use understudy_operator::dereference::{Missing, Observed};
use understudy_operator::validate::{Defaults, validate};

pub(crate) fn built(spec: Value, observed: &Observed) -> Built {
    let cluster: BrokerCluster = serde_json::from_value(serde_json::json!({
        "apiVersion": "understudy.dev/v1alpha1", "kind": "BrokerCluster",
        "metadata": {"name": "orders", "namespace": "shop", "uid": "u-1", "generation": 1}, "spec": spec,
    }))
    .unwrap();
    let target =
        validate(&cluster, &Defaults { broker_image: "understudy/broker:dev".into(), ..Defaults::default() }).unwrap();
    build(&target, observed, &VerifiedCredentials::default(), OffsetDateTime::UNIX_EPOCH).unwrap()
}

/// All objects as YAML, with random and secret values redacted.
pub(crate) fn yaml(built: &Built) -> String {
    let documents = built.objects.iter().map(|object| {
        let mut value = object.value.clone();
        if object.mode == Mode::Absent {
            return format!("# absent: {} {}\n", object.resource.kind, object.name);
        }
        if object.resource.kind == "Secret" {
            let data = value["data"].as_object_mut().unwrap();
            data.values_mut().for_each(|value| *value = "...".into());
            if let Some(annotations) = value["metadata"].get_mut("annotations").and_then(Value::as_object_mut) {
                annotations.entry("understudy.dev/issuer").and_modify(|issuer| *issuer = "...".into());
            }
        }
        let mode = if object.mode == Mode::CreateOnly { "# made once, then left alone\n" } else { "" };
        format!("{mode}{}", serde_yaml::to_string(&value).unwrap())
    });
    documents.collect::<Vec<_>>().join("---\n")
}

#[test]
fn a_cluster_of_three() {
    expect_file!["golden/three.yaml"].assert_eq(&yaml(&built(serde_json::json!({}), &Observed::default())));
}

#[test]
fn everything_set() {
    let spec = serde_json::json!({
        "replicas": 5, "minInSync": 3, "image": "registry.example/broker:1", "imagePullPolicy": "Always",
        "imagePullSecrets": [{"name": "registry"}], "durability": "Replicated",
        "storage": {"size": "20Gi", "storageClassName": "fast", "freeWatermark": "3Gi",
            "retention": {"whenDeleted": "Delete", "whenScaled": "Delete"}},
        "resources": {"requests": {"cpu": 2, "memory": "4Gi"}},
        "broker": {"segmentSize": "16Mi", "checkpointSize": "1Gi", "checkpointRate": "128Mi", "resumeRecords": 1000,
            "scrubInterval": "0s", "handshakeTimeout": "5s", "acceptDifferences": true,
            "autoDeleteGrace": "2m", "serverNamedGrace": "0s", "announceOwnProduct": true,
            "confirmTransientFromMemory": true},
        "memory": {"budget": "1Gi", "watermarkPercent": 75},
        "scheduling": {"spread": "Required", "nodeSelector": {"disk": "nvme"}, "priorityClassName": "high",
            "tolerations": [{"key": "brokers", "operator": "Exists", "effect": "NoSchedule"}],
            "topologySpreadConstraints": [{"topologyKey": "topology.kubernetes.io/zone", "whenUnsatisfiable": "DoNotSchedule"}],
            "affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [
                {"matchExpressions": [{"key": "kubernetes.io/arch", "operator": "In", "values": ["amd64"]}]}]}}}},
        "podTemplate": {"metadata": {"labels": {"team": "shop"}, "annotations": {"example.com/scrape": "no"}},
            "spec": {"containers": [{"name": "side", "image": "side:1"}, {"name": "broker", "env": [{"name": "RUST_LOG", "value": "debug"}]}]}},
        "service": {"type": "LoadBalancer", "annotations": {"example.com/lb": "internal"}, "labels": {"team": "shop"},
            "externalTrafficPolicy": "Local", "loadBalancerClass": "example.com/fast", "loadBalancerSourceRanges": ["10.0.0.0/8"],
            "amqpsPort": 443},
        "clients": {"backupConnections": "Refuse", "plaintext": "Refuse", "maxConnections": 1000, "maxChannelsPerConnection": 100,
            "maxMessageSize": "16Mi", "consumerTimeout": "10m", "loginFailureDelay": "2s",
            "saslMechanisms": ["PLAIN", "EXTERNAL"], "saslTlsOnly": ["PLAIN"],
            "tls": {"issuer": {"name": "company", "kind": "ClusterIssuer"}, "dnsNames": ["orders.example.com"],
                "clientAuthority": {"secretName": "people"}, "clientCertificates": "Required", "loginFrom": "SanDns", "minVersion": "1.3"}},
        "failover": {"leaseDuration": "3s", "backupTimeout": "500ms", "stallTimeout": "1m", "promotion": "Manual"},
        "primary": {"preferred": "orders-0"},
        "replication": {"catchUpBandwidth": "50Mi", "maxCatchUps": 2, "default": "configuration"},
        "update": {"strategy": "Supervised"},
        "monitoring": {"podMonitor": {"labels": {"prometheus": "main"}, "interval": "15s"}},
        "management": {"enabled": true, "addToService": true, "queueMetrics": 200},
        "networkPolicies": {"enabled": false},
    });
    expect_file!["golden/everything-set.yaml"].assert_eq(&yaml(&built(spec, &Observed::default())));
}

/// Any other change of the arguments would restart existing clusters.
#[test]
fn only_the_json_log_format_changes_the_broker_arguments() {
    let arguments = |broker: Value| {
        let built = built(serde_json::json!({"broker": broker}), &Observed::default());
        let set = built.objects.iter().find(|object| object.resource.kind == "StatefulSet").unwrap();
        set.value["spec"]["template"]["spec"]["containers"][0]["args"].as_array().unwrap().clone()
    };
    let mut expected = arguments(serde_json::json!({}));
    assert_eq!(arguments(serde_json::json!({"logFormat": "Text"})), expected);
    expected.push("--log-format=json".into());
    assert_eq!(arguments(serde_json::json!({"logFormat": "Json"})), expected);
}

/// Its CA is separate from the CA with which brokers authenticate each other.
#[test]
fn the_operator_issues_the_amqps_certificate_by_default() {
    let built =
        built(serde_json::json!({"clients": {"tls": {"dnsNames": ["orders.example.com"]}}}), &Observed::default());
    let secret = |name: &str| {
        let is_it = |object: &&Prepared| object.resource.kind == "Secret" && object.name == name;
        built.objects.iter().find(is_it).unwrap_or_else(|| panic!("no {name}")).value.clone()
    };
    let (peers, clients) = (secret("orders-tls"), secret("orders-client-tls"));
    assert_eq!(clients["type"], "kubernetes.io/tls");
    assert_ne!(peers["data"]["ca.crt"], clients["data"]["ca.crt"]);
    assert_eq!(secret("orders-client-ca")["data"]["ca.crt"], clients["data"]["ca.crt"]);
    let hosts = clients["metadata"]["annotations"]["understudy.dev/hosts"].as_str().unwrap().to_owned();
    assert!(hosts.contains("orders.shop.svc,") && hosts.ends_with(",orders,orders-any,orders.example.com"), "{hosts}");
    let user = secret("orders-user");
    let keys: Vec<&String> = user["data"].as_object().unwrap().keys().collect();
    assert_eq!(
        keys,
        [
            "host",
            "password",
            "port",
            "sidecar-host",
            "sidecar-port",
            "sidecar-uri",
            "tls-port",
            "tls-uri",
            "uri",
            "username",
            "users"
        ]
    );
}

/// A port stays in the Services and the NetworkPolicy until the last pod that serves it is gone.
#[test]
fn services_have_the_ports_of_both_old_and_new_pods() {
    let plain = built(serde_json::json!({}), &Observed::default());
    let object = |built: &Built, kind: &str, name: &str| {
        let object = built.objects.iter().find(|object| object.resource.kind == kind && object.name == name);
        object.unwrap_or_else(|| panic!("no {kind} {name}")).value.clone()
    };
    let set = object(&plain, "StatefulSet", "orders");
    let pod = serde_json::from_value(set["spec"]["template"].clone()).unwrap();
    let spec = serde_json::json!({"clients": {"plaintext": "Refuse", "tls": {}}});
    let ports = |observed: &Observed| {
        let built = built(spec.clone(), observed);
        let template =
            object(&built, "StatefulSet", "orders")["spec"]["template"]["spec"]["containers"][0]["ports"].clone();
        assert_eq!(template[0]["name"], "amqps", "what is made is the spec's alone");
        let of = |list: &Value, key: &str| -> Vec<i64> {
            list.as_array().unwrap().iter().filter_map(|port| port[key].as_i64()).filter(|port| *port < 6000).collect()
        };
        let services = ["orders", "orders-any", "orders-nodes"]
            .map(|name| of(&object(&built, "Service", name)["spec"]["ports"], "port"));
        let policy = of(&object(&built, "NetworkPolicy", "orders")["spec"]["ingress"][0]["ports"], "port");
        assert!(services.iter().all(|ports| *ports == policy), "{services:?} {policy:?}");
        let slice = of(&object(&built, "EndpointSlice", "orders-primary")["ports"], "port");
        assert_eq!(slice, [5672, 5671], "whatever the Service has");
        let has_uri = object(&built, "Secret", "orders-user")["data"]["tls-uri"]
            != object(&built, "Secret", "orders-user")["data"]["uri"];
        (policy, has_uri)
    };
    let template = Observed { stateful_set: Some(serde_json::from_value(set).unwrap()), ..Observed::default() };
    assert_eq!(ports(&template), (vec![5672, 5671], true), "no pod has the new template yet");
    let old_pod = Observed { pods: vec![pod], ..Observed::default() };
    assert_eq!(ports(&old_pod), (vec![5672, 5671], true));
    assert_eq!(ports(&Observed::default()), (vec![5671], false));
}

#[test]
fn a_missing_reference_blocks_only_the_pods_that_need_it() {
    let set = |built: &Built| built.objects.iter().find(|object| object.resource.kind == "StatefulSet").unwrap().mode;
    let missing = |field| Missing::NotThere { field, kind: "Secret", name: "theirs".into() };
    let plain = built(serde_json::json!({}), &Observed::default());
    let existing = plain.objects.iter().find(|object| object.resource.kind == "StatefulSet").unwrap().value.clone();
    let existing = Some(serde_json::from_value(existing).unwrap());
    for (field, of_new, of_existing) in [
        ("spec.definitions", Mode::Leave, Mode::Apply),
        ("spec.clients.tls.secretName", Mode::Leave, Mode::Leave),
        ("spec.clients.tls.clientAuthority", Mode::Leave, Mode::Leave),
    ] {
        let new = Observed { missing: vec![missing(field)], ..Observed::default() };
        let old = Observed { stateful_set: existing.clone(), ..new.clone() };
        let (new, old) = (built(serde_json::json!({}), &new), built(serde_json::json!({}), &old));
        assert_eq!((set(&new), set(&old)), (of_new, of_existing), "{field}");
        assert_eq!(new.objects.len(), plain.objects.len(), "{field}");
    }
    // If the Secret in `spec.users.secretName` is missing, no user is generated instead. The StatefulSet is still
    // applied if the cluster's own user Secret exists.
    let spec = serde_json::json!({"users": {"secretName": "theirs"}});
    let kept = plain.objects.iter().find(|object| object.name == "orders-user").unwrap().value.clone();
    for (user_secret, expected) in [(None, Mode::Leave), (Some(serde_json::from_value(kept).unwrap()), Mode::Apply)] {
        let missing = vec![missing("spec.users.secretName")];
        let observed = Observed { missing, user_secret, stateful_set: existing.clone(), ..Observed::default() };
        let built = built(spec.clone(), &observed);
        assert_eq!(set(&built), expected);
        assert!(built.objects.iter().all(|object| object.name != "orders-user"));
    }
    // A damaged user Secret is reported, and all other objects are built.
    let damaged = Some(serde_json::from_value(serde_json::json!({"metadata": {"name": "orders-user"}})).unwrap());
    let new = Observed { user_secret: damaged, ..Observed::default() };
    let old = Observed { stateful_set: existing.clone(), ..new.clone() };
    for (observed, expected) in [(new, Mode::Leave), (old, Mode::Apply)] {
        let built = built(serde_json::json!({}), &observed);
        assert_eq!((built.failures.len(), set(&built)), (1, expected));
        assert_eq!(built.objects.len(), plain.objects.len() - 1);
    }
}

#[test]
fn a_volume_expansion_in_progress_is_reported() {
    let claim = |has: &str| {
        serde_json::from_value(serde_json::json!({"metadata": {"name": "data-orders-0"},
            "spec": {"resources": {"requests": {"storage": "10Gi"}}},
            "status": {"capacity": {"storage": has}, "conditions": [
                {"type": "FileSystemResizePending", "status": "True", "message": "waiting for the node"}]}}))
        .unwrap()
    };
    let resizing = |has| {
        let observed = Observed { claims: vec![claim(has)], ..Observed::default() };
        built(serde_json::json!({"storage": {"size": "10Gi"}}), &observed).resizing
    };
    let text = resizing("8Gi");
    assert_eq!(
        text.as_deref(),
        Some("data-orders-0 is expanding from 8Gi to 10Gi, FileSystemResizePending: waiting for the node")
    );
    assert_eq!(resizing("10Gi"), None);
}

/// `whenScaled: Delete` must not delete volumes when hibernation scales the StatefulSet to zero.
#[test]
fn hibernation_removes_the_pods_and_keeps_the_volumes() {
    let mut cluster: BrokerCluster = serde_json::from_value(serde_json::json!({
        "apiVersion": "understudy.dev/v1alpha1", "kind": "BrokerCluster",
        "metadata": {"name": "orders", "namespace": "shop", "uid": "u-1"},
        "spec": {"storage": {"retention": {"whenScaled": "Delete"}}},
    }))
    .unwrap();
    let set = |cluster: &BrokerCluster| {
        let target = validate(cluster, &Defaults::default()).unwrap();
        let built = build(&target, &Observed::default(), &VerifiedCredentials::default(), OffsetDateTime::UNIX_EPOCH);
        let set = built.unwrap().objects.into_iter().find(|object| object.resource.kind == "StatefulSet");
        set.unwrap().value["spec"].clone()
    };
    let awake = set(&cluster);
    assert_eq!(
        (&awake["replicas"], &awake["persistentVolumeClaimRetentionPolicy"]["whenScaled"]),
        (&3.into(), &"Retain".into())
    );
    cluster.metadata.annotations = Some([("understudy.dev/hibernation".to_owned(), "on".to_owned())].into());
    let asleep = set(&cluster);
    assert_eq!(
        (&asleep["replicas"], &asleep["persistentVolumeClaimRetentionPolicy"]["whenScaled"]),
        (&0.into(), &"Retain".into())
    );
    assert_eq!(asleep["template"], awake["template"]);
}

#[test]
fn only_peers_and_the_operator_may_reach_the_replication_port() {
    let cluster = serde_json::from_value(serde_json::json!({
        "apiVersion": "understudy.dev/v1alpha1", "kind": "BrokerCluster",
        "metadata": {"name": "orders", "namespace": "shop", "uid": "u-1"}, "spec": {},
    }))
    .unwrap();
    let defaults = Defaults { broker_image: "b".into(), operator_namespace: Some("understudy-system".into()) };
    let target = validate(&cluster, &defaults).unwrap();
    let built =
        build(&target, &Observed::default(), &VerifiedCredentials::default(), OffsetDateTime::UNIX_EPOCH).unwrap();
    let policy = built.objects.iter().find(|object| object.resource.kind == "NetworkPolicy").unwrap();
    let rule = &policy.value["spec"]["ingress"][1];
    assert_eq!(rule["ports"][0]["port"], 7672);
    assert_eq!(rule["from"][0]["podSelector"]["matchLabels"]["app.kubernetes.io/instance"], "orders");
    assert_eq!(rule["from"][1]["namespaceSelector"]["matchLabels"]["kubernetes.io/metadata.name"], "understudy-system");
}

/// A budget on a single replica would make its node undrainable.
#[test]
fn one_replica_has_no_disruption_budget() {
    let built = built(serde_json::json!({"replicas": 1}), &Observed::default());
    let budget = built.objects.iter().find(|object| object.resource.kind == "PodDisruptionBudget").unwrap();
    assert_eq!(budget.mode, Mode::Absent);
}

/// Otherwise every reconciliation would cause writes.
#[test]
fn rebuilding_with_the_existing_secrets_gives_identical_objects() {
    let first = built(serde_json::json!({}), &Observed::default());
    let kept = |name: &str| {
        let object = first.objects.iter().find(|object| object.name == name).unwrap();
        Some(serde_json::from_value(object.value.clone()).unwrap())
    };
    let observed = Observed {
        user_secret: kept("orders-user"),
        tls_secret: kept("orders-tls"),
        authority_secret: kept("orders-ca"),
        ..Observed::default()
    };
    let second = built(serde_json::json!({}), &observed);
    for (first, second) in first.objects.iter().zip(&second.objects) {
        assert_eq!(first.value, second.value, "{} {}", first.resource.kind, first.name);
    }
}

/// The claim template gets the new size, and only the claims of the spec's pods are expanded.
#[test]
fn a_larger_storage_size_expands_the_claims() {
    let first =
        built(serde_json::json!({"storage": {"size": "8Gi", "storageClassName": "fast"}}), &Observed::default());
    let set = first.objects.iter().find(|object| object.resource.kind == "StatefulSet").unwrap();
    let claim = |name: &str, size: &str| {
        let json =
            serde_json::json!({"metadata": {"name": name}, "spec": {"resources": {"requests": {"storage": size}}}});
        serde_json::from_value(json).unwrap()
    };
    let observed = Observed {
        stateful_set: Some(serde_json::from_value(set.value.clone()).unwrap()),
        claims: vec![
            claim("data-orders-0", "8Gi"),
            claim("data-orders-1", "10Gi"),
            claim("data-orders-7", "8Gi"),
            claim("theirs", "1Gi"),
        ],
        ..Observed::default()
    };
    let grown = built(serde_json::json!({"storage": {"size": "10Gi", "storageClassName": "fast"}}), &observed);
    assert_eq!(grown.claims_to_grow, [("data-orders-0".to_owned(), "10Gi".to_owned())]);
    let after = grown.objects.iter().find(|object| object.resource.kind == "StatefulSet").unwrap();
    let template = &after.value["spec"]["volumeClaimTemplates"][0]["spec"];
    assert_eq!(
        (&template["resources"]["requests"]["storage"], &template["storageClassName"]),
        (&"10Gi".into(), &"fast".into())
    );
}

/// Every container has requests and limits for both CPU and memory.
#[test]
fn requests_and_limits_are_always_set() {
    let built = built(serde_json::json!({}), &Observed::default());
    let set = built.objects.iter().find(|object| object.resource.kind == "StatefulSet").unwrap();
    let containers = set.value["spec"]["template"]["spec"]["containers"].as_array().unwrap();
    for container in containers {
        for kind in ["requests", "limits"] {
            for resource in ["cpu", "memory"] {
                assert!(container["resources"][kind][resource].is_string(), "{kind} {resource} of {container}");
            }
        }
    }
}

/// The probes query only the broker, on its own HTTP port.
#[test]
fn probes_are_local() {
    let built = built(serde_json::json!({}), &Observed::default());
    let set = built.objects.iter().find(|object| object.resource.kind == "StatefulSet").unwrap();
    let container = &set.value["spec"]["template"]["spec"]["containers"][0];
    for (probe, path) in [("startupProbe", "/startupz"), ("readinessProbe", "/readyz"), ("livenessProbe", "/livez")] {
        assert_eq!(container[probe]["httpGet"]["path"], path);
        assert_eq!(container[probe]["httpGet"]["port"], 15692);
        assert!(container[probe]["httpGet"].get("host").is_none());
    }
}

#[test]
fn the_expiry_of_each_certificate_is_reported() {
    let ends = built(serde_json::json!({"clients": {"tls": {}}}), &Observed::default()).certificates_end;
    let day = |which| ends[which] / 86_400;
    assert_eq!([day("ca"), day("tls"), day("client-ca"), day("client-tls")], [3650, 365, 3650, 365]);
    let names: Vec<_> = built(serde_json::json!({}), &Observed::default()).certificates_end.into_keys().collect();
    assert_eq!(names, ["ca", "tls"]);
}
