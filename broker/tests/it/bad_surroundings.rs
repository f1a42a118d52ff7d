//! A faulty environment: the broker refuses to start, reports the cause and the remedy in one line, and changes
//! nothing.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use crate::durability::last_segment;
use crate::harness::{Broker, Client, Cluster, Places, Settings, Single, await_true, loopback, write_certificates};

/// A directory with certificates, and the settings of a broker that was never started there.
struct Place {
    root: TempDir,
    settings: Settings,
    _places: Places,
}

fn place() -> Place {
    let places = Places::take(1);
    let root = tempfile::tempdir().unwrap();
    write_certificates(&root.path().join("tls"));
    let settings = Settings::single(root.path());
    Place { root, settings, _places: places }
}

/// A data directory after 200 confirmed messages of up to 1 KiB and a `kill -9`.
fn used_place() -> (Single, PathBuf) {
    let mut broker = Single::start();
    let mut client = Client::guest(broker.amqp()).publishing_to("work");
    (0..199).for_each(|number: u32| client.publish("work", number.to_string().repeat(300)));
    client.await_confirms().unwrap();
    // A confirm can precede its batch's sync mark, without which damage counts as a torn tail. The next batch follows the mark.
    client.publish_confirmed("work", "199".repeat(300)).unwrap();
    broker.kill();
    let data = broker.settings.data.clone();
    (broker, data)
}

/// Reads every file except the lock, which holds the process ID of the last start attempt.
fn snapshot(directory: &Path) -> BTreeMap<String, Vec<u8>> {
    let entries = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap());
    let files = entries.map(|entry| (entry.file_name().into_string().unwrap(), fs::read(entry.path()).unwrap()));
    files.filter(|(name, _)| name != "lock").collect()
}

/// Checks that the broker fails to start with an error that contains `words`, and changes nothing in `unchanged`.
#[track_caller]
fn fails(settings: &Settings, unchanged: &Path, words: &[&str]) {
    let before = snapshot(unchanged);
    let error = settings.fails();
    for word in words {
        assert!(error.contains(word), "no {word:?} in: {error}");
    }
    let after = snapshot(unchanged);
    assert!(before == after, "files changed: {:?}, then {:?}", before.keys(), after.keys());
}

#[test]
fn startup_fails_if_the_data_directory_is_a_file() {
    let Place { root, settings, _places } = &place();
    fs::write(&settings.data, "not a directory").unwrap();
    let data = settings.data.display().to_string();
    fails(settings, &root.path().join("tls"), &[&data, "it must be a directory that user"]);
    assert_eq!(fs::read_to_string(&settings.data).unwrap(), "not a directory");
}

#[test]
fn startup_fails_without_permission_for_the_data_directory() {
    let Place { root, mut settings, _places } = place();
    if rustix::process::getuid().is_root() {
        // Without these capabilities, file permissions apply to root too.
        settings.through = ["setpriv", "--bounding-set=-dac_override,-dac_read_search", "--"].map(String::from).into();
    }
    fs::create_dir(&settings.data).unwrap();
    for mode in [0o000, 0o500] {
        fs::set_permissions(&settings.data, fs::Permissions::from_mode(mode)).unwrap();
        let data = settings.data.display().to_string();
        fails(&settings, &root.path().join("tls"), &[&data, "Permission denied", "it must be a directory that user"]);
    }
    fs::set_permissions(&settings.data, fs::Permissions::from_mode(0o700)).unwrap();
}

#[test]
fn startup_fails_if_the_data_directory_has_foreign_files() {
    let Place { settings, .. } = &place();
    fs::create_dir(&settings.data).unwrap();
    fs::write(settings.data.join("photo.jpg"), "dear to somebody").unwrap();
    fails(
        settings,
        &settings.data,
        &["contains photo.jpg, which is not an Understudy file; give the broker an empty directory"],
    );
}

#[test]
fn startup_fails_if_the_store_file_is_missing() {
    let (broker, data) = used_place();
    fs::remove_file(data.join("store")).unwrap();
    fails(&broker.settings, &data, &["contains a log but no `store` file", "restore that file"]);
}

/// Changes the log from the routing key of the message with the number 100 on.
fn damage_log(data: &Path, change: impl FnOnce(&mut [u8])) {
    let mut bytes = fs::read(last_segment(data)).unwrap();
    let body = (0..).find(|at| bytes[*at..].starts_with(b"100100100")).unwrap();
    let key = (0..body).rfind(|at| bytes[*at..].starts_with(b"work")).unwrap();
    change(&mut bytes[key..]);
    fs::write(last_segment(data), bytes).unwrap();
}

#[test]
fn the_only_replica_corrects_a_flipped_bit_in_the_metadata() {
    let (mut broker, data) = used_place();
    damage_log(&data, |bytes| bytes[0] ^= 1);
    broker.restart();
    broker.await_ready();
    let mut client = broker.client();
    (0..200).for_each(|number| {
        assert_eq!(client.get("work", true).unwrap().body, bytes::Bytes::from(number.to_string().repeat(300)).into())
    });
}

#[test]
fn startup_fails_if_records_are_destroyed_and_another_one_is_given_up() {
    let (mut broker, data) = used_place();
    damage_log(&data, |bytes| bytes[..4096].fill(0xff));
    broker.settings.extra.push("--give-up-log-from=1".into());
    let segment = last_segment(&data);
    let name = segment.file_name().unwrap().to_str().unwrap();
    fails(
        &broker.settings,
        &data,
        &[
            "the log is damaged",
            name,
            "at byte",
            "nothing was skipped",
            "empty the directory",
            "set --give-up-log-from=",
        ],
    );
}

#[test]
fn a_damaged_message_that_names_no_queue_counts_as_destroyed() {
    let (broker, data) = used_place();
    let mut bytes = fs::read(last_segment(&data)).unwrap();
    let body = (0..).find(|at| bytes[*at..].starts_with(b"100100100")).unwrap();
    // The tag of a publish, and a list of one queue.
    let tag = (0..body).rfind(|at| bytes[*at..].starts_with(&[9, 1, 0, 0, 0])).unwrap();
    bytes[tag + 8] = 0xff;
    fs::write(last_segment(&data), bytes).unwrap();
    assert!(broker.settings.fails().contains("set --give-up-log-from="));
    assert!(fs::read_to_string(&broker.settings.log).unwrap().contains("a damaged message has wrong metadata"));
}

#[test]
fn startup_fails_if_a_segment_is_missing() {
    let (broker, data) = used_place();
    fs::remove_file(last_segment(&data)).unwrap();
    fails(&broker.settings, &data, &["the log is damaged", "missing"]);
}

#[test]
fn startup_fails_on_a_newer_storage_format() {
    let (broker, data) = used_place();
    let segment = last_segment(&data);
    let old = fs::read(&segment).unwrap();
    let mut newer = old.clone();
    newer[12] = 9;
    let crc = crc32c::crc32c(&newer[12..64]);
    newer[8..12].copy_from_slice(&crc.to_le_bytes());
    fs::write(&segment, newer).unwrap();
    fails(
        &broker.settings,
        &data,
        &["has format 9, but this version supports format 1; run the version that wrote it"],
    );
    fs::write(&segment, old).unwrap();

    let store = data.join("store");
    let text = fs::read_to_string(&store).unwrap();
    let lines = text[..text.find("checksum").unwrap()].replace("format 1", "format 9");
    fs::write(&store, format!("{lines}checksum {:08x}\n", crc32c::crc32c(lines.as_bytes()))).unwrap();
    fails(
        &broker.settings,
        &data,
        &["store has format 9, but this version supports format 1; run the version that wrote it"],
    );
}

#[test]
fn startup_fails_if_another_broker_uses_the_data_directory() {
    let first = Single::start();
    let mut second = Settings { data: first.settings.data.clone(), ..Settings::single(first.root.path()) };
    second.log = first.root.path().join("second.log");
    second.lease = first.root.path().join("other-lease");
    let error = second.fails();
    let words = format!("another broker (process {}) uses the data directory", first.pid());
    assert!(error.contains(&words) && error.contains("use a different directory"), "{error}");
    Client::guest(first.amqp()).declare("still here").unwrap();
}

#[test]
fn startup_fails_if_a_port_is_in_use() {
    let Place { root, settings, _places } = &place();
    let taken = std::net::TcpListener::bind(loopback(0)).unwrap();
    let port = taken.local_addr().unwrap().port();
    for (option, settings) in [
        ("--amqp-listen", Settings { amqp: port, ..settings.clone() }),
        ("--grpc-listen", Settings { grpc: port, ..settings.clone() }),
        ("--http-listen", Settings { http: port, ..settings.clone() }),
    ] {
        let words = format!("cannot listen on 127.0.0.1:{port}; choose another address with {option}");
        fails(&settings, &root.path().join("tls"), &[&words, "in use"]);
    }
}

#[test]
fn startup_fails_on_missing_or_invalid_certificates() {
    let Place { root, settings, _places } = &place();
    let tls = root.path().join("tls");
    for file in ["ca.crt", "tls.crt", "tls.key"] {
        let good = fs::read(tls.join(file)).unwrap();
        let path = tls.join(file).display().to_string();
        fs::remove_file(tls.join(file)).unwrap();
        fails(settings, &tls, &[&path, "No such file", "--tls-dir must hold ca.crt, tls.crt and tls.key"]);
        let cut = good[..good.len() / 2].to_vec();
        let wrong = "-----BEGIN CERTIFICATE-----\nbm9uc2Vuc2U=\n-----END CERTIFICATE-----\n";
        for garbled in [b"nonsense".to_vec(), Vec::new(), cut, vec![0xff; 100], wrong.into()] {
            fs::write(tls.join(file), garbled).unwrap();
            fails(settings, &tls, &["/tls/", "--tls-dir must hold ca.crt, tls.crt and tls.key"]);
        }
        fs::write(tls.join(file), good).unwrap();
        assert!(!settings.data.exists(), "the data directory was touched");
    }
    // A key of another certificate.
    write_certificates(&root.path().join("other"));
    fs::copy(root.path().join("other").join("tls.key"), tls.join("tls.key")).unwrap();
    fails(settings, &tls, &["tls.key", "--tls-dir must hold ca.crt, tls.crt and tls.key"]);
}

#[test]
fn a_replica_with_a_certificate_from_another_ca_cannot_join_and_logs_why() {
    let mut cluster = Cluster::start();
    let [stranger, other] = cluster.backups();
    write_certificates(&cluster.root.path().join("foreign"));
    let foreign = cluster.root.path().join("foreign");
    let ours = std::mem::replace(&mut cluster.brokers[stranger].settings.tls, foreign);
    cluster.brokers[stranger].restart();
    cluster.brokers[stranger].await_log("certificate");
    let primary = cluster.primary();
    cluster.await_set(&[primary, other]);
    let mut client = cluster.client().publishing_to("work");
    client.publish_confirmed("work", "1").unwrap();
    assert!(!cluster.brokers[stranger].is_ready());
    let log = cluster.brokers[stranger].log();
    let line = log.lines().find(|line| line.contains("certificate")).unwrap();
    assert!(line.contains(" WARN ") && line.contains(&cluster.name(primary)) && line.contains("--tls-dir"), "{line}");
    cluster.brokers[stranger].settings.tls = ours;
    cluster.brokers[stranger].restart();
    cluster.await_all_in_sync();
}

#[test]
fn startup_fails_on_a_missing_or_invalid_users_file() {
    let Place { root, settings, _places } = place();
    let users = root.path().join("users");
    let settings = Settings { users_file: Some(users.clone()), ..settings };
    let path = users.display().to_string();
    let tls = root.path().join("tls");
    fails(&settings, &tls, &["cannot read the users file", &path, "No such file"]);
    for (text, words) in [
        ("anna", "line 1: missing colon; each line is name:hash with the hash in PHC form"),
        ("# people\nanna:secret\n", "line 2:"),
        ("", "contains no users; add at least one"),
    ] {
        fs::write(&users, text).unwrap();
        fails(&settings, &tls, &[&path, words]);
        assert!(!settings.data.exists(), "the data directory was touched");
    }
    fs::write(&users, b"zo\xeb:").unwrap();
    fails(&settings, &tls, &["cannot read the users file", &path, "line 1 is not valid UTF-8"]);
}

#[test]
fn a_corrupt_lease_is_not_overwritten_and_blocks_readiness_until_deleted() {
    let Place { settings, .. } = &place();
    fs::create_dir(&settings.lease).unwrap();
    let file = settings.lease.join("lease.json");
    fs::write(&file, "{ nonsense").unwrap();
    let broker: Broker = settings.start();
    broker.await_log("lease.json");
    let log = broker.log();
    let line = log.lines().find(|line| line.contains("lease.json")).unwrap();
    assert!(line.contains("WARN") && line.contains("cannot be watched"), "{line}");
    assert!(!broker.is_ready());
    assert_eq!(fs::read_to_string(&file).unwrap(), "{ nonsense");
    fs::remove_file(&file).unwrap();
    broker.await_ready();
}

#[test]
fn a_running_primary_keeps_serving_with_a_corrupt_lease() {
    let broker = Single::start();
    let mut client = Client::guest(broker.amqp()).publishing_to("work");
    let file = broker.settings.lease.join("lease.json");
    let good = fs::read(&file).unwrap();
    fs::write(&file, "{ nonsense").unwrap();
    broker.await_log("the Lease update was rejected");
    (0..20).for_each(|number: u32| client.publish_confirmed("work", number.to_string()).unwrap());
    fs::write(&file, good).unwrap();
    let renewed = || fs::metadata(&file).unwrap().modified().unwrap();
    let restored = renewed();
    await_true("the Lease is renewed again", || renewed() > restored);
    client.publish_confirmed("work", "20").unwrap();
    assert_eq!(client.declare("work").unwrap().message_count, 21);
}

#[test]
fn startup_fails_on_invalid_flags() {
    let Place { root, settings, _places } = place();
    let with = |change: &dyn Fn(&mut Settings)| {
        let mut changed = settings.clone();
        change(&mut changed);
        changed
    };
    let tls = root.path().join("tls");
    fails(
        &with(&|settings| settings.min_in_sync = 2),
        &tls,
        &["--min-in-sync is 2; it must be between 1 and --replicas"],
    );
    fails(&with(&|settings| settings.name = "other".into()), &tls, &["--peers does not list this replica, other"]);
    fails(
        &with(&|settings| settings.backup_timeout_ms = 1),
        &tls,
        &["--backup-timeout-ms is 1 ms; it must be between 50"],
    );
    let size = |settings: &mut Settings| settings.extra = ["--max-message-size", "0"].map(String::from).into();
    fails(&with(&size), &tls, &["--max-message-size is 0; it must be between 1 and"]);
}
