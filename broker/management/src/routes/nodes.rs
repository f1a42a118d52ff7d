//! The replicas as RabbitMQ's nodes.

use http::uri::Authority;
use serde_json::{Value, json};

use super::cluster::reports;
use crate::error::{ApiError, Result};
use crate::request::call::Call;
use crate::request::list;
use crate::response::{self, Response};
use crate::state::host::NodeReport;

/// The plugins whose features are built in.
const PLUGINS: [&str; 9] = [
    "rabbitmq_consistent_hash_exchange",
    "rabbitmq_delayed_message_exchange",
    "rabbitmq_federation",
    "rabbitmq_federation_management",
    "rabbitmq_management",
    "rabbitmq_message_deduplication",
    "rabbitmq_prometheus",
    "rabbitmq_shovel",
    "rabbitmq_shovel_management",
];

/// RabbitMQ's categories of memory that have no counterpart here. Clients require them.
const ABSENT_MEMORY: &str = "allocated_unused atom code connection_channels connection_other connection_readers \
    connection_writers metadata_store metadata_store_ets metrics mgmt_db mnesia msg_index other_ets other_proc plugins \
    queue_procs quorum_ets quorum_queue_dlx_procs quorum_queue_procs reserved_unallocated stream_queue_coordinator_procs \
    stream_queue_procs stream_queue_replica_reader_procs";

pub(super) async fn list(call: Call) -> Result<Response> {
    let mut nodes: Vec<_> =
        reports(&call).await.iter().map(|(name, report)| describe(&call, name, report.as_ref())).collect();
    if call.part().is_none() {
        return list::respond(&call, nodes).await;
    }
    nodes.iter_mut().for_each(|node| call.name_set(node));
    Ok(response::json(&nodes.into()))
}

pub(super) async fn get(call: Call) -> Result<Response> {
    let (name, report) = find(&call).await?;
    let mut node = describe(&call, &name, report.as_ref());
    if call.flag("memory") {
        node["memory"] = breakdown(&call, &name, report.as_ref()).await?;
    }
    Ok(list::respond_with_one(&call, node))
}

pub(super) async fn memory(call: Call) -> Result<Response> {
    let (name, report) = find(&call).await?;
    Ok(response::json(&json!({"memory": breakdown(&call, &name, report.as_ref()).await?})))
}

/// Tools make up a node's name as `rabbit@HOST`, where the host is a replica's or the one that they connect to.
pub(super) async fn find(call: &Call) -> Result<(String, Option<NodeReport>)> {
    let (given, mut reports) = (call.text("node")?, reports(call).await);
    let label = |host: &str| host.split('.').next().unwrap_or_default().to_owned();
    let host = given.split_once('@').map(|(_, host)| host);
    let asked = call.header("host").and_then(|host| host.parse::<Authority>().ok());
    let is_asked = host.zip(asked).is_some_and(|(host, asked)| host == asked.host() || host == label(asked.host()));
    let names = [Some(given.clone()), host.map(label), is_asked.then(|| call.entry_node())];
    names.into_iter().flatten().find_map(|name| reports.remove_entry(&name)).ok_or_else(ApiError::not_found)
}

/// Only the primary has connections and a queue of requests.
fn describe(call: &Call, name: &str, report: Option<&NodeReport>) -> Value {
    let Some(report) = report else { return json!({"name": name, "type": "disc", "running": false, "partitions": []}) };
    let is_primary = name == call.primary().name();
    let (connections, waiting) =
        if is_primary { (call.api().connections().len(), call.primary().backlog()) } else { (0, 0) };
    let max_connections = call.api().settings().max_connections;
    json!({
        "name": name, "type": "disc", "running": true, "partitions": [], "primary": is_primary,
        "product_version": report.version,
        "os_pid": report.process_id.to_string(), "uptime": report.uptime_ms, "processors": report.processors,
        "mem_used": report.memory_bytes, "mem_limit": report.memory_watermark_bytes, "mem_alarm": report.memory_alarm,
        "disk_free": report.disk_free_bytes, "disk_free_limit": report.disk_watermark_bytes,
        "disk_free_alarm": report.disk_alarm, "fd_used": report.open_files, "fd_total": report.open_files_limit,
        "sockets_used": connections, "sockets_total": max_connections, "proc_used": connections, "proc_total": max_connections,
        "run_queue": waiting, "rates_mode": "basic", "enabled_plugins": PLUGINS, "being_drained": false,
    })
}

/// `binary` is the messages that the primary has in memory.
async fn breakdown(call: &Call, name: &str, report: Option<&NodeReport>) -> Result<Value> {
    let Some(report) = report else { return Ok("not_available".into()) };
    let is_primary = name == call.primary().name();
    let messages = if is_primary { call.primary().inspect(|core| core.resident_bytes()).await? } else { 0 };
    let total = report.memory_bytes;
    let mut memory = json!({
        "strategy": "rss", "total": {"rss": total, "allocated": total, "erlang": total},
        "binary": messages, "other_system": total.saturating_sub(messages),
    });
    ABSENT_MEMORY.split_whitespace().for_each(|category| memory[category] = 0.into());
    Ok(memory)
}
