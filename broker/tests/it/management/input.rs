//! The variations of input that RabbitMQ's tools send, and reading back what was written.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use sha2::{Digest, Sha512};
use understudy_protocol::{ClientConfig, FieldTable};

use super::http::{Api, column};
use super::{listen, single};
use crate::harness::{Client, Cluster, Single};

const SHOVEL: &str = "/api/parameters/shovel/%2F/copy";

fn shovel() -> Value {
    let uri = "amqp://boss:secret@127.0.0.1:1";
    json!({"value": {"src-uri": uri, "src-queue": "a", "dest-uri": uri, "dest-queue": "b"}})
}

#[test]
fn a_body_may_be_a_form_or_have_a_byte_order_mark() {
    let (_broker, api) = single();
    let file = r#"{"queues": [{"name": "jobs", "arguments": {"x-queue-type": "undefined"}}]}"#;
    let form = format!("--cut\r\nContent-Disposition: form-data; name=\"file\"\r\n\r\n\u{feff}{file}\r\n--cut--\r\n");
    let uploader = api.with_header("Content-Type: multipart/form-data; boundary=cut");
    for path in ["/api/definitions", "/api/definitions/%2F"] {
        assert_eq!(uploader.send("POST", path, &form).status, 204);
    }
    assert_eq!(api.get("/api/queues/%2F/jobs")["type"], "classic");
    assert_eq!(api.get("/api/definitions")["queues"][0]["type"], "classic");
    let declaration = "\u{feff}{\"durable\": true, \"arguments\": {\"x-queue-type\": \"classic\"}}";
    assert_eq!(api.send("PUT", "/api/queues/%2F/jobs", declaration).status, 204);
    let message = "\u{feff}{\"routing_key\": \"jobs\", \"payload\": \"YW\\nJjZA\", \"payload_encoding\": \"base64\"}";
    assert_eq!(api.send("POST", "/api/exchanges/%2F//publish", message).status, 200);
    let got = api.expect(200, "POST", "/api/queues/%2F/jobs/get", json!({"count": 1, "requeue": false}));
    assert_eq!((&got[0]["payload"], &api.get("/api/queues/%2F/jobs")["messages"]), (&json!("abcd"), &json!(0)));
}

#[test]
fn a_field_without_effect_gets_a_warning() {
    let (_broker, api) = single();
    let head = |path, body: Value| api.send("PUT", path, &body.to_string()).head;
    let warned = head("/api/queues/%2F/q", json!({"durabel": true, "auto-delete": true, "name": "q", "vhost": "/"}));
    assert_eq!(warned.matches("x-understudy-warning").count(), 1, "{warned}");
    assert!(warned.contains("field 'durabel' has no effect"), "{warned}");
    assert_eq!(api.get("/api/queues/%2F/q")["auto_delete"], true);
    let policy = json!({"pattern": "", "apply_to": "queues", "definition": {"ha-mode": "all"}, "é\n": 1});
    let warned = head("/api/policies/%2F/p", policy);
    assert!(warned.contains("ha-mode") && warned.contains(r"field '\u{e9}\n'"), "{warned}");
    assert_eq!(api.get("/api/policies/%2F/p")["apply-to"], "queues");
}

#[test]
fn a_password_hash_is_recognised_in_any_ordinary_form() {
    let (_broker, api) = single();
    let can_log_in = |hash: &str| {
        assert!(
            api.send("PUT", "/api/users/app", &json!({"password_hash": hash, "tags": "management"}).to_string()).status
                < 300
        );
        api.logged_in(Some("app:secret")).send("GET", "/api/whoami", "").status == 200
    };
    api.new_user("app", "", None);
    let read_back = api.get("/api/users/app")["password_hash"].clone();
    api.expect(204, "PUT", "/api/users/app", json!({"password": "secret", "tags": ""}));
    assert_eq!(api.get("/api/users/app")["password_hash"], read_back, "the same password changes nothing");
    assert!(can_log_in(read_back.as_str().unwrap()));
    assert!(can_log_in(api.get("/api/auth/hash_password/secret")["ok"].as_str().unwrap()));
    let sha512 = STANDARD.encode([&b"salt"[..], &Sha512::digest("saltsecret")].concat());
    assert!(can_log_in(&format!("{}\n{}\n", &sha512[..76], &sha512[76..])));
    let md5 = json!({"password_hash": STANDARD.encode([0; 20]), "tags": ""});
    assert!(api.expect(400, "PUT", "/api/users/app", md5)["reason"].as_str().unwrap().contains("MD5"));
}

#[test]
fn limits_are_applied_as_they_are_written() {
    let (_broker, api) = single();
    let path = "/api/parameters/vhost-limits/%2F/limits";
    api.expect(201, "PUT", path, json!({"value": {"max-queues": 9, "max-connections": 0}}));
    api.expect(204, "PUT", path, json!({"value": {"max-queues": 9}}));
    assert_eq!(api.get(path)["value"], json!({"max-queues": 9}));
    api.expect(201, "PUT", "/api/users/app", json!({"password": "secret", "tags": "", "limits": {"max-channels": 2}}));
    assert_eq!(api.get("/api/users/app")["limits"], json!({"max-channels": 2}));
    api.expect(404, "GET", "/api/user-limits/nobody", Value::Null);
}

#[test]
fn pcre_patterns_work_and_read_back_as_written_also_after_a_failover() {
    let (cluster, apis) = cluster();
    let (pattern, topic) = (r"^Event\<[\w-.]+\>$", r"^{client_id}\.|^{username}\.");
    let api = &apis[cluster.backups()[0]];
    let user = api.new_user("app", "management", Some(&format!(r"{pattern}|^amq\.topic$")));
    api.expect(
        201,
        "PUT",
        "/api/topic-permissions/%2F/app",
        json!({"exchange": "amq.topic", "write": topic, "read": ""}),
    );
    api.expect(201, "PUT", "/api/policies/%2F/p", json!({"pattern": pattern, "definition": {"max-length": 1}}));
    let _cluster = fail_over(cluster);

    user.expect(201, "PUT", "/api/queues/%2F/Event%3Ca-b.c%3E", json!({}));
    user.expect(401, "PUT", "/api/queues/%2F/Eventa", json!({}));
    assert_eq!(column(&api.get("/api/queues"), "policy"), json!(["p"]));
    for (key, status) in [("app.status", 200), ("other.status", 401)] {
        user.expect(status, "POST", "/api/exchanges/%2F/amq.topic/publish", json!({"routing_key": key, "payload": ""}));
    }
    assert_eq!(api.get("/api/policies/%2F/p")["pattern"], pattern);
    let exported = api.get("/api/definitions");
    assert_eq!(
        (&exported["policies"][0]["pattern"], &exported["topic_permissions"][0]["write"]),
        (&json!(pattern), &json!(topic))
    );
}

#[test]
fn a_protected_virtual_host_cannot_be_deleted_also_after_a_failover() {
    let (cluster, apis) = cluster();
    let api = &apis[cluster.backups()[0]];
    api.expect(201, "PUT", "/api/vhosts/old", json!({"tags": "a"}));
    let protected = |name| json!({"name": name, "metadata": {"protected_from_deletion": true}});
    api.expect(204, "POST", "/api/definitions", json!({"vhosts": [protected("new"), protected("old")]}));
    api.expect(204, "PUT", "/api/vhosts/old", json!({"tags": "b"}));
    let cluster = fail_over(cluster);

    for name in ["new", "old"] {
        api.expect(412, "DELETE", &format!("/api/vhosts/{name}"), Value::Null);
        assert!(cluster.understudy(&["vhost", "delete", name]).unwrap_err().contains("protected from deletion"));
    }
    let old = api.get("/api/vhosts/old");
    assert_eq!((&old["tags"], &old["protected_from_deletion"]), (&json!(["b"]), &json!(true)));
    assert_eq!(api.get("/api/definitions/old")["metadata"]["protected_from_deletion"], true);
    api.expect(204, "DELETE", "/api/vhosts/old/deletion/protection", Value::Null);
    api.expect(204, "DELETE", "/api/vhosts/old", Value::Null);
}

#[test]
fn only_an_administrator_who_reads_one_link_gets_its_passwords() {
    let (broker, api) = single();
    api.expect(201, "PUT", SHOVEL, shovel());
    assert_eq!(api.get(SHOVEL)["value"], shovel()["value"]);
    broker.await_log("the passwords of a link were read");
    let reader = api.new_user("maker", "policymaker", Some(".*"));
    for (api, path) in [(&reader, SHOVEL), (&api, "/api/parameters"), (&api, "/api/definitions")] {
        let text = api.get(path).to_string();
        assert!(text.contains("boss") && !text.contains("boss:secret"), "{path}: {text}");
    }

    let mut api = None;
    let _strict = Single::start_with(|settings| {
        settings.extra.push("--redact-link-passwords".to_owned());
        api = Some(listen(settings));
    });
    let api = api.unwrap();
    api.expect(201, "PUT", SHOVEL, shovel());
    assert!(!api.get(SHOVEL).to_string().contains("boss:secret"));
}

#[test]
fn line_endings_are_removed_from_names_unless_such_an_object_exists() {
    let (broker, api) = single();
    api.expect(204, "POST", "/api/definitions", json!({"queues": [{"name": "old\r"}]}));
    let mut client = broker.client();
    assert_eq!(client.declare("new\r\n").unwrap().queue.to_string(), "new");
    client.select_confirms();
    for queue in ["new\r\n", "old\r"] {
        client.publish_confirmed(queue, "x").unwrap();
    }
    assert_eq!(
        api.get("/api/queues?columns=name,messages"),
        json!([{"name": "new", "messages": 1}, {"name": "old\r", "messages": 1}])
    );
    assert!(client.get("new\r\n", true).is_some() && client.get("old\r", true).is_some());
}

#[test]
fn only_a_queue_that_counts_deliveries_adds_the_header() {
    let (broker, _api) = single();
    let mut client = Client::connect(broker.amqp(), ClientConfig::default()).unwrap();
    client.select_confirms();
    let arguments = [
        FieldTable::new(),
        FieldTable::new().with("x-delivery-limit", 5),
        FieldTable::new().with("x-queue-type", "quorum"),
    ];
    let headers = arguments.into_iter().enumerate().map(|(number, arguments)| {
        let queue = number.to_string();
        client.declare_with(&queue, arguments).unwrap();
        client.publish_confirmed(&queue, "x").unwrap();
        let tag = client.get(&queue, false).unwrap().delivery_tag;
        client.requeue(tag);
        client.get(&queue, true).unwrap().properties.has_headers()
    });
    assert_eq!(headers.collect::<Vec<_>>(), [false, true, true]);
}

fn cluster() -> (Cluster, Vec<Api>) {
    let apis = std::cell::RefCell::new(Vec::new());
    (Cluster::start_with(|settings| apis.borrow_mut().push(listen(settings))), apis.into_inner())
}

fn fail_over(mut cluster: Cluster) -> Cluster {
    let (_, successor) = cluster.fail_over();
    cluster.brokers[successor].await_ready();
    cluster
}

#[test]
fn a_condition_keeps_a_queue_or_an_exchange_however_it_is_written() {
    let (_broker, api) = single();
    let binding = json!({"source": "x", "destination": "q", "destination_type": "queue"});
    let file =
        json!({"queues": [{"name": "q"}], "exchanges": [{"name": "x", "type": "fanout"}], "bindings": [binding]});
    api.expect(204, "POST", "/api/definitions", file);
    api.expect(200, "POST", "/api/exchanges/%2F/x/publish", json!({"routing_key": "", "payload": "kept"}));
    for query in
        ["if-empty=true", "if_empty=True", "if-empty=1", "if-empty=yes", "if-empty", "if-empty=true&if-empty=false"]
    {
        api.expect(400, "DELETE", &format!("/api/queues/%2F/q?{query}"), Value::Null);
    }
    api.expect(400, "DELETE", "/api/queues/%2F/q", json!({"if_empty": true}));
    api.expect(400, "DELETE", "/api/queues/%2F/q", json!({"ifEmpty": true}));
    api.expect(400, "DELETE", "/api/exchanges/%2F/x", json!({"if_unused": "true"}));
    api.expect(204, "DELETE", "/api/queues/%2F/q?if-empty=false", json!({"if_unused": true}));
}

#[test]
fn the_fields_of_rabbitmq_apply() {
    let (_broker, api) = single();
    api.expect(404, "PUT", "/api/queues/%2F/q", json!({"passive": true}));
    api.expect(404, "PUT", "/api/exchanges/%2F/x", json!({"passive": true}));
    api.expect(404, "POST", "/api/queues/%2F/q/get", json!({"count": 0, "ackmode": "ack_requeue_true"}));
    assert_eq!(api.send("PUT", "/api/vhosts/shop", "null").status, 201);
    let shop = json!({"name": "shop", "description": "new", "protected_from_deletion": true});
    api.expect(204, "POST", "/api/all-configuration", json!({"vhosts": [shop]}));
    assert_eq!(api.get("/api/vhosts/shop")["description"], "new");

    api.expect(400, "PUT", "/api/users/u", json!({"tags": "administrator", "limits": {"max-queues": 1}}));
    let permissions = json!({"shop": {"configure": "", "write": "^w", "read": ""}});
    api.expect(201, "PUT", "/api/users/u", json!({"tags": "protected", "permissions": permissions}));
    assert_eq!(api.get("/api/permissions/shop/u")["write"], "^w");
    api.expect(400, "PUT", "/api/users/u", json!({"tags": ""}));
    api.expect(400, "DELETE", "/api/users/u", Value::Null);
    api.expect(400, "POST", "/api/users/bulk-delete", json!({"users": ["u"]}));
    api.expect(201, "PUT", "/api/topic-permissions/shop/u/amq.topic", json!({"write": "^t", "read": ""}));
    assert_eq!(api.get("/api/topic-permissions/shop/u/amq.topic")["write"], "^t");

    api.expect(204, "PUT", "/api/vhost-limits/shop/max-queues", json!({"value": -1}));
    assert_eq!(api.get("/api/vhost-limits/shop")[0]["value"], json!({"max-queues": -1}));

    let listeners = api.get("/api/overview?columns=listeners.protocol")["listeners"].take();
    assert!(listeners.as_array().unwrap().contains(&json!({"protocol": "amqp"})), "{listeners}");
    for check in ["protocol-listener/AMQP,management", "reached-target-cluster-size", "metadata-store/initialized"] {
        assert_eq!(api.get(&format!("/api/health/checks/{check}"))["status"], "ok");
    }
}

#[test]
fn each_part_of_a_request_that_has_no_effect_is_reported() {
    let (_broker, api) = single();
    let members = json!({"value": [{"upstream": "a", "max-hop": 2}]});
    for (method, path, body, expected) in [
        ("PUT", "queues/%2F/q", json!({"arguments": {"x-max-age": "1D"}}), "argument 'x-max-age'"),
        ("PUT", "queues/%2F/q2", json!({"name": "other"}), "field 'name'"),
        ("GET", "queues?disable_stats=true", Value::Null, "parameter 'disable_stats'"),
        ("DELETE", "queues/%2F/q/contents?count=1", Value::Null, "parameter 'count'"),
        ("DELETE", "queues/%2F/q/contents", json!({"count": 1}), "field 'count'"),
        ("GET", "exchanges/%2F/absent/bindings/source", Value::Null, "no exchange 'absent'"),
        ("PUT", "vhosts/v", json!({"description": "a", "metadata": {"description": "b"}}), "'metadata.description'"),
        ("PUT", "users/u", json!({"tags": "", "administrator": true}), "field 'administrator'"),
        ("PUT", "parameters/federation-upstream-set/v/s", members, "field 'max-hop'"),
        (
            "PUT",
            "parameters/federation-upstream/v/a",
            json!({"value": {"uri": "amqp://?heartbeat=5"}}),
            "query parameters",
        ),
        ("PUT", "parameters/vhost-limits/v/other", json!({"value": {"max-queues": 1}}), "name 'limits'"),
    ] {
        let answer = api.send(method, &format!("/api/{path}"), &body.to_string());
        assert!(answer.status < 300 && answer.head.contains(expected), "{method} {path}: {answer:?}");
    }
}
