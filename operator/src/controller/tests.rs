//! Tests what a supervisor receives after a failed or partial reconciliation, using the fake API server.

use kube::core::ObjectList;
use serde_json::{Value, json};
use time::OffsetDateTime;
use understudy_testkit::{Access, FakeApi, Fault};

use super::*;
use crate::reconcile::apply::{Applied, apply};
use crate::reconcile::build::build;
use crate::reconcile::dereference::dereference;
use http::Method;

pub(super) const CLUSTER: &str = "/apis/understudy.dev/v1alpha1/namespaces/shop/brokerclusters/orders";
const BUDGET: &str = "/apis/policy/v1/namespaces/shop/poddisruptionbudgets/orders";
pub(super) const SET: &str = "/apis/apps/v1/namespaces/shop/statefulsets/orders";

pub(super) fn object(uid: &str, annotations: Value, spec: Value) -> Value {
    json!({
        "apiVersion": "understudy.dev/v1alpha1", "kind": "BrokerCluster", "spec": spec,
        "metadata": {"name": "orders", "namespace": "shop", "uid": uid, "generation": 2, "annotations": annotations},
    })
}

fn cluster(uid: &str, annotations: Value, spec: Value) -> Stored {
    serde_json::from_value(object(uid, annotations, spec)).unwrap()
}

fn api() -> FakeApi {
    let api = FakeApi::default();
    for list in ["pods", "persistentvolumeclaims"] {
        let empty = json!({"kind": "List", "apiVersion": "v1", "metadata": {}, "items": []});
        api.put(&format!("/api/v1/namespaces/shop/{list}"), empty);
    }
    api
}

/// A newly started operator.
pub(super) fn operator(api: &FakeApi) -> Arc<Context> {
    let client = api.client();
    Arc::new(Context {
        client: client.clone(),
        defaults: Defaults { broker_image: "broker".into(), ..Defaults::default() },
        verified: VerifiedCredentials::default(),
        supervisors: Supervisors::new(client, None).0,
        complaints: Complaints::default(),
        deadline: DEADLINE,
    })
}

fn assigned(operator: &Context) -> Option<Assignment> {
    operator.supervisors.assigned(&("shop".into(), "orders".into()))
}

pub(super) fn reason(result: Result<Action, Failures>) -> Option<&'static str> {
    result.err().and_then(|failures| failures.problem()).map(|problem| problem.reason)
}

/// A replica must be fenced while the definitions ConfigMap is missing, both before and after an operator restart.
#[tokio::test]
async fn annotations_take_effect_although_a_reference_is_missing() {
    let api = api();
    let first = operator(&api);
    steps(&cluster("u-1", json!({}), json!({})), &first).await.unwrap();
    assert_eq!(assigned(&first).unwrap().problem, None);

    let spec = json!({"definitions": {"configMapName": "topology"}});
    let fenced = cluster("u-1", json!({"understudy.dev/fenced": "orders-1"}), spec);
    for operator in [first, operator(&api)] {
        assert_eq!(reason(steps(&fenced, &operator).await), Some("ReferenceMissing"));
        let assignment = assigned(&operator).expect("it has a task");
        assert!(assignment.target.cluster.orders.fenced.contains("orders-1"));
        assert_eq!(assignment.problem.unwrap().reason, "ReferenceMissing");
        assert_eq!(assignment.applied.workload.update_revision.as_deref(), Some("orders-abc"));
    }
}

#[tokio::test]
async fn a_new_cluster_with_a_missing_reference_gets_a_supervisor_but_no_pods() {
    let (api, spec) = (api(), json!({"definitions": {"configMapName": "topology"}}));
    let operator = operator(&api);
    assert_eq!(reason(steps(&cluster("u-1", json!({}), spec), &operator).await), Some("ReferenceMissing"));
    assert!(assigned(&operator).is_some());
    assert!(api.get(SET).is_none());
}

#[tokio::test]
async fn annotations_reach_the_supervisor_although_an_object_is_refused() {
    let api = api();
    api.refuse(&Method::PATCH, "/apis/monitoring.coreos.com", 404, "the server could not find the requested resource");
    let operator = operator(&api);
    let spec = json!({"monitoring": {"podMonitor": {}}});
    let cluster = cluster("u-1", json!({"understudy.dev/switchover": "orders-2"}), spec);
    assert_eq!(reason(steps(&cluster, &operator).await), Some("ApplyFailed"));
    let Assignment { target, applied, .. } = assigned(&operator).unwrap();
    assert_eq!(target.cluster.switchover_to.as_deref(), Some("orders-2"));
    assert!(!applied.workload.is_behind, "pods need no PodMonitor");
}

/// The AMQPS certificate is missing, or a ConfigMap cannot be applied. This blocks the creation of pods, but not their
/// removal.
#[tokio::test]
async fn hibernation_does_not_wait_for_mounted_secrets_or_config_maps() {
    let given = "/api/v1/namespaces/shop/secrets/clients";
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "clients"},
        "data": {"tls.crt": "YQ==", "tls.key": "YQ=="}});
    let spec = json!({"clients": {"tls": {"secretName": "clients"}}});
    let (awake, asleep) = (json!({}), json!({"understudy.dev/hibernation": "on"}));
    for is_refused in [false, true] {
        let api = api();
        let operator = operator(&api);
        api.put(given, secret.clone());
        steps(&cluster("u-1", awake.clone(), spec.clone()), &operator).await.unwrap();
        match is_refused {
            true => api.refuse(&Method::GET, "/api/v1/namespaces/shop/configmaps/", 403, "no"),
            false => api.remove(given),
        }
        let replicas = || api.get(SET).unwrap()["spec"]["replicas"].clone();
        let changed = json!({"clients": spec["clients"], "image": "other"});
        steps(&cluster("u-1", awake.clone(), changed.clone()), &operator).await.unwrap_err();
        assert!(assigned(&operator).unwrap().applied.workload.is_behind);
        assert_eq!(replicas(), 3);
        steps(&cluster("u-1", asleep.clone(), changed.clone()), &operator).await.unwrap_err();
        assert_eq!(replicas(), 0);
        steps(&cluster("u-1", awake.clone(), changed), &operator).await.unwrap_err();
        assert_eq!(replicas(), 0, "none is made that would wait");
    }
}

/// Without access to events, the operator lacks only the reason why a pod is missing.
#[tokio::test]
async fn reconciliation_succeeds_without_access_to_events() {
    let api = api();
    let operator = operator(&api);
    steps(&cluster("u-1", json!({}), json!({})), &operator).await.unwrap();
    api.change(SET, |set| set["status"]["replicas"] = 2.into());
    api.refuse(&Method::GET, "/api/v1/namespaces/shop/events", 403, "no");
    steps(&cluster("u-1", json!({}), json!({})), &operator).await.unwrap();
    let workload = assigned(&operator).unwrap().applied.workload;
    assert_eq!((workload.pods, workload.pods_refused), (2, None));
}

/// The operator exited while it was recreating the StatefulSet during a pending scale-down.
#[tokio::test]
async fn a_recreated_stateful_set_is_large_enough_for_the_orphaned_pods() {
    let api = api();
    let pods: Vec<Value> = (0..5)
        .map(|ordinal| json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": format!("orders-{ordinal}")}}))
        .collect();
    let list = json!({"kind": "List", "apiVersion": "v1", "metadata": {}, "items": pods});
    api.put("/api/v1/namespaces/shop/pods", list);
    steps(&cluster("u-1", json!({}), json!({"replicas": 3})), &operator(&api)).await.unwrap();
    assert_eq!(api.get(SET).unwrap()["spec"]["replicas"], 5);
}

/// No object can be built after a failed read, so the supervisor continues with the objects applied earlier.
#[tokio::test]
async fn a_supervisor_keeps_its_assignment_while_the_api_server_is_unavailable() {
    let api = api();
    let operator = operator(&api);
    steps(&cluster("u-1", json!({}), json!({})), &operator).await.unwrap();
    let before = assigned(&operator).unwrap();
    api.refuse(&Method::GET, "/api/v1/namespaces/shop/secrets", 503, "later");
    let fenced = cluster("u-1", json!({"understudy.dev/fenced": "orders-1"}), json!({}));
    assert_eq!(reason(steps(&fenced, &operator).await), Some("ReadFailed"));
    let after = assigned(&operator).unwrap();
    assert!(after.target.cluster.orders.fenced.contains("orders-1"));
    assert!(!before.applied.workload.is_behind);
    let workload = crate::reconcile::apply::Workload { is_behind: true, ..before.applied.workload };
    assert_eq!(after.applied, Applied { workload, ..before.applied });
    assert_eq!(after.target.pods, before.target.pods);
    assert_eq!(after.problem.unwrap().reason, "ReadFailed");
}

/// A stale cache shows a deleted cluster whose name now belongs to a new cluster.
#[tokio::test]
async fn a_deleted_cluster_does_not_replace_its_successors_supervisor() {
    let api = api();
    let operator = operator(&api);
    steps(&cluster("u-2", json!({}), json!({})), &operator).await.unwrap();
    assert_eq!(reason(steps(&cluster("u-1", json!({}), json!({})), &operator).await), Some("ApplyFailed"));
    assert_eq!(assigned(&operator).unwrap().target.cluster.uid, "u-2");
    assert_eq!(assigned(&operator).unwrap().problem, None);
    // The same holds while the successor has no StatefulSet yet.
    api.remove(SET);
    assert_eq!(reason(steps(&cluster("u-1", json!({}), json!({})), &operator).await), Some("ApplyFailed"));
    assert_eq!(assigned(&operator).unwrap().target.cluster.uid, "u-2");
}

/// Specs that were written for a newer build, or before the schema had its bounds.
fn unreadable() -> [Value; 2] {
    [json!({"broker": {"resumeRecords": 3_000_000_000_u32}}), json!({"durability": "Etched"})]
}

#[tokio::test]
async fn an_undecodable_cluster_does_not_hide_other_clusters() {
    let api = api();
    let good = object("u-1", json!({}), json!({"storage": {"size": 8}, "podTemplate": {"spec": {"hostname": "h"}}}));
    for bad in unreadable() {
        let items = json!({"kind": "BrokerClusterList", "apiVersion": "understudy.dev/v1alpha1",
            "metadata": {"resourceVersion": "1"}, "items": [object("u-0", json!({}), bad), good.clone()]});
        api.put("/apis/understudy.dev/v1alpha1/namespaces/shop/brokerclusters", items);
        let list: ObjectList<Stored> = crate::reconcile::triggers::api(&api.client(), Some("shop"))
            .list(&kube::api::ListParams::default())
            .await
            .unwrap();
        let [unreadable, read] = list.items.as_slice() else { panic!("{list:?}") };
        assert_eq!((unreadable.meta().uid.as_deref(), unreadable.0.is_err()), (Some("u-0"), true));
        assert_eq!(read.0.as_ref().unwrap(), &serde_json::from_value::<BrokerCluster>(good.clone()).unwrap());
    }
}

/// The existing status is kept, and its conditions give the reason.
#[tokio::test]
async fn an_undecodable_cluster_is_reported_as_invalid() {
    for spec in unreadable() {
        let api = api();
        let operator = operator(&api);
        let mut object = object("u-1", json!({}), spec);
        object["status"] = json!({"epoch": 7, "primary": "orders-1"});
        api.put(CLUSTER, object.clone());
        let stored = Arc::new(serde_json::from_value::<Stored>(object).unwrap());
        assert_eq!(reason(reconcile(stored.clone(), operator.clone()).await), Some("InvalidSpec"));
        let status = api.get(&format!("{CLUSTER}/status")).unwrap()["status"].clone();
        assert_eq!((&status["epoch"], &status["primary"]), (&7.into(), &"orders-1".into()));
        let told = |kind: &str| {
            let conditions = status["conditions"].as_array().unwrap();
            let condition = conditions.iter().find(|condition| condition["type"] == kind).unwrap();
            (condition["status"].clone(), condition["reason"].clone())
        };
        assert_eq!(told("Ready"), ("False".into(), "InvalidSpec".into()));
        assert_eq!(told("Stalled"), ("True".into(), "InvalidSpec".into()));
    }
}

/// Such a spec can come from `kubectl edit` or from a newer build.
#[tokio::test]
async fn an_invalid_spec_falls_back_to_the_last_valid_one_with_current_annotations() {
    let [unreadable, _] = unreadable();
    for (wrong, why) in [(unreadable, "cannot parse the BrokerCluster"), (json!({"replicas": 0}), "spec.replicas is 0")]
    {
        let api = api();
        let operator = operator(&api);
        steps(&cluster("u-1", json!({}), json!({"image": "good"})), &operator).await.unwrap();
        api.remove(BUDGET);
        let mut object = object("u-1", json!({"understudy.dev/fenced": "orders-1"}), wrong);
        object["metadata"]["generation"] = 3.into();
        let stored = Arc::new(serde_json::from_value::<Stored>(object).unwrap());
        let failures = reconcile(stored.clone(), operator.clone()).await.unwrap_err();
        let Assignment { target, problem, .. } = assigned(&operator).unwrap();
        assert!(target.cluster.orders.fenced.contains("orders-1"));
        assert_eq!((target.image.as_str(), target.pods, target.cluster.generation), ("good", 3, Some(3)));
        let problem = problem.unwrap();
        assert!(problem.reason == "InvalidSpec" && problem.message.contains(why), "{problem:?}");
        assert!(api.get(BUDGET).is_some(), "what is lost is made again");
        assert_ne!(retry(stored, &failures, operator), Action::await_change(), "certificates run out");
    }
}

#[tokio::test]
async fn an_invalid_spec_directs_nothing_irreversible_and_restarts_no_pod() {
    let oidc = json!({"issuer": "https://id.example", "audience": "shop", "adminGroups": ["ops"]});
    let valid = json!({
        "replicaOf": {"addresses": ["a:1"], "tlsSecretName": "source", "promote": "Emergency"},
        "storage": {"replaceVolumes": true}, "clients": {"tokens": {"oidc": oidc}},
    });
    let ([unreadable, _], mut invalid) = (unreadable(), valid.clone());
    (invalid["replicas"], invalid["clients"]["tokens"]["oidc"]["adminGroups"]) = (json!(0), json!(["others"]));
    for wrong in [unreadable, invalid] {
        let api = api();
        let data = json!({"ca.crt": "eA==", "tls.crt": "eA==", "tls.key": "eA=="});
        api.put("/api/v1/namespaces/shop/secrets/source", json!({"metadata": {"name": "source"}, "data": data}));
        let operator = operator(&api);
        let directed = || assigned(&operator).map(|it| (it.promote.is_some(), it.volumes.may_replace));
        steps(&cluster("u-1", json!({}), valid.clone()), &operator).await.unwrap();
        assert_eq!(directed(), Some((true, true)));
        let before: Value = api.get(SET).unwrap();
        assert_eq!(reason(steps(&cluster("u-1", json!({}), wrong), &operator).await), Some("InvalidSpec"));
        assert_eq!(directed(), Some((false, false)));
        assert_eq!(api.get(SET).unwrap()["spec"], before["spec"]);
    }
}

/// The first case fences a pod that a scale-down has removed. The second case uses an unknown value.
#[tokio::test]
async fn an_invalid_annotation_is_reported_and_the_others_take_effect() {
    let api = api();
    let operator = operator(&api);
    let orders = json!({"understudy.dev/fenced": "orders-2,orders-1", "understudy.dev/switchover": "orders-0"});
    let scaled = cluster("u-1", orders, json!({"replicas": 2, "primary": {"preferred": "orders-2"}}));
    assert_eq!(reason(steps(&scaled, &operator).await), Some("InvalidSpec"));
    let Assignment { target, problem, .. } = assigned(&operator).unwrap();
    assert!(target.cluster.orders.fenced.contains("orders-1"));
    assert_eq!(target.cluster.switchover_to.as_deref(), Some("orders-0"));
    assert!(problem.unwrap().message.contains("names \"orders-2\""));
    assert!(api.get(SET).is_some());
    let paused = cluster("u-1", json!({"understudy.dev/reconcile": "off"}), json!({}));
    assert_eq!(reason(steps(&paused, &operator).await), Some("InvalidAnnotation"));
}

/// The earlier cluster imported the same definitions, and its supervisor recorded that in the new cluster's status.
#[tokio::test]
async fn a_recreated_cluster_ignores_the_status_of_its_predecessor() {
    for (uid, is_own) in [(json!("u-1"), false), (json!("u-2"), true), (Value::Null, true)] {
        let api = api();
        let operator = operator(&api);
        let mut object = object("u-2", json!({}), json!({}));
        let definitions = json!({"hash": "h", "at": "t", "changed": 1, "unchanged": 0});
        object["status"] = json!({"uid": uid, "definitions": definitions});
        steps(&serde_json::from_value(object).unwrap(), &operator).await.unwrap();
        assert_eq!(assigned(&operator).unwrap().status.is_some(), is_own, "{uid}");
    }
}

#[tokio::test]
async fn definitions_are_read_with_a_byte_order_mark_and_from_binary_data() {
    let read = async |section: &str, value: Value| {
        let api = api();
        let map =
            json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {}, section: {"definitions.json": value}});
        api.put("/api/v1/namespaces/shop/configmaps/topology", map);
        let operator = operator(&api);
        let spec = json!({"definitions": {"configMapName": "topology"}});
        let problem = steps(&cluster("u-1", json!({}), spec), &operator).await.err().and_then(|all| all.problem());
        let text = assigned(&operator).unwrap().target.definitions.map(|given| given.text.to_string());
        text.ok_or_else(|| problem.unwrap().message)
    };
    let binary = |bytes: &[u8]| json!(k8s_openapi::ByteString(bytes.to_vec()));
    assert_eq!(read("data", json!("\u{feff}{}\r\n")).await.unwrap(), "{}\r\n");
    assert_eq!(read("binaryData", binary(b"\xff\xfe{\0}\0")).await.unwrap(), "{}");
    let message = read("binaryData", binary(b"{\n\"gr\xf6\": 1}")).await.unwrap_err();
    assert!(message.contains("definitions.json cannot be read: line 2 is not valid UTF-8"), "{message}");
}

#[tokio::test]
async fn a_secret_that_is_edited_during_a_reconciliation_keeps_the_edit() {
    const SECRET: &str = "/api/v1/namespaces/shop/secrets/orders-user";
    let api = api();
    let operator = operator(&api);
    let stored = cluster("u-1", json!({}), json!({}));
    steps(&stored, &operator).await.unwrap();

    let target = assigned(&operator).unwrap().target;
    let observed = dereference(&operator.client, &target.cluster).await.unwrap();
    let built = build(&target, &observed, &operator.verified, OffsetDateTime::now_utc()).unwrap();
    let password = json!(k8s_openapi::ByteString(b"rotated".to_vec()));
    api.change(SECRET, |secret| {
        secret["data"]["password"] = password.clone();
        secret["metadata"]["resourceVersion"] = "1000".into();
    });
    let (_, failures) = apply(&operator.client, &target.cluster, built, observed.stateful_set).await;
    assert_eq!(api.get(SECRET).unwrap()["data"]["password"], password);
    assert!(matches!(&failures[..], [conflict] if conflict.is_passing()), "{failures:?}");

    let users = api.get(SECRET).unwrap()["data"]["users"].clone();
    steps(&stored, &operator).await.unwrap();
    let data = api.get(SECRET).unwrap()["data"].clone();
    assert_eq!(data["password"], password);
    assert_ne!(data["users"], users, "the next reconciliation takes up the new password");
}

#[tokio::test]
async fn running_pods_stay_until_the_brokers_know_of_the_hibernation() {
    let api = api();
    let operator = operator(&api);
    steps(&cluster("u-1", json!({}), json!({})), &operator).await.unwrap();
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "orders-0"}});
    let pods = json!({"kind": "List", "apiVersion": "v1", "metadata": {}, "items": [pod]});
    api.put("/api/v1/namespaces/shop/pods", pods);
    steps(&cluster("u-1", json!({"understudy.dev/hibernation": "on"}), json!({})), &operator).await.unwrap();
    assert_eq!(api.get(SET).unwrap()["spec"]["replicas"], 3);
}

#[tokio::test]
async fn a_running_cluster_of_an_older_version_is_left_alone() {
    for (pods, in_lease, expected) in [(3, "5", Some("UpgradeNeeded")), (3, "6", None), (0, "5", None)] {
        let api = api();
        steps(&cluster("u-1", json!({}), json!({"image": "old"})), &operator(&api)).await.unwrap();
        let (before, path) = (api.get(SET).unwrap(), "/apis/coordination.k8s.io/v1/namespaces/shop/leases/orders");
        let mut lease = api.get(path).unwrap_or_else(|| json!({"metadata": {"name": "orders"}}));
        lease["metadata"]["annotations"]["understudy.dev/version"] = json!(in_lease);
        api.put(path, lease);
        api.change(SET, |set| set["status"] = json!({"replicas": pods}));

        let mut old = object("u-1", json!({}), json!({}));
        old["status"] = json!({"clusterVersion": 5});
        let result = steps(&serde_json::from_value(old).unwrap(), &operator(&api)).await;
        let problem = result.err().and_then(|failures| failures.problem());
        assert_eq!(problem.as_ref().map(|it| it.reason), expected);
        assert!(problem.is_none_or(|it| it.message.contains("version 5") && it.message.contains("release 0.3.0")));
        assert_eq!(api.get(SET).unwrap()["spec"] == before["spec"], expected.is_some());
    }
}

#[tokio::test]
async fn a_reconciliation_that_gets_no_answer_ends_at_its_deadline() {
    let api = api();
    let mut operator = Arc::into_inner(operator(&api)).unwrap();
    (operator.deadline, operator.supervisors) = (Duration::from_millis(50), Supervisors::standby(api.client()));
    operator.client = {
        let silent = FakeApi::default();
        silent.fail_next(Access::Read, Fault::Silence);
        silent.client()
    };
    assert_eq!(reason(steps(&cluster("u-1", json!({}), json!({})), &operator).await), Some("ApplyPending"));
}

/// Creates a cluster with gateways and removes all owner references, as a restore does. Returns the objects' paths.
async fn restored(api: &FakeApi, spec: &Value) -> Vec<String> {
    steps(&cluster("u-1", json!({}), spec.clone()), &operator(api)).await.unwrap();
    let applied = |write: String| Some(write.strip_prefix("PATCH ")?.to_owned());
    let is_object = |path: &String| api.get(path).is_some_and(|it| it["metadata"]["ownerReferences"].is_array());
    let paths: Vec<String> = api.take_writes().into_iter().filter_map(applied).filter(is_object).collect();
    assert!(paths.len() >= 13 && paths.iter().any(|path| path.contains("/deployments/")), "{paths:#?}");
    // The supervisor adopts the slice.
    let slice = "/apis/discovery.k8s.io/v1/namespaces/shop/endpointslices/orders-primary";
    for path in paths.iter().map(String::as_str).chain([slice]) {
        api.change(path, |object| object["metadata"]["ownerReferences"] = Value::Null);
    }
    paths
}

#[tokio::test]
async fn restored_objects_are_adopted_and_the_password_is_kept() {
    let (api, spec) = (api(), json!({"gateway": {}}));
    let paths = restored(&api, &spec).await;
    let user = || api.get("/api/v1/namespaces/shop/secrets/orders-user").unwrap()["data"].clone();
    let before = user();
    api.put(CLUSTER, object("u-2", json!({}), spec.clone()));
    let operator = operator(&api);
    steps(&cluster("u-2", json!({}), spec), &operator).await.unwrap();
    for path in &paths {
        assert_eq!(api.get(path).unwrap()["metadata"]["ownerReferences"][0]["uid"], "u-2", "{path}");
    }
    assert_eq!(user(), before);
    assert!(!assigned(&operator).unwrap().applied.workload.is_behind);
    assert!(api.take_writes().iter().all(|write| !write.starts_with("DELETE")));
}

#[tokio::test]
async fn a_stale_cache_does_not_undo_an_orphaning_deletion() {
    let spec = json!({"gateway": {}});
    let mut deleting = object("u-1", json!({}), spec.clone());
    deleting["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z".into();
    for live in [None, Some(deleting), Some(object("u-2", json!({}), spec.clone()))] {
        let api = api();
        let paths = restored(&api, &spec).await;
        live.into_iter().for_each(|live| api.put(CLUSTER, live));
        steps(&cluster("u-1", json!({}), spec.clone()), &operator(&api)).await.unwrap();
        for path in &paths {
            assert_eq!(api.get(path).unwrap()["metadata"]["ownerReferences"], Value::Null, "{path}");
        }
    }
}

#[tokio::test]
async fn an_ownerless_object_with_another_clusters_labels_is_not_adopted() {
    let (api, spec) = (api(), json!({"gateway": {}}));
    restored(&api, &spec).await;
    api.put(CLUSTER, object("u-2", json!({}), spec.clone()));
    api.change(SET, |set| set["metadata"]["labels"]["app.kubernetes.io/instance"] = "payments".into());
    assert_eq!(reason(steps(&cluster("u-2", json!({}), spec), &operator(&api)).await), Some("ApplyFailed"));
}

#[tokio::test]
async fn a_standby_gets_the_active_operators_certificate_and_the_annotations_without_a_write() {
    let api = api();
    let active = operator(&api);
    steps(&cluster("u-1", json!({}), json!({})), &active).await.unwrap();
    let tls = assigned(&active).unwrap().applied.tls;
    drop(active);
    let mut standby = Arc::into_inner(operator(&api)).unwrap();
    let copy = FakeApi::default();
    let secret = "/api/v1/namespaces/shop/secrets/orders-tls";
    copy.put(secret, api.get(secret).unwrap());
    (standby.client, standby.supervisors) = (copy.client(), Supervisors::standby(copy.client()));
    let standby = Arc::new(standby);
    standby::assign(Arc::new(cluster("u-1", json!({}), json!({}))), standby.clone()).await.unwrap();
    assert_eq!(assigned(&standby).unwrap().applied.tls, tls);

    copy.refuse(&Method::GET, secret, 503, "later");
    let invalid = cluster("u-1", json!({"understudy.dev/fenced": "orders-1"}), json!({"replicas": 0}));
    standby::assign(Arc::new(invalid), standby.clone()).await.unwrap_err();
    assert!(assigned(&standby).unwrap().target.cluster.orders.fenced.contains("orders-1"));
    assert_eq!(copy.take_writes(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn an_operator_can_be_stopped_before_it_has_listed_the_clusters() {
    type Answer = Result<http::Response<kube::client::Body>, std::convert::Infallible>;
    let silent = Client::new(tower::service_fn(|_| std::future::pending::<Answer>()), "shop");
    let config = <Config as clap::Parser>::parse_from(["operator", "--broker-image=broker"]);
    for delay in [Duration::ZERO, Duration::from_secs(5)] {
        let clients = Clients { retrying: silent.clone(), direct: silent.clone() };
        let began = tokio::time::Instant::now();
        tokio::time::timeout(DEADLINE, run(clients, &config, tokio::time::sleep(delay))).await.unwrap();
        assert_eq!(began.elapsed().as_secs(), delay.as_secs());
    }
}
