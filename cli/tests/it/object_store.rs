//! Backs up real brokers to SeaweedFS, and restores them. Run it with `make object-stores`.

use std::io::{BufRead, BufReader, Read};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use futures::TryStreamExt;
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::{ObjectStore, ObjectStoreExt};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use understudy_loadgen::{Consumer, ConsumerPlan, Ledger, Publisher, PublisherPlan, QueuePlan, Target};
use understudy_testkit::DevProcess;

/// Much longer than any step takes.
const TIMEOUT: Duration = Duration::from_secs(120);
/// With messages of 64 KiB, a backup has three parts.
const MESSAGES: u64 = 560;

struct Seaweed {
    script: Child,
    port: u16,
}

impl Seaweed {
    fn start() -> Self {
        let mut script = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../tools/run-seaweedfs"));
        let mut script = script.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let line = BufReader::new(script.stdout.take().unwrap()).lines().next().expect("SeaweedFS starts");
        Self { script, port: line.unwrap().parse().unwrap() }
    }

    fn client(&self) -> AmazonS3 {
        _ = rustls::crypto::ring::default_provider().install_default();
        let configured = variables(self.port).into_iter().fold(AmazonS3Builder::new(), |builder, (key, value)| {
            builder.with_config(key.to_lowercase().parse().unwrap(), value)
        });
        configured.with_bucket_name("backups").build().unwrap()
    }

    async fn keys(&self) -> Vec<String> {
        let mut keys: Vec<_> =
            self.client().list(None).map_ok(|it| it.location.to_string()).try_collect().await.unwrap();
        keys.retain(|key| !key.ends_with(".series"));
        keys.sort();
        keys
    }

    /// Returns standard output, or standard error if the command fails.
    fn understudy(&self, arguments: &[&str]) -> Result<String, String> {
        let output = understudy(self.port).args(arguments).output().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
    }
}

/// `wait` closes the script's standard input, which stops it.
impl Drop for Seaweed {
    fn drop(&mut self) {
        _ = self.script.wait();
    }
}

/// Static credentials, so that the client asks no metadata service.
fn variables(port: u16) -> [(&'static str, String); 4] {
    [
        ("AWS_ENDPOINT", format!("http://127.0.0.1:{port}")),
        ("AWS_ALLOW_HTTP", "true".into()),
        ("AWS_ACCESS_KEY_ID", "test".into()),
        ("AWS_SECRET_ACCESS_KEY", "test-secret".into()),
    ]
}

fn understudy(port: u16) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_understudy"));
    command.env_clear().envs(variables(port)).stdin(Stdio::null());
    command
}

/// Starts a cluster and waits until it is ready.
fn start_dev(store: &Seaweed, dir: &str, arguments: &[&str]) -> (DevProcess, Target) {
    let dev = DevProcess::start(DevProcess::command(understudy(store.port), dir).args(arguments), TIMEOUT);
    let addresses = DevProcess::addresses(&dev.find_event("ready").expect("the cluster becomes ready"));
    (dev, Target::local(addresses.iter().map(ToString::to_string)))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SeaweedFS: make object-stores"]
async fn backups_are_written_pruned_checked_and_restored() {
    let (store, root) = (Seaweed::start(), tempfile::tempdir().unwrap());
    let path = |name: &str| root.path().join(name).to_str().unwrap().to_owned();
    let (source, target) = start_dev(&store, &path("source"), &[]);
    let create = |url: &str, more: &[&str]| {
        let created =
            store.understudy(&[&["backup", "create", url, "--json", "--dir", &path("source")], more].concat());
        created.map(|text| serde_json::from_str::<Value>(&text).unwrap())
    };
    assert!(store.understudy(&["backup", "verify", "s3://backups/shop/"]).unwrap_err().contains("holds no backup"));
    let foreign = ["shop/manual", "shop/nested/understudy-20000101T000000.000Z-00000000.backup"];
    for key in foreign {
        assert_eq!(create(&format!("s3://backups/{key}"), &[]).unwrap()["messages"], 0);
    }
    let oldest = create("s3://backups/shop/", &[]).unwrap();
    let older = create("s3://backups/shop/", &["--keep=2"]).unwrap();
    assert!(store.understudy(&["backup", "verify", oldest["url"].as_str().unwrap()]).is_ok());

    let (ledger, queue) = (Ledger::new(), QueuePlan::durable("work"));
    let plan = PublisherPlan { message_bytes: 64 << 10, window: 16, ..PublisherPlan::default() };
    let publisher = Publisher::start(&ledger, target, queue.clone(), plan);
    assert!(publisher.wait_confirmed(MESSAGES, TIMEOUT).await);
    publisher.stop(TIMEOUT).await;
    let confirmed = ledger.account().confirmed;

    // As the operator's Job connects.
    let file: Value = serde_json::from_slice(&std::fs::read(path("source/cluster.json")).unwrap()).unwrap();
    let brokers = Vec::from_iter(file["brokers"].as_array().unwrap().iter().map(|it| it["grpc"].as_str().unwrap()));
    let direct = ["--brokers", &brokers.join(","), "--tls-dir", &path("source/tls")];
    // With checksums, as for Amazon S3, and with equal parts, as for R2.
    let mut command = understudy(store.port);
    command.args(["backup", "create", "s3://backups/shop/", "--keep=2", "--json", "--part-size-mib=5"]).args(direct);
    let output = command.env("AWS_CHECKSUM_ALGORITHM", "sha256").output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let newest: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(newest["messages"], confirmed);
    let key = |created: &Value| created["url"].as_str().unwrap().replace("s3://backups/", "");
    let expected = [foreign[0].into(), foreign[1].into(), key(&older), key(&newest)];
    assert_eq!(store.keys().await, expected);
    let verified = store.understudy(&["backup", "verify", "s3://backups/shop/", "--json"]).unwrap();
    assert_eq!(serde_json::from_str::<Value>(&verified).unwrap(), newest);

    assert!(create("s3://backups/shop/manual", &[]).unwrap_err().contains("never overwrites"));
    assert!(store.understudy(&["backup", "verify", "s3://backups/shop/manual"]).unwrap().contains("messages: 0 "));
    for signal in [Signal::TERM, Signal::KILL] {
        interrupt_upload(&store, &path("source"), signal);
    }
    assert_eq!(store.keys().await, expected, "a failed backup adds and deletes nothing");
    drop(source);

    let good = store.client().get(&key(&newest).into()).await.unwrap().bytes().await.unwrap();
    let mut damaged = good.to_vec();
    damaged[good.len() / 2] ^= 1;
    for (name, bytes, reason) in [("short", good[..3 << 20].to_vec(), "truncated"), ("changed", damaged, "damaged")] {
        store.client().put(&name.into(), bytes.into()).await.unwrap();
        let url = format!("s3://backups/{name}");
        for command in [
            &["backup", "verify", &url][..],
            &["backup", "restore", &url, "--data-dir", &path("volume")],
            &["dev", "--amqp-port=0", "--management-port=0", "--dir", &path("restored"), "--restore", &url],
        ] {
            let error = store.understudy(command).unwrap_err();
            assert!(error.contains(&format!("cannot use {url}: it is {reason}")), "{error}");
        }
    }

    let (restored, target) = start_dev(&store, &path("restored"), &["--restore", "s3://backups/shop/"]);
    let consumer = Consumer::start(&ledger, target, queue, ConsumerPlan::default());
    assert!(ledger.drained(TIMEOUT).await, "{}", ledger.account());
    consumer.stop().await;
    assert!(ledger.account().is_clean() && ledger.account().delivered == confirmed, "{}", ledger.account());
    drop(restored);

    // As the operator's Job restores, after the failed attempts above.
    let restore = |dir: &str, more: &[&str]| {
        store.understudy(&[&["backup", "restore", "s3://backups/shop/", "--data-dir", dir], more].concat())
    };
    assert!(restore(&path("volume"), &["--skip-existing"]).unwrap().starts_with("restored s3://backups/shop/"));
    assert!(restore(&path("volume"), &["--skip-existing"]).unwrap().contains("nothing was changed"));
    assert!(restore(&path("volume"), &[]).unwrap_err().contains("never overwrites"));
    std::fs::create_dir(path("pods")).unwrap();
    std::fs::rename(path("volume"), Path::new(&path("pods")).join("dev-0")).unwrap();
    let _pods = start_dev(&store, &path("pods"), &[]);
    let again = store.understudy(&["backup", "create", &path("again"), "--dir", &path("pods")]).unwrap();
    assert!(again.contains(&format!("messages: {confirmed} ")), "{again}");
}

/// The file is refused before any request is sent.
#[test]
fn google_workload_identity_federation_is_named_as_unsupported() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, r#"{"type": "external_account", "audience": "pool"}"#).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_understudy"));
    command.env_clear().env("GOOGLE_APPLICATION_CREDENTIALS", file.path());
    command.envs([("GOOGLE_BASE_URL", "http://127.0.0.1:1"), ("GCE_METADATA_HOST", "127.0.0.1:1")]);
    let output = command.env("GCE_METADATA_IP", "127.0.0.1:1").args(["backup", "verify", "gs://b/x"]).output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && error.contains("use a service account key"), "{error}");
}

/// Signals a backup in the middle of a part, which a proxy holds back.
fn interrupt_upload(store: &Seaweed, dir: &str, signal: Signal) {
    const PASSED_BYTES: u64 = 1 << 20;
    let (proxy, port) = (TcpListener::bind("127.0.0.1:0").unwrap(), store.port);
    let mut command = understudy(proxy.local_addr().unwrap().port());
    command.args(["backup", "create", "s3://backups/shop/", "--keep=1", "--dir", dir]).stderr(Stdio::piped());
    let (sender, held) = mpsc::channel();
    std::thread::spawn(move || {
        for client in proxy.incoming().map_while(Result::ok) {
            let (server, sender) = (TcpStream::connect(("127.0.0.1", port)).unwrap(), sender.clone());
            let (mut from, mut to) = (server.try_clone().unwrap(), client.try_clone().unwrap());
            std::thread::spawn(move || std::io::copy(&mut from, &mut to));
            std::thread::spawn(move || {
                if std::io::copy(&mut (&client).take(PASSED_BYTES), &mut &server).is_ok_and(|it| it == PASSED_BYTES) {
                    _ = sender.send(());
                    _ = std::io::copy(&mut &client, &mut std::io::sink());
                }
                server.shutdown(Shutdown::Both)
            });
        }
    });
    let child = command.spawn().unwrap();
    let is_held = held.recv_timeout(TIMEOUT).is_ok();
    kill_process(Pid::from_child(&child), signal).unwrap();
    let output = child.wait_with_output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(is_held && !output.status.success(), "{error}");
    assert!(signal == Signal::KILL || (error.contains("cancelled") && !error.contains("cannot discard")), "{error}");
}

/// A copy of a cluster's volumes has the series of the original.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SeaweedFS: make object-stores"]
async fn a_backup_deletes_only_those_of_its_own_writer_also_without_a_name() {
    let (store, root) = (Seaweed::start(), tempfile::tempdir().unwrap());
    let dir = root.path().to_str().unwrap();
    let _cluster = start_dev(&store, dir, &[]);
    let (unnamed, named): (&[&str], &[&str]) = (&[], &["--writer=named"]);
    for (url, first, second) in [("s3://backups/a/", unnamed, named), ("s3://backups/b/", named, unnamed)] {
        let [old, other, new] = [first, second, first].map(|writer| {
            let created =
                store.understudy(&[&["backup", "create", url, "--keep=1", "--json", "--dir", dir], writer].concat());
            serde_json::from_str::<Value>(&created.unwrap()).unwrap()["url"].as_str().unwrap().to_owned()
        });
        let exists = |url: &str| store.understudy(&["backup", "verify", url]).is_ok();
        assert_eq!([exists(&old), exists(&other), exists(&new)], [false, true, true], "{url}");
    }
}
