//! Deletes the object of a deleted resource, if the spec asks for it.
//!
//! A deletion waits only for a cluster that exists and may answer again, and only for a limited time. In every other
//! case the object stays in the broker and the resource goes. A user could then still log in, so its deletion waits as long
//! as the cluster exists, and does not need the cluster's consent to the namespace.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::jiff;
use kube::runtime::events::EventType;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

use super::broker::Broker;
use super::context::Context;
use super::manager::pass_on;
use super::object::BrokerObject;
use super::resource::{Kind, Resource, Spec};
use super::status::{Problem, Reason, elapsed};
use super::tenants::check_vhost;

/// Longer than a failover or a restart of all brokers.
const DELETION_TIMEOUT: Duration = Duration::from_secs(300);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Concurrent deletions for resources without a finalizer, which run outside the controllers.
static UNTRACKED_DELETIONS: Semaphore = Semaphore::const_new(4);

/// Removes the finalizer, unless the deletion has to be tried again.
pub(super) async fn finalize(cx: &Context, resource: &mut Resource) -> Result<(), Problem> {
    if resource.has_finalizer() {
        let waited = resource.meta().deletion_timestamp.as_ref().map(|at| elapsed(at.0, jiff::Timestamp::now()));
        attempt(cx, resource, waited.unwrap_or_default()).await?;
        cx.set_finalizer(resource, false).await?;
    }
    Ok(())
}

/// Handles a resource that the API server no longer has. If it could have no finalizer, its object is deleted now.
pub(super) fn handle_removed(cx: &Arc<Context>, resource: Resource) {
    if cx.uses_finalizer(&resource) || !resource.deletes_object() {
        return cx.claims().forget(&resource);
    }
    // The claim stays meanwhile, so that the object of a successor is not deleted.
    cx.claims().observe(&resource);
    let (cx, start) = (cx.clone(), Instant::now());
    tokio::spawn(async move {
        loop {
            let permit = UNTRACKED_DELETIONS.acquire().await;
            if attempt(&cx, &resource, start.elapsed()).await.is_ok() {
                return cx.claims().forget(&resource);
            }
            drop(permit);
            sleep(RETRY_INTERVAL).await;
        }
    });
}

/// Fails only if another attempt is due.
async fn attempt(cx: &Context, resource: &Resource, waited: Duration) -> Result<(), Problem> {
    if !resource.status().managed || !resource.deletes_object() {
        return Ok(());
    }
    let (is_user, is_permission) = (resource.kind() == Kind::User, resource.kind() == Kind::Permission);
    let outcome = async { delete_object(cx, &cx.broker_for_deletion(resource)?, resource).await }.await;
    match outcome {
        Ok(()) => {}
        Err(problem) if matches!(problem.reason(), Reason::ClusterNotFound | Reason::Outdated) => {}
        Err(problem) if is_user && (problem.is_transient() || problem.reason() == Reason::Refused) => {
            return Err(problem);
        }
        Err(problem) if problem.is_transient() && (is_permission || waited < DELETION_TIMEOUT) => return Err(problem),
        Err(problem) => {
            let note = format!("the object was not deleted from the broker: {}", problem.message());
            cx.announce(resource, EventType::Warning, "NotDeleted", &note).await;
        }
    }
    Ok(())
}

/// Deletes the object that the resource's status records, unless it has another owner or a successor.
pub(super) async fn delete_object(cx: &Context, broker: &Broker<'_>, resource: &Resource) -> Result<(), Problem> {
    // A tenant may still give up its access to a virtual host that it has lost.
    if resource.kind() != Kind::Permission {
        check_vhost(broker.cluster(), resource)?;
    }
    let object = BrokerObject::recorded(resource)?;
    cx.claims().check(resource, broker, &object)?;
    let Some(live) = broker.read(&object).await? else {
        // An earlier attempt may have deleted the object without getting an answer.
        return broker.wait_for_commit(object.location()).await;
    };
    object.check_is_own(&live, resource)?;
    if let Some(successor) = pass_on(cx, broker, resource, &live).await? {
        let note = format!("{successor} now manages the {}", object.location());
        cx.announce(resource, EventType::Normal, "Transferred", &note).await;
        return Ok(());
    }
    if let Spec::Vhost(spec) = resource.spec()? {
        check_vhost_is_unshared(cx, broker, resource, &spec.name).await?;
    }
    broker.delete(&object, &live).await?;
    cx.announce(resource, EventType::Normal, "Deleted", &format!("deleted the {}", object.location())).await;
    Ok(())
}

/// A namespace can give up only its own messages. A delayed-message exchange holds messages too.
async fn check_vhost_is_unshared(
    cx: &Context,
    broker: &Broker<'_>,
    resource: &Resource,
    vhost: &str,
) -> Result<(), Problem> {
    for kind in [Kind::Queue, Kind::Exchange] {
        let foreign = cx.list(kind, &[404]).await?.into_iter().find(|other| {
            let is_inside = match other.spec() {
                Ok(Spec::Queue(spec)) => spec.vhost == vhost,
                Ok(Spec::Exchange(spec)) => spec.vhost == vhost,
                _ => false,
            };
            is_inside
                && other.status().managed
                && other.cluster().is_ok_and(|key| broker.peer(&key).is_some())
                && other.namespace() != resource.namespace()
        });
        if let Some(other) = foreign {
            return Err(Reason::Conflict.with(format!("the virtual host is in use by {other}")));
        }
    }
    Ok(())
}
