//! Searching for messages, and downloading or deleting the matches.

use base64::Engine;
use serde_json::{Value, json};

use super::http::{Api, column};
use super::single;

const JOBS: &str = "/api/queues/%2F/jobs";

fn publish(api: &Api, payload: &str) {
    let body = json!({"routing_key": "jobs", "payload": payload, "properties": {"delivery_mode": 2}});
    assert_eq!(api.expect(200, "POST", "/api/exchanges/%2F/amq.default/publish", body)["routed"], true);
}

/// Follows the cursors, and calls `between` after each request. Returns the matches and the number of messages scanned.
fn search(api: &Api, query: &str, between: impl Fn()) -> (Value, u64) {
    let (mut items, mut scanned, mut cursor) = (Vec::new(), 0, Some(String::new()));
    while let Some(at) = cursor {
        let page = api.get(&format!("{JOBS}/search?{query}&cursor={at}"));
        items.extend(page["items"].as_array().unwrap().clone());
        scanned += page["scanned"].as_u64().unwrap();
        assert!(scanned < 99, "the search does not end");
        cursor = page["cursor"].as_str().map(str::to_owned);
        between();
    }
    (items.into(), scanned)
}

#[test]
fn a_search_of_a_queue_or_a_stream_ends_although_matches_keep_arriving() {
    let (_broker, api) = single();
    for kind in ["classic", "stream"] {
        api.expect(201, "PUT", JOBS, json!({"durable": true, "arguments": {"x-queue-type": kind}}));
        assert_eq!(search(&api, "text=hit", || {}), (json!([]), 0));
        ["hit 1", "miss", "HIT 2", "hit 3"].into_iter().for_each(|payload| publish(&api, payload));
        let (items, scanned) = search(&api, "text=hit&count=1", || publish(&api, "a later hit"));
        assert_eq!((column(&items, "payload"), scanned), (json!(["hit 1", "HIT 2", "hit 3"]), 4), "{kind}");
        assert_eq!(api.get(&format!("{JOBS}/message?id={}", items[1]["id"].as_str().unwrap()))["payload"], "HIT 2");
        api.expect(404, "GET", &format!("{JOBS}/message?id={}", u64::MAX), Value::Null);
        for query in ["", "text=a&in=nowhere", "text=a&cursor=1", "text=a&count=0"] {
            api.expect(400, "GET", &format!("{JOBS}/search?{query}"), Value::Null);
        }
        api.expect(204, "DELETE", JOBS, Value::Null);
    }
}

#[test]
fn a_large_message_is_found_in_the_log_and_downloaded_whole() {
    let (mut broker, api) = single();
    api.expect(201, "PUT", JOBS, json!({"durable": true}));
    let payload = "1234567".repeat(480_000) + "needle";
    ["small", &payload, "needle"].into_iter().for_each(|payload| publish(&api, payload));
    broker.kill();
    broker.restart();
    broker.await_ready();

    let (items, scanned) = search(&api, "text=needle&truncate=3", || {});
    assert_eq!((column(&items, "payload"), scanned), (json!(["123", "nee"]), 3));
    let piece = |from: &Value| api.get(&format!("{JOBS}/message?id={}&from={from}", items[0]["id"].as_str().unwrap()));
    let first = piece(&json!(0));
    let last = piece(&first["next"]);
    let joined = [&first, &last].map(|piece| piece["payload"].as_str().unwrap()).concat();
    assert!(last["next"].is_null() && joined == base64::engine::general_purpose::STANDARD.encode(payload));
}

#[test]
fn ids_are_refused_in_another_log_and_without_read_permission() {
    let [(_one, api), (_other, elsewhere)] = [single(), single()];
    for api in [&api, &elsewhere] {
        api.expect(201, "PUT", JOBS, json!({"durable": true}));
        ["hit 1", "hit 2"].into_iter().for_each(|payload| publish(api, payload));
    }
    let page = api.get(&format!("{JOBS}/search?text=hit&count=1"));
    let [id, numbering, cursor] =
        [&page["items"][0]["id"], &page["numbering"], &page["cursor"]].map(|it| it.as_str().unwrap());
    let (selection, delete) = (json!({"ids": [id], "numbering": numbering}), format!("{JOBS}/delete-messages"));
    for (status, api) in [(409, &elsewhere), (401, &api.new_user("anna", "management", Some("^other$")))] {
        api.expect(status, "GET", &format!("{JOBS}/search?text=hit&cursor={cursor}"), Value::Null);
        api.expect(status, "GET", &format!("{JOBS}/message?id={id}&numbering={numbering}"), Value::Null);
        api.expect(status, "POST", &format!("{JOBS}/redrive"), selection.clone());
        api.expect(status, "POST", &delete, selection.clone());
    }
    api.expect(400, "POST", &delete, json!({"ids": [id]}));
    api.expect(400, "POST", &delete, json!({"numbering": numbering}));
    assert_eq!([1, 2].map(|_| api.expect(200, "POST", &delete, selection.clone())["deleted"].take()), [1, 0]);
    api.expect(404, "GET", &format!("{JOBS}/message?id={id}"), Value::Null);
    assert_eq!(column(&search(&api, "text=hit", || {}).0, "payload"), json!(["hit 2"]));
}
