//! Records which resource manages an object, and passes the object on when that resource is deleted.

use serde_json::Value;
use understudy_crds::topology::{Reference, TopologyStatus};

use super::broker::{Broker, check_consent};
use super::context::Context;
use super::credentials::secret_name;
use super::object::BrokerObject;
use super::resource::{Kind, Resource};
use super::status::{Problem, Reason, is_ready};
use super::tenants::check_vhost;

/// The object that the spec describes now, with its `userReference` resolved.
pub(super) async fn described_object(cx: &Context, resource: &Resource) -> Result<BrokerObject, Problem> {
    let Some(Reference { name }) = resource.spec()?.user_reference() else { return BrokerObject::of(resource, None) };
    let user = cx.find(Kind::User, resource.namespace(), name).await?;
    if user.as_ref().is_some_and(|user| user.cluster() != resource.cluster()) {
        return Err(Reason::InvalidSpec
            .with(format!("User {name} belongs to another cluster: refer to the same cluster in both")));
    }
    // The name in the spec of a User that manages nothing may belong to another owner.
    let username = user
        .filter(|user| user.status().managed && !user.is_deleting())
        .and_then(|user| user.status().username.clone());
    let username =
        username.ok_or_else(|| Reason::DependencyMissing.with(format!("waiting for User {name} to be ready")))?;
    BrokerObject::of(resource, Some(&username))
}

/// The object that `other` asks for, if it may have one in the broker's cluster or group.
pub(super) async fn object_at(
    cx: &Context,
    broker: &Broker<'_>,
    other: &Resource,
) -> Result<Option<BrokerObject>, Problem> {
    let cluster = other.cluster().ok().and_then(|key| broker.peer(&key));
    if other.is_deleting()
        || cluster.is_none_or(|cluster| check_consent(&cluster, other).and(check_vhost(&cluster, other)).is_err())
    {
        return Ok(None);
    }
    match described_object(cx, other).await {
        Err(problem) if problem.is_transient() => Err(problem),
        described => Ok(described.ok()),
    }
}

/// Records that the resource manages the object, and that it is not ready if the object `differs`.
pub(super) async fn record_manager(
    cx: &Context,
    resource: &mut Resource,
    object: &BrokerObject,
    differs: bool,
) -> Result<(), Problem> {
    cx.set_finalizer(resource, resource.deletes_object() && cx.uses_finalizer(resource)).await?;
    let status = TopologyStatus {
        managed: true,
        username: object.username().map(str::to_owned),
        credentials: (resource.kind() == Kind::User).then(|| Reference { name: secret_name(resource) }),
        ..resource.status().clone()
    };
    if status != *resource.status() || (differs && is_ready(&status, resource.meta().generation)) {
        let applying = Reason::Applying.with(format!("applying the {}", object.location()));
        cx.set_status(resource, status, Some(&applying)).await?;
    }
    Ok(())
}

/// Makes the oldest other resource that names the object its manager, and returns that resource.
///
/// The successor has its finalizer before `resource` loses its own, so deleting both still deletes the object. Users and
/// permissions are never passed on: access must end even if the successor cannot be applied.
///
/// Fails if the object has messages, and is wanted by a resource that cannot take it over. A rename must not destroy them.
pub(super) async fn pass_on(
    cx: &Context,
    broker: &Broker<'_>,
    resource: &Resource,
    live: &Value,
) -> Result<Option<Resource>, Problem> {
    if matches!(resource.kind(), Kind::User | Kind::Permission) {
        return Ok(None);
    }
    let identity = BrokerObject::recorded(resource)?.identity();
    let mut rival: Option<Resource> = None;
    for mut other in cx.waiting(resource.kind()) {
        // Deleting a resource and creating it again asks for a new object.
        let is_recreated = (other.namespace(), other.name()) == (resource.namespace(), resource.name());
        if !is_recreated
            && let Some(object) = object_at(cx, broker, &other).await?
            && object.identity() == identity
        {
            if object.check_is_own(live, &other).is_err() {
                rival.get_or_insert(other);
                continue;
            }
            // `Outdated` would end the deletion, although it refers to the successor here.
            let retry = |problem: Problem| Reason::KubernetesError.with(problem.message());
            record_manager(cx, &mut other, &object, true).await.map_err(retry)?;
            return Ok(Some(other));
        }
    }
    match rival.filter(|_| has_messages(live)) {
        Some(rival) => Err(Reason::Conflict.with(format!(
            "it has messages, and {rival} names it with other properties; correct those, or delete the object to replace it"
        ))),
        None => Ok(None),
    }
}

fn has_messages(live: &Value) -> bool {
    live["contents"]["messages"].as_u64() > Some(0)
}
