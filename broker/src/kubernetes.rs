//! Publishes this replica's role in Kubernetes: as a pod label and, on the primary, in the failover Service's
//! EndpointSlices, which the operator also updates. Safety depends on neither, only on the Lease.

mod role_label;
mod slices;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::ObjectReference;
use kube::{Api, Client, Error};
use tokio::sync::watch;
use understudy_lease::api_error_text;
use understudy_node::{NodeStatus, RoleStatus, Shared};

use self::role_label::RoleLabel;
use self::slices::{Lead, Slices, Target};

const PRIMARY: &str = "primary";

/// Set by the operator.
const POD_IPS_VARIABLE: &str = "UNDERSTUDY_POD_IPS";
const POD_UID_VARIABLE: &str = "UNDERSTUDY_POD_UID";

/// The pause after a failed write. The role may change meanwhile, so the retry reads it again.
const RETRY: Duration = Duration::from_millis(250);

/// A write that takes longer is retried.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) struct Announcer {
    pub(crate) client: Client,
    pub(crate) namespace: String,
    pub(crate) cluster: String,
    pub(crate) pod: String,
    pub(crate) pod_ip: Option<String>,
    pub(crate) node: Option<String>,
    /// The Services of the group port and the standby port select the primary by its role label.
    pub(crate) label_is_selector: bool,
    pub(crate) shared: Arc<Shared>,
}

fn role_name(status: &NodeStatus) -> &'static str {
    match &status.role {
        RoleStatus::Primary { .. } => PRIMARY,
        RoleStatus::Backup { catch_up: Some(_), .. } => "catching-up",
        RoleStatus::Backup { primary: Some(_), .. } => "backup",
        RoleStatus::Backup { .. }
        | RoleStatus::Recovering
        | RoleStatus::Outdated
        | RoleStatus::Fenced
        | RoleStatus::Ended => "idle",
    }
}

impl Announcer {
    /// The label and the slices have separate tasks, so that a slow update of the pod does not delay clients.
    pub(crate) async fn run(self) {
        let mut statuses = self.shared.status.subscribe();
        let (roles, leads) = (watch::Sender::new(role_name(&statuses.borrow())), watch::Sender::new(None));
        let pods = Api::namespaced(self.client.clone(), &self.namespace);
        tokio::spawn(RoleLabel::new(pods, self.pod.clone(), self.label_is_selector).follow(roles.subscribe()));
        tokio::spawn(self.slices().follow(leads.subscribe()));
        let mut known = None;
        while let Ok(status) = statuses.wait_for(|status| known != Some((role_name(status), Lead::of(status)))).await {
            let (role, lead) = (role_name(&status), Lead::of(&status));
            known = Some((role, lead.clone()));
            leads.send_replace(lead);
            roles.send_replace(role);
        }
    }

    fn slices(&self) -> Slices {
        let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
        let ips = variable(POD_IPS_VARIABLE).or_else(|| self.pod_ip.clone()).unwrap_or_default();
        let pod = ObjectReference {
            kind: Some("Pod".into()),
            namespace: Some(self.namespace.clone()),
            name: Some(self.pod.clone()),
            // Istio's ambient mode ignores an endpoint that names a pod without its UID.
            uid: variable(POD_UID_VARIABLE),
            ..ObjectReference::default()
        };
        let ips: Vec<IpAddr> = ips.split(',').filter_map(|ip| ip.parse().ok()).collect();
        let own = Target { ips, node: self.node.clone(), pod };
        Slices::new(&self.client, &self.namespace, self.cluster.clone(), own)
    }
}

async fn bounded<T>(request: impl Future<Output = Result<T, Error>>) -> Result<T, String> {
    match tokio::time::timeout(REQUEST_TIMEOUT, request).await {
        Ok(outcome) => outcome.map_err(|error| api_error_text(&error)),
        Err(_) => Err("the request to the API server timed out".into()),
    }
}
