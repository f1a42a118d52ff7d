//! Text that users supply: files as editors save them, definitions as people write them, and names with control characters.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;

use serde_json::{Value, json};
use understudy_protocol::ClientConfig;

use crate::bad_clients::cheap_hash;
use crate::harness::tls::{Amqps, Authority, connect_tls};
use crate::harness::{Client, Cluster, Settings, Single, await_true, write_certificates};

type Encode = fn(&str) -> Vec<u8>;

/// As Windows editors and PowerShell save a file: with a byte-order mark and CRLF.
const WINDOWS: [Encode; 2] = [windows_utf8, windows_utf16];

fn windows_text(text: &str) -> String {
    format!("\u{feff}{}", text.replace('\n', "\r\n"))
}

fn windows_utf8(text: &str) -> Vec<u8> {
    windows_text(text).into_bytes()
}

fn windows_utf16(text: &str) -> Vec<u8> {
    windows_text(text).encode_utf16().flat_map(u16::to_le_bytes).collect()
}

fn encode_pem_files(directory: &Path, encode: Encode) {
    for file in ["ca.crt", "tls.crt", "tls.key"].map(|file| directory.join(file)) {
        fs::write(&file, encode(&fs::read_to_string(&file).unwrap())).unwrap();
    }
}

fn can_log_in(address: SocketAddr, user: &str, password: &str) -> bool {
    let config = ClientConfig { user: user.into(), password: password.into(), ..Default::default() };
    Client::connect(address, config).is_ok()
}

fn import_bytes(cluster: &Cluster, bytes: &[u8]) -> Result<String, String> {
    let file = cluster.root.path().join("import.json");
    fs::write(&file, bytes).unwrap();
    cluster.understudy(&["definitions", "import", file.to_str().unwrap()])
}

fn import(cluster: &Cluster, file: &Value) -> Result<String, String> {
    import_bytes(cluster, file.to_string().as_bytes())
}

#[test]
fn every_user_of_a_windows_users_file_logs_in() {
    for encode in WINDOWS {
        let broker = Single::start_with(|settings| {
            let file = settings.data.with_file_name("users");
            fs::write(&file, encode(&format!("anna:{}\nzoë:{}\n", cheap_hash("one"), cheap_hash("two")))).unwrap();
            settings.users_file = Some(file);
        });
        assert!(can_log_in(broker.amqp(), "anna", "one"));
        assert!(can_log_in(broker.amqp(), "zoë", "two"));
    }
}

#[test]
fn the_first_line_of_a_windows_settings_file_counts() {
    for encode in WINDOWS {
        let root = tempfile::tempdir().unwrap();
        let file = root.path().join("settings");
        fs::write(&file, encode("min-in-sync=2\nreplicas=1\n")).unwrap();
        let mut settings = Settings::single(root.path());
        settings.extra.extend(["--settings-file".into(), file.display().to_string()]);
        let error = settings.fails();
        assert!(error.contains("min-in-sync is 2; it must be between 1 and the number of replicas, 1"), "{error}");
    }
}

#[test]
fn windows_pem_files_are_used() {
    for encode in WINDOWS {
        let authority = Authority::new();
        let mut address = None;
        let _broker = Single::start_with(|settings| {
            let directory = settings.data.with_file_name("amqps");
            let amqps = Amqps::give(settings, directory, &authority, &authority.issue("broker", 30));
            encode_pem_files(amqps.directory(), encode);
            encode_pem_files(&settings.tls, encode);
            address = Some(amqps.address);
        });
        let stream = connect_tls(address.unwrap(), &authority, Some(&authority.issue("guest", 30))).unwrap();
        let mut client = Client::over(stream, ClientConfig { external: true, ..Default::default() }).unwrap();
        client.declare("work").unwrap();
    }
}

#[test]
fn windows_definitions_are_imported_and_another_encoding_is_named() {
    let cluster = Cluster::start();
    let file = "{\n\"vhosts\": [{\"name\": \"größe\"}]\n}\n";
    assert!(import_bytes(&cluster, &windows_utf8(file)).unwrap().starts_with("1 changed, 0 unchanged"));
    assert!(import_bytes(&cluster, &windows_utf16(file)).unwrap().starts_with("0 changed, 1 unchanged"));
    let error = import_bytes(&cluster, b"{\n\"vhosts\": [{\"name\": \"gr\xf6\xdfe\"}]}").unwrap_err();
    assert!(error.contains("line 2 is not valid UTF-8; save the file as UTF-8"), "{error}");
}

#[test]
fn a_password_on_standard_input_loses_its_byte_order_mark() {
    let cluster = Cluster::start();
    cluster.understudy_with(&["user", "add", "anna"], &windows_text("secret\n")).unwrap();
    cluster.understudy(&["permission", "set", "anna", "", "", ""]).unwrap();
    assert!(can_log_in(cluster.addresses()[cluster.primary()], "anna", "secret"));
}

#[test]
fn a_queue_imported_without_the_durable_field_is_durable() {
    let cluster = Cluster::start();
    import(&cluster, &json!({"queues": [{"name": "work"}]})).unwrap();
    cluster.client().declare("work").unwrap();
}

#[test]
fn loosely_written_definitions_import_and_what_has_no_effect_is_reported() {
    let cluster = Cluster::start();
    let operator_policy = json!({"pattern": "^a", "definition": {"target-group-size": 3, "max-length": 1}});
    let file = json!({
        "exchanges": [{"name": "", "type": "direct"}, {"name": "amq.rabbitmq.log", "type": "topic"}],
        "queues": [{"name": "a", "durable": "true", "arguments": []}, {"name": "b", "arguments": null}],
        "parameters": [{"component": "operator_policy", "name": "bound", "value": operator_policy}],
    });
    for summary in ["3 changed, 0 unchanged", "0 changed, 3 unchanged"] {
        let report = import(&cluster, &file).unwrap();
        let key =
            "not taken: operator policy 'bound' in vhost '/': key 'target-group-size' is stored but has no effect\n";
        assert!(report.ends_with(&format!("{key}{summary}, 0 differ, 0 refused, 3 not taken\n")), "{report}");
    }
    let mut client = cluster.client();
    client.select_confirms();
    for body in ["1", "2"] {
        client.publish_confirmed("a", body).unwrap();
    }
    assert_eq!(client.declare("a").unwrap().message_count, 1);
}

#[test]
fn the_default_queue_type_makes_a_delivery_limit_apply_to_a_queue_that_a_client_declares() {
    let cluster = Cluster::start();
    let limit = json!({"delivery-limit": 2, "dead-letter-exchange": "", "dead-letter-routing-key": "dead"});
    let file = json!({
        "vhosts": [{"name": "/", "metadata": {"default_queue_type": "quorum"}}],
        "policies": [{"name": "poison", "pattern": "^work", "definition": limit}],
        "queues": [{"name": "dead", "arguments": {"x-quorum-initial-group-size": 3}}],
        "global_parameters": [{"name": "cluster_tags", "value": {"region": "north"}}],
    });
    import(&cluster, &file).unwrap();
    let mut client = cluster.client().publishing_to("work");
    client.publish_confirmed("work", "poison").unwrap();
    let message = client.get("work", false).unwrap();
    client.nack(message.delivery_tag, false);
    await_true("it is dead-lettered", || client.declare("dead").unwrap().message_count == 1);

    let warning = "queue 'dead' in vhost '/': argument 'x-quorum-initial-group-size' is stored but has no effect";
    cluster.brokers[cluster.primary()].await_log(warning);
    let summary = "0 changed, 5 unchanged, 0 differ, 0 refused, 1 not taken";
    assert_eq!(import(&cluster, &file).unwrap(), format!("not taken: {warning}\n{summary}\n"));
    let export: Value = serde_json::from_str(&cluster.understudy(&["definitions", "export"]).unwrap()).unwrap();
    assert_eq!(export["global_parameters"], file["global_parameters"]);
    assert_eq!(export["vhosts"][0]["metadata"]["default_queue_type"], "quorum");
    cluster.understudy(&["vhost", "default-queue-type", "/", "classic"]).unwrap();
    assert!(cluster.understudy(&["vhost", "list", "--json"]).unwrap().contains(r#""defaultQueueType": "classic""#));
}

#[test]
fn a_plain_password_counts_as_changed_only_if_it_is() {
    let cluster = Cluster::start();
    let file = |password: &str| {
        let permission = json!({"user": "anna", "configure": "", "write": "", "read": ""});
        json!({"users": [{"name": "anna", "password": password}], "permissions": [permission]})
    };
    import(&cluster, &file("one")).unwrap();
    for (password, summary) in [("one", "0 changed, 2 unchanged"), ("two", "1 changed, 1 unchanged")] {
        let report = import(&cluster, &file(password)).unwrap();
        assert!(report.starts_with(summary), "{report}");
        assert!(can_log_in(cluster.addresses()[cluster.primary()], "anna", password));
    }
}

#[test]
fn names_are_escaped_in_tables_and_messages_and_exact_in_json() {
    const NAME: &str = "a\nb\r\x1b[2J";
    let cluster = Cluster::start();
    let check = |output: String| {
        assert!(output.contains(r"a\nb\r\u{1b}[2J"), "{output:?}");
        assert!(!output.contains(['\r', '\x1b']) && !output.contains("a\nb"), "{output:?}");
    };
    for arguments in [
        &["vhost", "add", NAME, "--description", NAME][..],
        &["user", "add", NAME, "secret"],
        &["user", "tags", NAME, NAME],
        &["permission", "set", NAME, "\r", "", "", "--vhost", NAME],
        &["permission", "set", NAME, "", "", "--topic", NAME, "--vhost", NAME],
        &["limit", "set", "max-queues", "1", "--vhost", NAME],
        &["policy", "set", NAME, "\r", r#"{"max-length": 1}"#, "--vhost", NAME],
        &["vhost", "list"],
        &["user", "list"],
        &["permission", "list"],
        &["permission", "list", "--topics"],
        &["limit", "list"],
        &["policy", "list"],
    ] {
        check(cluster.understudy(arguments).unwrap());
    }
    check(cluster.understudy(&["user", "add", NAME, "secret"]).unwrap_err());
    check(import(&cluster, &json!({"exchanges": [{"name": NAME, "type": NAME}]})).unwrap_err());
    let policies: Value = cluster.understudy(&["policy", "list", "--json"]).unwrap().parse().unwrap();
    assert_eq!(policies[0]["name"], NAME);
}

#[test]
fn a_line_break_in_a_logged_name_starts_no_new_line() {
    let root = tempfile::tempdir().unwrap();
    write_certificates(&root.path().join("tls"));
    let settings = Settings { users_file: Some(root.path().join("no\nfile")), ..Settings::single(root.path()) };
    let error = settings.fails();
    assert!(error.contains(r"no\nfile"), "{error}");
}
