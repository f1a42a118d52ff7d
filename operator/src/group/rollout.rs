//! Decides which of a group's sets get a changed template now, and which keep their spec. Pure.
//!
//! One set at a time gets it, once every set that has it is ready. A template that breaks a set therefore reaches no other.
//! An annotation on each set records its template, so a restart of the operator continues the rollout.

use kube::ResourceExt;
use understudy_crds::group::SetState;
use understudy_crds::{ClusterName, ConditionStatus, MAINTENANCE_ANNOTATION, RECONCILE_ANNOTATION};

use super::members::Member;
use super::spreading::has_annotation;
use super::status::{is_ready, why_not_ready};
use crate::model::assignment::Problem;
use crate::model::names::TEMPLATE_ANNOTATION;

#[derive(Default)]
pub(super) struct Rollout<'a> {
    held: Vec<&'a ClusterName>,
    /// The set that they wait for.
    current: Option<&'a Member<'a>>,
}

impl<'a> Rollout<'a> {
    /// `template` is the hash of the group's template.
    pub(super) fn plan(members: &'a [Member<'a>], template: &str) -> Self {
        let (updated, mut outdated): (Vec<_>, Vec<_>) =
            members.iter().filter(|member| takes_turns(member)).partition(|member| {
                let recorded = member.cluster.and_then(|cluster| cluster.annotations().get(TEMPLATE_ANNOTATION));
                recorded.is_some_and(|recorded| recorded == template)
            });
        // The change may be their repair, and they have little to lose.
        let broken = Vec::from_iter(outdated.extract_if(.., |member| is_broken(member)));
        // For the same reason, a set that is not ready goes next. The first set goes last.
        outdated.sort_by_key(|member| !is_ready(member));
        let unready = updated.into_iter().find(|member| !is_ready(member));
        let current = unready.or(broken.first().copied()).or_else(|| outdated.pop());
        Self { held: outdated.into_iter().map(|member| &member.name).collect(), current }
    }

    pub(super) fn holds(&self, set: &ClusterName) -> bool {
        self.held.contains(&set)
    }

    pub(super) fn problem(&self) -> Option<Problem> {
        let current = self.current.filter(|_| !self.held.is_empty())?;
        let (held, name) = (self.held.len(), &current.name);
        let message = format!(
            "updating one set at a time: {held} more will get the template after {name} is ready: {}",
            why_not_ready(current)
        );
        Some(Problem { reason: "SetsUpdating", message })
    }
}

/// A set that is paused or in maintenance restarts no broker, so it neither waits nor is waited for.
fn takes_turns(member: &Member<'_>) -> bool {
    let is_live = member.cluster.is_some_and(|cluster| {
        cluster.metadata.deletion_timestamp.is_none()
            && !has_annotation(cluster, [MAINTENANCE_ANNOTATION, RECONCILE_ANNOTATION])
    });
    is_live && member.is_owned && member.is_admitted && member.state != SetState::Removing
}

/// It serves no clients, or needs an administrator.
fn is_broken(member: &Member<'_>) -> bool {
    member.condition("Stalled").is_some()
        || member.condition("Available").is_some_and(|available| available.status == ConditionStatus::False)
}
