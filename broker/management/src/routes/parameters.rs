//! Parameters of virtual hosts, which are limits, quotas, operator policies, shovels and upstreams, and global
//! parameters, which include the cluster's name.

use serde_json::{Value, json};
use understudy_core::{AdminCommand, Limit, LimitOf};
use understudy_definitions::Entry;
use understudy_definitions::links::COMPONENTS;
use understudy_record::{LogId, ParameterSpec, Quota, ShortStr};

use super::definitions;
use super::limits::VHOST_LIMITS;
use super::policies::OPERATOR_POLICY;
use super::stored::{self, Section};
use crate::error::{ApiError, Result};
use crate::request::call::Call;
use crate::request::list;
use crate::response::{self, Response};

const LIMITS: [&str; 2] = ["max-connections", "max-queues"];
const CLUSTER_NAME: &str = "cluster_name";

pub(super) async fn list(call: Call) -> Result<Response> {
    if let Some(component) = call.optional_text("component")?.filter(|component| !is_supported(component)) {
        call.warn(&format!("there is no component '{component}'"));
    }
    list::respond(&call, stored::matching(&call, Section::Parameters).await?).await
}

/// Configuration tools compare what they read with what they wrote, so an administrator gets a link's passwords.
pub(super) async fn get(call: Call) -> Result<Response> {
    let mut parameter = find(&call, Section::Parameters).await?.ok_or_else(ApiError::not_found)?;
    if call.user().is_administrator() && !call.api().settings().redacts_link_passwords {
        let [vhost, component, name] = [call.name("vhost")?, call.name("component")?, call.name("name")?];
        let stored = call.primary().inspect(move |core| core.parameter(&vhost, &component, &name)).await?;
        let value = stored.and_then(|it| serde_json::from_str::<Value>(&it.value).ok());
        if let Some(value) = value.filter(|value| *value != parameter["value"]) {
            let (user, path) = (call.user().name(), call.request().uri().path());
            tracing::info!(?user, ?path, "the passwords of a link were read");
            parameter["value"] = value;
        }
    }
    Ok(list::respond_with_one(&call, parameter))
}

pub(super) async fn put(call: Call) -> Result<Response> {
    let component = call.text("component")?;
    if !is_supported(&component) {
        return Err(format!("Validation failed: component '{component}' is not supported").into());
    }
    let mut entry = definitions::entry(&call, &["component", "vhost", "name"], &["value"])?;
    if component == VHOST_LIMITS {
        let mut limits = Entry::new(entry.clone()).table("value")?;
        if !limits.keys().all(|name| LIMITS.contains(&name.as_str()) || Quota::from_name(name).is_some()) {
            return Err(ApiError::bad_request(
                "Validation failed: the limits of a virtual host are max-connections and max-queues, and its quotas \
                 max-memory and max-stored-bytes",
            ));
        }
        if call.text("name")? != "limits" {
            call.warn("the limits of a virtual host are stored under the name 'limits'");
        }
        // The value replaces the stored one. Omitted quotas stay, because tools for RabbitMQ do not know them.
        LIMITS.into_iter().for_each(|name| _ = limits.entry(name).or_insert(Value::Null));
        entry.insert("value".to_owned(), limits.into());
    }
    let existed = find(&call, Section::Parameters).await?.is_some();
    definitions::apply(&call, Section::Parameters, entry).await?;
    Ok(response::put(existed))
}

pub(super) async fn delete(call: Call) -> Result<Response> {
    let (parameter, vhost) =
        (find(&call, Section::Parameters).await?.ok_or_else(ApiError::not_found)?, call.name("vhost")?);
    if let Some(component) =
        COMPONENTS.into_iter().chain([Quota::COMPONENT]).find(|known| parameter["component"] == *known)
    {
        return remove(&call, component).await;
    }
    if parameter["component"] != VHOST_LIMITS {
        return super::policies::clear(&call, true).await;
    }
    let lift = |limit| AdminCommand::SetLimit { of: LimitOf::Vhost(vhost.clone()), limit, value: None };
    call.primary().administer([Limit::MaxConnections, Limit::MaxQueues].map(lift).into()).await?;
    Ok(response::no_content())
}

fn is_supported(component: &str) -> bool {
    [VHOST_LIMITS, OPERATOR_POLICY, Quota::COMPONENT].iter().chain(&COMPONENTS).any(|known| *known == component)
}

/// Removes the quota, shovel, upstream or upstream set that the path names.
pub(super) async fn remove(call: &Call, component: &'static str) -> Result<Response> {
    let (component, owner) = (ShortStr::from_static(component), LogId(0));
    let parameter = ParameterSpec { component, name: call.name("name")?, value: String::new(), owner, origin: owner };
    call.primary().administer(vec![AdminCommand::SetParameter { vhost: call.name("vhost")?, parameter }]).await?;
    Ok(response::no_content())
}

pub(super) async fn list_global(call: Call) -> Result<Response> {
    list::respond(&call, stored::matching(&call, Section::GlobalParameters).await?).await
}

pub(super) async fn get_global(call: Call) -> Result<Response> {
    Ok(list::respond_with_one(&call, find(&call, Section::GlobalParameters).await?.ok_or_else(ApiError::not_found)?))
}

pub(super) async fn put_global(call: Call) -> Result<Response> {
    let value =
        call.fields()?.optional_value("value").ok_or_else(|| ApiError::bad_request("field 'value' is missing"))?;
    let existed = find(&call, Section::GlobalParameters).await?.is_some();
    set_global(&call, call.name("name")?, value.to_string()).await?;
    Ok(response::put(existed))
}

pub(super) async fn delete_global(call: Call) -> Result<Response> {
    find(&call, Section::GlobalParameters).await?.ok_or_else(ApiError::not_found)?;
    set_global(&call, call.name("name")?, String::new()).await?;
    Ok(response::no_content())
}

pub(super) async fn cluster_name(call: Call) -> Result<Response> {
    Ok(response::json(&json!({"name": displayed_name(&call).await?})))
}

/// Changes only the name that the API reports.
pub(super) async fn set_cluster_name(call: Call) -> Result<Response> {
    let name = Value::from(call.fields()?.text("name")?);
    set_global(&call, ShortStr::from_static(CLUSTER_NAME), name.to_string()).await?;
    Ok(response::no_content())
}

pub(super) async fn displayed_name(call: &Call) -> Result<String> {
    let stored = call.primary().inspect(|core| core.global_parameter(&ShortStr::from_static(CLUSTER_NAME))).await?;
    let default = call.members().map_or(&call.api().settings().cluster, |members| &members.group);
    Ok(stored.and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_else(|| default.clone()))
}

async fn find(call: &Call, section: Section) -> Result<Option<Value>> {
    Ok(stored::matching(call, section).await?.pop())
}

async fn set_global(call: &Call, name: ShortStr, value: String) -> Result<()> {
    call.primary().administer(vec![AdminCommand::SetGlobalParameter { name, value }]).await
}
