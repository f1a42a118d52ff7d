//! `understudy queue` and the list commands against real brokers.

use serde_json::Value;
use understudy_protocol::{BasicProperties, FieldTable};
use understudy_record::ShortStr;

use crate::harness::Cluster;

/// Several batches of a move.
const BACKLOG: u64 = 3000;

fn json(cluster: &Cluster, arguments: &[&str]) -> Value {
    let output = cluster.understudy(&[arguments, &["--json"]].concat()).unwrap();
    serde_json::from_str(&output).unwrap()
}

fn ready(cluster: &Cluster, queue: &str) -> u64 {
    json(cluster, &["queue", "show", queue])["messages_ready"].as_u64().unwrap()
}

fn has(list: &Value, pointer: &str, expected: &str) -> bool {
    list.as_array().unwrap().iter().any(|item| item.pointer(pointer).is_some_and(|value| value == expected))
}

#[test]
fn messages_are_inspected_redriven_moved_and_purged() {
    let mut cluster = Cluster::start();
    let mut client = cluster.client();
    let dead_lettering = FieldTable::new()
        .with("x-dead-letter-exchange", ShortStr::EMPTY)
        .with("x-dead-letter-routing-key", ShortStr::from_static("dead/letters"));
    client.declare_with("orders", dead_lettering).unwrap();
    client.declare("dead/letters").unwrap();
    client.declare("parked").unwrap();
    client.declare("idle").unwrap();
    client.consume("idle", 7).unwrap();
    client.select_confirms();
    client.publish_confirmed("orders", "bad\x1b[2J").unwrap();
    let rejected = client.get("orders", false).unwrap();
    client.nack(rejected.delivery_tag, false);
    for number in 0..BACKLOG {
        client.publish("orders", number.to_string());
    }
    client.await_confirms().unwrap();

    assert_eq!(json(&cluster, &["queue", "list", "--sort", "messages"])[0]["name"], "orders");
    assert!(has(&json(&cluster, &["exchange", "list", "--vhost", "/"]), "/name", "amq.topic"));
    assert!(has(&json(&cluster, &["binding", "list", "--vhost", "/"]), "/destination", "orders"));
    assert!(has(&json(&cluster, &["connection", "list", "--vhost", "/"]), "/user", "guest"));
    assert!(has(&json(&cluster, &["consumer", "list"]), "/queue/name", "idle"));
    let error = cluster.understudy(&["queue", "list", "--vhost", "none"]).unwrap_err();
    assert!(error.contains("there is no virtual host 'none'"), "{error}");

    let peeked = cluster.understudy(&["queue", "peek", "dead/letters"]).unwrap();
    assert!(peeked.contains("Header x-death:") && peeked.contains(r"  | bad\u{1b}[2J"), "{peeked}");
    assert_eq!(cluster.understudy(&["queue", "redrive", "dead/letters"]).unwrap(), "moved 1 of 1 message\n");
    assert_eq!([ready(&cluster, "dead/letters"), ready(&cluster, "orders")], [0, BACKLOG + 1]);

    let first = json(&cluster, &["queue", "peek", "orders", "--count", "1"])["items"][0].clone();
    assert_eq!(first["payload"], "0");
    assert_eq!(
        json(&cluster, &["queue", "move", "orders", "parked", "--id", first["id"].as_str().unwrap()])["moved"],
        1
    );

    client.publish_confirmed("orders", r#"{"poison":12345678901234567890123}"#).unwrap();
    let found = cluster.understudy(&["queue", "find", "orders", "POISON", "--move-to", "parked"]).unwrap();
    let end = "\"poison\": 12345678901234567890123\n  | }\n\nfound 1 among 3001 messages\nmoved 1 of 1 message\n";
    assert!(found.ends_with(end), "{found}");
    let (directory, delete) = (tempfile::tempdir().unwrap(), ["queue", "find", "parked", "poison", "--delete"]);
    assert!(cluster.understudy(&delete).unwrap_err().contains("pass --yes"));
    let file = directory.path().join("saved");
    let deleted = json(&cluster, &[&delete[..], &["--yes", "--download", file.to_str().unwrap()]].concat());
    assert_eq!(deleted["action"]["deleted"], 1);
    assert!(std::fs::read_to_string(file).unwrap().contains("12345678901234567890123"));

    // The command waits for the next primary.
    let primary = cluster.primary();
    cluster.brokers[primary].kill();
    assert_eq!(json(&cluster, &["queue", "move", "orders", "parked"])["total"], BACKLOG);
    assert_eq!([ready(&cluster, "orders"), ready(&cluster, "parked")], [0, BACKLOG + 1]);

    let error = cluster.understudy(&["queue", "purge", "parked"]).unwrap_err();
    assert!(error.contains("currently 3001 messages") && error.contains("pass --yes"), "{error}");
    cluster.understudy(&["queue", "delete", "parked", "--if-empty", "--yes"]).unwrap_err();
    assert_eq!(ready(&cluster, "parked"), BACKLOG + 1);
    cluster.understudy(&["queue", "purge", "parked", "--yes"]).unwrap();
    assert_eq!(ready(&cluster, "parked"), 0);
    cluster.understudy(&["queue", "delete", "parked", "--if-empty", "--yes"]).unwrap();
    let error = cluster.understudy(&["queue", "show", "parked"]).unwrap_err();
    assert!(error.contains("there is no queue 'parked'"), "{error}");
}

#[test]
fn a_stream_is_peeked_at_by_offset_and_time() {
    let cluster = Cluster::start();
    let mut client = cluster.client();
    client.declare_with("log", FieldTable::new().with("x-queue-type", "stream")).unwrap();
    client.select_confirms();
    ["a", "b", "c"].into_iter().for_each(|body| client.publish_confirmed("log", body).unwrap());
    let peek = |flags: &[&str]| cluster.understudy(&[&["queue", "peek", "log"], flags].concat());

    let second = peek(&["--offset=1", "--count=1"]).unwrap();
    assert!(second.ends_with("  | b\n\nContinue with --after 1\n"), "{second}");
    let arrived = second.lines().find_map(|line| line.strip_prefix("Arrived:")).unwrap().trim();
    assert!(peek(&["--since", arrived]).unwrap().contains("  | b\n"));
    assert_eq!(peek(&["--since=2999-01-01T00:00:00+02:00"]).unwrap(), "no messages\n");
    assert!(peek(&["--since=yesterday"]).unwrap_err().contains("RFC 3339"));
    assert!(cluster.understudy(&["queue", "show", "log"]).unwrap().contains("Next offset:           3\n"));
}

#[test]
fn topology_is_created_used_and_deleted() {
    let cluster = Cluster::start();
    let run = |line: &str| cluster.understudy(&Vec::from_iter(line.split(' ')));
    let read = |line: &str| json(&cluster, &Vec::from_iter(line.split(' ')));
    let refused = |line: &str, expected: &str| {
        let error = run(line).unwrap_err();
        assert!(error.contains(expected), "{line}: {error}");
    };
    let create = "queue create eu/orders --argument x-max-length=5";
    assert_eq!([read(create)["result"].take(), read(create)["result"].take()], ["created", "unchanged"]);
    refused("queue create eu/orders", "x-max-length");
    run("exchange create shop --type topic").unwrap();
    run("binding create shop eu/orders --routing-key eu.# --argument a=1").unwrap();
    assert_eq!(read("binding list --name SHOP").as_array().unwrap().len(), 1);
    assert_eq!(read("exchange list --name SHOP").as_array().unwrap().len(), 1);
    assert_eq!(read("exchange trace shop --routing-key eu.new")["queues"][0], "eu/orders");

    run("queue pause eu/orders").unwrap();
    run("exchange publish shop --routing-key eu.new --body hello --header try=2").unwrap();
    assert_eq!(read("queue show eu/orders")["state"], "paused");
    run("queue resume eu/orders").unwrap();
    let message = read("queue peek eu/orders")["items"][0].take();
    assert_eq!(message["properties"], serde_json::json!({"delivery_mode": 2, "headers": {"try": 2}}));

    let mut client = cluster.client();
    client.get("eu/orders", false).unwrap();
    let connection = read("channel list --vhost /")[0]["connection_details"]["name"].take();
    let connection = connection.as_str().unwrap();
    assert_eq!(json(&cluster, &["connection", "show", connection])["channel_details"][0]["messages_unacknowledged"], 1);
    cluster.understudy(&["connection", "close", connection, "--yes"]).unwrap();
    assert_eq!(ready(&cluster, "eu/orders"), 1);

    refused("binding delete shop eu/orders --routing-key eu.# --yes", "there is no binding");
    run("binding delete shop eu/orders --routing-key eu.# --argument a=1 --yes").unwrap();
    refused("exchange delete shop", "pass --yes");
    run("exchange delete shop --if-unused --yes").unwrap();
    refused("exchange trace shop", "there is no exchange 'shop'");
    run("vhost update / --protected true").unwrap();
    refused("vhost delete / --yes", "protected from deletion");
    refused("top", "needs an interactive terminal");
}

#[test]
fn a_dry_run_imports_nothing_and_fails_if_the_import_would() {
    let (cluster, file) = (Cluster::start(), tempfile::NamedTempFile::new().unwrap());
    let import = |durable: bool, flags: &[&str]| {
        std::fs::write(&file, format!(r#"{{"queues": [{{"name": "orders", "durable": {durable}}}]}}"#)).unwrap();
        cluster.understudy(&[&["definitions", "import", file.path().to_str().unwrap()], flags].concat())
    };
    let preview = import(true, &["--dry-run"]).unwrap();
    assert!(preview.starts_with("created: queue 'orders'") && preview.ends_with("imported: 1 created\n"), "{preview}");
    assert_eq!(json(&cluster, &["queue", "list"]), serde_json::json!([]));

    import(true, &[]).unwrap();
    assert_eq!(import(true, &["--dry-run"]).unwrap(), "dry run, nothing was imported: 1 unchanged\n");
    let conflict = import(false, &["--dry-run"]).unwrap_err();
    assert!(conflict.contains("differs: queue 'orders'"), "{conflict}");
    import(false, &[]).unwrap_err();
}

#[test]
fn an_action_takes_all_exact_matches_and_no_others() {
    let cluster = Cluster::start();
    let mut client = cluster.client().publishing_to("orders");
    client.declare("parked").unwrap();
    for tenant in std::iter::repeat_n(1, 120).chain(10..20) {
        client.publish_confirmed("orders", format!("/pay?tenant={tenant}")).unwrap();
    }
    let find =
        |options: &[&str]| cluster.understudy(&[&["queue", "find", "orders", "tenant=1"], options].concat()).unwrap();
    let moved = find(&["--move-to", "parked"]);
    assert!(moved.contains("20 more are not shown") && moved.contains("matches: 10 messages; --substring"), "{moved}");
    assert_eq!([ready(&cluster, "orders"), ready(&cluster, "parked")], [10, 120]);
    assert!(find(&["--delete", "--yes", "--substring", "--limit", "4"]).ends_with("deleted 4 of 4 messages\n"));
}

#[test]
fn an_import_spares_other_virtual_hosts_and_says_that_it_deleted_guest() {
    let (cluster, file) = (Cluster::start(), tempfile::NamedTempFile::new().unwrap());
    let definitions =
        r#"{"users": [{"name": "app", "password": "secret"}], "queues": [{"name": "orders", "vhost": "/"}]}"#;
    std::fs::write(&file, definitions).unwrap();
    let import = |flags: &[&str]| {
        cluster.understudy(&[&["definitions", "import", file.path().to_str().unwrap()], flags].concat())
    };
    assert!(import(&["--vhost", "staging"]).unwrap_err().contains("would change virtual host '/'"));
    assert_eq!(json(&cluster, &["queue", "list"]), serde_json::json!([]));
    assert_eq!([(); 2].map(|()| import(&[]).unwrap().contains("deleted: the built-in user 'guest'")), [true, false]);
}

#[test]
fn previews_pauses_and_questions_name_the_messages_at_risk() {
    let cluster = Cluster::start();
    let mut client = cluster.client();
    client.declare_with("orders", FieldTable::new().with("x-message-ttl", 3_600_000)).unwrap();
    client.select_confirms();
    (0..50).for_each(|number| client.publish("orders", number.to_string()));
    client.await_confirms().unwrap();
    for scope in [&[][..], &["--operator"]] {
        let command = [&["policy", "set", "cap", ".*", r#"{"max-length": 10}"#, "--dry-run"], scope].concat();
        let preview = cluster.understudy(&command).unwrap();
        let line = "discards: queue 'orders' in vhost '/': 40 of its 50 messages would be dropped under policy 'cap'\n";
        assert!(preview.starts_with(line), "{preview}");
    }
    assert_eq!(ready(&cluster, "orders"), 50);
    assert_eq!(
        json(&cluster, &["queue", "show", "orders"])["pause_warning"],
        "a pause does not stop its messages from expiring"
    );

    let delaying = ["--type", "x-delayed-message", "--argument", "x-delayed-type=fanout"];
    cluster.understudy(&[&["exchange", "create", "later"][..], &delaying].concat()).unwrap();
    let headers = Some(FieldTable::new().with("x-delay", 3_600_000));
    client.publish_to_as("later", "", BasicProperties { headers, ..BasicProperties::default() }, "reminder");
    client.await_confirms().unwrap();
    let peeked = cluster.understudy(&["exchange", "peek", "later"]).unwrap();
    assert!(peeked.contains("Due:") && peeked.contains("| reminder"), "{peeked}");
    assert!(
        cluster.understudy(&["exchange", "purge", "later"]).unwrap_err().contains("currently 1. Nothing was changed")
    );
    cluster.understudy(&["exchange", "purge", "later", "--yes"]).unwrap();
    assert_eq!(cluster.understudy(&["exchange", "peek", "later"]).unwrap(), "no messages\n");
}

#[test]
fn waiting_retries_and_blocked_keys_are_shown_and_retried_after_a_failover() {
    let mut cluster = Cluster::start();
    let definitions = serde_json::json!({
        "rabbitmq_version": "4.3.0",
        "queues": [{"vhost": "/", "name": "orders", "durable": true, "arguments": {
            "x-queue-type": "quorum", "x-consumer-disconnected-timeout": 1000, "x-ordering": "serial", "x-ordering-key": "@routing-key"}}],
        "exchanges": [{"vhost": "/", "name": "shards", "type": "x-modulus-hash", "durable": true, "arguments": {}}],
        "bindings": [{"vhost": "/", "source": "shards", "destination": "orders", "destination_type": "queue", "routing_key": ""}],
        "policies": [{"vhost": "/", "name": "retry", "pattern": "^orders$", "apply-to": "quorum_queues", "definition": {
            "delayed-retry-type": "all", "delayed-retry-min": 3_600_000, "consumer-disconnected-timeout": 1000}}],
    });
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, definitions.to_string()).unwrap();
    cluster.understudy(&["definitions", "import", file.path().to_str().unwrap()]).unwrap();
    let exported: Value = serde_json::from_str(&cluster.understudy(&["definitions", "export"]).unwrap()).unwrap();
    for list in [&exported["exchanges"], &json(&cluster, &["exchange", "list"])] {
        let shards = list.as_array().unwrap().iter().find(|it| it["name"] == "shards").unwrap();
        assert_eq!((&shards["type"], &shards["arguments"]), (&"x-modulus-hash".into(), &serde_json::json!({})));
    }

    let mut client = cluster.client();
    client.select_confirms();
    ["first", "second"].into_iter().for_each(|body| client.publish_to("shards", "key\x1b", body));
    client.await_confirms().unwrap();
    let first = client.get("orders", false).unwrap();
    client.requeue(first.delivery_tag);
    assert!(client.get("orders", false).is_none());
    let primary = cluster.primary();
    cluster.brokers[primary].kill();
    assert_eq!(json(&cluster, &["queue", "peek", "orders"])["items"][0]["state"], "delayed");
    let mut client = cluster.client();
    assert!(client.get("orders", false).is_none());

    let queue = json(&cluster, &["queue", "show", "orders"]);
    assert_eq!([&queue["messages"], &queue["messages_ready"], &queue["messages_delayed"]], [2, 1, 1]);
    let shown = cluster.understudy(&["queue", "show", "orders"]).unwrap();
    assert!(shown.contains(r"key\u{1b}") && shown.contains("'x-consumer-disconnected-timeout' is stored"), "{shown}");
    let question = cluster.understudy(&["queue", "purge", "orders"]).unwrap_err();
    assert!(question.contains("1 message, and 1 waiting for a retry"), "{question}");
    assert!(cluster.understudy(&["queue", "retry", "orders"]).unwrap().contains("ended the delay of 1 message"));
    assert_eq!(client.get("orders", false).unwrap().body.to_contiguous(), "first");
}
