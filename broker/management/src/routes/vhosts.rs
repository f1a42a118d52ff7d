//! Virtual hosts.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use understudy_core::{Account, AdminCommand, Core};
use understudy_proto::admin_change::Change;
use understudy_proto::{DefaultQueueType, PermissionDefinition, VhostDefinition};
use understudy_record::{QueueType, ShortStr, VhostRole, VhostSpec};

use super::definitions::Stored;
use super::queues;
use crate::call::{Call, short};
use crate::error::{ApiError, Result};
use crate::list::{self, Row};
use crate::response::{self, Response};

struct Vhost(Value);

pub(super) async fn list(call: Call) -> Result<Response> {
    let is_visible = |name: &str| call.user().is_monitor() || call.user().sees(name.as_bytes());
    let vhosts = describe(&call, |name| is_visible(name) && call.lists(name.as_bytes())).await?;
    list::respond(&call, vhosts.into_iter().map(Vhost).collect()).await
}

pub(super) async fn get(call: Call) -> Result<Response> {
    let wanted = call.text("name")?;
    let vhost = describe(&call, |name| name == wanted).await?.pop().ok_or_else(ApiError::not_found)?;
    Ok(list::respond_with_one(&call, vhost))
}

/// Omitted settings stay as they are. The creator gets full permissions.
pub(super) async fn put(call: Call) -> Result<Response> {
    let (mut fields, text) = (call.fields()?, call.text("name")?);
    if fields.flag_or("tracing", false)? {
        return Err(ApiError::bad_request("tracing is not supported"));
    }
    let queue_type =
        fields.optional_text("default_queue_type")?.filter(|name| !matches!(name.as_str(), "" | "undefined"));
    let unknown = "field 'default_queue_type' must be 'classic' or 'quorum'";
    let queue_type =
        queue_type.map(|name| QueueType::from_name(&name).ok_or_else(|| ApiError::bad_request(unknown))).transpose()?;
    let stored = Stored::read(&call).await?;
    let known = stored.named("vhosts", &text).and_then(|vhost| vhost["metadata"].as_object());
    let mut before = understudy_definitions::Entry::new(known.cloned().unwrap_or_default());
    let (name, tags) = (call.name("name")?, fields.tags()?.or(before.tags()?).unwrap_or_default());
    let spec = VhostSpec {
        name: name.clone(),
        description: fields.text_or("description", &before.text_or("description", "")?)?,
        tags: tags.iter().map(|tag| short("tags", tag)).collect::<Result<_>>()?,
    };
    if known.is_some() {
        refuse_during_deletion(&call, name.clone()).await?;
        let set_type = queue_type.map(|queue_type| AdminCommand::SetDefaultQueueType { vhost: name, queue_type });
        call.primary().administer([AdminCommand::DescribeVhost(spec)].into_iter().chain(set_type).collect()).await?;
    } else {
        create(&call, spec, queue_type).await?;
    }
    Ok(response::put(known.is_some()))
}

pub(super) async fn delete(call: Call) -> Result<Response> {
    Stored::read(&call).await?.named("vhosts", &call.text("name")?).ok_or_else(ApiError::not_found)?;
    call.administer(vec![Change::DeleteVhost(call.text("name")?)]).await?;
    Ok(response::no_content())
}

/// The virtual host in the path, or else all that the user sees.
pub(super) async fn visible(call: &Call) -> Result<Vec<ShortStr>> {
    if let Some(vhost) = call.optional("vhost") {
        return Ok(vec![vhost]);
    }
    let mut names = call.primary().inspect(Core::vhost_names).await?;
    names.retain(|name| call.user().sees(name.as_bytes()) && call.lists(name.as_bytes()));
    Ok(names)
}

/// In a group, a deletion lasts until every set has taken part.
async fn refuse_during_deletion(call: &Call, name: ShortStr) -> Result<()> {
    let reason = format!("vhost '{name}' is still being deleted; repeat the request once every set is reachable");
    let is_deleting = move |core: &Core| core.placement(&name).is_some_and(|it| it.role == VhostRole::Deleting);
    if call.primary().inspect(is_deleting).await? { Err(ApiError::unavailable(reason)) } else { Ok(()) }
}

/// A group also places it.
async fn create(call: &Call, VhostSpec { name, description, tags }: VhostSpec, kind: Option<QueueType>) -> Result<()> {
    let (name, tags) = (name.to_string(), tags.iter().map(ToString::to_string).collect());
    let vhost = VhostDefinition { name: name.clone(), description, tags, ..VhostDefinition::default() };
    let mut changes = vec![Change::AddVhost(vhost)];
    if call.user().account() == Account::Recorded {
        let (user, [configure, write, read]) = (call.user().name().to_owned(), [".*"; 3].map(str::to_owned));
        changes.push(Change::SetPermission(PermissionDefinition { user, vhost: name.clone(), configure, write, read }));
    }
    let default_type = kind.map(|kind| DefaultQueueType { vhost: name, queue_type: kind.name().to_owned() });
    changes.extend(default_type.map(Change::SetDefaultQueueType));
    call.administer(changes).await
}

/// Sorted by name.
async fn describe(call: &Call, is_wanted: impl Fn(&str) -> bool) -> Result<Vec<Value>> {
    let (stored, queues) = (Stored::read(call).await?, call.primary().queue_figures(None).await?);
    let queues = call.api().statistics().complete(queues);
    let mut by_vhost: BTreeMap<_, Vec<_>> = BTreeMap::new();
    queues.iter().for_each(|queue| by_vhost.entry(queue.figures.vhost.as_bytes()).or_default().push(queue));
    let mut vhosts = BTreeMap::new();
    for vhost in stored.section("vhosts") {
        let Some(name) = vhost["name"].as_str().filter(|name| is_wanted(name)) else { continue };
        let mut metadata = vhost["metadata"].clone();
        if metadata["default_queue_type"].is_null() {
            metadata["default_queue_type"] = QueueType::Classic.name().into();
        }
        let mut object = queues::totals(by_vhost.get(name.as_bytes()).into_iter().flatten().copied());
        for field in ["description", "tags", "default_queue_type"] {
            object[field] = metadata[field].clone();
        }
        (object["name"], object["metadata"], object["tracing"]) = (name.into(), metadata, false.into());
        object["cluster_state"] = json!({call.primary().name(): "running"});
        vhosts.insert(name, object);
    }
    Ok(vhosts.into_values().collect())
}

impl Row for Vhost {
    const IS_PLACED: bool = true;

    fn vhost(&self) -> &[u8] {
        self.0["name"].as_str().unwrap_or_default().as_bytes()
    }

    fn to_json(&self) -> Value {
        self.0.clone()
    }
}
