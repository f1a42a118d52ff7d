//! Permissions and topic permissions.

use serde_json::Value;
use understudy_core::AdminCommand;

use super::definitions::{self, Stored};
use crate::call::Call;
use crate::error::{ApiError, Result};
use crate::list;
use crate::response::{self, Response};

const PERMISSIONS: &str = "permissions";
const TOPICS: &str = "topic_permissions";
const PATTERNS: [&str; 3] = ["configure", "write", "read"];

pub(super) async fn list(call: Call) -> Result<Response> {
    list::respond(&call, matching(&call, PERMISSIONS).await?).await
}

pub(super) async fn list_topics(call: Call) -> Result<Response> {
    list::respond(&call, matching(&call, TOPICS).await?).await
}

pub(super) async fn get(call: Call) -> Result<Response> {
    Ok(list::respond_with_one(&call, matching(&call, PERMISSIONS).await?.pop().ok_or_else(ApiError::not_found)?))
}

pub(super) async fn get_topics(call: Call) -> Result<Response> {
    list::respond(&call, existing(&call, TOPICS).await?).await
}

pub(super) async fn put(call: Call) -> Result<Response> {
    let (stored, entry) = (Stored::read(&call).await?, definitions::entry(&call, &["vhost", "user"], &PATTERNS)?);
    // The built-in guest has no stored permissions, and full access already.
    let is_full = PATTERNS.iter().all(|field| entry.get(*field).is_some_and(|pattern| pattern == ".*"));
    if !(is_full && stored.is_open_guest(&call.text("user")?)) {
        definitions::apply(&call, PERMISSIONS, entry).await?;
    }
    Ok(response::put(!stored.matching(&call, PERMISSIONS)?.is_empty()))
}

pub(super) async fn put_topic(call: Call) -> Result<Response> {
    let entry = definitions::entry(&call, &["vhost", "user"], &["exchange", "write", "read"])?;
    let known = Stored::read(&call).await?.matching(&call, TOPICS)?;
    let existed = known.iter().any(|known| known.get("exchange") == entry.get("exchange"));
    definitions::apply(&call, TOPICS, entry).await?;
    Ok(response::put(existed))
}

pub(super) async fn delete(call: Call) -> Result<Response> {
    existing(&call, PERMISSIONS).await?;
    let clear = AdminCommand::ClearPermission { user: call.name("user")?, vhost: call.name("vhost")? };
    call.primary().administer(vec![clear]).await?;
    Ok(response::no_content())
}

/// For one exchange, or for all.
pub(super) async fn delete_topics(call: Call) -> Result<Response> {
    existing(&call, TOPICS).await?;
    let (user, vhost, exchange) = (call.name("user")?, call.name("vhost")?, call.optional("exchange"));
    call.primary().administer(vec![AdminCommand::ClearTopicPermission { user, vhost, exchange }]).await?;
    Ok(response::no_content())
}

/// Fails if the path names an unknown user.
async fn matching(call: &Call, section: &str) -> Result<Vec<Value>> {
    let stored = Stored::read(call).await?;
    match call.optional_text("user")? {
        Some(user) if stored.named("users", &user).is_none() => Err(ApiError::not_found()),
        _ => stored.matching(call, section),
    }
}

async fn existing(call: &Call, section: &str) -> Result<Vec<Value>> {
    Some(matching(call, section).await?).filter(|entries| !entries.is_empty()).ok_or_else(ApiError::not_found)
}
