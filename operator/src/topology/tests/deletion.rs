//! What deleting a resource does to its object, and what may delay it.

use super::*;

const QUEUE: Id = (Kind::Queue, "team/work");

async fn with_deletable_queue(id: Id) -> Scene {
    let scene = Scene::new();
    scene.create(id, json!({"name": "work", "deletionPolicy": "delete"}));
    settle().await;
    assert_eq!(scene.take_broker_writes(), ["PUT queues/%2F/work"]);
    scene
}

#[tokio::test(start_paused = true)]
async fn objects_that_hold_messages_are_deleted_only_on_request() {
    let cases = [
        (Kind::Queue, json!({"name": "x"}), None),
        (Kind::Vhost, json!({"name": "x"}), None),
        (Kind::Exchange, json!({"name": "x", "type": "x-delayed-message"}), None),
        (Kind::User, json!({"name": "x", "deletionPolicy": "retain"}), None),
        (Kind::Queue, json!({"name": "x", "deletionPolicy": "delete"}), Some("DELETE queues/%2F/x")),
        (Kind::Vhost, json!({"name": "x", "deletionPolicy": "delete"}), Some("DELETE vhosts/x")),
        (Kind::Exchange, json!({"name": "x"}), Some("DELETE exchanges/%2F/x")),
        (Kind::User, json!({"name": "x"}), Some("DELETE users/x")),
    ];
    for (kind, spec, deletion) in cases {
        let (scene, id) = (Scene::new(), (kind, "shop/x"));
        scene.create(id, spec.clone());
        settle().await;
        assert_eq!(scene.take_broker_writes().len(), 1, "{spec}");
        assert_eq!(scene.get(id)["metadata"]["finalizers"].is_array(), deletion.is_some(), "{spec}");
        assert!(scene.delete(id).await, "{spec}");
        assert_eq!(scene.take_broker_writes(), Vec::from_iter(deletion), "{spec}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_resources_own_binding_is_deleted() {
    let scene = Scene::new();
    scene.broker().objects.extend(["exchanges/%2F/e", "queues/%2F/q"].map(|path| (path.to_owned(), json!({}))));
    for (name, key) in [("shop/a", "a"), ("shop/b", "b")] {
        scene.create((Kind::Binding, name), json!({"source": "e", "destination": "q", "routingKey": key}));
    }
    settle().await;
    assert_eq!(scene.take_broker_writes().len(), 2);
    assert!(scene.delete((Kind::Binding, "shop/b")).await);
    assert_eq!(scene.take_broker_writes(), ["DELETE bindings/%2F/e/e/q/q/b"]);
}

#[tokio::test(start_paused = true)]
async fn a_change_to_retain_counts_even_while_the_cluster_is_down() {
    let scene = with_deletable_queue(QUEUE).await;
    scene.broker().is_down = true;
    scene.edit(QUEUE, |object| object["spec"]["deletionPolicy"] = "retain".into());
    assert!(scene.delete(QUEUE).await);
    assert!(scene.object("queues/%2F/work").is_some());
}

#[tokio::test(start_paused = true)]
async fn a_missing_cluster_missing_consent_or_a_refusal_deletes_nothing_and_blocks_nothing() {
    let obstacles: [fn(&Scene); 3] =
        [|scene| scene.broker().cluster = None, |scene| scene.allow(&[]), |scene| scene.broker().refusal = Some("no")];
    for obstacle in obstacles {
        let scene = with_deletable_queue(QUEUE).await;
        obstacle(&scene);
        assert!(scene.delete(QUEUE).await);
        assert_eq!(scene.take_broker_writes(), NO_WRITES);
    }
}

#[tokio::test(start_paused = true)]
async fn a_deletion_waits_for_its_commit() {
    let scene = with_deletable_queue(QUEUE).await;
    let queue = scene.object("queues/%2F/work").unwrap();
    scene.broker().holds_commits = true;
    assert!(!scene.delete(QUEUE).await);
    assert_eq!(scene.state(QUEUE), "Reconciling: ClusterUnavailable");
    // The new primary still has the queue.
    scene.broker().objects.insert("queues/%2F/work".into(), queue);
    scene.broker().holds_commits = false;
    settle().await;
    assert_eq!(scene.get(QUEUE)["metadata"]["finalizers"], json!([]));
    assert_eq!(scene.object("queues/%2F/work"), None);
}

#[tokio::test(start_paused = true)]
async fn a_deletion_waits_for_an_unavailable_cluster_for_five_minutes() {
    let scene = with_deletable_queue(QUEUE).await;
    scene.broker().is_down = true;
    let ago = |seconds| jiff::Timestamp::now() - Duration::from_secs(seconds);
    assert!(!scene.delete_at(QUEUE, ago(120)).await);
    scene.api.take_writes();
    assert!(scene.delete_at(QUEUE, ago(301)).await);
    assert_eq!(scene.api.take_writes()[0], "POST /apis/events.k8s.io/v1/namespaces/team/events");
}

#[tokio::test(start_paused = true)]
async fn resources_beside_the_operator_have_no_finalizer_and_spare_their_successors_object() {
    let id = (Kind::Queue, "system/work");
    let scene = with_deletable_queue(id).await;
    assert!(scene.get(id)["metadata"]["finalizers"].is_null());
    scene.broker().is_down = true;
    assert!(scene.delete(id).await);
    scene.create(id, json!({"name": "work"}));
    scene.broker().is_down = false;
    settle().await;
    assert_eq!(scene.take_broker_writes(), ["DELETE queues/%2F/work", "PUT queues/%2F/work"]);
    assert!(scene.is_ready(id));
}

#[tokio::test(start_paused = true)]
async fn a_virtual_host_with_another_namespaces_queue_or_exchange_is_kept() {
    for kind in [Kind::Queue, Kind::Exchange] {
        let (scene, vhost) = (Scene::new(), (Kind::Vhost, "shop/v"));
        scene.create(vhost, json!({"name": "v", "deletionPolicy": "delete"}));
        scene.create((kind, QUEUE.1), json!({"name": "work", "vhost": "v"}));
        settle().await;
        assert_eq!(scene.take_broker_writes().len(), 2);
        assert!(scene.delete(vhost).await);
        assert_eq!(scene.take_broker_writes(), NO_WRITES);
    }
}

fn restriction(write: &str) -> Value {
    json!({"vhost": "/", "userReference": {"name": "web"}, "permissions": {"exchange": "x", "write": write}})
}

#[tokio::test(start_paused = true)]
async fn a_renamed_resource_keeps_its_object_unless_that_grants_access() {
    let shovel = json!({"name": "s", "srcUri": "amqp://", "srcExchange": "x", "destUri": "amqp://far"});
    let queue = |durable| json!({"name": "q", "durable": durable, "deletionPolicy": "delete"});
    let permission = json!({"vhost": "/", "userReference": {"name": "web"}, "permissions": {"read": ".*"}});
    let cases = [
        (Kind::Shovel, shovel.clone(), shovel, ""),
        (Kind::TopicPermission, restriction("a"), restriction("b"), "PUT"),
        (Kind::Queue, queue(true), queue(true), ""),
        (Kind::Queue, queue(true), queue(false), "DELETE PUT"),
        (Kind::Permission, permission.clone(), permission, "DELETE PUT"),
    ];
    for (kind, before, after, expected) in cases {
        let (scene, old, new) = (Scene::new(), (kind, "shop/old"), (kind, "shop/new"));
        let methods = || {
            let writes = scene.take_broker_writes();
            Vec::from_iter(writes.iter().map(|write| write.split(' ').next().unwrap())).join(" ")
        };
        scene.create((Kind::User, "shop/web"), json!({}));
        scene.create(old, before);
        settle().await;
        assert_eq!(methods(), "PUT PUT");
        scene.create(new, after);
        assert!(scene.delete(old).await && scene.is_ready(new));
        assert_eq!(methods(), expected, "{kind:?}");
        assert!(scene.delete(new).await);
        assert_eq!(methods(), "DELETE", "{kind:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_rename_with_other_properties_keeps_a_queue_that_has_messages() {
    let (scene, successor) = (with_deletable_queue(QUEUE).await, (Kind::Queue, "team/next"));
    scene.broker().objects.get_mut("queues/%2F/work").unwrap()["contents"] = json!({"messages": 3});
    scene.create(successor, json!({"name": "work", "durable": false}));
    assert!(scene.delete(QUEUE).await);
    assert_eq!(scene.take_broker_writes(), NO_WRITES);
    assert!(scene.object("queues/%2F/work").is_some() && !scene.is_ready(successor));
}

#[tokio::test(start_paused = true)]
async fn a_successor_that_is_deleted_before_it_applies_its_spec_deletes_the_object() {
    let (scene, successor) = (with_deletable_queue(QUEUE).await, (Kind::Queue, "team/next"));
    scene.create(successor, json!({"name": "work", "deletionPolicy": "delete"}));
    scene.edit(QUEUE, |object| object["metadata"]["deletionTimestamp"] = jiff::Timestamp::now().to_string().into());
    settle().await;
    assert_eq!(scene.take_broker_writes(), NO_WRITES);
    assert!(scene.delete(successor).await);
    assert_eq!(scene.take_broker_writes(), ["DELETE queues/%2F/work"]);
}

#[tokio::test(start_paused = true)]
async fn the_sets_of_a_group_share_their_objects() {
    let (scene, vhost, rival) = (Scene::new(), (Kind::Vhost, "shop/v"), (Kind::Queue, "shop/rival"));
    scene.broker().cluster.as_mut().unwrap()["group"] = json!({"name": "all", "catalog": "orders"});
    scene.create(vhost, json!({"name": "v", "deletionPolicy": "delete"}));
    scene.create(QUEUE, json!({"clusterReference": "second", "name": "work", "vhost": "v"}));
    settle().await;
    assert_eq!(scene.take_broker_writes().len(), 2);
    scene.create(rival, json!({"name": "work", "vhost": "v", "deletionPolicy": "delete"}));
    settle().await;
    assert_eq!(scene.state(rival), "Stalled: Conflict");
    assert!(scene.delete(rival).await && scene.delete(vhost).await);
    assert_eq!(scene.take_broker_writes(), NO_WRITES);
}

const USER: Id = (Kind::User, "team/web");

async fn with_user() -> Scene {
    let scene = Scene::new();
    scene.create(USER, json!({"name": "web"}));
    settle().await;
    assert_eq!(scene.take_broker_writes(), ["PUT users/web"]);
    scene
}

#[tokio::test(start_paused = true)]
async fn the_deletion_of_a_user_outlasts_an_outage_or_a_refusal() {
    let obstacles: [fn(&Scene, bool); 2] =
        [|scene, is_on| scene.broker().is_down = is_on, |scene, is_on| scene.broker().refusal = is_on.then_some("no")];
    let long_ago = jiff::Timestamp::now() - Duration::from_secs(86_400);
    for obstacle in obstacles {
        let scene = with_user().await;
        obstacle(&scene, true);
        assert!(!scene.delete_at(USER, long_ago).await);
        obstacle(&scene, false);
        // Paused time: this skips the longest delay between two attempts.
        tokio::time::sleep(Duration::from_secs(3600)).await;
        assert_eq!(scene.object("users/web"), None);
        assert_eq!(scene.get(USER)["metadata"]["finalizers"], json!([]));
    }
}

#[tokio::test(start_paused = true)]
async fn the_deletion_of_a_permission_outlasts_an_outage() {
    let (scene, id) = (with_user().await, (Kind::Permission, "team/web"));
    scene.create(id, json!({"vhost": "/", "userReference": {"name": "web"}, "permissions": {"read": ".*"}}));
    settle().await;
    assert!(scene.object("permissions/%2F/web").is_some());
    scene.broker().is_down = true;
    assert!(!scene.delete_at(id, jiff::Timestamp::now() - Duration::from_secs(86_400)).await);
    scene.broker().is_down = false;
    // Paused time: this skips the longest delay between two attempts.
    tokio::time::sleep(Duration::from_secs(3600)).await;
    assert_eq!(scene.object("permissions/%2F/web"), None);
}

#[tokio::test(start_paused = true)]
async fn a_namespace_that_is_no_longer_allowed_still_deletes_its_own_user_and_no_other() {
    for is_own in [true, false] {
        let scene = with_user().await;
        scene.allow(&[]);
        if !is_own {
            scene.broker().objects.get_mut("users/web").unwrap()["tags"] = json!([]);
        }
        assert!(scene.delete(USER).await);
        assert_eq!(scene.object("users/web").is_none(), is_own);
    }
}

#[tokio::test(start_paused = true)]
async fn a_user_does_not_wait_for_a_cluster_that_is_gone() {
    let scene = with_user().await;
    scene.broker().cluster = None;
    assert!(scene.delete(USER).await);
}
