//! The pod of a backup or restore Job. It runs where the brokers may run, and gets no Kubernetes API token.

use k8s_openapi::api::core::v1::{
    Affinity, Container, EnvFromSource, EnvVar, EnvVarSource, PodSpec, PodTemplateSpec, SecretEnvSource,
    SecretKeySelector, Volume, VolumeMount,
};
use understudy_crds::ObjectStoreAccess;

use crate::model::names::JobKind;
use crate::reconcile::build::pod::{literal, mount, secret_volume, some_list};
use crate::reconcile::build::workload::Workload;
use crate::reconcile::build::{BuildError, pull_policy, stateful_set};
use crate::reconcile::dereference::Observed;
use crate::reconcile::validate::Target;

const PROGRAM: &str = "/usr/local/bin/understudy";
const STORE_CA: &str = "store-ca";
const STORE_CA_DIR: &str = "/etc/understudy/store-ca";

pub(super) struct Task<'a> {
    pub(super) kind: JobKind,
    pub(super) access: &'a ObjectStoreAccess,
    /// The key of the credentials Secret that names the region. It is repeated in `env`, because Amazon EKS otherwise adds
    /// its own region there, which overrides `envFrom`.
    pub(super) region_key: Option<&'static str>,
    pub(super) arguments: Vec<String>,
    pub(super) variable: EnvVar,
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
    let workload = Workload::Job(task.kind);
    let region = access.credentials_secret_name.clone().zip(task.region_key).map(|(name, key)| from_secret(name, key));
    let pull_policy = pull_policy::for_image(&target.image, cluster.image_pull_policy.as_str());
    let container = Container {
        command: Some(vec![PROGRAM.into()]),
        args: Some(task.arguments.iter().map(|argument| literal(argument)).collect()),
        env: some_list(ca_variable.into_iter().chain([task.variable]).chain(region)),
        env_from: some_list(credentials.into_iter()),
        termination_message_policy: Some("FallbackToLogsOnError".into()),
        volume_mounts: some_list([task.mount].into_iter().chain(ca_mount)),
        // Like a broker, the command keeps an entry for each queued message in memory.
        ..workload.container(target.image.clone(), pull_policy, &cluster.resources)
    };
    let pod = PodSpec {
        restart_policy: Some("Never".into()),
        service_account_name: access.service_account_name.clone(),
        node_selector: broker.node_selector,
        tolerations: broker.tolerations,
        affinity: node_affinity.map(|nodes| Affinity { node_affinity: Some(nodes), ..Affinity::default() }),
        volumes: some_list([task.volume].into_iter().chain(ca)),
        ..workload.pod(container, &cluster.image_pull_secrets, platform)
    };
    workload.template(task.kind.pod_labels(&cluster.name), pod, &access.pod_template, platform)
}

/// The key is optional, so that removing it from the Secret does not stop the pod.
fn from_secret(name: String, key: &str) -> EnvVar {
    let secret_key_ref = Some(SecretKeySelector { name, key: key.into(), optional: Some(true) });
    let value_from = Some(EnvVarSource { secret_key_ref, ..EnvVarSource::default() });
    EnvVar { name: key.into(), value: None, value_from }
}

/// The brokers' pod with `spec.podTemplate` merged in. If that fails, the brokers keep their template, so the Job uses it too.
fn broker_pod(target: &Target, observed: &Observed) -> Result<PodSpec, BuildError> {
    let set = stateful_set::build(target, observed).or_else(|error| observed.stateful_set.clone().ok_or(error))?;
    Ok(set.spec.and_then(|spec| spec.template.spec).unwrap_or_default())
}
