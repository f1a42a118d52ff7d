//! Bad requests, and TLS.

use serde_json::json;
use understudy_management::MAX_BODY_BYTES;
use understudy_testkit::Authority;

use super::{listen, single};
use crate::harness::tls::{Amqps, connect_tls};
use crate::harness::{Single, free_ports, loopback};

#[test]
fn a_bad_request_is_refused_with_its_cause() {
    let (broker, api) = single();
    broker.client().declare("jobs").unwrap();
    let (long, deep) = ("n".repeat(256), format!("{}1{}", r#"{"a":"#.repeat(100), "}".repeat(100)));
    let publish = |properties: &str| format!(r#"{{"routing_key":"jobs","payload":"","properties":{properties}}}"#);
    let (queue, exchange) = ("/api/queues/%2F/new", "/api/exchanges/%2F//publish");
    let too_large = "x".repeat(130_000);
    for (method, path, body, status, cause) in [
        ("PUT", queue, "{".to_owned(), 400, "JSON object"),
        ("PUT", queue, r#"{"durable": 3}"#.to_owned(), 400, "'durable' must be true or false"),
        ("PUT", queue, r#"{"arguments": {"x-max-length": "a"}}"#.to_owned(), 400, "x-max-length"),
        ("PUT", queue, format!(r#"{{"arguments": {deep}}}"#), 400, ""),
        ("PUT", queue, json!({"arguments": {"a": too_large}}).to_string(), 400, "larger than"),
        ("PUT", &format!("/api/queues/%2F/{long}"), String::new(), 400, "longer than 255 bytes"),
        ("PUT", "/api/queues/absent/new", String::new(), 404, "Not Found"),
        ("PUT", "/api/exchanges/%2F/x", r#"{"type": "odd"}"#.to_owned(), 400, "odd"),
        ("PUT", "/api/users/%FF", r#"{"tags": ""}"#.to_owned(), 400, "UTF-8"),
        ("PUT", "/api/users/u", r#"{"tags": "", "password_hash": "!"}"#.to_owned(), 400, "Base64"),
        (
            "PUT",
            "/api/policies/%2F/p",
            r#"{"pattern": "(", "definition": {"max-length": 1}}"#.to_owned(),
            400,
            "Validation",
        ),
        ("POST", "/api/definitions", r#"{"queues": [{"name": "new"}, {}]}"#.to_owned(), 400, "nothing was changed"),
        (
            "POST",
            "/api/definitions",
            json!({"queues": [{"name": "new", "arguments": {"a": vec![0; 500_000]}}]}).to_string(),
            400,
            "larger than",
        ),
        ("PUT", queue, json!({"a": vec![0; 140_000]}).to_string(), 400, "larger than"),
        ("POST", exchange, publish(r#"{"priority": 256}"#), 400, "'priority'"),
        ("POST", exchange, publish(&format!(r#"{{"headers": {deep}}}"#)), 400, "properties are invalid"),
        ("POST", exchange, publish(&json!({"headers": {"a": too_large}}).to_string()), 400, "larger than"),
        ("POST", exchange, " ".repeat(MAX_BODY_BYTES + 1), 413, "larger than"),
        ("POST", "/api/queues/%2F/jobs/get", r#"{"count": 1, "ackmode": "x"}"#.to_owned(), 400, "'ackmode'"),
        ("POST", "/api/queues/%2F/jobs/move", r#"{"destination": "x", "cursor": "?"}"#.to_owned(), 400, "cursor"),
        ("POST", "/api/queues", String::new(), 405, "only GET"),
        ("GET", "/api/queues?page=0", String::new(), 400, "'page'"),
        ("GET", "/api/queues?page=2", String::new(), 400, "page_out_of_range"),
        ("GET", "/api/queues?name=(&use_regex=true", String::new(), 400, "regular expression"),
    ] {
        let answer = api.send(method, path, &body);
        assert!(answer.status == status && answer.body.contains(cause), "{method} {path} {body:.80}: {answer:?}");
    }
    assert_eq!(api.get("/api/queues?columns=name,messages"), json!([{"name": "jobs", "messages": 0}]));
}

#[test]
fn passwords_that_are_restricted_to_tls_work_only_over_https() {
    let (authority, [address]) = (Authority::new(), free_ports().map(loopback));
    let (pair, mut api) = (authority.issue("broker", 30), None);
    let _broker = Single::start_with(|settings| {
        Amqps::give(settings, settings.data.with_file_name("amqps"), &authority, &pair);
        settings.tls_only = true;
        settings
            .extra
            .extend([format!("--management-tls-listen={address}"), "--sasl-tls-only=PLAIN,AMQPLAIN".to_owned()]);
        api = Some(listen(settings));
    });
    let api = api.unwrap();
    assert_eq!(api.send("GET", "/api/whoami", "").status, 401);
    let over_tls = |path| api.send_over(connect_tls(address, &authority, None).unwrap(), "GET", path, "").status;
    assert_eq!(over_tls("/api/whoami"), 200);
    assert_eq!(over_tls("/api/health/checks/certificate-expiration/28/days"), 200);
    assert_eq!(over_tls("/api/health/checks/certificate-expiration/30/days"), 503);
}
