//! Creating objects, repairing drift, and conflicts between resources.

use http::Method;

use super::*;

const QUEUE: Id = (Kind::Queue, "shop/work");
const POLICY: Id = (Kind::Policy, "shop/limit");

/// One resource of each kind, each before those that it needs.
fn application() -> [(Id, Value); 7] {
    [
        (
            (Kind::Binding, "shop/new"),
            json!({"vhost": "v", "source": "events", "destination": "work", "routingKey": "new"}),
        ),
        (
            (Kind::Permission, "shop/all"),
            json!({"vhost": "v", "userReference": {"name": "web"}, "permissions": {"read": ".*"}}),
        ),
        (POLICY, json!({"vhost": "v", "name": "limit", "pattern": "^w", "definition": {"max-length": 5}})),
        (QUEUE, json!({"vhost": "v", "name": "work"})),
        ((Kind::Exchange, "shop/events"), json!({"vhost": "v", "name": "events", "type": "topic"})),
        ((Kind::User, "shop/web"), json!({})),
        ((Kind::Vhost, "shop/v"), json!({"name": "v"})),
    ]
}

fn policy(length: u32) -> Value {
    json!({"name": "limit", "pattern": "", "definition": {"max-length": length}})
}

#[tokio::test(start_paused = true)]
async fn resources_wait_for_their_dependencies_and_cause_no_writes_once_ready() {
    let scene = Scene::new();
    let cluster = scene.broker().cluster.take();
    let [others @ .., (vhost, vhost_spec)] = application();
    others.iter().for_each(|(id, spec)| scene.create(*id, spec.clone()));
    settle().await;
    assert_eq!(scene.state(QUEUE), "Reconciling: ClusterNotFound");
    scene.broker().cluster = cluster;
    settle().await;
    assert_eq!(scene.state(QUEUE), "Reconciling: DependencyMissing");
    assert_eq!(scene.message(QUEUE), r#"waiting for the virtual host "v" to be created"#);
    assert_eq!(scene.take_broker_writes(), ["PUT users/shop.web"]);

    scene.create(vhost, vhost_spec);
    settle().await;
    assert_eq!(application().map(|(id, _)| scene.is_ready(id)), [true; 7]);
    assert_eq!(scene.take_broker_writes().len(), 6);
    assert_eq!(scene.object("permissions/v/shop.web"), Some(json!({"configure": "", "write": "", "read": ".*"})));

    scene.api.take_writes();
    resync().await;
    // An outage of the brokers says nothing about the objects.
    scene.broker().is_down = true;
    resync().await;
    scene.broker().is_down = false;
    resync().await;
    assert_eq!(scene.api.take_writes(), NO_WRITES);
    assert_eq!(scene.take_broker_writes(), NO_WRITES);
}

#[tokio::test(start_paused = true)]
async fn deleted_and_changed_objects_are_repaired() {
    let scene = Scene::new();
    application().into_iter().for_each(|(id, spec)| scene.create(id, spec));
    settle().await;
    let mut before = std::mem::take(&mut scene.broker().objects);
    resync().await;
    // A new hash has a new salt.
    before.get_mut("users/shop.web").unwrap()["password_hash"] =
        scene.object("users/shop.web").unwrap()["password_hash"].clone();
    before.remove("vhosts/%2F");
    assert_eq!(scene.broker().objects, before);

    scene.take_broker_writes();
    scene.broker().objects.get_mut("policies/v/limit").unwrap()["priority"] = 9.into();
    resync().await;
    assert_eq!(scene.take_broker_writes(), ["PUT policies/v/limit"]);
    scene.edit(POLICY, |object| object["spec"]["priority"] = 3.into());
    settle().await;
    assert!(scene.is_ready(POLICY) && scene.object("policies/v/limit").unwrap()["priority"] == 3);
}

#[tokio::test(start_paused = true)]
async fn an_operator_that_is_killed_after_any_write_is_continued_by_the_next() {
    // A User takes the most writes: finalizer, claim, Secret, event and status.
    let user = (Kind::User, "shop/web");
    for stored in 1..=5 {
        let mut scene = Scene::without_operator();
        scene.create(user, json!({}));
        scene.start(scene.api.client_killed_after(stored));
        settle().await;
        assert_eq!(scene.api.take_writes().len(), stored);
        let secret = scene.secret("shop/web-user-credentials");
        scene.start(scene.api.client());
        settle().await;
        assert!(scene.is_ready(user), "killed after {stored}");
        assert_eq!(scene.take_broker_writes(), ["PUT users/shop.web"], "killed after {stored}");
        assert!(secret.is_none() || secret == scene.secret("shop/web-user-credentials"), "killed after {stored}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_uncommitted_object_is_not_ready_and_is_written_again_after_a_failover() {
    let scene = Scene::new();
    scene.broker().holds_commits = true;
    scene.create(QUEUE, json!({"name": "work"}));
    settle().await;
    assert_eq!(scene.state(QUEUE), "Reconciling: ClusterUnavailable");
    scene.broker().objects.remove("queues/%2F/work").unwrap();
    scene.broker().holds_commits = false;
    settle().await;
    assert!(scene.is_ready(QUEUE) && scene.object("queues/%2F/work").is_some());
}

#[tokio::test(start_paused = true)]
async fn a_failed_repair_ends_readiness() {
    let scene = Scene::new();
    scene.create(QUEUE, json!({"name": "work"}));
    settle().await;
    scene.broker().objects.remove("queues/%2F/work").unwrap();
    scene.broker().holds_commits = true;
    resync().await;
    assert_eq!(scene.state(QUEUE), "Reconciling: ClusterUnavailable");
}

#[tokio::test(start_paused = true)]
async fn a_queue_with_other_properties_is_reported_and_never_deleted() {
    let scene = Scene::new();
    let existing = |length: u32| {
        let arguments = json!({"x-max-length": length, "x-queue-type": "quorum"});
        json!({"type": "quorum", "durable": true, "auto_delete": false, "exclusive": false, "arguments": arguments})
    };
    scene.broker().objects.insert("queues/%2F/work".into(), existing(1));
    scene.create(QUEUE, json!({"name": "work", "arguments": {"x-max-length": 1}, "deletionPolicy": "delete"}));
    settle().await;
    assert!(scene.is_ready(QUEUE), "the spec names no type");
    scene.broker().objects.insert("queues/%2F/work".into(), existing(2));
    resync().await;
    assert_eq!(scene.state(QUEUE), "Stalled: PropertiesDiffer");
    assert!(scene.message(QUEUE).ends_with(r#"arguments is {"x-max-length":2} instead of {"x-max-length":1}"#));
    assert!(scene.delete(QUEUE).await);

    scene.create(QUEUE, json!({"name": "work", "type": "classic", "arguments": {"x-max-length": 2}}));
    settle().await;
    assert_eq!(scene.state(QUEUE), "Stalled: PropertiesDiffer");
    assert_eq!(scene.take_broker_writes(), NO_WRITES);
}

#[tokio::test(start_paused = true)]
async fn the_later_of_two_resources_neither_changes_nor_deletes_the_object() {
    let (mut scene, first, later) = (Scene::without_operator(), (Kind::Policy, "team/z"), (Kind::Policy, "shop/a"));
    scene.create(first, policy(1));
    scene.create(later, policy(2));
    // A restart must not change the outcome.
    for _ in 0..2 {
        scene.start(scene.api.client());
        settle().await;
        assert_eq!([scene.state(first), scene.state(later)], ["Ready: InSync", "Stalled: Conflict"]);
    }
    assert!(scene.message(later).starts_with("Policy team/z already names"));
    assert!(scene.delete(later).await);
    assert_eq!(scene.take_broker_writes(), ["PUT policies/%2F/limit"]);

    scene.create(later, policy(2));
    assert!(scene.delete(first).await);
    assert!(scene.is_ready(later));
    assert_eq!(scene.object("policies/%2F/limit").unwrap()["definition"]["max-length"], 2);
}

#[tokio::test(start_paused = true)]
async fn a_namespace_needs_consent_and_takes_nothing_over_when_it_gets_it() {
    let (mut scene, outsider) = (Scene::new(), (Kind::Policy, "other/limit"));
    scene.create(outsider, policy(1));
    settle().await;
    assert_eq!(scene.state(outsider), "Stalled: NamespaceNotAllowed");
    assert_eq!(scene.take_broker_writes(), NO_WRITES);
    scene.create(POLICY, policy(2));
    settle().await;
    scene.allow(&["*"]);
    scene.start(scene.api.client());
    settle().await;
    assert_eq!([scene.state(POLICY), scene.state(outsider)], ["Ready: InSync", "Stalled: Conflict"]);
    assert_eq!(scene.take_broker_writes(), ["PUT policies/%2F/limit"]);
}

#[tokio::test(start_paused = true)]
async fn a_namespace_that_has_lost_its_consent_does_not_keep_a_policy() {
    let (mut scene, outsider) = (Scene::new(), (Kind::Policy, "other/limit"));
    scene.allow(&["*"]);
    scene.start(scene.api.client());
    scene.create(outsider, policy(1));
    settle().await;
    assert_eq!(scene.state(outsider), "Ready: InSync");
    scene.allow(&[]);
    scene.start(scene.api.client());
    scene.create(POLICY, policy(2));
    settle().await;
    assert_eq!([scene.state(POLICY), scene.state(outsider)], ["Ready: InSync", "Stalled: NamespaceNotAllowed"]);
}

#[tokio::test(start_paused = true)]
async fn bad_specs_are_reported_and_hide_no_other_resource() {
    let scene = Scene::new();
    let bad = [
        ("shop/a", json!({"name": 7})),
        ("shop/b", json!({"name": ""})),
        ("shop/c", json!({"name": "é".repeat(128)})),
        ("shop/d", json!({"name": "d", "type": "quorum", "arguments": {"x-queue-type": "classic"}})),
    ];
    bad.iter().for_each(|(name, spec)| scene.create((Kind::Queue, name), spec.clone()));
    scene.create(QUEUE, json!({"name": "a/contents?x=%"}));
    settle().await;
    assert_eq!(bad.map(|(name, _)| scene.state((Kind::Queue, name))), ["Stalled: InvalidSpec"; 4]);
    assert_eq!(scene.take_broker_writes(), ["PUT queues/%2F/a%2Fcontents%3Fx%3D%25"]);

    scene.broker().refusal = Some("bad\npattern");
    scene.create(POLICY, policy(1));
    settle().await;
    assert_eq!(scene.state(POLICY), "Stalled: Refused");
    assert!(scene.message(POLICY).ends_with(r"bad\npattern"));
    scene.api.take_writes();
    resync().await;
    assert_eq!(scene.api.take_writes(), NO_WRITES);
}

#[tokio::test(start_paused = true)]
async fn kinds_without_a_crd_or_rights_are_picked_up_later() {
    let scene = Scene::new();
    scene.api.refuse(&Method::GET, &format!("{GROUP}/queues"), 404, "not installed");
    scene.api.refuse(&Method::GET, &format!("{GROUP}/users"), 403, "forbidden");
    let user = (Kind::User, "shop/web");
    scene.create(QUEUE, json!({"name": "work"}));
    scene.create(user, json!({}));
    scene.create(POLICY, policy(1));
    resync().await;
    assert_eq!(scene.take_broker_writes(), ["PUT policies/%2F/limit"]);
    assert_eq!(scene.api.requests().iter().filter(|request| request.contains("/queues")).count(), 3);
    scene.api.refuse_nothing();
    resync().await;
    assert!(scene.is_ready(QUEUE) && scene.is_ready(user));
}

#[tokio::test(start_paused = true)]
async fn a_stream_and_its_policy_are_declared() {
    let (scene, conflicting) = (Scene::new(), (Kind::Queue, "shop/other"));
    scene.create(QUEUE, json!({"name": "log", "type": "stream"}));
    scene.create(conflicting, json!({"name": "other", "type": "stream", "arguments": {"x-queue-type": "quorum"}}));
    scene.create(POLICY, json!({"name": "week", "pattern": "", "applyTo": "streams", "definition": {"max-age": "7D"}}));
    settle().await;
    assert_eq!(scene.broker().objects["queues/%2F/log"]["arguments"], json!({"x-queue-type": "stream"}));
    assert_eq!(scene.broker().objects["policies/%2F/week"]["apply-to"], "streams");
    assert_eq!(scene.state(conflicting), "Stalled: InvalidSpec");
}
