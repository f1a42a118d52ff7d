//! `queue diagnose` and `queue unacked`. The broker makes the diagnosis.

use std::cmp::Reverse;
use std::process::ExitCode;

use serde_json::Value;
use understudy_text::escape;

use super::details::{labelled, oldest_age};
use super::format::{age, cell, items, rate};
use super::{open, print};
use crate::arguments::OneQueue;
use crate::output::columns;

/// The rows of the history, in minutes before its last point.
const MINUTES_AGO: [u64; 6] = [59, 30, 15, 5, 1, 0];

pub(super) async fn diagnose(queue: OneQueue) -> anyhow::Result<ExitCode> {
    let (api, queue, json) = open(queue)?;
    let mut found: Value = api.read(&queue.path()).await.map_err(|error| queue.explain(error))?;
    anyhow::ensure!(found.get("diagnosis").is_some(), "this broker's release cannot diagnose queues; use `queue show`");
    found["history"] = api.read(&format!("{}/history", queue.path())).await?;
    print(json, &found, || format!("{}\n{}", text(&found), history(items(&found["history"]["points"]))))
}

pub(super) async fn unacked(queue: OneQueue, count: u16) -> anyhow::Result<ExitCode> {
    let (api, queue, json) = open(queue)?;
    let found: Value = api.read(&queue.path()).await.map_err(|error| queue.explain(error))?;
    let page: Value = api.read(&format!("{}/unacked?sort=delivered_at&page=1&page_size={count}", queue.path())).await?;
    let total: u64 = found["messages_unacknowledged"].as_u64().max(page["total_count"].as_u64()).unwrap_or(0);
    print(json, &page["items"], || deliveries(items(&page["items"]), total))
}

/// The diagnosis, the figures behind it, and the consumers with the longest stall first.
pub(super) fn text(queue: &Value) -> String {
    let sentences = ["message", "remedy"].into_iter().filter_map(|field| queue["diagnosis"][field].as_str());
    let mut blocks: Vec<String> = vec![sentences.map(|sentence| escape(sentence).to_string() + "\n").collect()];
    blocks.push(labelled(vec![
        (if queue["type"] == "stream" { "Retained" } else { "Ready" }, cell(&queue["messages_ready"])),
        ("Unacknowledged", cell(&queue["messages_unacknowledged"])),
        ("Oldest message", oldest_age(queue)),
    ]));
    let mut consumers: Vec<&Value> = items(&queue["consumer_details"]).iter().collect();
    consumers.sort_by_key(|it| Reverse(it["stalled_seconds"].as_u64()));
    let row = |it: &Value| {
        [
            cell(&it["client_name"]),
            cell(&it["consumer_tag"]),
            cell(&it["messages_unacknowledged"]),
            rate(&it["deliver_rate"]),
            rate(&it["ack_rate"]),
            age(&it["stalled_seconds"]),
            cell(&it["limited_by"]),
            cell(&it["channel_details"]["connection_name"]),
        ]
    };
    if !consumers.is_empty() {
        let head = ["CLIENT", "TAG", "UNACKED", "DELIVERED", "ACKED", "NO-PROGRESS", "LIMIT", "CONNECTION"];
        blocks.push(table(head, consumers.into_iter().map(row)));
    }
    blocks.join("\n")
}

fn history(points: &[Value]) -> String {
    let Some(last_ms) = points.last().and_then(|point| point[0].as_u64()) else {
        return "This queue has no history yet. It is recorded from now on.\n".to_owned();
    };
    let row = |minutes: u64| {
        let it: &Value = points.iter().find(|it| it[0].as_u64() >= last_ms.checked_sub(minutes * 60_000))?;
        let time: String = super::format::date_time(&it[0]);
        Some([time, cell(&it[1]), cell(&it[2]), rate(&it[3]), rate(&it[4]), rate(&it[5])])
    };
    let mut rows: Vec<[String; 6]> = MINUTES_AGO.into_iter().filter_map(row).collect();
    rows.dedup();
    table(["TIME", "READY", "UNACKED", "PUBLISHED", "DELIVERED", "ACKED"], rows.into_iter())
}

fn deliveries(listed: &[Value], total: u64) -> String {
    let row = |it: &Value| {
        let [id, client, tag, channel] =
            ["id", "client_name", "consumer_tag", "channel_name"].map(|key| cell(&it[key]));
        [id, age(&it["unacked_for_seconds"]), client, tag, channel]
    };
    let text: String = table(["ID", "HELD", "CLIENT", "TAG", "CHANNEL"], listed.iter().map(row));
    match listed.len() as u64 {
        0 if total == 0 => "no unacknowledged messages\n".to_owned(),
        shown if shown < total => format!("{text}\nShowing {shown} of {total}.\n"),
        _ => text,
    }
}

pub(super) fn table<const N: usize>(head: [&str; N], rows: impl Iterator<Item = [String; N]>) -> String {
    columns(&Vec::from_iter(std::iter::once(head.map(str::to_owned)).chain(rows).map(Vec::from)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn names_are_escaped_and_an_uncertain_age_says_so() {
        let shown = text(&json!({
            "diagnosis": {"message": "Client 'a\u{1b}' is stuck."}, "consumer_details": [{"client_name": "a\u{1b}"}],
            "oldest_message_age_seconds": 5, "oldest_message_age_is_lower_bound": true,
        }));
        assert_eq!(shown.matches(r"a\u{1b}").count(), 2, "{shown}");
        assert!(shown.contains("at least 5s"), "{shown}");
    }
}
