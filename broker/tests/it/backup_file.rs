//! `understudy backup create`, `backup verify` and `dev --restore`.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt;
use std::time::Instant;

use serde_json::Value;

use crate::harness::{Client, Cluster, Dev, Load, PATIENCE, drain_numbers, understudy};

fn fill(cluster: &Cluster, queue: &str, count: u64) {
    let mut client = cluster.client().publishing_to(queue);
    (0..count).for_each(|number| client.publish(queue, format!("{number:<1000}")));
    client.await_confirms().unwrap();
}

#[test]
fn a_backup_under_load_restores_one_moment_of_the_cluster() {
    let cluster = Cluster::start_with(|settings| settings.extra = vec!["--memory-budget=100000".into()]);
    cluster.understudy(&["vhost", "add", "shop"]).unwrap();
    fill(&cluster, "old", 3000);
    let large: Vec<u8> = (0..3_000_000_u32).map(|at| (at % 251) as u8).collect();
    let mut client = cluster.client().publishing_to("large");
    client.publish_confirmed("large", large.clone()).unwrap();
    // An unacknowledged message belongs in the backup, and an acknowledged one does not.
    client.get("old", true).unwrap();
    client.get("old", false).unwrap();
    client.declare("barrier").unwrap();
    let load = Load::paced(cluster.addresses(), "work", 500);
    load.await_more(100);

    let (file, confirmed_before) = (cluster.root.path().join("shop.backup"), load.confirms());
    let path = file.to_str().unwrap();
    let created: Value =
        serde_json::from_str(&cluster.understudy(&["backup", "create", path, "--json"]).unwrap()).unwrap();
    load.await_more(10);
    assert_eq!(load.stop().closed, [""; 0]);
    assert_eq!(std::fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(
        serde_json::from_str::<Value>(&understudy(&["backup", "verify", path, "--json"]).unwrap()).unwrap(),
        created
    );
    assert_eq!((&created["vhosts"], &created["queues"]), (&2.into(), &4.into()));

    let restored = Dev::start(&cluster.root.path().join("restored"), &["--restore", path]);
    let address = restored.await_ready()[0];
    assert!(understudy(&["vhost", "list", "--dir", restored.dir()]).unwrap().contains("shop"));
    assert_eq!(drain_numbers(&mut Client::guest(address), "old"), (1..3000).collect::<BTreeSet<u64>>());
    let work = drain_numbers(&mut Client::guest(address), "work");
    assert!(work.len() as u64 >= confirmed_before && work.iter().copied().eq(0..work.len() as u64), "{work:?}");
    assert_eq!(created["messages"], 2999 + 1 + work.len());
    let mut client = Client::guest(address);
    client.consume("large", 1).unwrap();
    assert!(client.next_delivery(Instant::now() + PATIENCE).unwrap().body.to_contiguous() == large);
    client.select_confirms();
    client.publish_confirmed("work", "new").unwrap();
}

#[test]
fn nothing_is_overwritten_and_a_bad_file_is_refused_by_name() {
    let cluster = Cluster::start();
    fill(&cluster, "old", 100);
    let path = |name: &str| cluster.root.path().join(name).to_str().unwrap().to_owned();
    cluster.understudy(&["backup", "create", &path("good")]).unwrap();
    let good = std::fs::read(path("good")).unwrap();
    assert!(cluster.understudy(&["backup", "create", &path("good")]).unwrap_err().contains("never overwrites"));
    assert_eq!(std::fs::read(path("good")).unwrap(), good);

    let mut damaged = good.clone();
    damaged[good.len() / 2] ^= 1;
    let dir = cluster.root.path().join("restored");
    for (name, bytes, reason) in [
        ("short", &good[..good.len() - 1], "it is truncated"),
        ("changed", &damaged[..], "it is damaged in the block at byte"),
        ("text", &b"{\"queues\": []}"[..], "it is not an Understudy backup file"),
    ] {
        std::fs::write(path(name), bytes).unwrap();
        for error in [
            understudy(&["backup", "verify", &path(name)]).unwrap_err(),
            Dev::refusal(&dir, &["--restore", &path(name)]),
        ] {
            assert!(error.contains(&format!("cannot use {}: {reason}", path(name))), "{error}");
        }
    }

    // The failed attempts have left nothing in the way.
    let restored = Dev::start(&dir, &["--restore", &path("good")]);
    assert_eq!(Client::guest(restored.await_ready()[0]).purge("old").unwrap(), 100);
    drop(restored);
    assert!(Dev::refusal(&dir, &["--restore", &path("good")]).contains("a restore never overwrites data"));
    let restarted = Dev::start(&dir, &[]);
    assert_eq!(Client::guest(restarted.await_ready()[0]).declare("old").unwrap().message_count, 0);
}

#[test]
fn a_backup_starts_again_on_the_next_primary() {
    let cluster = Cluster::start_with(|settings| settings.extra = vec![format!("--catch-up-bandwidth={}", 1 << 20)]);
    fill(&cluster, "old", 4000);
    let (file, primary) = (cluster.root.path().join("backup"), &cluster.brokers[cluster.primary()]);
    let created = std::thread::scope(|scope| {
        let created = scope.spawn(|| cluster.understudy(&["backup", "create", file.to_str().unwrap()]));
        primary.await_log("sending a snapshot");
        primary.signal(rustix::process::Signal::KILL);
        created.join().unwrap().unwrap()
    });
    assert!(created.contains("messages: 4000 "), "{created}");
    assert!(!primary.log().contains("sent a backup file"));
    let names = std::fs::read_dir(cluster.root.path()).unwrap().map(|entry| entry.unwrap().file_name());
    assert_eq!(names.filter(|name| name.to_string_lossy().contains("backup")).collect::<Vec<_>>(), ["backup"]);
}
