//! Adds the new fields and their rules to the schemas of the released types.

#![allow(unreachable_pub, reason = "CustomResource derives public items")]

use kube::{CustomResource, CustomResourceExt};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::Additions;
use crate::BrokerCluster;

const RULES: &str = "x-kubernetes-validations";

/// Only its schema is used, which kube makes structural.
#[derive(CustomResource, Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[kube(group = "understudy.dev", version = "v1alpha1", kind = "Added")]
struct AddedSpec {
    #[serde(flatten)]
    additions: Additions,
}

/// The BrokerCluster CRD as JSON. The derived `crd()` has only the fields of 0.2.0.
pub fn definition() -> Value {
    let mut crd: Value = json!(BrokerCluster::crd());
    let schema: &mut Value = root(&mut crd);
    add(&mut schema["properties"]["spec"], &added());
    exempt(schema, ".spec.storage.size", "has(self.spec.storage.replaceVolumes) && self.spec.storage.replaceVolumes");
    exempt(schema, ".spec.replicaOf", "has(self.spec.replicaOf) && has(self.spec.replicaOf.promote)");
    crd
}

/// `spec` is the schema of a group's spec. The sets cannot share a node port, so the template gets none.
pub(crate) fn add_to_group(spec: &mut Value) {
    let all: Value = added();
    let only = |names: &[&str]| json!({"properties": names.iter().map(|name| (*name, all["properties"][name].clone())).collect::<Value>()});
    add(spec, &only(&["gateway", "sidecars"]));
    add(
        &mut spec["properties"]["template"],
        &only(&["clients", "disruptionBudget", "failover", "storage", "topology"]),
    );
}

fn root(crd: &mut Value) -> &mut Value {
    &mut crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]
}

fn added() -> Value {
    let mut spec: Value = root(&mut json!(Added::crd()))["properties"]["spec"].take();
    let needs_type = |unset: &str, field: &str| {
        json!([{
            "rule": format!("({unset}) || (has(self.{field}) && self.{field} != 'ClusterIP')"),
            "message": format!("node ports apply only to NodePort and LoadBalancer Services: change {field} or remove them"),
        }])
    };
    let for_clients: Value = needs_type("!has(self.amqpNodePort) && !has(self.amqpsNodePort)", "type");
    let fields: &mut Value = &mut spec["properties"];
    fields["service"][RULES] = for_clients.clone();
    fields["anyService"][RULES] = for_clients.clone();
    fields["gateway"]["properties"]["service"][RULES] = for_clients;
    fields["standbyAccess"][RULES] = needs_type("!has(self.nodePort)", "serviceType");
    spec
}

fn add(schema: &mut Value, added: &Value) {
    for (name, field) in added["properties"].as_object().into_iter().flatten() {
        match &mut schema["properties"][name] {
            new @ Value::Null => *new = field.clone(),
            existing => add(existing, field),
        }
    }
    if let Some(rules) = added[RULES].as_array() {
        schema[RULES] = schema[RULES].as_array().into_iter().flatten().chain(rules).cloned().collect();
    }
}

/// Lifts the rules for `path` where `condition` holds.
fn exempt(schema: &mut Value, path: &str, condition: &str) {
    for rule in schema[RULES].as_array_mut().into_iter().flatten().filter(|rule| rule["fieldPath"] == path) {
        rule["rule"] = format!("({condition}) || {}", rule["rule"].as_str().unwrap_or_default()).into();
    }
}
