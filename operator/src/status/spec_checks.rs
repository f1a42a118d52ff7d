//! Finds likely mistakes in a valid spec. Earlier releases accepted them, so they are reported and not refused. Pure.

use k8s_openapi::api::core::v1::{Affinity, PodSpec};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use understudy_crds::{Amount, ValidatedCluster};

/// Fewer bytes than this come from a wrong or missing unit.
const MIN_BYTES: u64 = 1 << 20;
/// So do this many requested cores.
const MAX_CORES: u64 = 100;

/// A reason and a message for the first mistake.
pub(crate) fn find(cluster: &ValidatedCluster) -> Option<(&'static str, String)> {
    implausible_value(cluster).map(|text| ("ImplausibleValue", text)).or_else(|| {
        let path: String = unknown_field(cluster)?;
        Some((
            "UnknownField",
            format!("spec.{path} is ignored, because the operator knows no such field: check its spelling"),
        ))
    })
}

fn implausible_value(cluster: &ValidatedCluster) -> Option<String> {
    let bytes = |field: &str, amount: &Amount| {
        let is_tiny: bool = amount.quantity().is_ok_and(|it| !it.is_zero() && it.whole() < MIN_BYTES);
        is_tiny.then(|| format!("spec.{field} is {amount}, which is less than 1 MiB: use the suffix Mi or Gi"))
    };
    let gateway = cluster.gateway.as_ref().map(|gateway| ("gateway.resources", &gateway.resources));
    let found = [("resources", &cluster.resources)].into_iter().chain(gateway).find_map(|(field, resources)| {
        let memory = [("limits", &resources.limits), ("requests", &resources.requests)]
            .into_iter()
            .find_map(|(kind, amounts)| bytes(&format!("{field}.{kind}.memory"), amounts.get("memory")?));
        let cpu = resources.requests.get("cpu").filter(|cpu| cpu.quantity().is_ok_and(|it| it.whole() >= MAX_CORES));
        memory.or(cpu.map(|cpu| format!("spec.{field}.requests.cpu is {cpu} cores: use the suffix m for thousandths")))
    });
    found.or_else(|| bytes("storage.size", &cluster.storage_size))
}

fn unknown_field(cluster: &ValidatedCluster) -> Option<String> {
    let templates = [
        ("podTemplate", Some(&cluster.pod_template)),
        ("gateway.podTemplate", cluster.gateway.as_ref().map(|it| &it.pod_template)),
        ("backup.access.podTemplate", cluster.backup.as_ref().map(|it| &it.access.pod_template)),
        ("restore.access.podTemplate", cluster.restore.as_ref().map(|it| &it.access.pod_template)),
    ];
    let in_template = templates
        .into_iter()
        .find_map(|(field, template)| Some(format!("{field}.spec{}", dropped::<PodSpec>(template?.spec.as_ref()?)?)));
    in_template
        .or_else(|| Some(format!("scheduling.affinity{}", dropped::<Affinity>(cluster.scheduling.affinity.as_ref()?)?)))
}

/// The path of the first field that decoding as `T` drops.
fn dropped<T: DeserializeOwned + Serialize>(given: &Value) -> Option<String> {
    missing(given, &serde_json::to_value(T::deserialize(given).ok()?).ok()?)
}

fn missing(given: &Value, kept: &Value) -> Option<String> {
    match given {
        // Null removes one of the operator's own fields.
        Value::Null => None,
        _ if kept.is_null() => Some(String::new()),
        Value::Object(fields) => fields.iter().find_map(|(name, value)| {
            missing(value, &kept[name]).map(|rest| format!(".{}{rest}", name.escape_debug()))
        }),
        Value::Array(items) => {
            items.iter().enumerate().find_map(|(at, item)| missing(item, &kept[at]).map(|rest| format!("[{at}]{rest}")))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_misspelt_field_or_a_wrong_unit_is_named() {
        let pod = |spec| json!({"podTemplate": {"spec": spec}});
        let table = [
            (json!({"gateway": {}, "resources": {"requests": {"memory": "0"}}}), None),
            (pod(json!({"nodeSelector": {"any": "key"}, "hostname": null, "tolerations": []})), None),
            (pod(json!({"nodeselector": {"pool": "mq"}})), Some("spec.podTemplate.spec.nodeselector")),
            (
                json!({"gateway": pod(json!({"containers": [{"name": "gateway", "evn": []}]}))}),
                Some("spec.gateway.podTemplate.spec.containers[0].evn"),
            ),
            (json!({"scheduling": {"affinity": {"nodeAfinity": {}}}}), Some("spec.scheduling.affinity.nodeAfinity")),
            (json!({"resources": {"requests": {"memory": "512m"}}}), Some("spec.resources.requests.memory")),
            (json!({"resources": {"limits": {"memory": "512m"}}}), Some("spec.resources.limits.memory")),
            (json!({"resources": {"requests": {"cpu": "500"}}}), Some("spec.resources.requests.cpu")),
            (json!({"storage": {"size": 8}}), Some("spec.storage.size")),
        ];
        for (spec, expected) in table {
            let object = json!({"metadata": {"name": "orders", "namespace": "shop", "uid": "u-1"}, "spec": spec});
            let found = find(&ValidatedCluster::parse(&serde_json::from_value(object).unwrap()).unwrap());
            assert_eq!(found.as_ref().and_then(|(_, text)| text.split(' ').next()), expected, "{spec}");
        }
    }
}
