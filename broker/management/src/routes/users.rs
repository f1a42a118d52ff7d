//! Users. Those of the users file are not listed and cannot be changed.

use std::collections::HashSet;

use serde_json::{Map, Value, json};
use understudy_core::AdminCommand;
use understudy_definitions::plan_sections;
use understudy_proto::AdminChange;
use understudy_proto::admin_change::Change;

use super::definitions::{self, Stored};
use crate::call::{Call, short};
use crate::error::{ApiError, Result};
use crate::list;
use crate::response::{self, Response};

pub(super) async fn whoami(call: Call) -> Result<Response> {
    Ok(response::json(&json!({"name": call.user().name(), "tags": call.user().tags()})))
}

pub(super) async fn list(call: Call) -> Result<Response> {
    list::respond(&call, Stored::read(&call).await?.matching(&call, "users")?).await
}

pub(super) async fn without_permissions(call: Call) -> Result<Response> {
    let stored = Stored::read(&call).await?;
    let permitted: HashSet<_> = stored.section("permissions").map(|entry| &entry["user"]).collect();
    list::respond(&call, stored.section("users").filter(|user| !permitted.contains(&user["name"])).cloned().collect())
        .await
}

pub(super) async fn get(call: Call) -> Result<Response> {
    let user = Stored::read(&call).await?.named("users", &call.text("user")?).cloned();
    Ok(list::respond_with_one(&call, user.ok_or_else(ApiError::not_found)?))
}

/// As in RabbitMQ, a user who is given no password has none afterwards.
pub(super) async fn put(call: Call) -> Result<Response> {
    let (stored, name) = (Stored::read(&call).await?, call.text("user")?);
    if call.api().host().is_file_user(&name) {
        return Err(format!("user '{name}' is defined in the users file; change it there").into());
    }
    let mut entry = definitions::entry(&call, &[], &["password", "password_hash", "hashing_algorithm", "tags"])?;
    entry.retain(|field, value| !value.is_null() && (field == "tags" || value != ""));
    if !entry.contains_key("tags") {
        return Err(ApiError::bad_request("field 'tags' is missing; use \"\" for none"));
    }
    if entry.contains_key("password") && entry.contains_key("password_hash") {
        return Err(ApiError::bad_request("give either 'password' or 'password_hash', not both"));
    }
    entry.insert("name".to_owned(), name.as_str().into());
    if stored.is_open_guest(&name) {
        store_guest(&call, entry.clone()).await?;
    }
    definitions::apply(&call, "users", entry).await?;
    Ok(response::put(stored.named("users", &name).is_some()))
}

pub(super) async fn delete(call: Call) -> Result<Response> {
    Stored::read(&call).await?.named("users", &call.text("user")?).ok_or_else(ApiError::not_found)?;
    call.primary().administer(vec![AdminCommand::DeleteUser { name: call.name("user")? }]).await?;
    Ok(response::no_content())
}

/// Ignores unknown names.
pub(super) async fn delete_many(call: Call) -> Result<Response> {
    let Some(Value::Array(names)) = call.fields()?.optional_value("users") else {
        return Err(ApiError::bad_request("field 'users' must be a list of names"));
    };
    let (stored, names) = (Stored::read(&call).await?, HashSet::<_>::from_iter(names));
    let known =
        stored.section("users").map(|user| &user["name"]).filter(|name| names.contains(name)).filter_map(Value::as_str);
    let commands =
        known.map(|name| Ok(AdminCommand::DeleteUser { name: short("users", name)? })).collect::<Result<_>>()?;
    call.primary().administer(commands).await?;
    Ok(response::no_content())
}

/// Setting the built-in user's password stores it with the access that it has. Replacing it outright would lock it out.
async fn store_guest(call: &Call, entry: Map<String, Value>) -> Result<()> {
    let sections = Map::from_iter([("users".to_owned(), json!([entry]))]);
    let mut changes = tokio::task::spawn_blocking(|| plan_sections(sections, "/", false).changes()).await?;
    for AdminChange { change } in &mut changes {
        if let Some(Change::PutUser(user)) = change {
            *change = Some(Change::SetPassword(std::mem::take(user)));
        }
    }
    // An invalid entry is refused here, and again with its cause when it is applied.
    call.api().host().administer(changes).await.map(drop)
}
