//! Existing clusters that join a group.

use serde_json::json;
use understudy_group::SetState;

use super::world::{GATEWAYS, World, cluster_path, cluster_status, fitting, secret_path};

#[tokio::test]
async fn a_joining_cluster_becomes_the_first_set_and_keeps_its_spec() {
    let mut world = World::new(json!({"sets": 1, "join": ["orders"]}));
    world.add_cluster("orders", &json!({"replicas": 2}), "known to clients");
    world.settle().await;
    let orders = world.cluster("orders").unwrap();
    assert_eq!(orders["spec"], json!({"replicas": 2, "group": {"name": "shop", "catalog": "orders"}}));
    assert!(orders["metadata"]["ownerReferences"].is_null());
    assert_eq!(world.sent(), "orders shop-0");
    assert_eq!(world.cluster("shop-0").unwrap()["spec"]["users"]["secretName"], "orders-user");
    // Its pods mount this Secret, so it must outlive the group.
    assert_eq!(
        world.api.get(&secret_path("shop-group-peer")).unwrap()["metadata"]["ownerReferences"][1]["uid"],
        "u-orders"
    );
}

#[tokio::test]
async fn a_misspelled_name_does_not_become_the_first_set() {
    let mut world = World::new(json!({"join": ["odrers"]}));
    world.add_cluster("orders", &json!({}), "secret");
    world.settle().await;
    assert_eq!(world.status().catalog, None);
    assert!(world.condition("Stalled").unwrap().starts_with("ClusterNotFound: BrokerCluster odrers"));
    world.set_spec(json!({"join": ["orders"]}));
    world.settle().await;
    assert_eq!(world.status().catalog.unwrap(), "orders");
}

#[tokio::test]
async fn a_cluster_joins_once_it_has_reported_its_version() {
    let mut world = World::new(json!({"join": ["orders"]}));
    world.add_cluster("orders", &json!({}), "secret");
    for (version, reason, has_joined) in [(None, "SetsPending", false), (Some(6), "SetJoining", true)] {
        let mut status = cluster_status("orders", 0);
        status["clusterVersion"] = json!(version);
        world.state().statuses.insert("orders".into(), status);
        world.settle().await;
        assert!(world.ready().starts_with(reason), "{}", world.ready());
        assert_eq!(world.status().catalog.is_some(), has_joined);
        assert_eq!(world.cluster("orders").unwrap()["spec"]["group"].is_object(), has_joined);
    }
}

#[tokio::test]
async fn the_user_secret_of_a_joined_first_set_is_recommended() {
    let mut world = World::new(json!({"join": ["orders", "billing"]}));
    world.add_cluster("orders", &json!({}), "secret");
    world.add_cluster("billing", &json!({}), "another");
    world.settle().await;
    assert!(world.condition("Stalled").unwrap().contains("spec.users.secretName to orders-user"));
}

#[tokio::test]
async fn the_first_set_stays_after_a_later_join_and_the_loss_of_the_status() {
    let mut world = World::running(json!({"sets": 1})).await;
    world.add_cluster("orders", &fitting(), "generated");
    world.set_spec(json!({"sets": 1, "join": ["orders"]}));
    world.settle().await;
    world.change_group(|group| group["status"] = json!({}));
    world.settle().await;
    assert_eq!((world.status().catalog.unwrap(), world.sent()), ("shop-0".into(), "shop-0 orders".into()));
}

#[tokio::test]
async fn a_cluster_with_another_user_waits_until_it_has_the_first_sets() {
    let mut world = World::running(json!({"sets": 1})).await;
    world.add_cluster("billing", &fitting(), "another");
    world.set_spec(json!({"sets": 1, "join": ["billing"], "placement": [{"pattern": "b", "set": "billing"}]}));
    world.settle().await;
    let stalled = world.condition("Stalled").unwrap();
    assert!(stalled.starts_with("UserMismatch") && stalled.contains("a Secret of your own"), "{stalled}");
    assert_eq!((world.cluster("billing").unwrap()["spec"].take(), world.sent()), (fitting(), "shop-0".into()));

    world.api.change(&cluster_path("billing"), |it| it["spec"]["users"] = json!({"secretName": "shop-0-user"}));
    world.set_password("billing", "generated");
    world.settle().await;
    assert_eq!(world.sent(), "shop-0 billing");
    assert_eq!(world.state().spec.as_ref().unwrap().rules.len(), 1);
    assert!(world.cluster("billing").unwrap()["metadata"]["annotations"]["understudy.dev/user-version"].is_string());
}

#[tokio::test]
async fn a_cluster_that_the_gateways_could_not_use_is_refused() {
    let tls = json!({"clients": {"tls": {}}});
    let mutual = json!({"secretName": "s", "clientCertificates": "Required", "clientAuthority": {"secretName": "ca"}});
    let admins = |groups: &[&str]| {
        let oidc = json!({"issuer": "https://id.example", "audience": "shop", "adminGroups": groups});
        json!({"clients": {"tokens": {"oidc": oidc}}})
    };
    let table = [
        (admins(&["ops"]), admins(&["ops", "former"]), "other roles"),
        (json!({"clients": {"tls": {"secretName": "s"}}}), json!({"clients": {"tls": mutual}}), "gateways have none"),
        (json!({}), json!({"networkPolicies": {"clientsFrom": []}}), "it restricts its clients"),
        (json!({}), json!({"group": {"name": "other", "catalog": "orders"}}), "a set of the group other"),
        (json!({}), json!({"replicaOf": {"addresses": ["a:1"], "tlsSecretName": "s"}}), "it is a standby"),
        (json!({}), json!({"clients": {"plaintext": "Refuse", "tls": {}}}), "only over TLS"),
        (json!({}), json!({"clients": {"saslMechanisms": ["AMQPLAIN"]}}), "log in with PLAIN"),
        (json!({}), json!({"clients": {"tokens": {"serviceAccounts": {}}}}), "other tokens"),
        (tls.clone(), tls.clone(), "the Secret shop-client-tls"),
    ];
    for (template, spec, expected) in table {
        let mut world = World::new(json!({"join": ["orders"], "template": template}));
        world.add_cluster("orders", &spec, "secret");
        world.settle().await;
        let stalled = world.condition("Stalled").unwrap();
        assert!(stalled.starts_with("JoinRefused") && stalled.contains(expected), "{stalled}");
        assert_eq!(world.cluster("orders").unwrap()["spec"], spec);
    }
    let shared_tls = json!({"clients": {"tls": {"secretName": "orders-client-tls"}}});
    for (template, spec) in [(shared_tls, tls), (admins(&["ops"]), admins(&["ops"]))] {
        let mut world = World::new(json!({"join": ["orders"], "template": template}));
        world.add_cluster("orders", &spec, "secret");
        world.settle().await;
        assert_eq!(world.sent(), "orders");
    }
}

#[tokio::test]
async fn a_cluster_that_leaves_is_released_and_not_deleted() {
    let mut world = World::running(json!({"sets": 1})).await;
    world.add_cluster("billing", &fitting(), "generated");
    world.set_spec(json!({"sets": 1, "join": ["billing"]}));
    world.settle().await;
    world.activate().await;
    world.set_spec(json!({"sets": 1}));
    world.settle().await;
    assert_eq!(world.sent(), "shop-0 billing-");
    assert!(world.cluster("billing").unwrap()["spec"]["group"].is_object());
    world.change_set("billing", |set| set.state = SetState::Drained);
    world.settle().await;
    assert_eq!((world.cluster("billing").unwrap()["spec"].take(), world.sent()), (fitting(), "shop-0".into()));
    assert_eq!(world.status().set_count, 1);
}

#[tokio::test]
async fn a_new_group_has_tls_unless_it_begins_with_a_joined_cluster() {
    let has_tls = |world: &World| world.api.get(GATEWAYS).unwrap().to_string().contains("--broker-ca");
    let mut world = World::new(json!({"sets": 1, "join": ["orders"]}));
    world.add_cluster("orders", &json!({}), "secret");
    world.settle().await;
    assert!(!has_tls(&world) && world.cluster("shop-0").unwrap()["spec"]["clients"]["tls"].is_null());

    let mut world = World::running(json!({"sets": 1})).await;
    world.add_cluster("orders", &json!({}), "generated");
    world.set_spec(json!({"sets": 1, "join": ["orders"]}));
    world.settle().await;
    world.api.remove(&cluster_path("shop-0"));
    world.pass(60).await;
    assert!(has_tls(&world) && world.cluster("shop-0").unwrap()["spec"]["clients"]["tls"].is_object());
    assert!(world.condition("Stalled").unwrap().contains("Secret shop-client-tls"), "{}", world.ready());
}
