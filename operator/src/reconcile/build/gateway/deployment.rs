//! The gateways' Deployment, and the choice of their image.
//!
//! Replacing a gateway disconnects its clients, so an update of the brokers must not change the pod template. Image
//! settings that `spec.gateway` leaves out are therefore read back from the existing Deployment. Until a gateway has been
//! ready they follow the brokers' instead, so that correcting a wrong `spec.image` also repairs the gateways.

use k8s_openapi::api::apps::v1::{Deployment, DeploymentSpec, DeploymentStrategy, RollingUpdateDeployment};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::ResourceExt;
use time::OffsetDateTime;
use understudy_crds::GatewaySettings;

use super::pod::{self, Image};
use crate::model::names::{FIELD_MANAGER, gateway_metadata, gateway_selector};
use crate::model::rollout::Suspension;
use crate::reconcile::build::pod::metrics_label;
use crate::reconcile::build::workload::Workload;
use crate::reconcile::build::{BuildError, pull_policy};
use crate::reconcile::dereference::Observed;
use crate::reconcile::gateways::{container, pod_spec, summarize};
use crate::reconcile::validate::Target;

/// Records on the Deployment that a gateway has been ready, so that an outage or hibernation does not release the image.
const IMAGE_PINNED_ANNOTATION: &str = "understudy.dev/image-pinned";

pub(super) fn build(
    target: &Target,
    gateway: &GatewaySettings,
    observed: &Observed,
    now: OffsetDateTime,
) -> Result<Deployment, BuildError> {
    let cluster = &target.cluster;
    let existing = observed.gateways.deployment.as_ref();
    let pinned =
        existing.filter(|live| live.annotations().contains_key(IMAGE_PINNED_ANNOTATION) || summarize(live).ready > 0);
    let mut metadata = gateway_metadata(cluster);
    metadata.annotations = pinned.map(|_| [(IMAGE_PINNED_ANNOTATION.to_owned(), "true".to_owned())].into());
    let image = image(target, gateway, pinned);
    let pod = pod::build(cluster, gateway, &image, observed.platform);
    let labels = metadata.labels.clone().into_iter().flatten().chain(metrics_label(cluster)).collect();
    let template = Workload::Gateway.template(labels, pod, &gateway.pod_template, observed.platform)?;
    let suspension =
        pinned.and_then(|live| Suspension::of_gateways(cluster, summarize(live).ready, now.unix_timestamp()));
    let is_scaled_up: bool = existing.is_some_and(|live| autoscaled_replicas(live) > Some(gateway.replicas.into()));
    Ok(Deployment {
        metadata,
        spec: Some(DeploymentSpec {
            replicas: if cluster.orders.hibernated {
                Some(0)
            } else {
                (!is_scaled_up).then_some(gateway.replicas.into())
            },
            // A paused Deployment still scales, and replaces lost pods.
            paused: suspension.map(|_| true),
            selector: gateway_selector(&cluster.name),
            strategy: Some(DeploymentStrategy {
                type_: Some("RollingUpdate".into()),
                rolling_update: Some(RollingUpdateDeployment {
                    max_surge: Some(IntOrString::Int(1)),
                    max_unavailable: Some(IntOrString::Int(0)),
                }),
            }),
            revision_history_limit: Some(5),
            template,
            ..DeploymentSpec::default()
        }),
        status: None,
    })
}

/// The number of pods, if it was set through the `scale` subresource and not by the operator.
fn autoscaled_replicas(live: &Deployment) -> Option<i32> {
    let managers = || {
        let all = live.managed_fields().iter();
        all.filter(|entry| entry.fields_v1.as_ref().is_some_and(|fields| fields.0["f:spec"]["f:replicas"].is_object()))
    };
    let is_scaled: bool = managers().any(|entry| entry.subresource.as_deref() == Some("scale"))
        && managers().all(|entry| entry.manager.as_deref() != Some(FIELD_MANAGER));
    live.spec.as_ref()?.replicas.filter(|_| is_scaled)
}

fn image(target: &Target, gateway: &GatewaySettings, pinned: Option<&Deployment>) -> Image {
    let default = pinned.and_then(current_image).unwrap_or_else(|| Image {
        name: target.image.clone(),
        pull_policy: target.cluster.image_pull_policy.as_str().into(),
        pull_secrets: target.cluster.image_pull_secrets.clone(),
    });
    // The `Never` of the preloaded image must not carry over to another image.
    let leaves_preloaded = gateway.image.is_some() && default.name == pull_policy::PRELOADED_IMAGE;
    let inherited = if leaves_preloaded { target.cluster.image_pull_policy.as_str() } else { &default.pull_policy };
    let policy = gateway.image_pull_policy.map_or(inherited, |policy| policy.as_str());
    let name = gateway.image.clone().unwrap_or(default.name);
    Image {
        pull_policy: pull_policy::for_image(&name, policy),
        name,
        pull_secrets: gateway.image_pull_secrets.clone().unwrap_or(default.pull_secrets),
    }
}

fn current_image(deployment: &Deployment) -> Option<Image> {
    let pod = pod_spec(deployment)?;
    let container = container(pod)?;
    Some(Image {
        name: container.image.clone()?,
        pull_policy: container.image_pull_policy.clone()?,
        pull_secrets: pod.image_pull_secrets.iter().flatten().map(|secret| secret.name.clone()).collect(),
    })
}
