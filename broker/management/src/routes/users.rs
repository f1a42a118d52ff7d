//! Users. Those of the users file are not listed and cannot be changed.

use std::collections::{BTreeSet, HashSet};

use serde_json::{Value, json};
use understudy_core::{Account, Core, GUEST};
use understudy_definitions::Plan;
use understudy_proto::AdminChange;
use understudy_proto::admin_change::Change;
use understudy_record::ShortStr;

use super::definitions;
use super::stored::{self, Section};
use crate::error::{ApiError, Result};
use crate::request::call::Call;
use crate::request::list;
use crate::response::{self, Response};
use crate::state::host::Person;

pub(super) async fn whoami(call: Call) -> Result<Response> {
    Ok(response::json(&json!({"name": call.user().name(), "tags": call.user().tags()})))
}

pub(super) async fn hash_password(call: Call) -> Result<Response> {
    let password = call.text("password")?;
    let hash = call.hash(move || understudy_definitions::hash(&password)).await?;
    Ok(response::json(&json!({"ok": hash.map_err(|error| error.to_string())?})))
}

pub(super) async fn list(call: Call) -> Result<Response> {
    list::respond(&call, stored::matching(&call, Section::Users).await?).await
}

pub(super) async fn without_permissions(call: Call) -> Result<Response> {
    let permissions = stored::matching(&call, Section::Permissions).await?;
    let permitted: HashSet<_> = permissions.into_iter().map(|mut entry| entry["user"].take()).collect();
    let mut users = stored::matching(&call, Section::Users).await?;
    users.retain(|user| !permitted.contains(&user["name"]));
    list::respond(&call, users).await
}

pub(super) async fn people(call: Call) -> Result<Response> {
    let mut people: Vec<Person> = call.api().host().people();
    people.sort_by(|one, other| one.name.cmp(&other.name));
    let rows: Vec<Value> = people.into_iter().map(|it| json!({"name": it.name, "known_as": it.known_as})).collect();
    list::respond(&call, rows).await
}

pub(super) async fn get(call: Call) -> Result<Response> {
    Ok(list::respond_with_one(&call, stored::user(&call).await?.ok_or_else(ApiError::not_found)?))
}

/// As in RabbitMQ, a user who is given no password has none afterwards, and omitted limits stay.
pub(super) async fn put(call: Call) -> Result<Response> {
    let (existed, name) = (unprotected(stored::user(&call).await?)?.is_some(), call.text("user")?);
    if call.api().host().is_file_user(&name) {
        return Err(format!("user '{name}' is defined in the users file; change it there").into());
    }
    let fields = ["password", "password_hash", "hashing_algorithm", "tags", "administrator", "limits", "permissions"];
    let mut entry = definitions::entry(&call, &[], &fields)?;
    entry.retain(|field, value| field == "tags" || value != "");
    if !entry.contains_key("tags") && !entry.contains_key("administrator") {
        return Err(ApiError::bad_request("field 'tags' is missing; use \"\" for none"));
    }
    if entry.contains_key("password") && entry.contains_key("password_hash") {
        return Err(ApiError::bad_request("give either 'password' or 'password_hash', not both"));
    }
    entry.insert("name".to_owned(), name.as_str().into());
    let plan = definitions::plan_entry(&call, Section::Users, entry).await?;
    if stored::is_open_guest(&call).await? {
        store_guest(&call, &plan).await?;
    }
    definitions::apply_plan(&call, plan).await?;
    Ok(response::put(existed))
}

pub(super) async fn delete(call: Call) -> Result<Response> {
    let exists: bool = unprotected(stored::user(&call).await?)?.is_some();
    call.revoke(exists, Change::DeleteUser(call.text("user")?)).await?;
    Ok(response::no_content())
}

/// As in RabbitMQ, an unknown name is no error. It gets a warning.
pub(super) async fn delete_many(call: Call) -> Result<Response> {
    let names = call.fields()?.optional_value("users");
    let names =
        names.as_ref().and_then(|names| names.as_array()?.iter().map(Value::as_str).collect::<Option<BTreeSet<_>>>());
    let names = names.ok_or_else(|| ApiError::bad_request("field 'users' must be a list of names"))?;
    let valid: Vec<_> = names.iter().filter_map(|name| ShortStr::try_from(*name).ok()).collect();
    let exists = |core: &Core, name: ShortStr| {
        let is_guest = name.as_bytes() == GUEST.as_bytes() && core.user_access(&name, Account::OpenGuest).is_some();
        (is_guest || core.user_access(&name, Account::Recorded).is_some()).then_some(name)
    };
    let known = call.primary().describe(&valid, exists).await?;
    let is_unknown = |name: &&str| known.binary_search_by(|it| it.as_bytes().cmp(name.as_bytes())).is_err();
    let unknown: Vec<&str> = names.iter().copied().filter(is_unknown).collect();
    unknown.iter().for_each(|name| call.warn(&format!("there is no user '{name}'")));
    for name in &known {
        unprotected(stored::read(&call, Section::Users, None, Some(name.clone())).await?.pop())?;
    }
    let deletion = |name: &str| Change::DeleteUser(name.to_owned());
    for batch in known.chunks(definitions::CHANGES_PER_BATCH) {
        call.administer(batch.iter().map(|name| deletion(&name.to_text())).collect()).await?;
    }
    if known.is_empty() {
        // Even an empty request waits for the commit of earlier changes. The operator relies on that.
        call.primary().administer(Vec::new()).await?;
        if let Some(name) = unknown.first() {
            call.revoke_absent(deletion(name)).await?;
        }
    }
    Ok(response::no_content())
}

/// As in RabbitMQ, a user with the tag `protected` cannot be changed over HTTP.
fn unprotected(user: Option<Value>) -> Result<Option<Value>> {
    match user.as_ref().filter(|it| it["tags"].as_array().is_some_and(|tags| tags.iter().any(|tag| tag == "protected")))
    {
        Some(user) => {
            Err(format!("user {} has the tag 'protected'; use the command line to change it", user["name"]).into())
        }
        None => Ok(user),
    }
}

/// Setting the built-in user's password stores it with the access that it has. Replacing it outright would lock it out.
async fn store_guest(call: &Call, plan: &Plan) -> Result<()> {
    let set_password = |change: AdminChange| match change.change? {
        Change::PutUser(user) => Some(AdminChange { change: Some(Change::SetPassword(user)) }),
        _ => None,
    };
    // An invalid entry is refused here, and again with its cause when it is applied.
    call.try_changes(plan.changes().into_iter().filter_map(set_password).collect()).await.map(drop)
}
