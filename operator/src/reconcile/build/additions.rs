//! Applies the settings that were added after 0.2.0 to built objects. The released builders cannot take them.

use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use understudy_crds::ValidatedCluster;
use understudy_crds::extended::{Additions, DisruptionBudget, NodePorts, SlowReplicas};

use super::{BuildError, Mode, Prepared, absent, common_metadata, disruption_budget, prepare};
use crate::model::names::Names;

pub(crate) fn apply(objects: &mut [Prepared], cluster: &ValidatedCluster, given: &Additions) -> Result<(), BuildError> {
    let names = Names::of(&cluster.name);
    for object in objects {
        match (object.resource.kind.as_str(), &object.name) {
            ("Service", name) if *name == names.failover_service() => set_client_ports(object, &given.service),
            ("Service", name) if *name == names.any_service() => set_client_ports(object, &given.any_service),
            ("Service", name) if *name == names.gateway() => set_client_ports(object, &given.gateway.service),
            ("Service", name) if *name == names.standby_service() => {
                set_node_port(object, super::standby::PORT.0, given.standby_access.node_port);
            }
            ("PodDisruptionBudget", name) if *name == names.gateway() => {
                given.gateway.disruption_budget.iter().for_each(|budget| set_budget(object, budget, i32::MAX));
            }
            ("PodDisruptionBudget", _) if let Some(budget) = &given.disruption_budget => {
                *object = prepare(&disruption_budget::build(cluster), Mode::Apply)?;
                common_metadata::add(std::slice::from_mut(object), &cluster.common_metadata);
                set_budget(object, budget, cluster.replicas.saturating_sub(cluster.min_in_sync).max(1).into());
            }
            ("ConfigMap", name)
                if *name == names.settings() && given.failover.slow_replicas == Some(SlowReplicas::Tolerate) =>
            {
                object.value["data"]["slow-replicas"] = "tolerate\n".into();
            }
            _ => {}
        }
    }
    Ok(())
}

fn set_client_ports(service: &mut Prepared, given: &NodePorts) {
    set_node_port(service, "amqp", given.amqp_node_port);
    set_node_port(service, "amqps", given.amqps_node_port);
}

fn set_node_port(service: &mut Prepared, name: &str, number: Option<i32>) {
    let ports = service.value.pointer_mut("/spec/ports").and_then(|ports| ports.as_array_mut());
    if let Some((port, number)) = ports.into_iter().flatten().find(|port| port["name"] == name).zip(number) {
        port["nodePort"] = number.into();
    }
}

fn set_budget(object: &mut Prepared, given: &DisruptionBudget, most: i32) {
    if given.enabled == Some(false) {
        *object = absent::<PodDisruptionBudget>(object.name.clone());
    } else if let Some((field, pods)) = object.value.pointer_mut("/spec/maxUnavailable").zip(given.max_unavailable) {
        *field = pods.min(most).into();
    }
}
