//! The text output of `queue show` and `queue peek`.

use serde_json::Value;
use understudy_text::escape;

use super::contents;
use super::format::{age, cell, count, date_time, items, rate};
use super::listing::Kind;
use crate::output::columns;

pub(super) fn queue(queue: &Value) -> String {
    let rate_of = |name: &str| rate(&queue["message_stats"][name]["rate"]);
    let mut rows: Vec<(&str, String)> = vec![
        ("Name", cell(&queue["name"])),
        ("Virtual host", cell(&queue["vhost"])),
        ("Type", cell(&queue["type"])),
        ("Durable", cell(&queue["durable"])),
        ("Auto-delete", cell(&queue["auto_delete"])),
        ("Exclusive", cell(&queue["exclusive"])),
        ("Replication", cell(&queue["replication"])),
        ("Arguments", cell(&queue["arguments"])),
        ("Policy", cell(&queue["policy"])),
        ("Operator policy", cell(&queue["operator_policy"])),
        ("Policy settings", cell(&queue["effective_policy_definition"])),
        ("Ready", cell(&queue["messages_ready"])),
        ("Unacknowledged", cell(&queue["messages_unacknowledged"])),
        ("Pending dead letters", cell(&queue["dead_letters_waiting"])),
        ("Message bytes", cell(&queue["message_bytes"])),
        ("Oldest message", oldest_age(queue)),
        ("Published", rate_of("publish_details")),
        ("Delivered", rate_of("deliver_get_details")),
        ("Acknowledged", rate_of("ack_details")),
        ("Consumers", cell(&queue["consumers"])),
    ];
    rows.extend(queue.get("messages_delayed").map(|count| ("Waiting for retry", cell(count))));
    rows.extend(queue.get("ordering").map(|it| ("Blocked keys", cell(&it["blocked_key_count"]))));
    rows.extend(items(&queue["setting_warnings"]).iter().map(|warning| ("Warning", cell(warning))));
    rows.extend(contents::balance_rows(&queue["message_balance"]));
    if queue["state"] == "paused" {
        rows.push(("State", cell(&queue["state"])));
    }
    if let Some(stream) = queue.get("stream") {
        rows.extend([
            ("First offset", cell(&stream["first_offset"])),
            ("Next offset", cell(&stream["next_offset"])),
            ("Last arrival", date_time(&stream["last_time_ms"])),
            ("Overtaken readers", cell(&stream["overtaken_readers"])),
        ]);
    }
    let mut text: String = labelled(rows);
    if let offsets @ [_, ..] = items(&queue["stream"]["stored_offsets"]) {
        let mut table: Vec<Vec<String>> = vec![["READER", "NEXT-OFFSET", "LAG"].map(str::to_owned).into()];
        table.extend(offsets.iter().map(|it| ["name", "offset", "lag"].map(|field| cell(&it[field])).into()));
        text = format!("{text}\n{}", columns(&table));
    }
    if let keys @ [_, ..] = items(&queue["ordering"]["blocked_keys"]) {
        let mut table: Vec<Vec<String>> = vec![["BLOCKED-KEY", "MESSAGES", "BEHIND"].map(str::to_owned).into()];
        table.extend(keys.iter().map(|it| ["key", "messages", "behind"].map(|field| cell(&it[field])).into()));
        text = format!("{text}\n{}", columns(&table));
    }
    match items(&queue["consumer_details"]) {
        [] => text,
        consumers => format!("{text}\n{}", Kind::Consumers.table(consumers)),
    }
}

pub(super) fn messages(page: &Value) -> String {
    let mut blocks = Vec::from_iter(items(&page["items"]).iter().map(message));
    if let Some(next) = page["next"].as_str() {
        blocks.push(format!("Continue with --after {}\n", escape(next)));
    }
    if blocks.is_empty() { "no messages\n".into() } else { blocks.join("\n") }
}

fn message(message: &Value) -> String {
    let mut rows: Vec<(String, String)> = match message.get("offset") {
        Some(offset) => {
            vec![("Offset".to_owned(), cell(offset)), ("Arrived".to_owned(), date_time(&message["time_ms"]))]
        }
        None => vec![
            ("ID".to_owned(), cell(&message["id"])),
            ("State".to_owned(), cell(&message["state"])),
            ("Deliveries".to_owned(), cell(&message["delivery_count"])),
        ],
    };
    rows.extend(message["due_ms"].is_u64().then(|| ("Due".to_owned(), date_time(&message["due_ms"]))));
    rows.extend([
        ("Exchange".to_owned(), cell(&message["exchange"])),
        ("Routing key".to_owned(), cell(&message["routing_key"])),
    ]);
    let fields = |object: &Value| object.as_object().cloned().unwrap_or_default();
    let properties = fields(&message["properties"]).into_iter().filter(|(name, _)| name != "headers");
    rows.extend(properties.map(|(name, value)| (format!("Property {name}"), cell(&value))));
    let headers = fields(&message["properties"]["headers"]).into_iter();
    rows.extend(headers.map(|(name, value)| (format!("Header {name}"), value.to_string())));
    let mut body = count(message["payload_bytes"].as_u64().unwrap_or(0), "byte");
    if message["decoded"]["gzip"] == true {
        body.push_str(" of gzip, shown decompressed");
    }
    if message["payload_encoding"] == "base64" {
        body.push_str(", shown as Base64");
    }
    if message["truncated"] == true {
        body.push_str(", truncated (see --truncate)");
    }
    rows.push(("Body".to_owned(), body));
    let mut text: String = labelled(rows);
    // The prefix keeps a body from imitating the lines of another message.
    for line in message["payload"].as_str().unwrap_or_default().split_terminator('\n') {
        text.push_str(&format!("  | {}\n", escape(line)));
    }
    text
}

pub(super) fn oldest_age(queue: &Value) -> String {
    let prefix: &str = if queue["oldest_message_age_is_lower_bound"] == true { "at least " } else { "" };
    format!("{prefix}{}", age(&queue["oldest_message_age_seconds"]))
}

pub(super) fn labelled(rows: Vec<(impl std::fmt::Display, String)>) -> String {
    columns(&Vec::from_iter(rows.into_iter().map(|(label, value)| vec![format!("{label}:"), value])))
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_queue_is_shown_with_its_consumers() {
        let found = json!({
            "name": "orders", "vhost": "/", "type": "classic", "durable": true, "auto_delete": false,
            "exclusive": false, "replication": "all", "arguments": {"x-max-length": 9}, "policy": null,
            "effective_policy_definition": {}, "messages_ready": 3, "messages_unacknowledged": 1, "message_bytes": 40,
            "dead_letters_waiting": 0, "oldest_message_age_seconds": 4000, "consumers": 1,
            "message_stats": {"publish_details": {"rate": 1.5}},
            "message_balance": {"inherited": 2, "entered": 20, "held": 4,
                "left": {"consumed": {"acknowledged": 9}, "discarded": {"expired": 1, "maxlen": 8}}},
            "consumer_details": [{"queue": {"vhost": "/", "name": "orders"}, "consumer_tag": "a\nb",
                "channel_details": {"name": "c (1)"}, "prefetch_count": 10, "ack_required": true, "active": true}],
        });
        expect![[r#"
            Name:                  orders
            Virtual host:          /
            Type:                  classic
            Durable:               yes
            Auto-delete:           no
            Exclusive:             no
            Replication:           all
            Arguments:             {"x-max-length":9}
            Policy:                -
            Operator policy:       -
            Policy settings:       -
            Ready:                 3
            Unacknowledged:        1
            Pending dead letters:  0
            Message bytes:         40
            Oldest message:        1h6m
            Published:             1.5/s
            Delivered:             -
            Acknowledged:          -
            Consumers:             1
            Entered:               20 on this primary, which inherited 2
            Consumed:              9 acknowledged
            Discarded:             1 expired, 8 maxlen

            VHOST  QUEUE   TAG   CHANNEL  PREFETCH  ACKS  ACTIVE
            /      orders  a\nb  c (1)    10        yes   yes
        "#]]
        .assert_eq(&queue(&found));
    }

    #[test]
    fn headers_and_bodies_cannot_control_the_terminal() {
        let page = json!({"next": "13", "items": [
            {"id": "12", "state": "ready", "delivery_count": 0, "exchange": "", "routing_key": "q\u{1b}[2J",
                "properties": {"content_type": "text/plain", "headers": {"a\r": "\u{9b}"}},
                "payload": "one\u{1b}]0;x\u{7}\nID: 99", "payload_encoding": "string", "payload_bytes": 16},
            {"id": "13", "state": "unacknowledged", "delivery_count": 2, "exchange": "x", "routing_key": "k",
                "properties": {}, "payload": "/w==", "payload_encoding": "base64", "payload_bytes": 9, "truncated": true},
        ]});
        let text = messages(&page);
        assert!(!text.contains(|character: char| character.is_control() && character != '\n'), "{text:?}");
        expect![[r#"
            ID:                     12
            State:                  ready
            Deliveries:             0
            Exchange:               ''
            Routing key:            q\u{1b}[2J
            Property content_type:  text/plain
            Header a\r:             "\u{9b}"
            Body:                   16 bytes
              | one\u{1b}]0;x\u{7}
              | ID: 99

            ID:           13
            State:        unacknowledged
            Deliveries:   2
            Exchange:     x
            Routing key:  k
            Body:         9 bytes, shown as Base64, truncated (see --truncate)
              | /w==

            Continue with --after 13
        "#]]
        .assert_eq(&text);
        assert_eq!(messages(&json!({"items": [], "next": null})), "no messages\n");
    }
}
