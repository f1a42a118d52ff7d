//! Tags, permissions and logins.

use std::fmt::Write;

use expect_test::expect_file;
use serde_json::{Value, json};
use understudy_management::route_list;

use super::http::{Api, column};
use super::{listen, single};
use crate::bad_clients::cheap_hash;
use crate::harness::Single;

/// Each route gets an invalid body and the names of objects that do not exist, so that no request changes anything.
#[test]
fn every_route_admits_the_listed_tags_and_no_others() {
    let (_broker, guest) = single();
    let mut users = vec![("anonymous".to_owned(), guest.logged_in(None))];
    for tag in ["", "impersonator", "management", "policymaker", "monitoring", "administrator"] {
        // Without the `+`, the user has no permissions in the virtual host.
        users.push((format!("{tag}+"), guest.new_user(&format!("in-{tag}"), tag, Some(".*"))));
        users.push((tag.to_owned(), guest.new_user(&format!("out-{tag}"), tag, None)));
    }
    let mut table = String::new();
    for (method, route) in route_list() {
        let fill = |segment| match segment {
            "{vhost}" => "%2F",
            "{kind}" => "q",
            placeholder if placeholder.starts_with('{') => "absent",
            literal => literal,
        };
        let path = route.split('/').map(fill).collect::<Vec<_>>().join("/");
        let is_admitted = |(_, api): &&(String, Api)| {
            let answer = api.send(method.as_str(), &path, "[");
            assert!(answer.status < 500 || path.contains("/health/"), "{method} {path}: {answer:?}");
            answer.status != 401
        };
        let admitted: Vec<_> = users.iter().filter(is_admitted).map(|(name, _)| name.as_str()).collect();
        let needed = admitted.iter().filter(|name| name.strip_suffix('+').is_none_or(|tag| !admitted.contains(&tag)));
        writeln!(table, "{method} {route}: {}", needed.copied().collect::<Vec<_>>().join(" ")).unwrap();
    }
    expect_file!["access.txt"].assert_eq(&table);
}

#[test]
fn users_see_and_change_only_what_their_permissions_allow() {
    let (broker, guest) = single();
    guest.expect(201, "PUT", "/api/vhosts/other", Value::Null);
    for queue in ["%2F/own", "%2F/foreign", "other/hidden"] {
        guest.expect(201, "PUT", &format!("/api/queues/{queue}"), json!({"durable": true}));
    }
    guest.expect(201, "PUT", "/api/policies/other/p", json!({"pattern": "", "definition": {"max-length": 1}}));
    let user = guest.new_user("anna", "policymaker", Some("^own"));
    let _guests_connection = broker.client();

    assert_eq!(column(&user.get("/api/vhosts"), "name"), json!(["/"]));
    assert_eq!(column(&user.get("/api/queues"), "name"), json!(["foreign", "own"]));
    assert_eq!(user.get("/api/overview")["object_totals"]["queues"], 2);
    for list in ["exchanges", "bindings"] {
        assert!(!user.get(&format!("/api/{list}")).to_string().contains("other"), "{list}");
    }
    for list in ["policies", "connections", "channels"] {
        assert_eq!(user.get(&format!("/api/{list}")), json!([]), "{list}");
        assert_ne!(guest.get(&format!("/api/{list}")), json!([]), "{list}");
    }

    user.get("/api/queues/%2F/own/messages");
    user.expect(204, "DELETE", "/api/queues/%2F/own/contents", Value::Null);
    for (method, path, body) in [
        ("GET", "queues/%2F/foreign/messages", Value::Null),
        ("POST", "queues/%2F/foreign/get", json!({"count": 1, "ackmode": "ack_requeue_true"})),
        ("POST", "queues/%2F/foreign/move", json!({"destination": "own"})),
        ("DELETE", "queues/%2F/foreign", Value::Null),
        ("DELETE", "queues/%2F/foreign/contents", Value::Null),
        ("PUT", "queues/%2F/new", Value::Null),
        ("POST", "exchanges/%2F/amq.topic/publish", json!({"routing_key": "", "payload": ""})),
        ("DELETE", "connections/username/guest", Value::Null),
    ] {
        user.expect(401, method, &format!("/api/{path}"), body);
    }
}

#[test]
fn logins_and_changes_are_logged_with_the_user_and_guessing_is_limited() {
    let (broker, guest) = single();
    let user = guest.new_user("anna", "management", Some(".*"));
    user.expect(201, "PUT", "/api/queues/%2F/jobs", Value::Null);
    let log = broker.log();
    let has = |parts: &[&str]| log.lines().any(|line| parts.iter().all(|part| line.contains(part)));
    assert!(has(&["logged in to the management API", "anna"]), "{log}");
    assert!(has(&["management request", "anna", "PUT", "/api/queues/%2F/jobs", "201"]), "{log}");
    assert!(!log.contains("secret"));

    let guess = |number| guest.logged_in(Some(&format!("guest:{number}"))).send("GET", "/api/whoami", "").status;
    assert_eq!((0..21).map(guess).collect::<Vec<_>>(), [[401; 20].as_slice(), &[429]].concat());
    assert_eq!(user.get("/api/whoami"), json!({"name": "anna", "tags": ["management"]}));

    guest.expect(204, "DELETE", "/api/users/anna", Value::Null);
    user.expect(401, "GET", "/api/whoami", Value::Null);
}

#[test]
fn the_built_in_guest_keeps_its_access_with_a_new_password() {
    let (_broker, guest) = single();
    guest.expect(400, "PUT", "/api/users/guest", json!({"password_hash": "!", "tags": "administrator"}));
    guest.expect(204, "PUT", "/api/users/guest", json!({"password": "new", "tags": "management"}));
    guest.expect(401, "GET", "/api/whoami", Value::Null);
    let stored = guest.logged_in(Some("guest:new"));
    assert_eq!(stored.get("/api/whoami")["tags"], json!(["management"]));
    stored.expect(201, "PUT", "/api/queues/%2F/jobs", Value::Null);
}

#[test]
fn a_user_of_the_users_file_cannot_be_replaced() {
    let mut api = None;
    let _broker = Single::start_with(|settings| {
        let file = settings.data.with_file_name("users");
        std::fs::write(&file, format!("root:{}\n", cheap_hash("secret"))).unwrap();
        settings.users_file = Some(file);
        api = Some(listen(settings).logged_in(Some("root:secret")));
    });
    let root = api.unwrap();
    let refusal = root.expect(400, "PUT", "/api/users/root", json!({"password": "other", "tags": ""}));
    assert!(refusal["reason"].as_str().unwrap().contains("users file"), "{refusal}");
    assert_eq!(root.get("/api/users"), json!([]));
    root.logged_in(Some("root:other")).expect(401, "GET", "/api/whoami", Value::Null);
}

#[test]
fn another_site_cannot_use_a_browsers_login() {
    let (_broker, guest) = single();
    let page = guest.with_header("Host: localhost:15672");
    for header in ["Sec-Fetch-Site: cross-site", "Origin: http://other.example"] {
        page.with_header(header).expect(403, "PUT", "/api/queues/%2F/jobs", Value::Null);
    }
    guest.with_header("Host: other.example:15672").expect(403, "GET", "/api/queues", Value::Null);
    page.with_header("Origin: http://localhost:15672").expect(201, "PUT", "/api/queues/%2F/jobs", Value::Null);

    let anonymous = guest.logged_in(None);
    assert!(anonymous.send("GET", "/api/whoami", "").head.contains("www-authenticate"));
    assert!(
        !anonymous.with_header("X-Requested-With: x").send("GET", "/api/whoami", "").head.contains("www-authenticate")
    );
    let console = anonymous.send("GET", "/", "");
    assert!(console.status == 200 && console.head.contains("frame-ancestors 'none'"), "{console:?}");
    assert_eq!(anonymous.send("GET", "/../Cargo.toml", "").status, 404);
}

#[test]
fn closing_a_users_connections_also_ends_its_detached_sessions() {
    let (broker, api) = super::single();
    let gateway = crate::gateway::Gateway::start(&[broker.amqp()], &["--session-timeout-ms=300000"]);
    let mut client = crate::harness::Client::guest(gateway.address);
    client.declare("work").unwrap();
    drop(gateway);
    crate::harness::await_true("the session is detached", || {
        api.get("/api/understudy/sessions")[0]["state"] == "detached"
    });
    api.expect(204, "DELETE", "/api/connections/username/guest", Value::Null);
    assert_eq!(api.get("/api/understudy/sessions"), json!([]));
}
