//! Writes to the BrokerClusters of a group: creates, updates, admits, releases and deletes them.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams, Preconditions};
use kube::{Client, ResourceExt};
use serde_json::{Value, json};
use understudy_crds::group::{SetState, ValidatedGroup};
use understudy_crds::{BrokerCluster, ClusterName, SWITCHOVER_ANNOTATION, WhatToDo};

use super::joining;
use super::members::{Member, is_forming, is_initial};
use super::rollout::Rollout;
use crate::model::assignment::Problem;
use crate::model::names::{Names, USER_VERSION_ANNOTATION, selector_text};
use crate::reconcile::apply::{ApplyError, apply_object, is_current};
use crate::reconcile::build;
use crate::reconcile::failures::ReconcileError;
use crate::reconcile::ownership::controller;
use crate::reconcile::shared::Shared;

pub(super) struct Sets<'a> {
    client: &'a Client,
    group: &'a ValidatedGroup,
    catalog: &'a ClusterName,
    members: &'a [Member<'a>],
}

impl<'a> Sets<'a> {
    pub(super) fn new(
        client: &'a Client,
        group: &'a ValidatedGroup,
        catalog: &'a ClusterName,
        members: &'a [Member<'a>],
    ) -> Self {
        Self { client, group, catalog, members }
    }

    /// Makes the member's BrokerCluster a set of the group. Sends no request if it already is.
    pub(super) async fn ensure(
        &self,
        member: &Member<'_>,
        shared: &Shared,
        rollout: &Rollout<'_>,
    ) -> Result<(), Problem> {
        let is_deleting = member.cluster.is_some_and(|cluster| cluster.metadata.deletion_timestamp.is_some());
        let is_needed =
            member.is_wanted || member.is_admitted || member.entry.is_some() || member.name == *self.catalog;
        match member.is_owned {
            _ if is_deleting || !is_needed || member.state == SetState::Removing => Ok(()),
            true if rollout.holds(&member.name) => self.pass_on_user(member, shared).await.map(drop),
            true => self.apply(member, shared).await,
            false => self.admit(member, shared).await,
        }
    }

    /// Call it only after the first set has accepted a spec without this member.
    pub(super) async fn remove(&self, member: &Member<'_>) -> Result<(), Problem> {
        let Some(cluster) = member.cluster.filter(|_| member.is_admitted) else { return Ok(()) };
        let (group, set) = (&self.group.shared.name, &member.name);
        if controller(&cluster.metadata).is_none_or(|owner| owner.uid != self.group.shared.uid) {
            let annotations = json!({USER_VERSION_ANNOTATION: null});
            self.patch(cluster, json!({"metadata": {"annotations": annotations}, "spec": {"group": null}})).await?;
            tracing::info!(%group, %set, "released a cluster from the group");
        } else if cluster.metadata.deletion_timestamp.is_none() {
            if cluster.spec.storage.retention.when_deleted == WhatToDo::Delete {
                self.delete_claims(set).await.map_err(|error| failed("delete the volumes of", set.as_str(), error))?;
            }
            let only_this = Preconditions { uid: cluster.uid(), resource_version: None };
            match self.api().delete(set.as_str(), &DeleteParams::background().preconditions(only_this)).await {
                Ok(_) => tracing::info!(%group, %set, "deleted a drained set"),
                Err(kube::Error::Api(status)) if status.code == 404 => {}
                Err(error) => return Err(failed("delete", set.as_str(), error)),
            }
        }
        Ok(())
    }

    /// The group is their second owner, so they would outlive the set.
    async fn delete_claims(&self, set: &ClusterName) -> kube::Result<()> {
        let api: Api<PersistentVolumeClaim> = Api::namespaced(self.client.clone(), &self.group.shared.namespace);
        for claim in api.list(&ListParams::default().labels(&selector_text(set))).await? {
            if self.owns(&claim) {
                let as_read = Preconditions { uid: claim.uid(), resource_version: claim.resource_version() };
                api.delete(&claim.name_any(), &DeleteParams::default().preconditions(as_read)).await?;
            }
        }
        Ok(())
    }

    fn owns(&self, claim: &PersistentVolumeClaim) -> bool {
        claim.owner_references().iter().any(|owner| owner.uid == self.group.shared.uid)
    }

    /// Asks the set's supervisor to make `pod` the primary.
    pub(super) async fn switch_over(&self, cluster: &BrokerCluster, pod: &str) -> Result<(), Problem> {
        self.patch(cluster, json!({"metadata": {"annotations": {SWITCHOVER_ANNOTATION: pod}}})).await?;
        tracing::info!(group = %self.group.shared.name, pod, "requested a switchover to spread the primaries");
        Ok(())
    }

    async fn apply(&self, member: &Member<'_>, shared: &Shared) -> Result<(), Problem> {
        let user_version = match &shared.user_version {
            _ if member.name == *self.catalog => None,
            Some(version) => Some(version.as_str()),
            None => return Ok(()), // its pods would wait for the first set's user Secret
        };
        let is_forming = member.name == *self.catalog && is_forming(self.members);
        let is_initial = is_initial(member, self.members);
        let (name, defaults) = (&member.name, shared.lineage.defaults);
        let object = build::group::set(self.group, name, self.catalog, user_version, is_forming, is_initial, defaults)
            .map_err(problem)?;
        match member.cluster {
            Some(cluster) if is_current(&json!(cluster), &object) => return Ok(()),
            Some(_) => {}
            None => self.check_volumes(member).await?,
        }
        apply_object(self.client, &self.group.shared, &object).await.map(drop).map_err(problem)
    }

    /// Existing volumes are used only by the first set, and by a set that the first set knows as a member.
    async fn check_volumes(&self, member: &Member<'_>) -> Result<(), Problem> {
        let name = &member.name;
        if name == self.catalog || (member.entry.is_some() && member.state != SetState::Joining) {
            return Ok(());
        }
        let unread = |error| failed("list the volumes of", name.as_str(), error);
        let claims: Api<PersistentVolumeClaim> = Api::namespaced(self.client.clone(), &self.group.shared.namespace);
        let claims = claims.list(&ListParams::default().labels(&selector_text(name))).await.map_err(unread)?.items;
        // The cache may not show a BrokerCluster that was just created.
        if claims.is_empty() || self.api().get_metadata_opt(name.as_str()).await.map_err(unread)?.is_some() {
            return Ok(());
        }
        if claims.iter().all(|claim| {
            claim.metadata.deletion_timestamp.is_some() || !(claim.owner_references().is_empty() || self.owns(claim))
        }) {
            let message = format!("waiting for the volumes of an earlier {name} to be deleted");
            return Err(Problem { reason: "SetsPending", message });
        }
        let message = format!(
            "{name} is not created, because an earlier cluster of this name left volumes and the first set does not \
             list it as a member. To start it empty, run: kubectl delete pvc -n {} -l {}",
            self.group.shared.namespace,
            selector_text(name),
        );
        Err(Problem { reason: "VolumesLeft", message })
    }

    /// A cluster that stops fitting the group is reported, but stays a member.
    async fn admit(&self, member: &Member<'_>, shared: &Shared) -> Result<(), Problem> {
        let (name, catalog) = (&member.name, self.catalog);
        let cluster = member.cluster.ok_or_else(|| joining::missing(name))?;
        // Before the check, because this is how a changed password reaches the cluster.
        if self.pass_on_user(member, shared).await? {
            return Ok(());
        }
        joining::check(self.group, cluster)?;
        if !self.follows_first_user(cluster) || !member.is_admitted {
            joining::check_user(self.group, name, catalog, shared.has_same_user.get(name.as_str()).copied())?;
        }
        if member.is_admitted {
            return Ok(());
        }
        let group = json!({"name": self.group.shared.name.as_str(), "catalog": catalog.as_str()});
        if self.patch(cluster, json!({"spec": {"group": group}})).await?.spec.group.is_none() {
            let message = "the BrokerCluster CRD has no field spec.group: apply the CRDs of this operator version";
            return Err(Problem { reason: "ApplyFailed", message: message.into() });
        }
        tracing::info!(group = %self.group.shared.name, set = %name, "admitted a cluster to the group");
        Ok(())
    }

    /// Makes a set read the first set's user Secret again after a change, and leaves its spec. Returns whether it had to.
    async fn pass_on_user(&self, member: &Member<'_>, shared: &Shared) -> Result<bool, Problem> {
        let cluster = member.cluster.filter(|cluster| member.is_admitted && self.follows_first_user(cluster));
        let Some((cluster, version)) = cluster.zip(shared.user_version.as_ref()) else { return Ok(false) };
        if cluster.annotations().get(USER_VERSION_ANNOTATION) == Some(version) {
            return Ok(false);
        }
        self.patch(cluster, json!({"metadata": {"annotations": {USER_VERSION_ANNOTATION: version}}}))
            .await
            .map(|_| true)
    }

    fn follows_first_user(&self, cluster: &BrokerCluster) -> bool {
        cluster.spec.users.secret_name == Some(Names::of(self.catalog).user_secret())
    }

    /// Fails if the cluster has changed since it was read.
    async fn patch(&self, cluster: &BrokerCluster, mut patch: Value) -> Result<BrokerCluster, Problem> {
        patch["metadata"]["resourceVersion"] = json!(cluster.resource_version());
        let name = cluster.name_any();
        let patched = self.api().patch(&name, &PatchParams::default(), &Patch::Merge(patch)).await;
        patched.map_err(|error| failed("patch", &name, error))
    }

    fn api(&self) -> Api<BrokerCluster> {
        Api::namespaced(self.client.clone(), &self.group.shared.namespace)
    }
}

fn failed(verb: &'static str, name: &str, error: kube::Error) -> Problem {
    problem(ApplyError::Api { verb, kind: "BrokerCluster".into(), name: name.to_owned(), source: Box::new(error) })
}

fn problem(error: impl Into<ReconcileError>) -> Problem {
    error.into().problem()
}
