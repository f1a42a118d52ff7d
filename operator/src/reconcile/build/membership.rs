//! What `spec.group` adds to a cluster: the group port on its pods, and a Service for that port.

use k8s_openapi::api::core::v1::{Service, ServicePort, ServiceSpec};
use understudy_crds::ValidatedCluster;
use understudy_proto::launch;

use super::pod::{Additions, mount, on_all_addresses, secret_volume};
use super::{BuildError, Mode, Prepared, absent, prepare, service};
use crate::model::names::{GROUP_PORT, Names, ROLE_LABEL, metadata, selector_labels};
use crate::reconcile::dereference::Observed;

const PORT: service::ClientPort = ("group", GROUP_PORT);
const GROUP_TLS: &str = "group-tls";
const GROUP_TLS_DIR: &str = "/etc/understudy/group-tls";

pub(super) fn add_to_pod(cluster: &ValidatedCluster, pod: &mut Additions) {
    let Some(group) = &cluster.group else { return };
    pod.arguments.extend(launch::group_member(
        cluster.name.as_str(),
        on_all_addresses(GROUP_PORT),
        GROUP_TLS_DIR.as_ref(),
    ));
    pod.ports.push(PORT);
    pod.mounts.push(mount(GROUP_TLS, GROUP_TLS_DIR, true));
    pod.volumes.push(secret_volume(GROUP_TLS, Names::of(&group.name).group_tls_secret(), &[]));
}

/// Other sets find the primary through the headless Service. DNS may cache that for longer than a rolling update takes,
/// so this Service, whose address never changes, is their fallback.
pub(super) fn primary_service(cluster: &ValidatedCluster, observed: &Observed) -> Result<Option<Prepared>, BuildError> {
    let name = Names::of(&cluster.name).group_service();
    if cluster.group.is_none() {
        return Ok(service::any_broker_serves(observed, &PORT).then(|| absent::<Service>(name)));
    }
    let mut selector = selector_labels(&cluster.name);
    selector.insert(ROLE_LABEL.into(), "primary".into());
    let spec = ServiceSpec {
        selector: Some(selector),
        publish_not_ready_addresses: Some(true),
        ports: Some(vec![ServicePort { app_protocol: Some("tls".into()), ..service::port(PORT.0, PORT.1) }]),
        ..service::ip_families(&cluster.service)
    };
    prepare(&Service { metadata: metadata(cluster, name), spec: Some(spec), status: None }, Mode::Apply).map(Some)
}
