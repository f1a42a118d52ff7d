//! Namespaces that are confined to named virtual hosts.

use super::*;

fn confine(scene: &Scene) {
    scene.broker().cluster = Some(json!({"topology": {"tenants": [{"namespace": "team", "vhosts": ["own"]}]}}));
}

#[tokio::test(start_paused = true)]
async fn no_kind_reaches_another_virtual_host() {
    let scene = Scene::new();
    confine(&scene);
    let spec = json!({"name": "/", "vhost": "/", "user": "u", "permissions": {"exchange": "x"}, "pattern": "",
        "definition": {}, "source": "a", "destination": "b"});
    for kind in
        [Kind::Vhost, Kind::Permission, Kind::TopicPermission, Kind::Queue, Kind::Exchange, Kind::Binding, Kind::Policy]
    {
        scene.create((kind, "team/other"), spec.clone());
        settle().await;
        assert_eq!(scene.state((kind, "team/other")), "Stalled: VhostNotAllowed", "{kind:?}");
    }
    scene.create((Kind::User, "team/other"), json!({"name": "shop.web"}));
    settle().await;
    assert_eq!(scene.state((Kind::User, "team/other")), "Stalled: InvalidSpec");
    assert_eq!(scene.take_broker_writes(), NO_WRITES);

    scene.create((Kind::Vhost, "team/own"), json!({"name": "own"}));
    scene.create((Kind::Queue, "team/own"), json!({"name": "q", "vhost": "own"}));
    settle().await;
    assert!(scene.is_ready((Kind::Queue, "team/own")));
}

#[tokio::test(start_paused = true)]
async fn confining_a_namespace_ends_its_access_and_keeps_the_messages() {
    let (scene, queue, grant) = (Scene::new(), (Kind::Queue, "team/q"), (Kind::Permission, "team/web"));
    scene.create((Kind::User, "team/web"), json!({"name": "web", "tags": ["monitoring"]}));
    scene
        .create(grant, json!({"vhost": "/", "user": "web", "permissions": {"read": ".*"}, "deletionPolicy": "retain"}));
    scene.create(queue, json!({"name": "q", "deletionPolicy": "delete"}));
    settle().await;
    assert!(scene.object("permissions/%2F/web").is_some());
    confine(&scene);
    resync().await;
    assert_eq!(scene.object("permissions/%2F/web"), None);
    assert_eq!(scene.object("users/web").unwrap()["tags"], json!(["understudy.dev/namespace=team"]));
    assert!(scene.delete(queue).await && scene.object("queues/%2F/q").is_some());

    scene.allow(&["team"]);
    resync().await;
    assert!(scene.is_ready(grant) && scene.object("permissions/%2F/web").is_some());
}
