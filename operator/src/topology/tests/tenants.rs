//! Namespaces that are confined to named virtual hosts.

use understudy_crds::{BrokerCluster, ValidatedCluster};

use super::*;
use crate::topology::tenants::{allows, with_current_access};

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

#[test]
fn an_invalid_spec_can_end_access_but_not_grant_it() {
    let cluster = |allowed: &str| -> BrokerCluster {
        let metadata = json!({"name": "orders", "namespace": "shop", "uid": "1"});
        serde_json::from_value(json!({"metadata": metadata, "spec": {"topology": {"allowedNamespaces": [allowed]}}}))
            .unwrap()
    };
    for (last_valid, current, is_allowed) in [
        ("team", "other", false),
        ("*", "other", false),
        ("other", "*", false),
        ("*", "team", true),
        ("team", "*", true),
    ] {
        let access = with_current_access(ValidatedCluster::parse(&cluster(last_valid)).unwrap(), &cluster(current));
        assert_eq!(allows(&access, "team", Some("/")), is_allowed, "{last_valid} {current}");
    }
}
