//! Topic permissions, operator policies, usage limits, shovels and federation upstreams.

use super::*;

const SHOVEL: Id = (Kind::Shovel, "shop/out");
const SHOVEL_PATH: &str = "parameters/shovel/%2F/out";

fn shovel() -> Value {
    json!({"name": "out", "srcUri": "amqp://", "srcQueue": "q", "destQueue": "q", "uriSecret": {"name": "far"}})
}

fn destination(scene: &Scene) -> Value {
    scene.object(SHOVEL_PATH).unwrap()["value"]["dest-uri"].take()
}

#[tokio::test(start_paused = true)]
async fn topic_permissions_of_one_user_are_separate_objects() {
    let scene = Scene::new();
    let spec = |exchange| json!({"vhost": "/", "userReference": {"name": "web"}, "permissions": {"exchange": exchange, "write": "^a"}});
    let [first, second, again] = ["team/first", "team/second", "team/again"].map(|name| (Kind::TopicPermission, name));
    scene.create((Kind::User, "team/web"), json!({}));
    scene.create(first, spec("one"));
    scene.create(second, spec("two"));
    settle().await;
    scene.create(again, spec("two"));
    settle().await;
    assert_eq!(
        [first, second, again].map(|id| scene.state(id)),
        ["Ready: InSync", "Ready: InSync", "Stalled: Conflict"]
    );
    assert!(scene.delete(first).await);
    let left = scene.object("topic-permissions/%2F/team.web").unwrap();
    assert_eq!(left, json!([{"exchange": "two", "write": "^a", "read": ""}]));
}

#[tokio::test(start_paused = true)]
async fn a_user_gets_no_access_before_its_topic_permissions() {
    let scene = Scene::new();
    let spec = |permissions| json!({"vhost": "/", "userReference": {"name": "web"}, "permissions": permissions});
    scene.create((Kind::User, "team/web"), json!({}));
    scene.create((Kind::Permission, "team/web"), spec(json!({"write": ".*"})));
    settle().await;
    scene.create((Kind::TopicPermission, "team/web"), spec(json!({"exchange": "x", "write": "^a"})));
    settle().await;
    assert_eq!(scene.take_broker_writes().len(), 3);
    scene.broker().objects.retain(|path, _| !path.ends_with("team.web"));
    resync().await;
    resync().await;
    assert_eq!(
        scene.take_broker_writes(),
        ["PUT users/team.web", "PUT topic-permissions/%2F/team.web", "PUT permissions/%2F/team.web"]
    );
}

#[tokio::test(start_paused = true)]
async fn limits_are_set_repaired_and_removed_one_by_one() {
    let scene = Scene::new();
    let [queues, connections, channels] = ["shop/q", "shop/c", "shop/u"].map(|name| (Kind::UsageLimit, name));
    scene.create(queues, json!({"vhost": "/", "name": "max-queues", "value": 0}));
    scene.create(connections, json!({"vhost": "/", "name": "max-connections", "value": 7}));
    scene.create(channels, json!({"user": "team.web", "name": "max-channels", "value": 9}));
    settle().await;
    assert_eq!(scene.message(channels), r#"waiting for the user "team.web" to be created"#);
    scene.create((Kind::User, "team/web"), json!({}));
    settle().await;
    assert_eq!(scene.object("user-limits/team.web/max-channels"), Some(json!({"value": 9})));

    scene.take_broker_writes();
    scene.broker().objects.insert("vhost-limits/%2F/max-queues".into(), json!({"value": 100}));
    resync().await;
    assert!(scene.delete(connections).await);
    assert_eq!(
        scene.take_broker_writes(),
        ["PUT vhost-limits/%2F/max-queues", "DELETE vhost-limits/%2F/max-connections"]
    );
    assert_eq!(scene.object("vhost-limits/%2F/max-queues"), Some(json!({"value": 0})));
}

#[tokio::test(start_paused = true)]
async fn a_quota_is_set_in_bytes() {
    let scene = Scene::new();
    let [stored, memory] = ["shop/s", "shop/m"].map(|name| (Kind::UsageLimit, name));
    scene.create(stored, json!({"vhost": "/", "name": "max-stored-bytes", "quantity": "8Gi"}));
    scene.create(memory, json!({"vhost": "/", "name": "max-memory", "quantity": "512m"}));
    settle().await;
    assert_eq!(scene.object("vhost-limits/%2F/max-stored-bytes"), Some(json!({"value": 8_u64 << 30})));
    assert_eq!(scene.message(memory), "quantity 512m is not a size: use one such as 512Mi or 10G");
}

#[tokio::test(start_paused = true)]
async fn another_namespace_can_neither_change_limits_nor_run_links() {
    let scene = Scene::new();
    let specs = [
        (Kind::OperatorPolicy, json!({"name": "cap", "pattern": "", "definition": {"max-length": 5}})),
        (Kind::UsageLimit, json!({"vhost": "/", "name": "max-queues", "value": 5})),
        (Kind::Shovel, json!({"name": "s", "srcUri": "amqp://", "srcQueue": "q", "destUri": "amqp://h?credentials=c"})),
        (Kind::Federation, json!({"name": "f", "uri": "amqp://h?credentials=c"})),
    ];
    specs.iter().for_each(|(kind, spec)| scene.create((*kind, "team/x"), spec.clone()));
    settle().await;
    assert_eq!(scene.take_broker_writes(), NO_WRITES);
    specs.iter().for_each(|(kind, spec)| scene.create((*kind, "shop/x"), spec.clone()));
    resync().await;
    assert_eq!(scene.take_broker_writes().len(), 4);
    for (kind, _) in specs {
        assert_eq!(scene.state((kind, "team/x")), "Stalled: NamespaceNotAllowed");
        assert!(scene.is_ready((kind, "shop/x")) && scene.delete((kind, "team/x")).await);
    }
    assert_eq!(scene.take_broker_writes(), NO_WRITES);
}

#[tokio::test(start_paused = true)]
async fn a_link_follows_its_secret_and_no_status_or_event_shows_a_password() {
    for redacts in [false, true] {
        let scene = Scene::new();
        scene.broker().redacts = redacts;
        let (record, written) = std::sync::mpsc::channel();
        scene.api.react(move |_, object| _ = record.send(object.to_string()));
        scene.create(SHOVEL, shovel());
        settle().await;
        assert_eq!(scene.message(SHOVEL), "waiting for Secret shop/far to be created");
        scene.put_secret("shop/far", &[("destUri", "amqp://u:hunter2@a, amqp://u:hunter2@b\n")]);
        settle().await;
        assert_eq!(destination(&scene), json!(["amqp://u:hunter2@a", "amqp://u:hunter2@b"]));
        scene.take_broker_writes();
        resync().await;
        assert_eq!(scene.take_broker_writes().is_empty(), !redacts);

        for changed in ["amqp://u:hunter3@a", "amqp://u:hunter,4@a"] {
            scene.put_secret("shop/far", &[("destUri", changed)]);
            resync().await;
            assert!(scene.is_ready(SHOVEL));
            assert_eq!(destination(&scene), json!([changed]));
        }
        let told: String = written.try_iter().collect();
        assert!(told.contains("dest-uri differs") && !told.contains("hunter"), "{told}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_link_keeps_running_without_its_secret_and_can_be_deleted() {
    let scene = Scene::new();
    scene.put_secret("shop/far", &[("destUri", "amqp://u:p@a")]);
    scene.create(SHOVEL, shovel());
    settle().await;
    scene.put_secret("shop/far", &[("destURI", "amqp://u:p@b")]);
    resync().await;
    assert!(scene.message(SHOVEL).contains("destUri"), "{}", scene.message(SHOVEL));
    scene.api.remove(&secret_path("shop/far"));
    resync().await;
    assert_eq!(scene.state(SHOVEL), "Reconciling: DependencyMissing");
    assert_eq!(destination(&scene), json!(["amqp://u:p@a"]));
    assert!(scene.delete(SHOVEL).await);
    assert_eq!(scene.object(SHOVEL_PATH), None);
}

#[tokio::test(start_paused = true)]
async fn a_password_in_the_spec_is_refused() {
    let (scene, id) = (Scene::new(), (Kind::Federation, "shop/up"));
    scene.create(id, json!({"name": "up", "uri": "amqp://a,amqp://u:p@b"}));
    settle().await;
    assert_eq!(scene.message(id), "uri contains a password: move it to the uriSecret");
    assert_eq!(scene.take_broker_writes(), NO_WRITES);
}

#[tokio::test(start_paused = true)]
async fn credentials_without_a_host_are_refused() {
    for uri in ["amqp://u:p@", "amqp://u:p@a,amqp://u@/shop", "amqps://", "amqp:///shop?credentials=far"] {
        let scene = Scene::new();
        scene.put_secret("shop/far", &[("destUri", uri)]);
        scene.create(SHOVEL, shovel());
        settle().await;
        assert_eq!(scene.state(SHOVEL), "Stalled: InvalidSpec", "{uri}");
        assert_eq!(scene.take_broker_writes(), NO_WRITES);
    }
}

/// The broker's own parser knows every field that a spec can set.
#[test]
fn every_field_of_a_link_has_an_effect() {
    use understudy_definitions::links::{self, check};

    let reference = json!({"name": "orders"});
    let table = json!({"priority": 1});
    let shovel = json!({
        "clusterReference": reference, "name": "s", "srcExchange": "x", "srcExchangeKey": "k", "srcQueueArgs": table,
        "srcPredeclared": true, "srcConsumerArgs": table, "srcPrefetchCount": 5, "destQueue": "q", "destQueueArgs": table,
        "destPredeclared": true, "destPublishProperties": table, "destAddForwardHeaders": true,
        "destAddTimestampHeader": true, "reconnectDelay": 2,
    });
    let mut value = crate::topology::links::shovel(&serde_json::from_value(shovel).unwrap());
    assert_eq!(value.as_object().unwrap().len(), 13);
    (value["src-uri"], value["dest-uri"]) = (json!(["amqp://"]), json!(["amqp://"]));
    assert_eq!(check(links::SHOVEL, &value), Ok(Vec::new()));

    let upstream = json!({
        "clusterReference": reference, "name": "u", "exchange": "x", "queue": "q", "maxHops": 2, "expires": 9,
        "messageTTL": 8, "queueType": "quorum", "resourceCleanupMode": "never", "prefetchCount": 5, "reconnectDelay": 2,
        "trustUserId": true,
    });
    let mut value = crate::topology::links::upstream(&serde_json::from_value(upstream).unwrap());
    assert_eq!(value.as_object().unwrap().len(), 10);
    value["uri"] = json!(["amqp://far"]);
    assert_eq!(check(links::UPSTREAM, &value), Ok(Vec::new()));
}
