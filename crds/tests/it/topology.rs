//! The CRDs of the topology resources.

use expect_test::expect_file;
use serde_json::Value;
use understudy_crds::topology::definitions;

fn spec(crd: &Value) -> &Value {
    &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"]
}

#[test]
fn the_committed_definitions_are_current() {
    let documents: Vec<_> = definitions().iter().map(|crd| serde_yaml::to_string(crd).unwrap()).collect();
    let head = "# Generated from crds/src by `UPDATE_EXPECT=1 cargo test -p understudy-crds`; do not edit.";
    expect_file!["../../yaml/topology.yaml"].assert_eq(&format!("{head}\n{}", documents.join("---\n")));
}

#[test]
fn the_manual_names_every_field() {
    let manual = include_str!("../../../docs/topology.md");
    for crd in definitions() {
        let kind = crd["spec"]["names"]["kind"].as_str().unwrap();
        let section = manual.split("\n### ").find(|section| section.starts_with(&format!("{kind}\n"))).unwrap();
        for (name, field) in spec(&crd)["properties"].as_object().unwrap() {
            assert!(field["description"].is_string(), "{kind}.{name} has no description");
            let is_shared = ["clusterReference", "deletionPolicy"].contains(&name.as_str());
            assert!(is_shared || section.contains(&format!("`{name}`")), "docs/topology.md lacks {kind}.{name}");
        }
    }
}

#[test]
fn kinds_that_hold_messages_are_retained_by_default() {
    let defaults: Vec<_> = definitions()
        .iter()
        .filter(|crd| spec(crd)["properties"]["deletionPolicy"]["default"] == "retain")
        .map(|crd| crd["spec"]["names"]["kind"].clone())
        .collect();
    assert_eq!(defaults, ["Vhost", "Queue"]);
}

#[test]
fn tables_keep_nested_values() {
    let crds = definitions();
    let fields = crds.iter().flat_map(|crd| spec(crd)["properties"].as_object().unwrap().values());
    let tables: Vec<_> = fields.filter(|field| field["type"] == "object" && field["properties"].is_null()).collect();
    assert_eq!(tables.len(), 9);
    for table in tables {
        assert!(table["x-kubernetes-preserve-unknown-fields"] == true && table["additionalProperties"].is_null());
    }
}

#[test]
fn the_api_server_refuses_every_uri_with_a_password() {
    let crd = definitions().into_iter().find(|crd| crd["spec"]["names"]["kind"] == "Federation").unwrap();
    let rule = spec(&crd)["x-kubernetes-validations"][1]["rule"].as_str().unwrap();
    let has_password = regex::Regex::new(rule.split('\'').nth(1).unwrap()).unwrap();
    for uri in ["amqp://u:p@h", "amqp://me@corp:p@h/v", "amqp://u:a/b@h", "amqp://u:a/@h", "amqp://,amqps://u:a,b@h:1"]
    {
        assert!(has_password.is_match(uri), "{uri}");
    }
    for uri in ["amqp://", "amqp://u@h:5672/v?credentials=c", "amqp://a:5672/v,amqp://u@b:5672", "amqp://u@[::1]:1"] {
        assert!(!has_password.is_match(uri), "{uri}");
    }
}
