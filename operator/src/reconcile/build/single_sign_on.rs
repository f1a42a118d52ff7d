//! The brokers' flags for access by group and for the console's single sign-on.

use understudy_crds::ValidatedCluster;

use super::pod::{Additions, literal};

pub(super) fn add_to_pod(cluster: &ValidatedCluster, pod: &mut Additions) {
    let Some(oidc) = &cluster.tokens.oidc else { return };
    let mut flags: Vec<String> = oidc.groups_claim.iter().map(|claim| format!("groups-claim={claim}")).collect();
    flags.extend(oidc.admin_groups.iter().map(|group| format!("admin-group={group}")));
    flags.extend(oidc.roles.iter().map(|role| format!("role={}={}", role.user, role.group)));
    if let Some(console) = &oidc.console {
        flags.push(format!("client-id={}", console.client_id));
        flags.extend(console.scopes.iter().map(|scope| format!("scope={scope}")));
        // OAuth treats a parameter without a value as omitted.
        let parameters = console.parameters.iter().filter(|(name, value)| !name.is_empty() && !value.is_empty());
        flags.extend(parameters.map(|(name, value)| format!("parameter={name}={value}")));
    }
    pod.arguments.extend(flags.iter().map(|flag| literal(&format!("--sso-{flag}"))));
}
