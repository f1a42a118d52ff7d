//! Decides what a namespace may manage in a cluster: nothing, named virtual hosts (`spec.topology.tenants`), or all. No I/O.

use understudy_crds::ValidatedCluster;
use understudy_crds::extended::{Extended, Tenant};
use understudy_crds::topology::{UserSpec, UserTag};

use super::resource::Resource;
use super::status::{Problem, Reason};
use crate::model::stored::StoredCluster;

/// A cluster's last valid spec, with the current list of tenants.
pub(super) type Cluster = Extended<ValidatedCluster>;

/// `valid` may be older than `stored`. A namespace needs the consent of both, or a removed tenant would lose only its confinement.
pub(super) fn with_current_access(mut valid: ValidatedCluster, stored: &StoredCluster) -> Cluster {
    let listed: &[String] = &stored.spec.topology.allowed_namespaces;
    if listed.iter().all(|namespace| namespace != "*") {
        valid.topology_namespaces = listed.iter().filter(|it| valid.allows_topology_from(it)).cloned().collect();
    }
    Cluster::new(valid, stored.additions.clone())
}

/// Whether `namespace` may have an object in `vhost`, or one that is in no virtual host.
pub(super) fn allows(cluster: &Cluster, namespace: &str, vhost: Option<&str>) -> bool {
    if !is_confined(cluster, namespace) {
        return cluster.allows_topology_from(namespace);
    }
    vhost.is_none_or(|vhost| entries(cluster, namespace).any(|tenant| tenant.vhosts.iter().any(|it| it == vhost)))
}

pub(super) fn check_vhost(cluster: &Cluster, resource: &Resource) -> Result<(), Problem> {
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
pub(super) fn check_user_name(cluster: &Cluster, resource: &Resource, spec: &UserSpec) -> Result<(), Problem> {
    let prefix: String = format!("{}.", resource.namespace());
    let is_foreign: bool = spec.name.as_ref().is_some_and(|name| !name.starts_with(&prefix));
    if is_foreign && is_confined(cluster, resource.namespace()) {
        return Err(Reason::InvalidSpec
            .with(format!("the name of a tenant's new user must start with {prefix:?}: change or omit it")));
    }
    Ok(())
}

/// Whether the user asks for the tag `monitoring`, which shows every virtual host, and may not have it.
pub(super) fn denies_monitoring(cluster: &Cluster, resource: &Resource, spec: &UserSpec) -> bool {
    spec.tags.contains(&UserTag::Monitoring) && is_confined(cluster, resource.namespace())
}

fn is_confined(cluster: &Cluster, namespace: &str) -> bool {
    namespace != cluster.namespace && entries(cluster, namespace).next().is_some()
}

fn entries<'a>(cluster: &'a Cluster, namespace: &'a str) -> impl Iterator<Item = &'a Tenant> {
    cluster.additions.topology.tenants.iter().filter(move |tenant| tenant.namespace == namespace)
}
