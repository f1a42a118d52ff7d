//! Generates `docs/reference.md` from the CRD schema. Run `make generate` to update it.

use std::collections::HashMap;
use std::fmt::Write as _;

use expect_test::expect_file;
use serde_json::Value;
use understudy_crds::group;

use crate::schema::cluster_definition;

const HEAD: &str = "<!-- Generated from crds/src by `make generate`; do not edit. -->

# BrokerCluster reference

API version `understudy.dev/v1alpha1`, short names `ubc` and `bc`. `kubectl explain brokercluster.spec` shows the same
descriptions. See also [BrokerGroup](#brokergroup).

- Fields are optional unless marked *Required* in their object.
- A duration is an integer followed by `ms`, `s` or `m`, such as `500ms`.
- A quantity is a Kubernetes quantity, such as `500m`, `2` or `8Gi`.
- `NAME` stands for the BrokerCluster's name, which is used in Service and pod names. It has at most 40 lowercase
  letters, digits and hyphens, starts with a letter and does not end with a hyphen.
- Secrets, ConfigMaps and groups that you name must be in the cluster's namespace.
- Objects of the same type link to one table.
";

/// Types that Kubernetes documents, each with its fields.
const KUBERNETES_TYPES: [(&str, &str); 5] = [
    ("Condition", "lastTransitionTime message observedGeneration reason status type"),
    ("LabelSelector", "matchExpressions matchLabels"),
    ("LocalObjectReference", "name"),
    ("NetworkPolicyPeer", "ipBlock namespaceSelector podSelector"),
    ("Toleration", "effect key operator tolerationSeconds value"),
];

const KUBERNETES_HEAD: &str = "
## Kubernetes types

The [Kubernetes API reference](https://kubernetes.io/docs/reference/kubernetes-api/) describes these types.
A NetworkPolicyPeer needs either `ipBlock` or at least one selector. `matchExpressions` needs `values` with `In` and
`NotIn`, and none with `Exists` and `DoesNotExist`. Understudy adds limits:

| Field | Type |
| --- | --- |
";

const GROUP_HEAD: &str = "
## BrokerGroup

API version `understudy.dev/v1alpha1`, short name `ubg`. Here `NAME` stands for the BrokerGroup's name, which follows
the same rules with at most 36 characters. See [Groups on Kubernetes](groups-kubernetes.md).
";

#[test]
fn the_reference_is_current() {
    let (cluster, mut group) = (cluster_definition(), group::definition());
    let cluster = &cluster["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
    let group = &mut group["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
    // The template's description says how it differs from the spec of a BrokerCluster.
    group["properties"]["spec"]["properties"]["template"]["properties"].take();
    for part in ["spec", "status"] {
        // The group's schema has the same fields, but without descriptions.
        let fields = &cluster["properties"][part]["properties"]["gateway"]["properties"];
        group["properties"][part]["properties"]["gateway"]["properties"] = fields.clone();
    }
    let mut types = Types::new();
    for (prefix, schema) in [("", cluster), ("BrokerGroup.", &*group)] {
        for part in ["spec", "status"] {
            collect(&mut types, format!("{prefix}{part}"), &schema["properties"][part]);
        }
    }

    let mut text = HEAD.to_owned();
    for part in ["spec", "status"] {
        let fields = &cluster["properties"][part];
        write!(text, "\n## {part}\n\n{}\n", one_line(fields["description"].as_str().unwrap_or_default())).unwrap();
        tables(&mut text, &types, part, fields);
    }
    text.push_str(GROUP_HEAD);
    for part in ["spec", "status"] {
        write!(text, "\n### BrokerGroup.{part}\n").unwrap();
        tables(&mut text, &types, &format!("BrokerGroup.{part}"), &group["properties"][part]);
    }
    text.push_str(KUBERNETES_HEAD);
    for (name, _) in KUBERNETES_TYPES {
        limits(&mut text, name, types.keys().find(|fields| kubernetes_type(fields) == Some(name)).unwrap());
    }
    expect_file!["../../../docs/reference.md"].assert_eq(&text);
}

/// The paths at which each type occurs, by the schemas of its fields. The shortest path is first and names the table.
type Types<'a> = HashMap<&'a Value, Vec<String>>;

fn collect<'a>(types: &mut Types<'a>, path: String, schema: &'a Value) {
    let paths = types.entry(&schema["properties"]).or_default();
    paths.push(path.clone());
    paths.sort_by_key(String::len);
    for (name, field) in schema["properties"].as_object().into_iter().flatten() {
        inner(field).into_iter().for_each(|inner| collect(types, format!("{path}.{name}"), inner));
    }
}

fn kubernetes_type(fields: &Value) -> Option<&'static str> {
    let is_it = |names: &str| fields.as_object().is_some_and(|fields| fields.keys().eq(names.split(' ')));
    KUBERNETES_TYPES.into_iter().find(|(_, names)| is_it(names)).map(|(name, _)| name)
}

/// Writes a row for each field of a Kubernetes type whose size or range is limited.
fn limits(text: &mut String, path: &str, fields: &Value) {
    for (name, field) in fields.as_object().into_iter().flatten() {
        if ["maxLength", "maxItems", "maximum"].into_iter().any(|limit| field[limit].is_number()) {
            writeln!(text, "| `{path}.{name}` | {} |", type_of(field)).unwrap();
        }
        if let Some(inner) = inner(field).filter(|inner| kubernetes_type(&inner["properties"]).is_none()) {
            limits(text, &format!("{path}.{name}"), &inner["properties"]);
        }
    }
}

fn anchor(path: &str) -> String {
    path.to_lowercase().replace('.', "")
}

fn is_in_spec(path: &str) -> bool {
    path.trim_start_matches("BrokerGroup.").starts_with("spec")
}

/// Writes the table of an object's fields, then the tables that are named after those fields.
fn tables(text: &mut String, types: &Types, path: &str, schema: &Value) {
    text.push_str(match is_in_spec(path) {
        true => "\n| Field | Type | Default | Description |\n| --- | --- | --- | --- |\n",
        false => "\n| Field | Type | Description |\n| --- | --- | --- |\n",
    });
    let nested = rows(text, types, path, "", schema);
    text.push_str(&nested);
}

/// Writes a row for each field, and returns the tables that must follow. Small objects get no table of their own:
/// their fields follow them, with the object's name as `prefix`.
fn rows(text: &mut String, types: &Types, path: &str, prefix: &str, schema: &Value) -> String {
    let is_spec = is_in_spec(path);
    let required: Vec<&str> = schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
    let mut nested = String::new();
    for (name, field) in schema["properties"].as_object().unwrap() {
        let (mut description, default) = description_and_default(field);
        if is_spec && required.contains(&name.as_str()) {
            description.push_str(" *Required.*");
        }
        if is_fixed(schema, name, field) {
            description = format!("{} **Cannot be changed.**", description.trim_end_matches(" Cannot be changed."));
        }
        if path == "BrokerGroup.spec" && name == "sidecars" {
            description = "As for a [BrokerCluster](#spec).".to_owned();
        }
        let (path, mut label, mut kind) = (format!("{path}.{name}"), format!("`{prefix}{name}`"), type_of(field));
        let mut small = None;
        if let Some(inner) = inner(field) {
            let (fields, paths) = (&inner["properties"], &types[&inner["properties"]]);
            if let Some(known) = kubernetes_type(fields) {
                kind = kind.replace("object", &format!("[{known}](#kubernetes-types)"));
            } else if paths.len() == 1 && fields.as_object().unwrap().len() <= 3 {
                small = Some(inner);
                label = format!("<a id=\"{}\"></a>{label}", anchor(&path));
            } else {
                label = format!("[{label}](#{})", anchor(&paths[0]));
                if paths[0] == path {
                    write!(nested, "\n### {path}\n").unwrap();
                    tables(&mut nested, types, &path, inner);
                }
            }
        }
        write!(text, "| {label} | {kind} |").unwrap();
        if is_spec {
            if let Some(actual) = schema_default(field) {
                assert_eq!(default, actual, "the description of {path} must end with its default");
            }
            write!(text, " {default} |").unwrap();
        }
        writeln!(text, " {description} |").unwrap();
        if let Some(inner) = small {
            let list = if field["type"] == "array" { "[]" } else { "" };
            nested += &rows(text, types, &path, &format!("{prefix}{name}{list}."), inner);
        }
    }
    nested
}

/// Splits off the closing "Default: ..." sentence, which descriptions carry for `kubectl explain`.
fn description_and_default(field: &Value) -> (String, String) {
    let text = one_line(field["description"].as_str().unwrap_or_default());
    // The introduction states this once.
    let text = text.replace(", in the cluster's namespace", "").replace(" in the cluster's namespace", "");
    let (description, default) = text.rsplit_once(" Default: ").unwrap_or((&text, ""));
    (description.to_owned(), default.trim_end_matches('.').to_owned())
}

/// The scalar default that the API server applies, as Markdown.
fn schema_default(field: &Value) -> Option<String> {
    match &field["default"] {
        Value::Null | Value::Object(_) => None,
        Value::String(text) => Some(format!("`{text}`")),
        value => Some(format!("`{value}`")),
    }
}

/// The object whose fields have a table of their own.
fn inner(field: &Value) -> Option<&Value> {
    [field, &field["items"]].into_iter().find(|schema| schema["properties"].is_object())
}

fn type_of(field: &Value) -> String {
    if field["x-kubernetes-int-or-string"] == true {
        return "quantity".into();
    }
    if let Some(words) = field["enum"].as_array() {
        return words.iter().filter_map(Value::as_str).map(|word| format!("`{word}`")).collect::<Vec<_>>().join(", ");
    }
    let range = |low: &str, high: &str, unit: &str| match (field[low].as_f64(), field[high].as_f64()) {
        (Some(low), Some(high)) => format!(", {low} to {high}{unit}"),
        (None, Some(high)) => format!(", at most {high}{unit}"),
        _ => String::new(),
    };
    match field["type"].as_str().unwrap_or_default() {
        "array" => format!("list of {}{}", type_of(&field["items"]), range("minItems", "maxItems", "")),
        "object" if field["additionalProperties"].is_object() => {
            format!("map of {}", type_of(&field["additionalProperties"]))
        }
        "string" if field["pattern"] == "^[0-9]+(ms|s|m)$" => "duration".into(),
        "string" => format!("string{}", range("minLength", "maxLength", " characters")),
        "integer" => format!("integer{}", range("minimum", "maximum", "")),
        other => other.into(),
    }
}

/// Whether the field is immutable, according to the transition rules on it or on its parent object.
fn is_fixed(object: &Value, name: &str, field: &Value) -> bool {
    let has_rule = |schema: &Value, is_it: &dyn Fn(&str) -> bool| {
        let rules = schema["x-kubernetes-validations"].as_array().into_iter().flatten();
        rules.filter_map(|rule| rule["rule"].as_str()).any(is_it)
    };
    has_rule(field, &|rule| rule.contains("oldSelf") && !rule.contains("oldSelf."))
        || has_rule(object, &|rule| rule.contains(&format!("oldSelf.{name}")))
}

fn one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ").replace('|', "\\|")
}
