//! Tests that the generated schema matches the committed one. `UPDATE_EXPECT=1 cargo test -p understudy-crds`
//! regenerates it.

use expect_test::expect_file;
use kube::CustomResourceExt;
use understudy_crds::BrokerCluster;

pub(crate) fn cluster_definition() -> serde_json::Value {
    serde_json::json!(BrokerCluster::crd())
}

/// The derived CRD, in the form in which the API server stores it.
fn published() -> serde_yaml::Value {
    let mut crd = serde_yaml::to_value(BrokerCluster::crd()).unwrap();
    remove_false_nullable(&mut crd);
    crd
}

/// The API server drops `nullable: false`, so Argo CD would report a difference forever.
fn remove_false_nullable(value: &mut serde_yaml::Value) {
    if let Some(fields) = value.as_mapping_mut() {
        fields.retain(|key, value| key != "nullable" || *value != false);
        fields.values_mut().for_each(remove_false_nullable);
    }
    value.as_sequence_mut().into_iter().flatten().for_each(remove_false_nullable);
}

#[test]
fn the_published_schema_has_nothing_that_the_api_server_drops() {
    let yaml = serde_yaml::to_string(&published()).unwrap();
    assert!(yaml.contains("nullable: true") && !yaml.contains("nullable: false"));
}

/// OpenShift uses `bc` for BuildConfig.
#[test]
fn a_second_short_name_is_added_to_the_released_names() {
    let names = BrokerCluster::crd().spec.names;
    assert_eq!(names.short_names.unwrap(), ["bc", "ubc"]);
    assert_eq!(names.categories.unwrap(), ["all"]);
}

#[test]
fn the_committed_schema_is_current() {
    let yaml = serde_yaml::to_string(&published()).unwrap();
    let text =
        format!("# Generated from crds/src by `UPDATE_EXPECT=1 cargo test -p understudy-crds`; do not edit.\n{yaml}");
    expect_file!["../../yaml/brokercluster.yaml"].assert_eq(&text);
}

/// Client-side `kubectl apply` copies the object into an annotation, and annotations are limited to 256 KiB.
#[test]
fn the_crd_fits_in_an_annotation() {
    let bytes = serde_json::to_vec(&cluster_definition()).unwrap().len();
    assert!(bytes < 256 << 10, "{bytes} bytes");
}

/// The bounds ensure that every number that the API server stores fits into its Rust type.
#[test]
fn every_integer_of_the_spec_has_its_bounds() {
    fn walk(path: &str, schema: &serde_json::Value, found: &mut u32) {
        if schema["type"] == "integer" {
            *found += 1;
            let bound = |name: &str| schema[name].as_f64().unwrap_or_else(|| panic!("{path} has no {name}"));
            let (least, most) = (bound("minimum"), bound("maximum"));
            assert!(least >= f64::from(i32::MIN) && most <= f64::from(i32::MAX) && least < most, "{path}");
        }
        for (name, field) in schema["properties"].as_object().into_iter().flatten() {
            walk(&format!("{path}.{name}"), field, found);
        }
        for inner in ["items", "additionalProperties"] {
            if schema[inner].is_object() {
                walk(&format!("{path}[]"), &schema[inner], found);
            }
        }
    }
    let crd = cluster_definition();
    let schema = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
    let mut found = 0;
    walk("spec", &schema["properties"]["spec"], &mut found);
    assert!(found >= 10, "{found}");
}

/// Argo CD reports such a default as a permanent difference.
#[test]
fn no_list_item_of_a_spec_has_a_default() {
    fn walk(path: &str, schema: &serde_json::Value, found: &mut Vec<String>) {
        if path.contains("[]") && schema.get("default").is_some() {
            found.push(path.to_owned());
        }
        for (name, field) in schema["properties"].as_object().into_iter().flatten() {
            walk(&format!("{path}.{name}"), field, found);
        }
        schema.get("items").into_iter().for_each(|items| walk(&format!("{path}[]"), items, found));
    }
    let mut crds = understudy_crds::topology::definitions();
    crds.extend([cluster_definition(), understudy_crds::group::definition()]);
    let mut found = Vec::new();
    for crd in crds {
        let spec = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"];
        walk(crd["spec"]["names"]["kind"].as_str().unwrap(), spec, &mut found);
    }
    assert_eq!(found, [""; 0]);
}

/// A structural schema gives every object its properties and every field a type, or the API server prunes it.
#[test]
fn every_field_has_a_type_and_a_description() {
    fn walk(path: &str, schema: &serde_json::Value) {
        let Some(properties) = schema.get("properties").and_then(|p| p.as_object()) else { return };
        for (name, field) in properties {
            let path = format!("{path}.{name}");
            let typed = field.get("type").is_some() || field.get("x-kubernetes-int-or-string").is_some();
            assert!(typed, "{path} has no type: {field}");
            assert!(field.get("$ref").is_none(), "{path} is a reference");
            let described = field.get("description").and_then(|d| d.as_str()).is_some_and(|d| !d.is_empty());
            assert!(described, "{path} has no description: kubectl explain would show none");
            walk(&path, field);
            if let Some(items) = field.get("items") {
                walk(&format!("{path}[]"), items);
            }
        }
    }
    let crd = cluster_definition();
    let schema = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
    assert!(schema["properties"]["spec"]["properties"]["replicas"]["default"] == 3, "{schema}");
    walk("", schema);
}
