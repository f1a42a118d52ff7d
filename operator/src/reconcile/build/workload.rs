//! What all generated pods have in common. Brokers, gateways and Jobs each add only their own arguments, ports and volumes.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Container, LocalObjectReference, PodSpec, PodTemplateSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use understudy_crds::{PodTemplate, ResourceAmounts};

use super::pod::{requirements, some_list};
use super::{BuildError, overlay, security};
use crate::model::names::{BROKER_CONTAINER, GATEWAY_CONTAINER, JobKind};
use crate::reconcile::dereference::Platform;

const JOB_CONTAINER: &str = "backup";
/// An ordinary sidecar keeps a Job's pod running after its command has ended, and Istio's sends mesh TLS to the replication
/// port. That port has its own mutual TLS.
const ISTIO_OPT_OUT_LABEL: (&str, &str) = ("sidecar.istio.io/inject", "false");
const LINKERD_OPT_OUT_ANNOTATION: (&str, &str) = ("linkerd.io/inject", "disabled");

#[derive(Clone, Copy)]
pub(super) enum Workload {
    Broker,
    Gateway,
    Job(JobKind),
}

impl Workload {
    pub(super) fn container(self, image: String, pull_policy: String, resources: &ResourceAmounts) -> Container {
        Container {
            name: self.container_name().into(),
            image: Some(image),
            image_pull_policy: Some(pull_policy),
            resources: Some(requirements(resources)),
            security_context: Some(security::container()),
            ..Container::default()
        }
    }

    pub(super) fn pod(self, container: Container, pull_secrets: &[String], platform: Platform) -> PodSpec {
        PodSpec {
            // Only brokers call the API server, to renew the Lease.
            automount_service_account_token: Some(matches!(self, Self::Broker)),
            enable_service_links: Some(false),
            image_pull_secrets: some_list(pull_secrets.iter().map(|name| LocalObjectReference { name: name.clone() })),
            security_context: Some(security::pod(platform)),
            containers: vec![container],
            ..PodSpec::default()
        }
    }

    /// Merges the user's `overrides` into the pod. Fails if the result is not a pod template.
    pub(super) fn template(
        self,
        mut labels: BTreeMap<String, String>,
        pod: PodSpec,
        overrides: &PodTemplate,
        platform: Platform,
    ) -> Result<PodTemplateSpec, BuildError> {
        let entry = |(key, value): (&str, &str)| (key.to_owned(), value.to_owned());
        let is_job = matches!(self, Self::Job(_));
        labels.extend(is_job.then(|| entry(ISTIO_OPT_OUT_LABEL)));
        let annotations = is_job.then(|| [entry(LINKERD_OPT_OUT_ANNOTATION)].into());
        let metadata = Some(ObjectMeta { labels: Some(labels), annotations, ..ObjectMeta::default() });
        let merged = overlay::pod_template(PodTemplateSpec { metadata, spec: Some(pod) }, overrides);
        let mut template = merged.map_err(|source| match self {
            Self::Broker => BuildError::PodTemplate { source },
            Self::Gateway => BuildError::GatewayPodTemplate { source },
            Self::Job(kind) => BuildError::JobPodTemplate { field: kind.as_str(), source },
        })?;
        security::default_sidecar_user(&mut template, self.container_name(), platform);
        Ok(template)
    }

    fn container_name(self) -> &'static str {
        match self {
            Self::Broker => BROKER_CONTAINER,
            Self::Gateway => GATEWAY_CONTAINER,
            Self::Job(_) => JOB_CONTAINER,
        }
    }
}
