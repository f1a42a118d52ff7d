//! The pod of a backup or restore Job. It runs where the brokers may run, and gets no Kubernetes API token.

use k8s_openapi::api::core::v1::{
    Affinity, Container, EnvFromSource, EnvVar, LocalObjectReference, PodSpec, PodTemplateSpec, SecretEnvSource,
    Volume, VolumeMount,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use understudy_crds::ObjectStoreAccess;

use crate::model::names::JobKind;
use crate::reconcile::build::pod::{literal, mount, requirements, secret_volume, some_list};
use crate::reconcile::build::{BuildError, overlay, pull_policy, security, stateful_set};
use crate::reconcile::dereference::Observed;
use crate::reconcile::validate::Target;

const PROGRAM: &str = "/usr/local/bin/understudy";
const CONTAINER: &str = "backup";
const STORE_CA: &str = "store-ca";
const STORE_CA_DIR: &str = "/etc/understudy/store-ca";

pub(super) struct Task<'a> {
    pub(super) kind: JobKind,
    pub(super) access: &'a ObjectStoreAccess,
    pub(super) arguments: Vec<String>,
    pub(super) variable: Option<EnvVar>,
    pub(super) volume: Volume,
    pub(super) mount: VolumeMount,
}

pub(super) fn template(target: &Target, task: Task<'_>, observed: &Observed) -> Result<PodTemplateSpec, BuildError> {
    let (cluster, access, platform) = (&target.cluster, task.access, observed.platform);
    let broker = broker_pod(target, observed)?;
    // Pod affinity and anti-affinity place the brokers relative to each other, and could leave no node for a Job.
    let node_affinity = broker.affinity.and_then(|affinity| affinity.node_affinity);
    let ca = access.ca_secret_name.clone().map(|secret| secret_volume(STORE_CA, secret, &[("ca.crt", "ca.crt")]));
    let ca_mount = ca.as_ref().map(|_| mount(STORE_CA, STORE_CA_DIR, true));
    let ca_variable = ca.as_ref().map(|_| EnvVar {
        name: "SSL_CERT_FILE".into(),
        value: Some(format!("{STORE_CA_DIR}/ca.crt")),
        value_from: None,
    });
    let credentials = access.credentials_secret_name.clone().map(|name| EnvFromSource {
        secret_ref: Some(SecretEnvSource { name, optional: None }),
        ..EnvFromSource::default()
    });
    let container = Container {
        name: CONTAINER.into(),
        image: Some(target.image.clone()),
        image_pull_policy: Some(pull_policy::for_image(&target.image, cluster.image_pull_policy.as_str())),
        command: Some(vec![PROGRAM.into()]),
        args: Some(task.arguments.iter().map(|argument| literal(argument)).collect()),
        env: some_list(ca_variable.into_iter().chain(task.variable)),
        env_from: some_list(credentials.into_iter()),
        // Like a broker, the command keeps an entry for each queued message in memory.
        resources: Some(requirements(&cluster.resources)),
        security_context: Some(security::container()),
        termination_message_policy: Some("FallbackToLogsOnError".into()),
        volume_mounts: some_list([task.mount].into_iter().chain(ca_mount)),
        ..Container::default()
    };
    let pull_secrets = cluster.image_pull_secrets.iter().map(|name| LocalObjectReference { name: name.clone() });
    let spec = PodSpec {
        restart_policy: Some("Never".into()),
        service_account_name: access.service_account_name.clone(),
        automount_service_account_token: Some(false),
        enable_service_links: Some(false),
        image_pull_secrets: some_list(pull_secrets),
        node_selector: broker.node_selector,
        tolerations: broker.tolerations,
        affinity: node_affinity.map(|nodes| Affinity { node_affinity: Some(nodes), ..Affinity::default() }),
        security_context: Some(security::pod(platform)),
        containers: vec![container],
        volumes: some_list([task.volume].into_iter().chain(ca)),
        ..PodSpec::default()
    };
    let metadata = ObjectMeta { labels: Some(task.kind.pod_labels(&cluster.name)), ..ObjectMeta::default() };
    let made = PodTemplateSpec { metadata: Some(metadata), spec: Some(spec) };
    let mut template = overlay::pod_template(made, &access.pod_template).map_err(|error| match error {
        BuildError::PodTemplate { source } => BuildError::JobPodTemplate { field: task.kind.as_str(), source },
        other => other,
    })?;
    security::default_sidecar_user(&mut template, CONTAINER, platform);
    Ok(template)
}

/// The brokers' pod with `spec.podTemplate` merged in. If that fails, the brokers keep their template, so the Job uses it too.
fn broker_pod(target: &Target, observed: &Observed) -> Result<PodSpec, BuildError> {
    let set = stateful_set::build(target, observed).or_else(|error| observed.stateful_set.clone().ok_or(error))?;
    Ok(set.spec.and_then(|spec| spec.template.spec).unwrap_or_default())
}
