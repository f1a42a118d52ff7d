//! Creates a resource's object in the broker, or repairs it.
//!
//! Every attempt starts by reading the broker, so it can follow a failover or a restart of the operator at any point.
//! The claim and the finalizer are stored before the first write, and a password before the user that has it.

use kube::runtime::events::EventType;
use understudy_crds::topology::{Reference, TopologyStatus, UserSpec, UserTag};

use super::broker::Broker;
use super::context::Context;
use super::credentials::{Credentials, secret_name};
use super::delete::delete_object;
use super::links;
use super::object::BrokerObject;
use super::resource::{Kind, Resource, Spec};
use super::status::{Problem, Reason, is_ready};

pub(super) async fn apply(cx: &Context, resource: &mut Resource) -> Result<(), Problem> {
    let broker = cx.broker(resource)?;
    let mut object = resolve(cx, &broker, resource).await?;
    cx.claims().check(resource, broker.cluster(), &object)?;
    let live = broker.read(&object).await?;
    match &live {
        Some(live) => object.check_is_own(live, resource)?,
        None => broker.check_needs(&object).await?,
    }
    let mut credentials = None;
    if let Spec::User(spec) = resource.spec()? {
        check_tags(spec, &broker, resource)?;
        let read =
            Credentials::read(cx, broker.cluster(), resource, spec, object.username().unwrap_or_default()).await?;
        if let Some(hash) = read.password_hash(live.as_ref().and_then(|live| live["password_hash"].as_str())).await? {
            object.set_password_hash(hash);
        }
        credentials = Some(read);
    }
    object.set_uris(links::read_uris(cx, resource).await?);
    let is_verified = !live.as_ref().is_some_and(|live| object.hides_passwords(live));
    let differences = live.map_or_else(|| vec!["it was missing".to_owned()], |live| object.differences(&live));
    let was_ready = is_ready(resource.status(), resource.meta().generation);
    claim(cx, &broker, resource, &object, !differences.is_empty()).await?;
    if let Some(credentials) = credentials {
        credentials.store(cx).await?;
    }
    if differences.is_empty() && !is_verified {
        // The Secret may have a new password. Setting a link to the value that it has does not restart it.
        return broker.write(&object).await;
    }
    if differences.is_empty() {
        // An earlier attempt may have written the object without getting an answer.
        return if was_ready { Ok(()) } else { broker.wait_for_commit(object.location()).await };
    }
    write(&broker, &object).await?;
    let note = format!("applied the {}: {}", object.location(), differences.join(", "));
    cx.announce(resource, EventType::Normal, if was_ready { "Repaired" } else { "Applied" }, &note).await;
    Ok(())
}

/// The object that the spec describes now.
async fn resolve(cx: &Context, broker: &Broker<'_>, resource: &Resource) -> Result<BrokerObject, Problem> {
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
    let status = resource.status();
    let is_renamed = status.managed && status.username.as_ref() != Some(&username);
    if is_renamed && resource.kind() == Kind::Permission && resource.deletes_object() {
        // The User was recreated under another name. The previous user loses its access, but keeps its restrictions.
        delete_object(cx, broker, resource).await?;
    }
    BrokerObject::of(resource, Some(&username))
}

/// With these tags, a user could change or act as the users of other namespaces.
fn check_tags(spec: &UserSpec, broker: &Broker<'_>, resource: &Resource) -> Result<(), Problem> {
    let is_privileged = spec.tags.iter().any(|tag| matches!(tag, UserTag::Administrator | UserTag::Impersonator));
    match is_privileged && resource.namespace() != broker.cluster().namespace {
        true => Err(Reason::InvalidSpec.with(
            "only a User in the cluster's namespace may have the tags administrator and impersonator: remove them",
        )),
        false => Ok(()),
    }
}

/// Records that the resource manages the object, and that it is not ready if the object `differs`.
async fn claim(
    cx: &Context,
    broker: &Broker<'_>,
    resource: &mut Resource,
    object: &BrokerObject,
    differs: bool,
) -> Result<(), Problem> {
    cx.claims().acquire(resource, broker.cluster(), object)?;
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

/// Reads the object back, because the broker accepts some settings without storing them.
async fn write(broker: &Broker<'_>, object: &BrokerObject) -> Result<(), Problem> {
    broker.write(object).await?;
    let location = object.location();
    match broker.read(object).await?.map(|stored| object.differences(&stored).join(", ")) {
        Some(differences) if differences.is_empty() => Ok(()),
        Some(differences) => Err(Reason::PropertiesDiffer
            .with(format!("the broker did not store the {location} as specified: {differences}"))),
        None => Err(Reason::Applying.with(format!("the {location} was deleted right after its creation"))),
    }
}
