//! Tests which writes the apply step sends to the fake API server.

use expect_test::expect;
use http::Method;
use kube::Client;
use serde_json::{Value, json};
use time::OffsetDateTime;
use understudy_crds::{Amount, BrokerCluster};
use understudy_operator::apply::{Applied, ApplyError, apply};
use understudy_operator::build::{VerifiedCredentials, build};
use understudy_operator::dereference::{Observed, dereference};
use understudy_operator::validate::{Defaults, validate};

use crate::fake::FakeApi;

const SET: &str = "/apis/apps/v1/namespaces/shop/statefulsets/orders";
const BUDGET: &str = "/apis/policy/v1/namespaces/shop/poddisruptionbudgets/orders";
const CLAIMS: &str = "/api/v1/namespaces/shop/persistentvolumeclaims";
const PODS: &str = "/api/v1/namespaces/shop/pods";
const SERVICE: &str = "/api/v1/namespaces/shop/services/orders";

/// Reconciles the cluster with this UID and spec once. Secrets from earlier reconciliations are kept.
async fn reconcile(api: &FakeApi, uid: &str, spec: serde_json::Value) -> Result<Applied, ApplyError> {
    api.put(CLAIMS, list(&[]));
    api.put(PODS, list(&[]));
    reconcile_with(&api.client(), uid, spec).await
}

fn list(items: &[Value]) -> Value {
    json!({"kind": "List", "apiVersion": "v1", "metadata": {}, "items": items})
}

/// Reconciles the cluster once, and returns all failures.
async fn reconcile_on(api: &FakeApi, spec: serde_json::Value) -> (Applied, Vec<String>) {
    let (applied, failures) = attempt(&api.client(), "u-1", spec).await;
    (applied, failures.iter().map(ApplyError::to_string).collect())
}

async fn reconcile_with(client: &Client, uid: &str, spec: serde_json::Value) -> Result<Applied, ApplyError> {
    let (applied, mut failures) = attempt(client, uid, spec).await;
    if failures.is_empty() { Ok(applied) } else { Err(failures.swap_remove(0)) }
}

async fn attempt(client: &Client, uid: &str, spec: serde_json::Value) -> (Applied, Vec<ApplyError>) {
    let cluster: BrokerCluster = serde_json::from_value(json!({
        "apiVersion": "understudy.dev/v1alpha1", "kind": "BrokerCluster",
        "metadata": {"name": "orders", "namespace": "shop", "uid": uid, "generation": 1}, "spec": spec,
    }))
    .unwrap();
    let target =
        validate(&cluster, &Defaults { broker_image: "understudy/broker:dev".into(), ..Defaults::default() }).unwrap();
    let observed: Observed = dereference(client, &target.cluster).await.unwrap();
    let built = build(&target, &observed, &VerifiedCredentials::default(), OffsetDateTime::UNIX_EPOCH).unwrap();
    assert!(built.failures.is_empty(), "{:?}", built.failures);
    apply(client, &target.cluster, built, observed.stateful_set).await
}

#[tokio::test]
async fn objects_are_created_in_order_and_a_resync_writes_nothing() {
    let api = FakeApi::default();
    let applied = reconcile(&api, "u-1", json!({})).await.unwrap();
    assert_eq!(applied.workload.update_revision.as_deref(), Some("orders-abc"));
    assert_eq!(applied.workload.pods, 3);
    expect![[r#"
        PATCH /api/v1/namespaces/shop/serviceaccounts/orders-broker
        PATCH /apis/rbac.authorization.k8s.io/v1/namespaces/shop/roles/orders-broker
        PATCH /apis/rbac.authorization.k8s.io/v1/namespaces/shop/rolebindings/orders-broker
        PATCH /api/v1/namespaces/shop/secrets/orders-ca
        PATCH /api/v1/namespaces/shop/secrets/orders-tls
        PATCH /api/v1/namespaces/shop/secrets/orders-user
        PATCH /api/v1/namespaces/shop/configmaps/orders-settings
        PATCH /api/v1/namespaces/shop/services/orders-nodes
        PATCH /api/v1/namespaces/shop/services/orders
        PATCH /api/v1/namespaces/shop/services/orders-any
        POST /apis/discovery.k8s.io/v1/namespaces/shop/endpointslices
        PATCH /apis/policy/v1/namespaces/shop/poddisruptionbudgets/orders
        PATCH /apis/networking.k8s.io/v1/namespaces/shop/networkpolicies/orders
        PATCH /apis/apps/v1/namespaces/shop/statefulsets/orders"#]]
    .assert_eq(&api.take_writes().join("\n"));

    // Resync an idle cluster. The EndpointSlice's version is known once the slice has been read.
    let first = reconcile(&api, "u-1", json!({})).await.unwrap();
    assert_eq!(first, Applied { slice_version: first.slice_version.clone(), ..applied });
    assert!(first.slice_version.is_some());
    for _ in 0..2 {
        assert_eq!(reconcile(&api, "u-1", json!({})).await.unwrap(), first);
    }
    assert_eq!(api.take_writes(), Vec::<String>::new());

    // Another writer changes the slice. The new version is returned, so that the supervisor can check it.
    let slice = "/apis/discovery.k8s.io/v1/namespaces/shop/endpointslices/orders-primary";
    api.change(slice, |slice| slice["metadata"]["resourceVersion"] = "99".into());
    let changed = reconcile(&api, "u-1", json!({})).await.unwrap();
    assert_ne!(changed.slice_version, first.slice_version);
    assert_eq!(api.take_writes(), Vec::<String>::new());
}

#[tokio::test]
async fn only_drifted_or_changed_objects_are_written() {
    let api = FakeApi::default();
    reconcile(&api, "u-1", json!({})).await.unwrap();
    api.take_writes();

    api.change(SET, |set| set["spec"]["replicas"] = 1.into());
    reconcile(&api, "u-1", json!({})).await.unwrap();
    assert_eq!(api.take_writes(), [format!("PATCH {SET}")]);

    // A label that another manager adds is not drift.
    api.change(SET, |set| set["metadata"]["labels"]["team"] = "shop".into());
    reconcile(&api, "u-1", json!({})).await.unwrap();
    assert_eq!(api.take_writes(), Vec::<String>::new());

    reconcile(&api, "u-1", json!({"image": "other"})).await.unwrap();
    assert_eq!(api.take_writes(), [format!("PATCH {SET}")]);
}

/// The object must be applied again to remove the field.
#[tokio::test]
async fn unsetting_a_field_causes_a_write() {
    let api = FakeApi::default();
    reconcile(&api, "u-1", json!({"clients": {"backupConnections": "Refuse"}})).await.unwrap();
    api.take_writes();
    reconcile(&api, "u-1", json!({})).await.unwrap();
    assert_eq!(api.take_writes(), [format!("PATCH {SET}")]);
}

#[tokio::test]
async fn scaling_to_one_replica_deletes_the_disruption_budget() {
    let api = FakeApi::default();
    reconcile(&api, "u-1", json!({})).await.unwrap();
    api.take_writes();
    reconcile(&api, "u-1", json!({"replicas": 1})).await.unwrap();
    assert!(api.take_writes().contains(&format!("DELETE {BUDGET}")));
    reconcile(&api, "u-1", json!({"replicas": 1})).await.unwrap();
    assert_eq!(api.take_writes(), Vec::<String>::new());
}

#[tokio::test]
async fn an_unwanted_object_without_an_owner_is_kept() {
    let api = FakeApi::default();
    reconcile(&api, "u-1", json!({})).await.unwrap();
    api.change(BUDGET, |budget| budget["metadata"]["ownerReferences"] = Value::Null);
    reconcile(&api, "u-1", json!({"replicas": 1})).await.unwrap();
    assert!(api.get(BUDGET).is_some());
}

/// A StatefulSet's claim template is immutable, so a new StatefulSet adopts the pods.
#[tokio::test]
async fn a_volume_expansion_recreates_the_stateful_set() {
    let api = FakeApi::default();
    reconcile(&api, "u-1", json!({})).await.unwrap();
    api.take_writes();
    reconcile(&api, "u-1", json!({"storage": {"size": "9Gi"}})).await.unwrap();
    let trial = format!("PATCH {SET}{}?dryRun=All", "-".repeat(45) + "0");
    assert_eq!(api.take_writes(), [format!("PATCH {SET}"), trial, format!("DELETE {SET}"), format!("PATCH {SET}")]);
    reconcile(&api, "u-1", json!({"storage": {"size": "9Gi"}})).await.unwrap();
    assert_eq!(api.take_writes(), Vec::<String>::new());
    // If the operator is killed after the deletion, the next operator creates the StatefulSet.
    api.remove(SET);
    reconcile(&api, "u-1", json!({"storage": {"size": "9Gi"}})).await.unwrap();
    assert_eq!(api.take_writes(), [format!("PATCH {SET}")]);
    // A smaller size reaches only the template.
    reconcile(&api, "u-1", json!({"storage": {"size": "8Gi"}})).await.unwrap();
    assert!(api.take_writes().iter().all(|write| write.contains(SET)));
    assert_eq!(
        api.get(SET).unwrap()["spec"]["volumeClaimTemplates"][0]["spec"]["resources"]["requests"]["storage"],
        "8Gi"
    );
}

/// Reconciles repeatedly, killing the operator after each write, until nothing is left to write. Returns the writes.
async fn by_lives(api: &FakeApi, spec: Value, mut after_each: impl FnMut(&str)) -> Vec<String> {
    let mut writes = Vec::new();
    for _ in 0..50 {
        let outcome = reconcile_with(&api.client_killed_after(1), "u-1", spec.clone()).await;
        let written = api.take_writes();
        if written.is_empty() {
            outcome.unwrap();
            return writes;
        }
        writes.extend(written);
        after_each(writes.last().unwrap());
    }
    panic!("it comes to no end: {writes:?}");
}

#[tokio::test]
async fn an_operator_killed_after_each_write_still_creates_the_cluster() {
    let (by_lives_of_one, at_once) = (FakeApi::default(), FakeApi::default());
    by_lives_of_one.put(CLAIMS, list(&[]));
    by_lives_of_one.put(PODS, list(&[]));
    let writes = by_lives(&by_lives_of_one, json!({}), |_| {}).await;
    reconcile(&at_once, "u-1", json!({})).await.unwrap();
    assert_eq!(writes, at_once.take_writes(), "each life goes on where the one before ended");
}

/// The next operator resumes the expansion at any step, and no claim's requested size is ever reduced.
#[tokio::test]
async fn an_operator_killed_after_each_write_still_expands_the_volumes() {
    let claim = |name: &str| format!("{CLAIMS}/data-orders-{name}");
    let size_of = |claim: &Value| claim["spec"]["resources"]["requests"]["storage"].as_str().unwrap().to_owned();
    let api = FakeApi::default();
    reconcile(&api, "u-1", json!({"storage": {"size": "1Gi"}})).await.unwrap();
    let claims = ["0", "1", "2"].map(|name| {
        let object = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": format!("data-orders-{name}")},
            "spec": {"resources": {"requests": {"storage": "1Gi"}}}});
        api.put(&claim(name), object.clone());
        object
    });
    api.put(CLAIMS, list(&claims));
    api.take_writes();
    let mut grown = 0;
    let writes = by_lives(&api, json!({"storage": {"size": "2Gi"}}), |write| {
        // Update the list response with the current state of each claim.
        let now: Vec<Value> = ["0", "1", "2"].iter().filter_map(|name| api.get(&claim(name))).collect();
        let large = now.iter().filter(|claim| size_of(claim) == "2Gi").count();
        assert!(large >= grown && now.len() == 3, "after {write}: {now:?}");
        grown = large;
        let items: Vec<Value> = ["0", "1", "2"]
            .into_iter()
            .zip(now)
            .map(|(name, mut claim)| {
                claim["metadata"]["name"] = format!("data-orders-{name}").into();
                claim
            })
            .collect();
        api.put(CLAIMS, list(&items));
        if let Some(set) = api.get(SET) {
            let is_large = size_of(&set["spec"]["volumeClaimTemplates"][0]) == "2Gi";
            assert!(!is_large || grown == 3, "after {write}: a template that a claim may not follow");
        }
    })
    .await;
    expect![[r#"
        PATCH /api/v1/namespaces/shop/persistentvolumeclaims/data-orders-0
        PATCH /api/v1/namespaces/shop/persistentvolumeclaims/data-orders-1
        PATCH /api/v1/namespaces/shop/persistentvolumeclaims/data-orders-2
        PATCH /apis/apps/v1/namespaces/shop/statefulsets/orders
        PATCH /apis/apps/v1/namespaces/shop/statefulsets/orders---------------------------------------------0?dryRun=All
        DELETE /apis/apps/v1/namespaces/shop/statefulsets/orders
        PATCH /apis/apps/v1/namespaces/shop/statefulsets/orders"#]]
    .assert_eq(&writes.join("\n"));
    assert_eq!(grown, 3);
}

/// A stale cache shows an earlier cluster of the same name. The new cluster's objects must not be changed.
#[tokio::test]
async fn objects_of_another_cluster_with_the_same_name_are_left_alone() {
    let api = FakeApi::default();
    reconcile(&api, "u-2", json!({})).await.unwrap();
    api.take_writes();
    let error = reconcile(&api, "u-1", json!({"replicas": 1})).await.unwrap_err();
    expect!["ServiceAccount orders-broker exists and does not belong to this cluster (owned by BrokerCluster orders, uid u-2): rename the cluster or remove that object"]
        .assert_eq(&error.to_string());
    assert_eq!(api.take_writes(), Vec::<String>::new());
}

#[tokio::test]
async fn a_manually_created_object_is_left_alone() {
    let api = FakeApi::default();
    api.put(SERVICE, json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "orders", "uid": "theirs"}}));
    let error = reconcile(&api, "u-1", json!({})).await.unwrap_err();
    assert!(matches!(&error, ApplyError::Taken { kind, .. } if kind == "Service"), "{error}");
    let writes = api.take_writes();
    assert!(writes.iter().all(|write| !write.ends_with(SERVICE)));
    // Pods do not depend on the Service.
    assert!(writes.contains(&format!("PATCH {SET}")), "{writes:?}");
}

/// The refusal is reported once with its original message, and independent objects are still applied.
#[tokio::test]
async fn a_refused_object_blocks_only_its_dependents() {
    let api = FakeApi::default();
    reconcile(&api, "u-1", json!({})).await.unwrap();
    api.take_writes();
    let changed = json!({"image": "other", "minInSync": 1, "networkPolicies": {"enabled": false}});
    api.refuse(&Method::PATCH, "/api/v1/namespaces/shop/configmaps/", 403, "by the policy of the house");
    let (applied, failures) = reconcile_on(&api, changed.clone()).await;
    assert_eq!((applied.workload.pods, applied.workload.update_revision.as_deref()), (3, Some("orders-abc")));
    assert!(failures.len() == 1 && failures[0].contains("by the policy of the house"), "{failures:?}");
    let policy = "/apis/networking.k8s.io/v1/namespaces/shop/networkpolicies/orders";
    let map = "/api/v1/namespaces/shop/configmaps/orders-settings";
    assert_eq!(api.take_writes(), [format!("PATCH {map}"), format!("DELETE {policy}")]);
    api.refuse_nothing();
    assert_eq!(reconcile_on(&api, changed).await.1, Vec::<String>::new());
    assert_eq!(api.take_writes(), [format!("PATCH {map}"), format!("PATCH {SET}")]);
}

/// The remaining objects are not requested, and the pod state that was already read is kept.
#[tokio::test]
async fn applying_stops_at_the_first_throttled_request() {
    let api = FakeApi::default();
    reconcile(&api, "u-1", json!({})).await.unwrap();
    api.take_writes();
    for path in ["/api/v1/namespaces/shop/serviceaccounts", "/apis/rbac.authorization.k8s.io"] {
        api.refuse(&Method::GET, path, 429, "later");
    }
    let (applied, failures) = attempt(&api.client(), "u-1", json!({"image": "other"})).await;
    assert_eq!((applied.workload.pods, failures.len()), (3, 1), "{failures:?}");
    assert!(failures[0].is_passing());
    assert_eq!(api.take_writes(), Vec::<String>::new());
}

#[tokio::test]
async fn a_refusal_needs_an_administrator_and_a_conflict_does_not() {
    for (code, is_passing) in
        [(403, false), (422, false), (400, false), (409, true), (429, true), (500, true), (503, true)]
    {
        let api = FakeApi::default();
        api.put(CLAIMS, list(&[]));
        api.put(PODS, list(&[]));
        api.refuse(&Method::PATCH, SERVICE, code, "no");
        let (_, failures) = attempt(&api.client(), "u-1", json!({})).await;
        assert_eq!(failures[0].is_passing(), is_passing, "{code}: {failures:?}");
    }
}

/// The StorageClass lacks `allowVolumeExpansion`. The volumes and the claim templates keep their size, and all other
/// changes are applied.
#[tokio::test]
async fn a_refused_volume_expansion_does_not_fail_the_reconciliation() {
    let api = FakeApi::default();
    reconcile(&api, "u-1", json!({"storage": {"size": "1Gi"}})).await.unwrap();
    let path = format!("{CLAIMS}/data-orders-0");
    let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data-orders-0"},
        "spec": {"resources": {"requests": {"storage": "1Gi"}}}});
    api.put(CLAIMS, list(std::slice::from_ref(&claim)));
    api.put(&path, claim);
    api.take_writes();
    api.refuse(&Method::PATCH, CLAIMS, 403, "the storageclass that provisions the pvc must support resize");
    let wanted = json!({"storage": {"size": "2Gi"}, "image": "other"});
    let (applied, failures) = reconcile_on(&api, wanted.clone()).await;
    assert_eq!(failures, Vec::<String>::new());
    let refused = applied.workload.growth_refused.unwrap();
    assert_eq!(applied.workload.volume_size, Some(Amount::new("1Gi")), "the spec can go back to it");
    assert!(refused.contains("data-orders-0") && refused.contains("must support resize"), "{refused}");
    assert_eq!(api.take_writes(), [format!("PATCH {path}"), format!("PATCH {SET}")]);
    let set = api.get(SET).unwrap();
    assert_eq!(set["spec"]["volumeClaimTemplates"][0]["spec"]["resources"]["requests"]["storage"], "1Gi");
    assert_eq!(set["spec"]["template"]["spec"]["containers"][0]["image"], "other");
    // The expansion is retried, and nothing else is written.
    reconcile_on(&api, wanted.clone()).await;
    assert_eq!(api.take_writes(), [format!("PATCH {path}")]);
    // An error from an overloaded API server does not count as a refusal.
    api.refuse_nothing();
    api.refuse(&Method::PATCH, CLAIMS, 503, "later");
    let (applied, failures) = reconcile_on(&api, wanted).await;
    assert_eq!((applied.workload.growth_refused, failures.len()), (None, 1));
    assert_eq!(api.take_writes(), [format!("PATCH {path}")]);
}

/// The deletion cannot be undone, so the new StatefulSet is first checked in a dry run.
#[tokio::test]
async fn a_stateful_set_is_kept_if_its_replacement_would_be_refused() {
    let api = FakeApi::default();
    reconcile(&api, "u-1", json!({})).await.unwrap();
    api.take_writes();
    let larger = json!({"storage": {"size": "9Gi"}});
    api.refuse(&Method::PATCH, &format!("{SET}-"), 403, "denied by a webhook");
    let (applied, failures) = reconcile_on(&api, larger.clone()).await;
    assert!(failures.len() == 1 && failures[0].contains("cannot replace StatefulSet orders"), "{failures:?}");
    assert_eq!(applied.workload.pods, 3);
    assert!(api.take_writes().iter().all(|write| !write.starts_with("DELETE")));
    let policy = json!({"kind": "statefulsets", "causes": [{"message": "denied"}]});
    let quota = json!({"kind": "statefulsets"});
    for (details, is_replaced) in [(policy, false), (quota, true)] {
        api.refuse_nothing();
        api.refuse_with_details(&Method::PATCH, &format!("{SET}-"), 403, &details);
        assert_eq!(reconcile_on(&api, larger.clone()).await.1.is_empty(), is_replaced, "{details}");
        assert_eq!(api.take_writes().contains(&format!("DELETE {SET}")), is_replaced, "{details}");
    }
}

#[tokio::test]
async fn a_missing_namespace_is_not_reported_as_a_missing_kind() {
    for (details, is_kind) in [(json!({"kind": "namespaces"}), false), (json!({}), true)] {
        let api = FakeApi::default();
        api.refuse_with_details(&Method::PATCH, SERVICE, 404, &details);
        let error = reconcile(&api, "u-1", json!({})).await.unwrap_err();
        assert_eq!(matches!(error, ApplyError::NoSuchKind { .. }), is_kind, "{error}");
    }
}

#[tokio::test]
async fn brokers_get_the_right_to_restricted_slices_only_if_the_operator_can_grant_it() {
    for is_refused in [false, true] {
        let api = FakeApi::default();
        reconcile(&api, "u-1", json!({})).await.unwrap();
        let role = "/apis/rbac.authorization.k8s.io/v1/namespaces/shop/roles/orders-broker";
        api.remove(role);
        if is_refused {
            api.fail_next(understudy_testkit::Access::Write, understudy_testkit::Fault::Status(403));
        }
        reconcile(&api, "u-1", json!({})).await.unwrap();
        let rules = api.get(role).unwrap()["rules"].to_string();
        assert_eq!(rules.contains("endpointslices/restricted"), !is_refused, "{rules}");
        assert!(rules.contains("orders-primary-2"), "{rules}");
    }
}

/// cert-manager leaves the Secret when its Certificate is deleted. The operator adopts it after that deletion.
#[tokio::test]
async fn removing_the_issuer_returns_to_an_operator_issued_certificate() {
    let secret = "/api/v1/namespaces/shop/secrets/orders-client-tls";
    let certificate = "/apis/cert-manager.io/v1/namespaces/shop/certificates/orders-client-tls";
    let left = |annotations: Value| {
        json!({"apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/tls",
            "metadata": {"name": "orders-client-tls", "uid": "s-1", "annotations": annotations},
            "data": {"tls.crt": "YQ==", "tls.key": "YQ=="}})
    };
    let api = FakeApi::default();
    api.put(CLAIMS, list(&[]));
    api.put(PODS, list(&[]));
    api.put(secret, left(json!({"cert-manager.io/certificate-name": "orders-client-tls"})));
    reconcile_on(&api, json!({"clients": {"tls": {"issuer": {"name": "internal"}}}})).await;
    assert!(api.get(certificate).is_some() && api.get(SET).is_some());
    api.take_writes();
    let (_, failures) = reconcile_on(&api, json!({"clients": {"tls": {}}})).await;
    assert_eq!(failures, Vec::<String>::new());
    let writes = api.take_writes();
    let position =
        |write: String| writes.iter().position(|other| *other == write).unwrap_or_else(|| panic!("{writes:?}"));
    assert!(position(format!("DELETE {certificate}")) < position(format!("PATCH {secret}")));
    assert_eq!(api.get(secret).unwrap()["metadata"]["ownerReferences"][0]["uid"], "u-1");
    // The Secret of another Certificate is not adopted.
    api.put(secret, left(json!({"cert-manager.io/certificate-name": "theirs"})));
    let (_, failures) = reconcile_on(&api, json!({"clients": {"tls": {}}})).await;
    assert!(
        failures[0].contains("Secret orders-client-tls exists and does not belong to this cluster"),
        "{failures:?}"
    );
}

/// A pod would wait silently for a missing Secret, so no pod is created until the Secret exists.
#[tokio::test]
async fn pods_wait_until_cert_manager_has_issued_the_certificate() {
    let certificate = "/apis/cert-manager.io/v1/namespaces/shop/certificates/orders-client-tls";
    let secret = "/api/v1/namespaces/shop/secrets/orders-client-tls";
    let api = FakeApi::default();
    reconcile(&api, "u-1", json!({})).await.unwrap();
    api.take_writes();
    let spec = json!({"clients": {"tls": {"issuer": {"name": "internal"}}}});
    let (applied, failures) = reconcile_on(&api, spec.clone()).await;
    assert_eq!((applied.workload.pods, failures.len()), (3, 0));
    assert!(api.get(certificate).is_some());
    assert!(!api.take_writes().contains(&format!("PATCH {SET}")), "a backup would be deleted for it");
    api.put(
        secret,
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "orders-client-tls"},
        "data": {"tls.crt": "YQ==", "tls.key": "YQ=="}}),
    );
    reconcile_on(&api, spec).await;
    assert!(api.take_writes().contains(&format!("PATCH {SET}")));
}

/// A rolling update can take days if it waits for an administrator or a window. Clients need the old port until then.
#[tokio::test]
async fn a_port_is_removed_with_the_last_pod_that_serves_it() {
    let api = FakeApi::default();
    reconcile(&api, "u-1", json!({})).await.unwrap();
    let ports = |path: &str| -> Vec<String> {
        let object = api.get(path).unwrap();
        object["spec"]["ports"]
            .as_array()
            .unwrap()
            .iter()
            .map(|port| port["name"].as_str().unwrap().to_owned())
            .collect()
    };
    assert_eq!(ports(SERVICE), ["amqp", "management"]);
    let encrypted = json!({"clients": {"plaintext": "Refuse", "tls": {}}});
    reconcile(&api, "u-1", encrypted.clone()).await.unwrap();
    assert_eq!(ports(SERVICE), ["amqp", "amqps", "management", "management-tls"], "no pod has the new template yet");

    let old = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "orders-0"},
        "spec": {"containers": [{"name": "broker", "ports": [{"name": "amqp", "containerPort": 5672}]}]}});
    let after_a_while = async |updated: i32, observed: i32| {
        api.change(SET, |set| {
            set["status"]["updatedReplicas"] = updated.into();
            set["status"]["observedGeneration"] = observed.into();
        });
        api.put(PODS, list(std::slice::from_ref(&old)));
        reconcile_with(&api.client(), "u-1", encrypted.clone()).await.unwrap();
        ports(SERVICE)
    };
    assert_eq!(after_a_while(2, 1).await, ["amqp", "amqps", "management-tls"]);
    assert_eq!(
        after_a_while(3, 0).await,
        ["amqp", "amqps", "management-tls"],
        "the controller has not seen the template"
    );
    assert_eq!(after_a_while(3, 1).await, ["amqps", "management-tls"]);
}
