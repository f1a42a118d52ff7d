//! RabbitMQ's health checks. Those about one node concern the broker that the client is connected to. The primary answers
//! them all, so they fail while there is none.

use http::StatusCode;
use serde_json::json;
use understudy_node::RoleStatus;

use super::cluster;
use crate::error::{ApiError, Result};
use crate::request::call::Call;
use crate::response::{self, Response};
use crate::state::clock::unix_millis;
use crate::state::host::NodeReport;

const DAY_SECONDS: i64 = 86_400;

pub(super) async fn alarms(call: Call) -> Result<Response> {
    let reports = cluster::reports(&call).await;
    let answering = reports.iter().filter_map(|(name, report)| Some((name, report.as_ref()?)));
    Ok(verdict(answering.flat_map(|(name, report)| cluster::alarms(name, report)).map(|(_, text)| text).next()))
}

pub(super) async fn local_alarms(call: Call) -> Result<Response> {
    let (name, report) = local(&call).await?;
    Ok(verdict(cluster::alarms(&name, &report).map(|(_, text)| text).next()))
}

pub(super) async fn certificate(call: Call) -> Result<Response> {
    let days = match call.text("unit")?.to_ascii_lowercase().as_str() {
        "days" => 1,
        "weeks" => 7,
        "months" => 30,
        "years" => 365,
        _ => return Err(ApiError::bad_request("the unit must be days, weeks, months or years")),
    };
    let within: u32 =
        call.text("within")?.parse().map_err(|_| ApiError::bad_request("the period must be a whole number"))?;
    let horizon = (unix_millis() / 1000).cast_signed() + i64::from(within) * days * DAY_SECONDS;
    let expires = local(&call).await?.1.certificate_expires.is_some_and(|expires| expires <= horizon);
    Ok(verdict(expires.then(|| "the certificate for clients expires within this period".to_owned())))
}

pub(super) async fn port(call: Call) -> Result<Response> {
    let port: u16 =
        call.text("port")?.parse().map_err(|_| ApiError::bad_request("the port must be from 0 to 65535"))?;
    let ports: Vec<_> = local(&call).await?.1.listeners.iter().map(|listener| listener.address.port()).collect();
    Ok(match ports.contains(&port) {
        true => response::json(&json!({"status": "ok", "port": port})),
        false => failed(json!({"reason": "No active listener", "missing": port, "ports": ports})),
    })
}

pub(super) async fn protocols(call: Call) -> Result<Response> {
    let wanted = call.text("protocols")?.to_ascii_lowercase();
    let active: Vec<_> = local(&call).await?.1.listeners.into_iter().map(|listener| listener.protocol).collect();
    let is_missing = |name: &&str| {
        let usual = match *name {
            "amqp091" | "amqp0-9-1" | "amqp0.9.1" | "amqp0_9_1" | "amqp10" | "amqp1.0" => "amqp",
            "management" | "http_api" | "management_ui" => "http",
            "amqps" | "amqp091/ssl" => "amqp/ssl",
            name => name,
        };
        !active.iter().any(|active| active == usual)
    };
    Ok(match wanted.split(',').filter(is_missing).collect::<Vec<_>>() {
        missing if missing.is_empty() => response::json(&json!({"status": "ok", "protocols": active})),
        missing => failed(json!({"reason": "No active listener", "missing": missing, "protocols": active})),
    })
}

pub(super) async fn serving(call: Call) -> Result<Response> {
    let is_serving = matches!(call.primary().status().role, RoleStatus::Primary { isolated: false, .. });
    Ok(verdict((!is_serving).then(|| "the primary is not serving clients".to_owned())))
}

pub(super) async fn cluster_size(call: Call) -> Result<Response> {
    let missing = cluster::reports(&call).await.into_iter().find(|(_, report)| report.is_none());
    Ok(verdict(missing.map(|(name, _)| format!("{name} does not answer the primary"))))
}

/// Whether a publish would be confirmed. Nothing is published.
pub(super) async fn confirming(call: Call) -> Result<Response> {
    let RoleStatus::Primary { held, .. } = call.primary().status().role else {
        return Err(ApiError::primary_changed());
    };
    Ok(verdict(held.or(call.primary().shared().block_reason(&call.name("vhost")?))))
}

/// Fails if confirms would be held without this broker.
pub(super) async fn quorum_critical(call: Call) -> Result<Response> {
    let (name, status) = (call.entry_node(), call.primary().status());
    let needed = status.settings.map_or(1, |settings| settings.min_in_sync);
    let is_critical =
        status.in_sync.len() <= needed && status.in_sync.iter().any(|member| member.name.as_str() == name);
    Ok(verdict(is_critical.then(|| format!("without {name}, fewer than {needed} replicas would be in sync"))))
}

pub(super) async fn connection_limit(call: Call) -> Result<Response> {
    let limit = call.api().settings().max_connections;
    if call.api().connections().len() >= limit {
        return Ok(verdict(Some(format!("the limit of {limit} connections is reached"))));
    }
    serving(call).await
}

/// The broker that the path names, or else the one that the client is connected to.
async fn local(call: &Call) -> Result<(String, NodeReport)> {
    let (name, report) = match call.optional_text("node")? {
        Some(_) => super::nodes::find(call).await?,
        None => cluster::reports(call).await.remove_entry(&call.entry_node()).ok_or_else(ApiError::not_found)?,
    };
    let report = report.ok_or_else(|| ApiError::unavailable(format!("{name} does not answer the primary")))?;
    Ok((name, report))
}

fn verdict(problem: Option<String>) -> Response {
    problem.map_or_else(|| response::json(&json!({"status": "ok"})), |reason| failed(json!({"reason": reason})))
}

fn failed(mut details: serde_json::Value) -> Response {
    details["status"] = "failed".into();
    response::with_status(StatusCode::SERVICE_UNAVAILABLE, &details)
}
