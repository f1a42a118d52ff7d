//! Decides what a namespace may manage in a cluster: nothing, named virtual hosts (`spec.topology.tenants`), or all. No I/O.

use understudy_crds::topology::{UserSpec, UserTag};
use understudy_crds::{BrokerCluster, Tenant, ValidatedCluster};

use super::resource::Resource;
use super::status::{Problem, Reason};

/// `valid` may be older than `stored`, which lists the tenants. Any other namespace needs the consent of both, or a removed
/// tenant would lose only its confinement.
pub(super) fn with_current_access(mut valid: ValidatedCluster, stored: &BrokerCluster) -> ValidatedCluster {
    let listed: &[String] = &stored.spec.topology.allowed_namespaces;
    if listed.iter().all(|namespace| namespace != "*") {
        valid.topology_namespaces = listed.iter().filter(|it| valid.allows_topology_from(it)).cloned().collect();
    }
    ValidatedCluster { tenants: stored.spec.topology.tenants.clone(), ..valid }
}

/// Whether `namespace` may have an object in `vhost`, or one that is in no virtual host.
pub(super) fn allows(cluster: &ValidatedCluster, namespace: &str, vhost: Option<&str>) -> bool {
    if !is_confined(cluster, namespace) {
        return cluster.allows_topology_from(namespace);
    }
    vhost.is_none_or(|vhost| entries(cluster, namespace).any(|tenant| tenant.vhosts.iter().any(|it| it == vhost)))
}

pub(super) fn check_vhost(cluster: &ValidatedCluster, resource: &Resource) -> Result<(), Problem> {
    match resource.vhost() {
        Some(vhost) if !allows(cluster, resource.namespace(), Some(vhost)) => {
            Err(Reason::VhostNotAllowed.with(format!(
                "this namespace may not use the virtual host {vhost:?}: choose another, or have it added to \
             spec.topology.tenants of BrokerCluster {}/{}",
                cluster.namespace, cluster.name
            )))
        }
        _ => Ok(()),
    }
}

/// A tenant could otherwise take a name to which someone else grants permissions later.
pub(super) fn check_user_name(cluster: &ValidatedCluster, resource: &Resource, spec: &UserSpec) -> Result<(), Problem> {
    let prefix: String = format!("{}.", resource.namespace());
    let is_foreign: bool = spec.name.as_ref().is_some_and(|name| !name.starts_with(&prefix));
    if is_foreign && is_confined(cluster, resource.namespace()) {
        return Err(Reason::InvalidSpec
            .with(format!("the name of a tenant's new user must start with {prefix:?}: change or omit it")));
    }
    Ok(())
}

/// Whether the user asks for the tag `monitoring`, which shows every virtual host, and may not have it.
pub(super) fn denies_monitoring(cluster: &ValidatedCluster, resource: &Resource, spec: &UserSpec) -> bool {
    spec.tags.contains(&UserTag::Monitoring) && is_confined(cluster, resource.namespace())
}

fn is_confined(cluster: &ValidatedCluster, namespace: &str) -> bool {
    namespace != cluster.namespace && entries(cluster, namespace).next().is_some()
}

fn entries<'a>(cluster: &'a ValidatedCluster, namespace: &'a str) -> impl Iterator<Item = &'a Tenant> {
    cluster.tenants.iter().filter(move |tenant| tenant.namespace == namespace)
}
