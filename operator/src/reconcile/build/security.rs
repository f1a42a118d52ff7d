//! Security contexts of all generated pods. They meet the restricted Pod Security Standard and fix no user ID for
//! the operator's own containers: the image has a numeric user, and OpenShift assigns another.

use k8s_openapi::api::core::v1::{Capabilities, PodSecurityContext, PodTemplateSpec, SeccompProfile, SecurityContext};

use crate::reconcile::dereference::Platform;

/// The user and group of the image.
const IMAGE_ID: i64 = 65532;

pub(super) fn pod(platform: Platform) -> PodSecurityContext {
    PodSecurityContext {
        run_as_non_root: Some(true),
        // Gives the process access to its volume and Secrets. OpenShift sets a group itself and refuses any other.
        fs_group: (platform == Platform::Kubernetes).then_some(IMAGE_ID),
        fs_group_change_policy: Some("OnRootMismatch".into()),
        seccomp_profile: Some(SeccompProfile { type_: "RuntimeDefault".into(), localhost_profile: None }),
        ..PodSecurityContext::default()
    }
}

pub(super) fn container() -> SecurityContext {
    SecurityContext {
        allow_privilege_escalation: Some(false),
        read_only_root_filesystem: Some(true),
        capabilities: Some(Capabilities { drop: Some(vec!["ALL".into()]), add: None }),
        ..SecurityContext::default()
    }
}

/// Runs containers from `podTemplate` as the image's user unless they name one. Their images may default to root,
/// which `runAsNonRoot` refuses. `own` is the name of the operator's container.
pub(super) fn default_sidecar_user(template: &mut PodTemplateSpec, own: &str, platform: Platform) {
    let Some(pod) = template.spec.as_mut().filter(|_| platform == Platform::Kubernetes) else { return };
    let inherited = pod.security_context.clone().unwrap_or_default();
    let containers = pod.containers.iter_mut().chain(pod.init_containers.iter_mut().flatten());
    for sidecar in containers.filter(|container| container.name != own) {
        if inherited.run_as_user.is_none() {
            sidecar.security_context.get_or_insert_default().run_as_user.get_or_insert(IMAGE_ID);
        }
        if inherited.run_as_group.is_none() {
            sidecar.security_context.get_or_insert_default().run_as_group.get_or_insert(IMAGE_ID);
        }
    }
}
