//! What a spec says of pods beyond what the operator makes of them by itself.

use k8s_openapi::api::core::v1::{Affinity, PodSpec};
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{InvalidCluster, labels};
use crate::spec::{PodTemplate, Scheduling, TopologySpread, WhenUnsatisfiable};

/// Of the broker's container, what makes it a broker of this cluster.
const RESERVED_OF_BROKER: [&str; 3] = ["image", "command", "args"];
/// The operator reads the gateways' image settings back from the Deployment, so an override could never be removed.
const RESERVED_OF_GATEWAY: [&str; 4] = ["image", "imagePullPolicy", "command", "args"];

pub(super) fn parse_affinity(scheduling: &Scheduling) -> Result<Option<Affinity>, InvalidCluster> {
    let affinity = scheduling.affinity.as_ref();
    affinity.map(|affinity| shaped("spec.scheduling.affinity", affinity)).transpose()
}

pub(super) fn check_spread(scheduling: &Scheduling) -> Result<(), InvalidCluster> {
    let is_soft = |given: &TopologySpread| given.when_unsatisfiable != WhenUnsatisfiable::DoNotSchedule;
    if scheduling.topology_spread_constraints.iter().any(|given| given.min_domains.is_some() && is_soft(given)) {
        let remedy = "minDomains requires whenUnsatisfiable: DoNotSchedule";
        return Err(InvalidCluster::Field { field: "spec.scheduling.topologySpreadConstraints", remedy });
    }
    Ok(())
}

pub(super) fn check_template(template: &PodTemplate) -> Result<(), InvalidCluster> {
    check(template, "broker", &RESERVED_OF_BROKER)
}

pub(super) fn check_job_template(template: &PodTemplate) -> Result<(), InvalidCluster> {
    check(template, "backup", &RESERVED_OF_BROKER)
}

pub(super) fn check_gateway_template(template: &PodTemplate) -> Result<(), InvalidCluster> {
    if template.spec.as_ref().is_some_and(|spec| spec.get("imagePullSecrets").is_some()) {
        return Err(InvalidCluster::Reserved("spec.imagePullSecrets".into()));
    }
    check(template, "gateway", &RESERVED_OF_GATEWAY)
}

/// `container` is the operator's own, and `reserved_fields` are its fields that cannot be overridden.
fn check(template: &PodTemplate, container: &str, reserved_fields: &[&str]) -> Result<(), InvalidCluster> {
    if let Some(key) = template.metadata.labels.keys().find(|key| labels::is_reserved_label(key)) {
        return Err(InvalidCluster::Reserved(format!("metadata.labels[{key}]")));
    }
    if let Some(key) = template.metadata.annotations.keys().find(|key| labels::is_reserved_annotation(key)) {
        return Err(InvalidCluster::Reserved(format!("metadata.annotations[{key}]")));
    }
    let Some(spec) = &template.spec else { return Ok(()) };
    let containers = spec.get("containers").and_then(Value::as_array);
    let own = containers.and_then(|all| all.iter().find(|c| c.get("name").and_then(Value::as_str) == Some(container)));
    if let Some(field) = reserved_fields.iter().find(|field| own.is_some_and(|own| own.get(**field).is_some())) {
        return Err(InvalidCluster::Reserved(format!("spec.containers[{container}].{field}")));
    }
    // What is in it has the right types, though a part alone lacks what the whole has.
    let mut whole = spec.clone();
    if let Some(fields) = whole.as_object_mut() {
        fields.entry("containers").or_insert_with(|| Value::Array(Vec::new()));
    }
    shaped::<PodSpec>("spec.podTemplate.spec", &whole).map(drop)
}

fn shaped<T: DeserializeOwned>(field: &'static str, value: &Value) -> Result<T, InvalidCluster> {
    serde_json::from_value(value.clone()).map_err(|error| {
        let why = error.to_string().chars().take(200).collect();
        InvalidCluster::Shape { field, why }
    })
}
