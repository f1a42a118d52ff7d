//! The BrokerGroup CRD, and how a group's spec becomes the specs of its sets.

use expect_test::{expect, expect_file};
use serde_json::{Value, json};
use understudy_crds::group::{InvalidGroup, ValidatedGroup, definition};
use understudy_crds::{BrokerCluster, ClusterName, ValidatedCluster};

fn parse(spec: &Value) -> Result<ValidatedGroup, InvalidGroup> {
    let group = json!({
        "apiVersion": "understudy.dev/v1alpha1", "kind": "BrokerGroup", "spec": spec,
        "metadata": {"name": "shop", "namespace": "prod", "uid": "g-1"},
    });
    ValidatedGroup::parse(&serde_json::from_value(group).unwrap())
}

#[test]
fn the_committed_definition_is_current() {
    let head = "# Generated from crds/src by `UPDATE_EXPECT=1 cargo test -p understudy-crds`; do not edit.";
    let yaml = serde_yaml::to_string(&definition()).unwrap();
    assert!(!yaml.contains("nullable: false"), "the API server drops it");
    expect_file!["../../yaml/brokergroup.yaml"].assert_eq(&format!("{head}\n{yaml}"));
}

#[test]
fn the_template_keeps_the_rules_and_defaults_of_a_cluster() {
    let crd = definition();
    let spec = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"];
    let template = &spec["properties"]["template"];
    assert_eq!(template["properties"]["replicas"]["default"], 3);
    assert!(template["x-kubernetes-validations"].to_string().contains("minInSync must not be greater"));
    assert!(template["description"].is_string() && template["properties"]["replicas"]["description"].is_null());
}

#[test]
fn mistakes_name_the_field_of_the_group() {
    let specs = [
        json!({}),
        json!({"sets": 64, "join": ["orders"]}),
        json!({"sets": 1, "template": {"gateway": {}}}),
        json!({"sets": 1, "template": {"restore": {"source": "s3://b/"}}}),
        json!({"sets": 1, "template": {"primary": {"preferred": "shop-0-0"}}}),
        json!({"sets": 1, "template": {"minInSync": 4}}),
        json!({"sets": 1, "template": {"clients": {"saslMechanisms": ["AMQPLAIN"]}}}),
        json!({"sets": 1, "gateway": {"replicas": 0}}),
        json!({"join": ["shop"]}),
        json!({"join": ["shop-7"]}),
        json!({"join": ["orders", "orders"]}),
        json!({"sets": 1, "drain": ["shop-0"]}),
        json!({"sets": 1, "placement": [{"pattern": "a"}]}),
        json!({"sets": 1, "placement": [{"pattern": "a", "set": "shop-1"}]}),
        json!({"sets": 1, "backup": {"schedule": "@daily", "destination": "s3://b/../"}}),
        json!({"sets": 2, "restore": {"source": "s3://b/shop/"}}),
        json!({"sets": 2, "restore": {"source": "s3://b", "sets": ["shop-0", "shop-1"]}}),
        json!({"sets": 1, "join": ["orders"], "restore": {"source": "s3://b/one"}}),
        json!({"sets": 1, "join": ["orders"], "restore": {"source": "s3://b/one", "sets": ["orders"]}}),
    ];
    expect![[r#"
        spec.sets and spec.join add up to 0 sets: choose 1 to 64
        spec.sets and spec.join add up to 65 sets: choose 1 to 64
        spec.template.gateway cannot be used in a group: move it to spec.gateway
        spec.template.restore cannot be used in a group: move it to spec.restore
        spec.template.primary.preferred cannot be used in a group: set it on one set's BrokerCluster
        spec.template.minInSync is 4, but spec.template.replicas is 3: choose 1 to 3
        spec.gateway requires the SASL mechanism PLAIN, with which gateways log in to the brokers: add it to spec.template.clients.saslMechanisms
        spec.gateway.replicas is 0: choose 1 to 100
        spec.join: "shop" cannot join: it has the group's name; rename the group
        spec.join: "shop-7" cannot join: the group uses such names itself; rename the group
        spec.join: "orders" cannot join: it is listed twice
        spec.drain names every set, so the virtual hosts cannot move: add a set or remove a name
        spec.placement[0] needs either set or spread: true
        spec.placement[0] names "shop-1", which is not in spec.sets or spec.join: change or remove the rule
        spec.backup.destination is not valid: use s3://BUCKET/PATH, gs://BUCKET/PATH or az://CONTAINER/PATH, and put the endpoint and the credentials in a Secret
        spec.restore.source is a prefix, under which the sets could find different backups: name one backup. `understudy backup verify PREFIX` prints the URL of the newest
        spec.restore.source is a prefix, under which the sets could find different backups: name one backup. `understudy backup verify PREFIX` prints the URL of the newest
        spec.restore.sets is required with spec.join: list the sets that the group creates
        spec.restore.sets names "orders", which the group does not create: restore a joined cluster with its own spec.restore"#]].assert_eq(&specs.map(|spec| parse(&spec).unwrap_err().to_string()).join("\n"));
}

#[test]
fn sets_share_logins_and_certificates_but_not_backups_or_definitions() {
    let template = json!({
        "users": {"secretName": "mine"},
        "definitions": {"configMapName": "topology"},
        "backup": {"schedule": "@daily", "destination": "s3://backups/shop"},
        "clients": {"tls": {"issuer": {"name": "ca"}}, "tokens": {"serviceAccounts": {}}},
    });
    let group = parse(&json!({"sets": 2, "template": template})).unwrap();
    let catalog = ClusterName::parse("shop-0").unwrap();
    let [first, second] = [0, 1].map(|number| {
        let name = &group.owned[number];
        let spec = group.set_spec(name, &catalog, "shop-0-user".into(), Some("shop-client-tls".into()));
        let mut cluster = BrokerCluster::new(name.as_str(), spec);
        (cluster.metadata.namespace, cluster.metadata.uid) = (Some("prod".into()), Some("u-1".into()));
        ValidatedCluster::parse(&cluster).unwrap()
    });
    assert_eq!([first.users_secret.unwrap(), second.users_secret.unwrap()], ["mine", "shop-0-user"]);
    assert!(first.definitions.is_some() && second.definitions.is_none());
    let destinations = [first.backup, second.backup].map(|backup| backup.unwrap().destination);
    assert_eq!(destinations, ["s3://backups/shop/shop-0/", "s3://backups/shop/shop-1/"]);
    assert_eq!(second.clients.tls.unwrap().secret_name.unwrap(), "shop-client-tls");
    assert_eq!(second.tokens.service_account_audience.unwrap(), "understudy.dev/prod/shop");
    assert_eq!(second.group.unwrap().catalog, catalog);
}
