//! What the apply step writes, and what it does not, against an API server of a few lines.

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

/// One reconciliation of the cluster with this uid and spec; secrets are kept from the last.
async fn reconcile(api: &FakeApi, uid: &str, spec: serde_json::Value) -> Result<Applied, ApplyError> {
    api.put(CLAIMS, list(&[]));
    api.put(PODS, list(&[]));
    reconcile_with(&api.client(), uid, spec).await
}

fn list(items: &[Value]) -> Value {
    json!({"kind": "List", "apiVersion": "v1", "metadata": {}, "items": items})
}

/// As above, but all that failed.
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
async fn everything_is_made_in_order_and_then_nothing_is_written() {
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

    // Resyncs of an idle cluster. The EndpointSlice's version is known from the first look on.
    let first = reconcile(&api, "u-1", json!({})).await.unwrap();
    assert_eq!(first, Applied { slice_version: first.slice_version.clone(), ..applied });
    assert!(first.slice_version.is_some());
    for _ in 0..2 {
        assert_eq!(reconcile(&api, "u-1", json!({})).await.unwrap(), first);
    }
    assert_eq!(api.take_writes(), Vec::<String>::new());

    // Somebody changes it: whoever watches it is told.
    let slice = "/apis/discovery.k8s.io/v1/namespaces/shop/endpointslices/orders-primary";
    api.change(slice, |slice| slice["metadata"]["resourceVersion"] = "99".into());
    let changed = reconcile(&api, "u-1", json!({})).await.unwrap();
    assert_ne!(changed.slice_version, first.slice_version);
    assert_eq!(api.take_writes(), Vec::<String>::new());
}

#[tokio::test]
async fn drift_and_changes_are_written_where_they_are_and_nowhere_else() {
    let api = FakeApi::default();
    reconcile(&api, "u-1", json!({})).await.unwrap();
    api.take_writes();

    api.change(SET, |set| set["spec"]["replicas"] = 1.into());
    reconcile(&api, "u-1", json!({})).await.unwrap();
    assert_eq!(api.take_writes(), [format!("PATCH {SET}")]);

    // What others add is theirs.
    api.change(SET, |set| set["metadata"]["labels"]["team"] = "shop".into());
    reconcile(&api, "u-1", json!({})).await.unwrap();
    assert_eq!(api.take_writes(), Vec::<String>::new());

    reconcile(&api, "u-1", json!({"image": "other"})).await.unwrap();
    assert_eq!(api.take_writes(), [format!("PATCH {SET}")]);
}

/// What we set once and do not set any more is taken out.
#[tokio::test]
async fn a_field_that_is_no_longer_set_is_written() {
    let api = FakeApi::default();
    reconcile(&api, "u-1", json!({"clients": {"backupConnections": "Refuse"}})).await.unwrap();
    api.take_writes();
    reconcile(&api, "u-1", json!({})).await.unwrap();
    assert_eq!(api.take_writes(), [format!("PATCH {SET}")]);
}

#[tokio::test]
async fn scaled_to_one_the_budget_goes() {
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

/// The claim template of a StatefulSet cannot be changed: another one takes over its pods.
#[tokio::test]
async fn a_volume_that_grows_makes_another_stateful_set() {
    let api = FakeApi::default();
    reconcile(&api, "u-1", json!({})).await.unwrap();
    api.take_writes();
    reconcile(&api, "u-1", json!({"storage": {"size": "9Gi"}})).await.unwrap();
    let trial = format!("PATCH {SET}{}?dryRun=All", "-".repeat(45) + "0");
    assert_eq!(api.take_writes(), [format!("PATCH {SET}"), trial, format!("DELETE {SET}"), format!("PATCH {SET}")]);
    reconcile(&api, "u-1", json!({"storage": {"size": "9Gi"}})).await.unwrap();
    assert_eq!(api.take_writes(), Vec::<String>::new());
    // Killed between the two: the next one makes it.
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

/// Reconciles by lives of one write until one has nothing to write; what each wrote.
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
async fn an_operator_killed_after_each_write_makes_a_cluster_all_the_same() {
    let (by_lives_of_one, at_once) = (FakeApi::default(), FakeApi::default());
    by_lives_of_one.put(CLAIMS, list(&[]));
    by_lives_of_one.put(PODS, list(&[]));
    let writes = by_lives(&by_lives_of_one, json!({}), |_| {}).await;
    reconcile(&at_once, "u-1", json!({})).await.unwrap();
    assert_eq!(writes, at_once.take_writes(), "each life goes on where the one before ended");
}

/// K24: killed in any step of a volume's growth the next one resumes, and no size that was asked for is taken back.
#[tokio::test]
async fn an_operator_killed_after_each_write_makes_volumes_grow() {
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
        // The list shows what became of each.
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

/// A stale cache shows an earlier cluster of the same name; nothing of the new one's is touched.
#[tokio::test]
async fn what_belongs_to_another_cluster_of_the_name_is_left_alone() {
    let api = FakeApi::default();
    reconcile(&api, "u-2", json!({})).await.unwrap();
    api.take_writes();
    let error = reconcile(&api, "u-1", json!({"replicas": 1})).await.unwrap_err();
    expect!["ServiceAccount orders-broker exists and does not belong to this cluster (owned by BrokerCluster orders, uid u-2): rename the cluster or remove that object"]
        .assert_eq(&error.to_string());
    assert_eq!(api.take_writes(), Vec::<String>::new());
}

#[tokio::test]
async fn an_object_that_a_person_made_is_left_alone() {
    let api = FakeApi::default();
    api.put(SERVICE, json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "orders", "uid": "theirs"}}));
    let error = reconcile(&api, "u-1", json!({})).await.unwrap_err();
    assert!(matches!(&error, ApplyError::Taken { kind, .. } if kind == "Service"), "{error}");
    let writes = api.take_writes();
    assert!(writes.iter().all(|write| !write.ends_with(SERVICE)));
    // Pods do not need it.
    assert!(writes.contains(&format!("PATCH {SET}")), "{writes:?}");
}

/// One refusal, told as it is; what does not depend on the object is done.
#[tokio::test]
async fn what_is_refused_keeps_back_what_depends_on_it_alone() {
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

/// An API server that says nothing is asked once, not for each object; what was known of the pods stays known.
#[tokio::test]
async fn without_an_answer_it_ends_there() {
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
async fn a_refusal_needs_a_person_and_a_conflict_does_not() {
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

/// A class without `allowVolumeExpansion`: the volumes stay as they are, and so do the StatefulSet's templates. All else goes on.
#[tokio::test]
async fn a_growth_that_is_refused_is_no_failure() {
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
    // Asked again, and nothing else written.
    reconcile_on(&api, wanted.clone()).await;
    assert_eq!(api.take_writes(), [format!("PATCH {path}")]);
    // An overloaded API server has not refused it.
    api.refuse_nothing();
    api.refuse(&Method::PATCH, CLAIMS, 503, "later");
    let (applied, failures) = reconcile_on(&api, wanted).await;
    assert_eq!((applied.workload.growth_refused, failures.len()), (None, 1));
    assert_eq!(api.take_writes(), [format!("PATCH {path}")]);
}

/// Once the old one is gone there is no way back: the next one is tried first.
#[tokio::test]
async fn a_stateful_set_that_would_be_refused_replaces_none() {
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

/// cert-manager leaves its Secret when the Certificate goes. It is taken over, after the Certificate.
#[tokio::test]
async fn back_from_an_issuer_to_a_certificate_of_ones_own() {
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
    // Anybody else's is left.
    api.put(secret, left(json!({"cert-manager.io/certificate-name": "theirs"})));
    let (_, failures) = reconcile_on(&api, json!({"clients": {"tls": {}}})).await;
    assert!(
        failures[0].contains("Secret orders-client-tls exists and does not belong to this cluster"),
        "{failures:?}"
    );
}

/// A pod that mounts a Secret which is not there yet says nothing; so none is made.
#[tokio::test]
async fn pods_wait_for_what_cert_manager_issues() {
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

/// A roll takes days where a person or a window decides: clients come in by the old port until the last pod that serves it is gone.
#[tokio::test]
async fn a_port_goes_with_the_last_pod_that_serves_it() {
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
