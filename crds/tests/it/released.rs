//! The custom resources of earlier releases still pass the schema, decode without losing a field, and are valid.

use std::collections::BTreeSet;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use understudy_crds::group::{self, ValidatedGroup};
use understudy_crds::{BrokerCluster, BrokerGroup, ValidatedCluster, topology};

use crate::examples::{check, documents};
use crate::schema::cluster_definition;

const RELEASE_0_3_0: &str = include_str!("released/0.3.0.yaml");
/// These values are read, but not written again.
const OMITTED_DEFAULTS: [(&str, &str); 2] =
    [(".spec.broker.logFormat", "Text"), (".spec.replication.snapshotSource", "Primary")];

#[test]
fn the_resources_of_0_3_0_pass_the_schema() {
    let crds = [topology::definitions(), vec![cluster_definition(), group::definition()]].concat();
    let (mut wrong, mut with_status) = (Vec::new(), BTreeSet::new());
    for object in documents(RELEASE_0_3_0) {
        let crd = crds.iter().find(|crd| crd["spec"]["names"]["kind"] == object["kind"]).unwrap();
        let version = &crd["spec"]["versions"][0];
        assert_eq!(object["apiVersion"], format!("understudy.dev/{}", version["name"].as_str().unwrap()));
        for part in ["spec", "status"].into_iter().filter(|part| object.get(part).is_some()) {
            let path = format!("{} {} {part}", object["kind"], object["metadata"]["name"]);
            check(&path, &version["schema"]["openAPIV3Schema"]["properties"][part], &object[part], &mut wrong);
        }
        with_status.extend(object.get("status").map(|_| object["kind"].to_string()));
    }
    assert_eq!((wrong, with_status.len()), (Vec::new(), 14));
}

#[test]
fn the_resources_of_0_3_0_decode_whole_and_are_valid() {
    for mut object in documents(RELEASE_0_3_0) {
        (object["metadata"]["namespace"], object["metadata"]["uid"]) = ("shop".into(), "u-1".into());
        let again: Value = match object["kind"].as_str().unwrap() {
            "BrokerCluster" => cluster(&object),
            "BrokerGroup" => group(&object),
            "Vhost" => round_trip::<topology::Vhost>(&object),
            "User" => round_trip::<topology::User>(&object),
            "Permission" => round_trip::<topology::Permission>(&object),
            "Queue" => round_trip::<topology::Queue>(&object),
            "Exchange" => round_trip::<topology::Exchange>(&object),
            "Binding" => round_trip::<topology::Binding>(&object),
            "Policy" => round_trip::<topology::Policy>(&object),
            "TopicPermission" => round_trip::<topology::TopicPermission>(&object),
            "OperatorPolicy" => round_trip::<topology::OperatorPolicy>(&object),
            "UsageLimit" => round_trip::<topology::UsageLimit>(&object),
            "Shovel" => round_trip::<topology::Shovel>(&object),
            "Federation" => round_trip::<topology::Federation>(&object),
            kind => panic!("no type is known for {kind}"),
        };
        let mut lost = lost("", &object, &again);
        let is_default = |path: &str| {
            let given = object.pointer(&path.replace('.', "/"));
            OMITTED_DEFAULTS.iter().any(|(known, default)| *known == path && given.is_some_and(|it| it == default))
        };
        lost.retain(|path| !is_default(path));
        assert_eq!(lost, [""; 0], "{} {}", object["kind"], object["metadata"]["name"]);
    }
}

#[test]
fn a_lost_or_changed_field_is_found() {
    let given = json!({"a": [{"b": 1}], "c": "x", "default": false, "set": true});
    assert_eq!(lost("", &given, &json!({"a": [{}], "c": "y"})), [".a[0].b", ".c", ".set"]);
}

fn round_trip<K: DeserializeOwned + Serialize>(object: &Value) -> Value {
    json!(K::deserialize(object).unwrap())
}

fn cluster(object: &Value) -> Value {
    let cluster: BrokerCluster = serde_json::from_value(object.clone()).unwrap();
    assert_eq!(ValidatedCluster::parse(&cluster).unwrap().mistakes, []);
    json!(cluster)
}

fn group(object: &Value) -> Value {
    let group: BrokerGroup = serde_json::from_value(object.clone()).unwrap();
    ValidatedGroup::parse(&group).unwrap();
    json!(group)
}

/// The paths at which `again` lacks a value of `given`. False and empty values may be omitted.
fn lost(path: &str, given: &Value, again: &Value) -> Vec<String> {
    match given {
        Value::Object(fields) => {
            fields.iter().flat_map(|(name, field)| lost(&format!("{path}.{name}"), field, &again[name])).collect()
        }
        Value::Array(items) => {
            items.iter().enumerate().flat_map(|(at, item)| lost(&format!("{path}[{at}]"), item, &again[at])).collect()
        }
        _ if given == again || (*given == false && again.is_null()) => Vec::new(),
        _ => vec![path.to_owned()],
    }
}
