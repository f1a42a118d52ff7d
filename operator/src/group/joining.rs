//! Whether an existing cluster can be a set of a group. Pure.
//!
//! A gateway connects to every set in the same way and with the client's own credentials, so the sets must agree on
//! these settings. The operator changes none of them, because that could lock out the cluster's existing clients.

use kube::ResourceExt;
use understudy_crds::group::ValidatedGroup;
use understudy_crds::{
    BrokerCluster, ClientCertificates, ClusterName, OidcTokens, SaslMechanism, TokenSettings, ValidatedCluster,
};

use crate::model::assignment::Problem;
use crate::model::names::{Names, client_tls_secret};

pub(super) fn missing(name: &ClusterName) -> Problem {
    let message = format!("BrokerCluster {name} does not exist in this namespace: create it, or correct spec.join");
    Problem { reason: "ClusterNotFound", message }
}

/// Checks everything but the initial user.
pub(super) fn check(group: &ValidatedGroup, cluster: &BrokerCluster) -> Result<(), Problem> {
    let name = cluster.name_any();
    let conflict = match ValidatedCluster::parse(cluster) {
        Ok(parsed) => conflict(&group.shared, &parsed).or_else(|| role_conflict(&group.shared, &parsed)),
        Err(error) => Some(format!("its spec is invalid: {error}")),
    };
    let why = match (conflict, cluster.status.as_ref().and_then(|status| status.cluster_version)) {
        (Some(why), _) => why,
        _ if cluster.spec.group.is_some() => return Ok(()),
        (None, Some(_)) => return Ok(()),
        (None, None) => {
            let message = format!("waiting for BrokerCluster {name} to report its cluster version");
            return Err(Problem { reason: "SetsPending", message });
        }
    };
    Err(Problem { reason: "JoinRefused", message: format!("BrokerCluster {name} does not fit the group: {why}") })
}

/// `is_same` is `None` while a user Secret is missing.
pub(super) fn check_user(
    group: &ValidatedGroup,
    name: &ClusterName,
    catalog: &ClusterName,
    is_same: Option<bool>,
) -> Result<(), Problem> {
    let (reason, message) = match is_same {
        _ if name == catalog => return Ok(()),
        Some(true) => return Ok(()),
        Some(false) => {
            // The user Secret of a created set is deleted with the group, which a joined cluster outlives.
            let remedy = if ValidatedGroup::creates(group.shared.name.as_str(), catalog.as_str()) {
                "put the credentials in a Secret of your own, and name it in both spec.template.users.secretName and \
                 the cluster's spec.users.secretName"
                    .to_owned()
            } else {
                let secret = Names::of(catalog).user_secret();
                format!("set its spec.users.secretName to {secret}, and give its clients those credentials")
            };
            ("UserMismatch", format!("BrokerCluster {name} has another initial user than the first set: {remedy}"))
        }
        None => ("SetsPending", format!("waiting for the user Secrets of {name} and {catalog}")),
    };
    Err(Problem { reason, message })
}

/// The settings that decide whether a token is accepted, without those that [`role_conflict`] names.
fn issuers(cluster: &ValidatedCluster) -> TokenSettings {
    let without_roles =
        |oidc| OidcTokens { groups_claim: None, admin_groups: Vec::new(), roles: Vec::new(), console: None, ..oidc };
    TokenSettings { oidc: cluster.tokens.oidc.clone().map(without_roles), ..cluster.tokens.clone() }
}

/// Call it only if the issuers are the same.
fn role_conflict(shared: &ValidatedCluster, cluster: &ValidatedCluster) -> Option<String> {
    (cluster.tokens != shared.tokens).then(|| {
        "it gives tokens other roles than the group's sets; give spec.template.clients.tokens.oidc and the cluster the \
         same groupsClaim, adminGroups, roles and console"
            .to_owned()
    })
}

fn conflict(shared: &ValidatedCluster, cluster: &ValidatedCluster) -> Option<String> {
    if let Some(other) = cluster.group.as_ref().filter(|other| other.name != shared.name) {
        return Some(format!("it is a set of the group {}; remove it from that group first", other.name));
    }
    if cluster.replica_of.is_some() {
        return Some("it is a standby; promote it first".into());
    }
    let clients = &cluster.clients;
    if !clients.sasl_mechanisms.is_empty() && !clients.sasl_mechanisms.contains(&SaslMechanism::Plain) {
        return Some("gateways log in with PLAIN; add it to the cluster's spec.clients.saslMechanisms".into());
    }
    if issuers(cluster) != issuers(shared) {
        let remedy = "give spec.template.clients.tokens and the cluster the same issuers and explicit audiences";
        return Some(format!("it accepts other tokens than the group's sets; {remedy}"));
    }
    let restricts_clients = |it: &ValidatedCluster| it.network_policy && it.allowed_sources.clients.is_some();
    if restricts_clients(cluster) && !restricts_clients(shared) {
        let remedy = "set spec.template.networkPolicies.clientsFrom";
        return Some(format!("it restricts its clients, but the group's gateways would admit every source; {remedy}"));
    }
    let needs_certificate = clients.tls.iter().any(|tls| tls.client_certificates == ClientCertificates::Required);
    if needs_certificate && shared.clients.tls.is_some() {
        let remedy = "set the cluster's spec.clients.tls.clientCertificates to Optional";
        return Some(format!("it requires client certificates, and gateways have none; {remedy}"));
    }
    let needs_tls = !clients.plaintext || clients.sasl_tls_only.contains(&SaslMechanism::Plain);
    match client_tls_secret(shared) {
        None if needs_tls => Some("it accepts passwords only over TLS; set spec.template.clients.tls".into()),
        Some(secret) if client_tls_secret(cluster).as_ref() != Some(&secret) => Some(format!(
            "gateways expect the certificate in the Secret {secret} at every set; name that Secret in the cluster's \
             spec.clients.tls.secretName"
        )),
        _ => None,
    }
}
