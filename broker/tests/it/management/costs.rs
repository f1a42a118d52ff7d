//! No request takes unbounded memory or time, or keeps other users waiting.

use std::io::{ErrorKind, Read};
use std::thread;

use serde_json::{Value, json};

use super::http::Api;
use super::single;

const RECURSIVE: &str = r"(?=a)(a\g<1>?\g<1>?\g<1>?)";
const EXPONENTIAL: &str = r"^([\w-]+\.?)+(?<=\.dlq)$";

fn policy(pattern: &str, priority: i32) -> Value {
    json!({"pattern": pattern, "priority": priority, "definition": {"max-length": 5}})
}

fn declare_queues(api: &Api, count: usize) {
    let queues: Value =
        (0..count).map(|it| json!({"name": format!("orders.eu-west.tenant-{it:06}.invoices")})).collect();
    api.expect(204, "POST", "/api/definitions", json!({"queues": queues}));
}

#[track_caller]
fn assert_refused(api: &Api, method: &str, path: &str, body: &Value, cause: &str) {
    let answer = api.send(method, path, &body.to_string());
    assert!(
        answer.status == 400 && answer.body.contains(cause),
        "{method} {path}: {} {:.300}",
        answer.status,
        answer.body
    );
}

#[test]
fn a_recursive_pattern_is_refused_everywhere() {
    let (_broker, api) = single();
    let user = api.new_user("anna", "policymaker", Some(".*"));
    assert_refused(
        &user,
        "GET",
        "/api/queues?use_regex=true&name=(a%5Cg%3C1%3E?%5Cg%3C1%3E?)",
        &Value::Null,
        "recursion",
    );
    assert_refused(&user, "PUT", "/api/policies/%2F/p", &policy(RECURSIVE, 0), "recursion");
    let permission = json!({"configure": "", "write": RECURSIVE, "read": "", "exchange": "amq.topic"});
    assert_refused(&api, "PUT", "/api/permissions/%2F/anna", &permission, "recursion");
    assert_refused(&api, "PUT", "/api/topic-permissions/%2F/anna", &permission, "recursion");
}

#[test]
fn a_policy_change_that_would_match_for_long_is_refused_and_can_be_avoided() {
    let (_broker, api) = single();
    api.expect(201, "PUT", "/api/policies/%2F/slow", policy(EXPONENTIAL, 0));
    api.expect(201, "PUT", "/api/policies/%2F/all", policy("^orders", 1));
    declare_queues(&api, 100);
    assert_refused(&api, "PUT", "/api/policies/%2F/new", &policy(EXPONENTIAL, 2), "would delay all clients");
    assert_refused(&api, "DELETE", "/api/policies/%2F/all", &Value::Null, "first remove the expensive");
    api.expect(204, "DELETE", "/api/policies/%2F/slow", Value::Null);
    api.expect(204, "DELETE", "/api/policies/%2F/all", Value::Null);
    api.expect(201, "PUT", "/api/policies/%2F/usual", policy(r".*(?<!\.dlq)$", 0));
    assert_eq!(api.get("/api/queues?page=1&page_size=1")["items"][0]["policy"], "usual");
}

#[test]
fn the_patterns_of_a_virtual_host_have_a_limit_together() {
    let (_broker, api) = single();
    let put =
        |number: usize| api.send("PUT", &format!("/api/policies/%2F/{number}"), &policy(EXPONENTIAL, 0).to_string());
    let refusal = (0..100).map(put).find(|answer| answer.status != 201).unwrap();
    assert!(refusal.status == 400 && refusal.body.contains("together may take"), "{refusal:?}");
    assert_eq!(put(0).status, 204);
}

#[test]
fn an_expensive_password_hash_is_refused() {
    let (_broker, api) = single();
    let hash = format!("$argon2id$v=19$m=4194304,t=1,p=1$c29tZXNhbHRzb21l${}", "A".repeat(43));
    assert_refused(&api, "PUT", "/api/users/big", &json!({"password_hash": hash, "tags": ""}), "too expensive");
}

#[test]
fn an_import_has_limits_on_entries_and_passwords() {
    let (_broker, api) = single();
    let malformed = format!(r#"{{"queues":[{}{{}}]}}"#, r#"{"a":0},"#.repeat(200_000));
    let answer = api.send("POST", "/api/definitions", &malformed);
    assert!(
        answer.status == 400 && answer.body.contains("nothing was changed") && answer.body.len() < 4096,
        "{answer:?}"
    );
    let users: Value = (0..1001).map(|it| json!({"name": it.to_string(), "password": "secret"})).collect();
    assert_refused(&api, "POST", "/api/definitions", &json!({"users": users}), "more than 1000 plain passwords");
}

#[test]
fn simultaneous_correct_logins_all_succeed() {
    let (_broker, api) = single();
    let users: Vec<_> = (0..30).map(|number| api.new_user(&format!("u{number}"), "management", None)).collect();
    let logins: Vec<_> =
        users.into_iter().map(|user| thread::spawn(move || user.send("GET", "/api/whoami", "").status)).collect();
    assert_eq!(logins.into_iter().map(|login| login.join().unwrap()).collect::<Vec<_>>(), [200; 30]);
}

#[test]
fn a_large_body_is_not_read_before_the_login() {
    let (_broker, api) = single();
    let mut upload = api.logged_in(None).begin("POST", "/api/definitions", &" ".repeat(1 << 20), 40 << 10);
    let mut status = [0; 12];
    upload.read_exact(&mut status).unwrap();
    assert!(status.ends_with(b"401"), "{}", String::from_utf8_lossy(&status));
}

#[test]
fn a_stalled_upload_delays_only_large_requests_of_the_same_user() {
    let (broker, api) = single();
    broker.client().declare("jobs").unwrap();
    let slow = api.new_user("slow", "management", Some(".*"));
    let (path, padding) = ("/api/exchanges/%2F//publish", " ".repeat(9 << 20));
    let body = format!(r#"{padding}{{"routing_key":"jobs","payload":"","properties":{{}}}}"#);
    // More than the sockets' buffers hold, so a finished write shows that the broker is reading the body.
    let stalled = slow.begin("POST", path, &body, padding.len());
    let (same, sent) = (slow.clone(), body.clone());
    let second = thread::spawn(move || same.send("POST", path, &sent).status);
    assert_eq!(api.send("POST", path, &body).status, 200);
    assert_eq!(slow.get("/api/queues/%2F/jobs")["messages"], 1);
    assert!(!second.is_finished());
    drop(stalled);
    assert_eq!(second.join().unwrap(), 200);
}

#[test]
fn an_unread_response_delays_only_large_requests_of_the_same_user() {
    let (broker, api) = single();
    let (mut client, slow) = (broker.client(), api.new_user("slow", "management", Some(".*")));
    client.declare("jobs").unwrap();
    client.select_confirms();
    // The response is larger than the sockets' buffers.
    (0..16).for_each(|_| client.publish_confirmed("jobs", vec![b'x'; 1 << 20]).unwrap());
    let mut reader = slow.begin("GET", "/api/queues/%2F/jobs/messages?count=16&truncate=2000000", "", 0);
    reader.read_exact(&mut [0]).unwrap();
    let (same, path) = (slow.clone(), "/api/queues/%2F/jobs/messages?count=1&truncate=1");
    let second = thread::spawn(move || same.send("GET", path, "").status);
    for _ in 0..20 {
        api.get(path);
        assert_eq!(slow.get("/api/queues/%2F/jobs")["messages"], 16);
    }
    assert!(!second.is_finished());
    drop(reader);
    assert_eq!(second.join().unwrap(), 200);
}

#[test]
fn the_distinct_patterns_of_all_virtual_hosts_have_a_limit_together() {
    let (_broker, api) = single();
    let import = |vhost: usize, family: usize| {
        let policies = (0..100).map(|number| {
            let pattern = format!(r"^(orders|invoices)\.{family}\.{number}\.[a-z0-9-]{{1,64}}\..*");
            json!({"vhost": vhost.to_string(), "name": number.to_string(), "pattern": pattern, "definition": {"expires": 9}})
        });
        let file = json!({"vhosts": [{"name": vhost.to_string()}], "policies": policies.collect::<Value>()});
        api.send("POST", "/api/definitions", &file.to_string())
    };
    let refusal = (0..30).map(|vhost| import(vhost, vhost)).find(|answer| answer.status != 204).unwrap();
    assert!(refusal.body.contains("of all virtual hosts together"), "{refusal:?}");
    assert_eq!(import(99, 0).status, 204, "patterns that are in use take no more memory");
}

#[test]
fn an_upstream_pattern_that_is_slow_to_compile_is_refused() {
    let (_broker, api) = single();
    let definition = json!({"federation-upstream-pattern": format!("(?i){}", r"[\s\S]".repeat(600))});
    assert_refused(
        &api,
        "PUT",
        "/api/policies/%2F/p",
        &json!({"pattern": "", "definition": definition}),
        "ignores case",
    );
}

#[test]
fn connections_that_stall_do_not_keep_a_request_out() {
    let (_broker, api) = single();
    let mut silent: Vec<_> = (0..512).map(|_| api.begin("POST", "/api/definitions", "{}", 0)).collect();
    assert_eq!(api.get("/api/whoami")["name"], "guest");
    assert!(
        silent[0].read(&mut [0]).map_or_else(|error| error.kind() == ErrorKind::ConnectionReset, |bytes| bytes == 0)
    );
    silent[511].set_nonblocking(true).unwrap();
    assert_eq!(silent[511].read(&mut [0]).unwrap_err().kind(), ErrorKind::WouldBlock);
}
