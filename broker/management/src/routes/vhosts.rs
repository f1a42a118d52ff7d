//! Virtual hosts.

use std::borrow::Cow;
use std::collections::BTreeMap;

use http::StatusCode;
use serde_json::{Map, Value, json};
use understudy_core::{Account, AdminCommand, Core};
use understudy_definitions::{Entry, PROTECTION_TAG};
use understudy_proto::admin_change::Change;
use understudy_proto::{DefaultQueueType, PermissionDefinition, VhostDefinition};
use understudy_record::{QueueId, QueueType, ShortStr, VhostRole, VhostSpec};

use super::queues;
use super::stored::{self, Section};
use crate::error::{ApiError, Result};
use crate::model::{ObjectFigures, accounting};
use crate::request::call::{Call, short};
use crate::request::list::{self, Row};
use crate::response::{self, Response};
use crate::state::sample::QueueSample;

const PROTECTED: &str = "protected_from_deletion";

struct Vhost {
    name: String,
    metadata: Value,
    queues: Vec<QueueSample>,
    /// Bytes by use.
    memory: BTreeMap<&'static str, u64>,
    stored_bytes: u64,
    primary: String,
}

pub(super) async fn list(call: Call) -> Result<Response> {
    let mut vhosts = stored::read(&call, Section::Vhosts, None, None).await?;
    let is_visible = |name: &[u8]| (call.user().is_monitor() || call.user().sees(name)) && call.lists(name);
    vhosts.retain(|vhost| is_visible(name_of(vhost).as_bytes()));
    list::respond(&call, describe(&call, vhosts).await?).await
}

pub(super) async fn get(call: Call) -> Result<Response> {
    let vhost = describe(&call, Vec::from_iter(find(&call, "name").await?)).await?.pop();
    let vhost: Vhost = vhost.ok_or_else(ApiError::not_found)?;
    let delays =
        call.primary().delay_samples().await?.into_iter().filter(|it| it.figures.vhost.as_bytes() == vhost.vhost());
    let ids: Vec<QueueId> = vhost.queues.iter().map(|queue| queue.figures.id).chain(delays.map(|it| it.id)).collect();
    let mut object: Value = vhost.to_json();
    object["contents"] = accounting::contents(&call.primary().describe(&ids, Core::contents).await?);
    Ok(list::respond_with_one(&call, object))
}

/// Omitted settings stay as they are. The creator gets full permissions.
pub(super) async fn put(call: Call) -> Result<Response> {
    let (known, mut fields) = (find(&call, "name").await?, call.fields()?);
    fields.flatten("metadata")?;
    if fields.flag_or("tracing", false)? {
        return Err(ApiError::bad_request("tracing is not supported"));
    }
    let queue_type =
        fields.optional_text("default_queue_type")?.filter(|name| !matches!(name.as_str(), "" | "undefined"));
    let unknown = "field 'default_queue_type' must be 'classic' or 'quorum'";
    let queue_type =
        queue_type.map(|name| QueueType::from_name(&name).ok_or_else(|| ApiError::bad_request(unknown))).transpose()?;
    let name = call.name("name")?;
    let spec = changed_spec(name.clone(), known.as_ref(), &mut fields)?;
    if known.is_some() {
        refuse_during_deletion(&call, name.clone()).await?;
        let set_type = queue_type.map(|queue_type| AdminCommand::SetDefaultQueueType { vhost: name, queue_type });
        call.primary().administer([AdminCommand::DescribeVhost(spec)].into_iter().chain(set_type).collect()).await?;
    } else {
        create(&call, spec, queue_type).await?;
    }
    Ok(response::put(known.is_some()))
}

pub(super) async fn protect<const PROTECTS: bool>(call: Call) -> Result<Response> {
    let known = find(&call, "vhost").await?.ok_or_else(ApiError::not_found)?;
    let mut change = Entry::new(Map::from_iter([(PROTECTED.to_owned(), PROTECTS.into())]));
    let spec = changed_spec(call.name("vhost")?, Some(&known), &mut change)?;
    call.primary().administer(vec![AdminCommand::DescribeVhost(spec)]).await?;
    Ok(response::no_content())
}

pub(super) async fn delete(call: Call) -> Result<Response> {
    if find(&call, "name").await?.ok_or_else(ApiError::not_found)?["metadata"][PROTECTED] == true {
        let reason = "the virtual host is protected from deletion; first DELETE its deletion/protection";
        return Err(ApiError::new(StatusCode::PRECONDITION_FAILED, "precondition_failed", reason));
    }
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
    if call.user().account() == Account::Recorded && !call.user().principal().has_roles() {
        let (user, [configure, write, read]) = (call.user().name().to_owned(), [".*"; 3].map(str::to_owned));
        changes.push(Change::SetPermission(PermissionDefinition { user, vhost: name.clone(), configure, write, read }));
    }
    let default_type = kind.map(|kind| DefaultQueueType { vhost: name, queue_type: kind.name().to_owned() });
    changes.extend(default_type.map(Change::SetDefaultQueueType));
    call.administer(changes).await
}

async fn find(call: &Call, placeholder: &str) -> Result<Option<Value>> {
    call.text(placeholder)?;
    let Some(name) = call.optional(placeholder) else { return Ok(None) };
    Ok(stored::read(call, Section::Vhosts, Some(name), None).await?.pop())
}

/// The `known` virtual host with the given fields replaced.
fn changed_spec(name: ShortStr, known: Option<&Value>, fields: &mut Entry) -> Result<VhostSpec> {
    let mut before = Entry::new(known.and_then(|vhost| vhost["metadata"].as_object()).cloned().unwrap_or_default());
    let mut tags = fields.tags()?.or(before.tags()?).unwrap_or_default();
    tags.extend(fields.flag_or(PROTECTED, before.flag_or(PROTECTED, false)?)?.then(|| PROTECTION_TAG.to_owned()));
    Ok(VhostSpec {
        name,
        description: fields.text_or("description", &before.text_or("description", "")?)?,
        tags: tags.iter().map(|tag| short("tags", tag)).collect::<Result<_>>()?,
    })
}

fn name_of(vhost: &Value) -> &str {
    vhost["name"].as_str().unwrap_or_default()
}

/// Adds the figures of their queues. Sorted by name.
async fn describe(call: &Call, stored: Vec<Value>) -> Result<Vec<Vhost>> {
    let names = stored.iter().filter_map(|vhost| ShortStr::try_from(name_of(vhost)).ok()).collect();
    let mut by_vhost: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for queue in call.api().statistics().complete(call.primary().queue_samples(Some(names)).await?) {
        by_vhost.entry(queue.figures.vhost.clone()).or_default().push(queue);
    }
    let (primary, mut memory) = (call.primary().name(), call.primary().shared().memory.by_vhost());
    let report = call.primary().shared().memory.report();
    let describe = |mut vhost: Value| {
        let name = name_of(&vhost).to_owned();
        let key: Option<ShortStr> = ShortStr::try_from(name.as_str()).ok();
        let stored_bytes: u64 = key.as_ref().and_then(|name| report.vhosts.get(name)).map_or(0, |used| used.stored);
        let queues = key.and_then(|name| by_vhost.remove(&name)).unwrap_or_default();
        let memory = memory.remove(&name).unwrap_or_default();
        Vhost { name, metadata: vhost["metadata"].take(), queues, memory, stored_bytes, primary: primary.clone() }
    };
    let mut vhosts: Vec<_> = stored.into_iter().map(describe).collect();
    vhosts.sort_unstable_by(|one, other| one.name.cmp(&other.name));
    Ok(vhosts)
}

impl Row for Vhost {
    const IS_PLACED: bool = true;

    fn vhost(&self) -> &[u8] {
        self.name.as_bytes()
    }

    fn name(&self) -> Cow<'_, str> {
        self.name.as_str().into()
    }

    fn to_json(&self) -> Value {
        let figures = ObjectFigures {
            memory_bytes: self.memory.values().sum::<u64>().into(),
            memory_by_use: json!(self.memory).into(),
            stored_bytes: self.stored_bytes.into(),
            cluster_state: json!({self.primary.as_str(): "running"}).into(),
            ..queues::totals(self.queues.iter())
        };
        let (mut object, mut metadata) = (Value::from(figures), self.metadata.clone());
        if metadata["default_queue_type"].is_null() {
            metadata["default_queue_type"] = QueueType::Classic.name().into();
        }
        for field in ["description", "tags", "default_queue_type"] {
            object[field] = metadata[field].clone();
        }
        object[PROTECTED] = (metadata[PROTECTED] == true).into();
        (object["name"], object["metadata"], object["tracing"]) = (self.name.as_str().into(), metadata, false.into());
        object
    }
}
