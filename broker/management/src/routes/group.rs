//! The group's spec and cluster map, moves, drains and recovery. The first set answers these.

use http::StatusCode;
use serde_json::Value;

use crate::error::{ApiError, Result};
use crate::request::call::Call;
use crate::response::{self, Response};
use crate::state::host::{GroupChange, GroupOutcome, GroupResolution};

pub(super) async fn get(call: Call) -> Result<Response> {
    let mut status = call.api().host().group_status().await?;
    status.vhosts.retain(|vhost| call.user().sees(vhost.name.as_bytes()));
    if !call.user().is_monitor() {
        // A problem can name any virtual host or user.
        let hidden = "ask an administrator for details";
        status.sets.iter_mut().filter_map(|set| set.problem.as_mut()).for_each(|problem| *problem = hidden.to_owned());
    }
    let mut map = serde_json::to_value(status).map_err(ApiError::internal)?;
    if !call.user().is_monitor() {
        // A set's load includes other users' virtual hosts.
        for set in map["sets"].as_array_mut().into_iter().flatten().filter_map(Value::as_object_mut) {
            set.retain(|field, _| !["vhosts", "queues", "messages", "bytes", "connections"].contains(&field.as_str()));
        }
    }
    Ok(response::json(&map))
}

/// The spec says to which addresses the catalog is sent, so a password is not enough to set it.
pub(super) async fn put(call: Call) -> Result<Response> {
    if !call.user().has_certificate() {
        return Err(ApiError::unauthorised("the group spec can be set only over gRPC, with the cluster's certificate"));
    }
    let spec = serde_json::from_value(Value::Object(call.object()?));
    change(&call, GroupChange::Spec(spec.map_err(|error| format!("the group spec is invalid: {error}"))?)).await
}

pub(super) async fn leave(call: Call) -> Result<Response> {
    change(&call, GroupChange::Leave).await
}

pub(super) async fn drain<const DRAINS: bool>(call: Call) -> Result<Response> {
    change(&call, GroupChange::Drain { set: call.text("set")?, drains: DRAINS }).await
}

pub(super) async fn begin_move(call: Call) -> Result<Response> {
    let Some(Value::String(to)) = call.fields()?.optional_value("to") else {
        return Err(ApiError::bad_request("'to' must be the name of a set"));
    };
    change(&call, GroupChange::Move { vhost: call.text("vhost")?, to }).await
}

pub(super) async fn cancel_move(call: Call) -> Result<Response> {
    change(&call, GroupChange::CancelMove { vhost: call.text("vhost")? }).await
}

pub(super) async fn spread(call: Call) -> Result<Response> {
    change(&call, GroupChange::Spread { vhost: call.text("vhost")? }).await
}

pub(super) async fn recover(call: Call) -> Result<Response> {
    call.api().host().resolve_group_conflict(GroupResolution::Recover).await.map(|()| response::no_content())
}

pub(super) async fn resolve(call: Call) -> Result<Response> {
    let (vhost, mut fields) = (call.text("vhost")?, call.object()?);
    let resolution = match (fields.remove("keep"), fields.remove("discard")) {
        (Some(Value::String(set)), None) => GroupResolution::Keep { vhost, set },
        (None, Some(Value::String(set))) => GroupResolution::Discard { vhost, set },
        _ => return Err(ApiError::bad_request("either 'keep' or 'discard' must be the name of a set")),
    };
    call.api().host().resolve_group_conflict(resolution).await.map(|()| response::no_content())
}

async fn change(call: &Call, change: GroupChange) -> Result<Response> {
    let mut response = response::no_content();
    if call.api().host().change_group(change).await? == GroupOutcome::Accepted {
        *response.status_mut() = StatusCode::ACCEPTED;
    }
    Ok(response)
}
