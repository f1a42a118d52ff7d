//! The objects of `spec.gateway`, and what reconciliation does with them against the fake API server.

use expect_test::{expect, expect_file};
use http::Method;
use serde_json::{Value, json};
use time::OffsetDateTime;
use understudy_operator::apply::apply;
use understudy_operator::build::{Built, Mode, VerifiedCredentials, build};
use understudy_operator::dereference::{Observed, dereference};
use understudy_operator::validate::{Defaults, validate};

use crate::fake::FakeApi;
use crate::objects::{built, yaml};

const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/shop/deployments";
const DEPLOYMENT: &str = "/apis/apps/v1/namespaces/shop/deployments/orders-gateway";
const SET: &str = "/apis/apps/v1/namespaces/shop/statefulsets/orders";
const SERVICE: &str = "/api/v1/namespaces/shop/services/orders-gateway";
const SECRETS: &str = "/api/v1/namespaces/shop/secrets";

/// An operator and its API server.
struct Scene {
    api: FakeApi,
    default_image: &'static str,
    annotations: Value,
    verified: VerifiedCredentials,
}

impl Scene {
    fn new() -> Self {
        let verified = VerifiedCredentials::default();
        Self { api: FakeApi::default(), default_image: "broker:1", annotations: json!({}), verified }
    }

    /// A cluster whose gateways have become ready.
    async fn running(spec: Value) -> Self {
        let scene = Self::new();
        assert_eq!(scene.reconcile(spec.clone()).await, "");
        scene.api.change(DEPLOYMENT, |live| live["status"] = json!({"replicas": 2, "readyReplicas": 2}));
        assert_eq!(scene.reconcile(spec).await, "");
        scene.api.take_writes();
        scene
    }

    /// Returns the problems.
    async fn reconcile(&self, spec: Value) -> String {
        let cluster = serde_json::from_value(json!({
            "apiVersion": "understudy.dev/v1alpha1", "kind": "BrokerCluster", "spec": spec,
            "metadata": {"name": "orders", "namespace": "shop", "uid": "u-1", "annotations": self.annotations},
        }));
        let defaults = Defaults { broker_image: self.default_image.into(), ..Defaults::default() };
        let (target, client) = (validate(&cluster.unwrap(), &defaults).unwrap(), self.api.client());
        let observed = dereference(&client, &target.cluster).await.unwrap();
        let built = build(&target, &observed, &self.verified, OffsetDateTime::UNIX_EPOCH).unwrap();
        assert!(built.failures.is_empty(), "{:?}", built.failures);
        let (_, failures) = apply(&client, &target.cluster, built, observed.stateful_set).await;
        let missing = observed.missing.iter().chain(&observed.gateways.missing).map(ToString::to_string);
        missing.chain(failures.iter().map(ToString::to_string)).collect::<Vec<_>>().join("; ")
    }

    fn template(&self) -> Value {
        self.api.get(DEPLOYMENT).unwrap()["spec"]["template"].clone()
    }

    fn container(&self) -> Value {
        self.template()["spec"]["containers"][0].clone()
    }

    fn secret_text(&self, name: &str, key: &str) -> Option<String> {
        let secret: k8s_openapi::api::core::v1::Secret =
            serde_json::from_value(self.api.get(&format!("{SECRETS}/{name}"))?).unwrap();
        Some(String::from_utf8(secret.data?.remove(key)?.0).unwrap())
    }

    fn service_ports(&self) -> Vec<i64> {
        let service = self.api.get(SERVICE).unwrap();
        service["spec"]["ports"].as_array().unwrap().iter().map(|port| port["port"].as_i64().unwrap()).collect()
    }
}

fn gateway_objects(spec: Value) -> Built {
    let mut built = built(spec, &Observed::default());
    built.objects.retain(|object| object.name == "orders-gateway");
    built
}

#[test]
fn the_default_gateway() {
    expect_file!["golden/gateway.yaml"].assert_eq(&yaml(&gateway_objects(json!({"gateway": {}}))));
}

#[test]
fn every_gateway_field_set() {
    let spec = json!({
        "clients": {"saslTlsOnly": ["PLAIN"], "tls": {"secretName": "orders-cert", "minVersion": "1.3"}},
        "monitoring": {"podMonitor": {"labels": {"prometheus": "main"}}},
        "networkPolicies": {"enabled": false},
        "gateway": {
            "replicas": 4, "image": "gateway:2", "imagePullPolicy": "Always", "imagePullSecrets": [{"name": "registry"}],
            "resources": {"limits": {"memory": "2Gi"}}, "sessionTimeout": "2s", "resumeTimeout": "5m",
            "drainTimeout": "1500ms", "maxConnections": 500, "logFormat": "Json",
            "brokerCa": {"secretName": "company", "key": "root.pem"}, "brokerServerName": "amqp.example.com",
            "service": {"type": "LoadBalancer", "annotations": {"example.com/lb": "internal"}, "amqpsPort": 443},
            "podTemplate": {"metadata": {"labels": {"team": "shop"}}, "spec": {"nodeSelector": {"pool": "edge"}}},
        },
    });
    expect_file!["golden/gateway-everything-set.yaml"].assert_eq(&yaml(&gateway_objects(spec)));
}

#[test]
fn selectors_keep_brokers_and_gateways_apart() {
    fn selectors<'a>(value: &'a Value, found: &mut Vec<&'a Value>) {
        found.extend(value.get("matchLabels"));
        value.as_object().into_iter().flatten().for_each(|(_, inner)| selectors(inner, found));
        value.as_array().into_iter().flatten().for_each(|inner| selectors(inner, found));
    }
    let built = built(json!({"gateway": {}, "monitoring": {"podMonitor": {}}}), &Observed::default());
    let labels_of = |kind: &str| {
        let object = built.objects.iter().find(|object| object.resource.kind == kind).unwrap();
        &object.value["spec"]["template"]["metadata"]["labels"]
    };
    let mut checked = 0;
    for object in built.objects.iter().filter(|object| object.mode == Mode::Apply) {
        let mut found =
            Vec::from_iter(object.value["spec"].get("selector").filter(|_| object.resource.kind == "Service"));
        selectors(&object.value, &mut found);
        for selector in found {
            let matches =
                |kind| selector.as_object().unwrap().iter().all(|(key, value)| labels_of(kind)[key] == *value);
            let is_gateway = object.name == "orders-gateway";
            assert_eq!((matches("Deployment"), matches("StatefulSet")), (is_gateway, !is_gateway), "{}", object.value);
            checked += 1;
        }
    }
    assert_eq!(checked, 17);
}

#[tokio::test]
async fn adding_and_removing_gateways_never_touches_the_brokers() {
    let (scene, without) = (Scene::new(), json!({"clients": {"tls": {}}}));
    assert_eq!(scene.reconcile(without.clone()).await, "");
    let ca = scene.secret_text("orders-client-tls", "ca.crt").unwrap();
    scene.api.take_writes();

    let with = json!({"clients": {"tls": {}}, "gateway": {}});
    for _ in 0..2 {
        assert_eq!(scene.reconcile(with.clone()).await, "");
    }
    expect![[r#"
        PATCH /api/v1/namespaces/shop/secrets/orders-user
        PATCH /api/v1/namespaces/shop/secrets/orders-client-tls
        PATCH /api/v1/namespaces/shop/services/orders-gateway
        PATCH /apis/policy/v1/namespaces/shop/poddisruptionbudgets/orders-gateway
        PATCH /apis/networking.k8s.io/v1/namespaces/shop/networkpolicies/orders-gateway
        PATCH /apis/apps/v1/namespaces/shop/deployments/orders-gateway"#]]
    .assert_eq(&scene.api.take_writes().join("\n"));
    assert_eq!(scene.secret_text("orders-client-tls", "ca.crt").unwrap(), ca);
    let certificate = scene.api.get(&format!("{SECRETS}/orders-client-tls")).unwrap();
    let hosts = certificate["metadata"]["annotations"]["understudy.dev/hosts"].as_str().unwrap();
    assert!(
        hosts.ends_with(",orders-gateway.shop.svc.cluster.local,orders-gateway.shop.svc,orders-gateway"),
        "{hosts}"
    );
    let text = |key| scene.secret_text("orders-user", key).unwrap();
    assert_eq!([text("gateway-host"), text("gateway-port")], ["orders-gateway.shop.svc", "5672"]);
    assert_eq!(text("gateway-tls-uri"), format!("amqps://app:{}@orders-gateway.shop.svc:5671", text("password")));

    for _ in 0..2 {
        assert_eq!(scene.reconcile(without.clone()).await, "");
    }
    expect![[r#"
        PATCH /api/v1/namespaces/shop/secrets/orders-user
        PATCH /api/v1/namespaces/shop/secrets/orders-client-tls
        DELETE /apis/apps/v1/namespaces/shop/deployments/orders-gateway
        DELETE /api/v1/namespaces/shop/services/orders-gateway
        DELETE /apis/policy/v1/namespaces/shop/poddisruptionbudgets/orders-gateway
        DELETE /apis/networking.k8s.io/v1/namespaces/shop/networkpolicies/orders-gateway"#]]
    .assert_eq(&scene.api.take_writes().join("\n"));
    assert_eq!(scene.secret_text("orders-user", "gateway-host"), None);
}

#[tokio::test]
async fn updating_the_brokers_never_changes_the_deployment() {
    let mut scene = Scene::running(json!({"gateway": {}, "imagePullSecrets": [{"name": "old"}]})).await;
    // The fake server has dropped the status, so no gateway counts as ready any more.
    assert_eq!(scene.api.get(DEPLOYMENT).unwrap()["status"], Value::Null);
    scene.default_image = "broker:2";
    for mut spec in [
        json!({}),
        json!({"image": "other:3", "imagePullPolicy": "Always", "imagePullSecrets": [{"name": "new"}]}),
        json!({"replicas": 5, "minInSync": 3, "resources": {"limits": {"memory": "4Gi"}}}),
        json!({"broker": {"logFormat": "Json"}, "failover": {"leaseDuration": "5s"}, "service": {"amqpPort": 1}}),
        json!({"clients": {"maxConnections": 9, "maxMessageSize": "1Mi", "backupConnections": "Refuse"}}),
        json!({"scheduling": {"nodeSelector": {"a": "b"}}, "podTemplate": {"metadata": {"labels": {"c": "d"}}}}),
    ] {
        spec["gateway"] = json!({});
        assert_eq!(scene.reconcile(spec.clone()).await, "");
        let writes = scene.api.take_writes();
        assert!(writes.contains(&format!("PATCH {SET}")), "{spec}: {writes:?}");
        assert!(writes.iter().all(|write| !write.ends_with("orders-gateway")), "{spec}: {writes:?}");
    }
}

#[tokio::test]
async fn the_image_follows_the_brokers_until_a_gateway_is_ready() {
    let scene = Scene::new();
    for image in ["mistyped", "corrected"] {
        assert_eq!(scene.reconcile(json!({"gateway": {}, "image": image})).await, "");
        assert_eq!(scene.container()["image"], image);
    }
    scene.api.change(DEPLOYMENT, |live| live["status"] = json!({"readyReplicas": 1}));
    for (gateway, expected) in [(json!({}), "corrected"), (json!({"image": "own"}), "own"), (json!({}), "own")] {
        assert_eq!(scene.reconcile(json!({"gateway": gateway, "image": "next"})).await, "");
        assert_eq!(scene.container()["image"], expected);
    }
}

#[tokio::test]
async fn the_preloaded_image_is_not_pulled_but_its_successor_is() {
    let scene = Scene::running(json!({"gateway": {}, "image": "understudy/broker:dev"})).await;
    let of_brokers = || scene.api.get(SET).unwrap()["spec"]["template"]["spec"]["containers"][0].clone();
    assert_eq!(scene.container()["imagePullPolicy"], "Never");
    assert_eq!(of_brokers()["imagePullPolicy"], "Never");
    assert_eq!(scene.reconcile(json!({"gateway": {"image": "own"}, "image": "own"})).await, "");
    assert_eq!(scene.container()["imagePullPolicy"], "IfNotPresent");
    assert_eq!(of_brokers()["imagePullPolicy"], "IfNotPresent");
}

#[tokio::test]
async fn hibernation_scales_the_gateways_to_zero() {
    let mut scene = Scene::running(json!({"gateway": {}})).await;
    let template = scene.template();
    for (annotations, replicas) in [(json!({"understudy.dev/hibernation": "on"}), 0), (json!({}), 2)] {
        scene.annotations = annotations;
        assert_eq!(scene.reconcile(json!({"gateway": {}, "image": "next"})).await, "");
        assert_eq!(scene.api.get(DEPLOYMENT).unwrap()["spec"]["replicas"], replicas);
        assert_eq!(scene.template(), template);
    }
}

#[tokio::test]
async fn gateways_switch_to_tls_after_the_brokers() {
    let scene = Scene::running(json!({"gateway": {}})).await;
    let spec = json!({"gateway": {}, "clients": {"tls": {}, "plaintext": "Refuse"}});
    // The fake StatefulSet controller replaces all brokers at once, between the first two rounds.
    for (port, service_ports) in [(5672, vec![5672, 5671]), (5671, vec![5672, 5671]), (5671, vec![5671])] {
        assert_eq!(scene.reconcile(spec.clone()).await, "");
        assert_eq!(
            scene.container()["args"][0],
            format!("--brokers=orders-nodes.shop.svc:{port},orders-any.shop.svc:{port}")
        );
        assert_eq!(scene.service_ports(), service_ports);
    }
    assert!(scene.secret_text("orders-user", "gateway-uri").unwrap().starts_with("amqps://"));
}

#[tokio::test]
async fn a_missing_ca_holds_back_only_the_gateways() {
    let scene = Scene::new();
    let secret = |data| json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "own"}, "data": data});
    scene.api.put(&format!("{SECRETS}/own"), secret(json!({"tls.crt": "eA==", "tls.key": "eA=="})));
    let spec = |gateway| json!({"gateway": gateway, "clients": {"tls": {"secretName": "own"}}});
    expect!["gateways need a CA to verify the brokers, but the Secret own has no value for the key ca.crt: add one or set spec.gateway.brokerCa"].assert_eq(&scene.reconcile(spec(json!({}))).await);
    let with_ca = spec(json!({"brokerCa": {"secretName": "root"}}));
    expect!["spec.gateway.brokerCa names the Secret root, which does not exist: create it or change the reference"]
        .assert_eq(&scene.reconcile(with_ca.clone()).await);
    assert!(scene.api.get(SET).is_some() && scene.api.get(DEPLOYMENT).is_none());
    scene.api.put(&format!("{SECRETS}/root"), secret(json!({"ca.crt": "eA=="})));
    assert_eq!(scene.reconcile(with_ca).await, "");
    assert!(scene.api.get(DEPLOYMENT).is_some());
}

#[tokio::test]
async fn without_access_to_deployments_only_the_gateways_fail() {
    let scene = Scene::new();
    for method in [Method::GET, Method::PATCH, Method::DELETE] {
        scene.api.refuse(&method, DEPLOYMENTS, 403, "deployments.apps is forbidden");
    }
    assert_eq!(scene.reconcile(json!({})).await, "");
    scene.api.take_writes();
    expect!["spec.gateway needs a Deployment, but the operator may not read Deployments: apply the RBAC rules from the installation manifests of this operator version"].assert_eq(&scene.reconcile(json!({"gateway": {}, "image": "next"})).await);
    assert_eq!(scene.api.take_writes(), [format!("PATCH {SECRETS}/orders-user"), format!("PATCH {SET}")]);
}

#[tokio::test]
async fn objects_of_another_owner_are_neither_changed_nor_deleted() {
    let scene = Scene::running(json!({"gateway": {}})).await;
    for path in [DEPLOYMENT, SERVICE] {
        scene.api.change(path, |live| live["metadata"]["ownerReferences"][0]["uid"] = "u-2".into());
    }
    let before = [DEPLOYMENT, SERVICE].map(|path| scene.api.get(path));
    let problems = scene.reconcile(json!({"gateway": {"replicas": 3}})).await;
    assert_eq!(problems.matches("does not belong to this cluster").count(), 2, "{problems}");
    assert_eq!(scene.reconcile(json!({})).await, "");
    assert_eq!([DEPLOYMENT, SERVICE].map(|path| scene.api.get(path)), before);
}

#[tokio::test]
async fn running_gateways_are_not_replaced_during_maintenance_or_outside_a_window() {
    // The scene's clock stands at midnight.
    let window = |start| json!({"gateway": {}, "update": {"windows": [{"start": start, "duration": "60m"}]}});
    for (maintenance, start, ready, is_paused) in
        [("", "00:00", 2, false), ("", "03:00", 2, true), ("", "03:00", 0, false), ("on", "00:00", 0, true)]
    {
        let mut scene = Scene::running(json!({"gateway": {}})).await;
        scene.annotations = json!({"understudy.dev/maintenance": maintenance});
        scene.api.change(DEPLOYMENT, |live| live["status"] = json!({"replicas": 2, "readyReplicas": ready}));
        assert_eq!(scene.reconcile(window(start)).await, "");
        assert_eq!(scene.api.get(DEPLOYMENT).unwrap()["spec"]["paused"] == true, is_paused, "{start} {ready}");
    }
}
