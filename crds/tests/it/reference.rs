//! Generates `docs/reference.md` from the CRD schema. Run `make generate` to update it.

use std::fmt::Write as _;

use expect_test::expect_file;
use kube::CustomResourceExt;
use serde_json::Value;
use understudy_crds::BrokerCluster;

const HEAD: &str = "<!-- Generated from crds/src by `make generate`; do not edit. -->

# BrokerCluster reference

API version `understudy.dev/v1alpha1`, short names `ubc` and `bc`. `kubectl explain brokercluster.spec` shows the same
descriptions. [BrokerGroup](#brokergroup) is at the end.

- Fields are optional unless marked *Required*.
- A duration is an integer followed by `ms`, `s` or `m`, such as `500ms`.
- A quantity is a Kubernetes quantity, such as `500m`, `2` or `8Gi`.
- `NAME` stands for the name of the BrokerCluster.
";

const GROUP_HEAD: &str = "
## BrokerGroup

API version `understudy.dev/v1alpha1`, short name `ubg`. Here `NAME` stands for the name of the BrokerGroup. See
[Groups on Kubernetes](groups-kubernetes.md).
";

#[test]
fn the_reference_is_current() {
    let crd = serde_json::to_value(BrokerCluster::crd()).unwrap();
    let schema = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
    let mut text = HEAD.to_owned();
    for part in ["spec", "status"] {
        let fields = &schema["properties"][part];
        write!(text, "\n## {part}\n\n{}\n", one_line(fields["description"].as_str().unwrap_or_default())).unwrap();
        tables(&mut text, part, fields);
    }
    text.push_str("\n## Validation rules\n\nBesides checking types and ranges, the API server rejects a BrokerCluster with these messages:\n\n");
    rules(&mut text, schema);
    group(&mut text);
    expect_file!["../../../docs/reference.md"].assert_eq(&text);
}

fn group(text: &mut String) {
    text.push_str(GROUP_HEAD);
    let mut crd = understudy_crds::group::definition();
    let schema = &mut crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
    // These have the fields of a BrokerCluster.
    for pointer in ["spec/properties/template", "spec/properties/gateway", "status/properties/gateway"] {
        schema["properties"].pointer_mut(&format!("/{pointer}/properties")).unwrap().take();
    }
    schema["properties"]["status"]["properties"]["conditions"]["items"]["properties"].take();
    for part in ["spec", "status"] {
        write!(text, "\n### BrokerGroup.{part}\n").unwrap();
        tables(text, &format!("BrokerGroup.{part}"), &schema["properties"][part]);
    }
    text.push_str(
        "\n### BrokerGroup validation rules\n\nThe rules of a BrokerCluster apply to the template, and also these:\n\n",
    );
    rules(text, schema);
}

/// One table for the fields of an object, then those of the objects in it.
fn tables(text: &mut String, path: &str, schema: &Value) {
    let Some(properties) = schema["properties"].as_object() else { return };
    let is_spec = path.trim_start_matches("BrokerGroup.").starts_with("spec");
    text.push_str(match is_spec {
        true => "\n| Field | Type | Default | Description |\n| --- | --- | --- | --- |\n",
        false => "\n| Field | Type | Description |\n| --- | --- | --- |\n",
    });
    let required: Vec<&str> = schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
    for (name, field) in properties {
        let (mut description, default) = description_and_default(field);
        if is_spec && required.contains(&name.as_str()) {
            description.push_str(" *Required.*");
        }
        if is_fixed(schema, name, field) {
            description.push_str(" **Cannot be changed.**");
        }
        let label = if inner(field).is_some() { link(path, name) } else { format!("`{name}`") };
        write!(text, "| {label} | {} |", type_of(field)).unwrap();
        if is_spec {
            if let Some(actual) = schema_default(field) {
                assert_eq!(default, actual, "the description of {path}.{name} must end with its default");
            }
            write!(text, " {default} |").unwrap();
        }
        writeln!(text, " {description} |").unwrap();
    }
    for (name, field) in properties {
        if let Some(inner) = inner(field) {
            let path = format!("{path}.{name}");
            write!(text, "\n### {path}\n").unwrap();
            let description = one_line(field["description"].as_str().unwrap_or_default());
            write!(text, "\n{description}\n").unwrap();
            tables(text, &path, inner);
        }
    }
}

/// Splits off the closing "Default: ..." sentence, which descriptions carry for `kubectl explain`.
fn description_and_default(field: &Value) -> (String, String) {
    let text = one_line(field["description"].as_str().unwrap_or_default());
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

fn link(path: &str, name: &str) -> String {
    let anchor: String = format!("{path}.{name}").to_lowercase().chars().filter(|c| *c != '.').collect();
    format!("[`{name}`](#{anchor})")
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

/// By the rules that compare with the old value, here or at the object that the field is in.
fn is_fixed(object: &Value, name: &str, field: &Value) -> bool {
    let has_rule = |schema: &Value, is_it: &dyn Fn(&str) -> bool| {
        let rules = schema["x-kubernetes-validations"].as_array().into_iter().flatten();
        rules.filter_map(|rule| rule["rule"].as_str()).any(is_it)
    };
    has_rule(field, &|rule| rule.contains("oldSelf") && !rule.contains("oldSelf."))
        || has_rule(object, &|rule| rule.contains(&format!("oldSelf.{name}")))
}

fn rules(text: &mut String, schema: &Value) {
    for rule in schema["x-kubernetes-validations"].as_array().into_iter().flatten() {
        // A type that two fields share has its rules twice.
        let line = format!("- {}\n", one_line(rule["message"].as_str().unwrap()));
        if !text.contains(&line) {
            text.push_str(&line);
        }
    }
    for (_, field) in schema["properties"].as_object().into_iter().flatten() {
        rules(text, field);
        rules(text, &field["items"]);
    }
}

fn one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ").replace('|', "\\|")
}
