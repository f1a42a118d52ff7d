//! Backups of a whole group, and their restore.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use understudy_proto::disaster_recovery_client::DisasterRecoveryClient;
use understudy_proto::set_backups_client::SetBackupsClient;
use understudy_proto::{CutRequest, CutStep, SealRequest, SetBackupRequest};
use understudy_protocol::ClientConfig;

use super::Group;
use crate::harness::{Broker, Bucket, Client, Dev, PATIENCE, Places, await_some, loopback, understudy};

fn fill(client: Client, count: u32) {
    let mut client = client.publishing_to("q");
    (0..count).for_each(|number| client.publish("q", number.to_string()));
    client.await_confirms().unwrap();
}

fn parse(output: Result<String, String>) -> Value {
    serde_json::from_str(&output.unwrap()).unwrap()
}

fn messages_by_set(summary: &Value) -> Value {
    summary["sets"].as_array().unwrap().iter().map(|set| json!([set["set"], set["messages"]])).collect()
}

/// Starts a local group, and returns it with its gateway's address.
fn start(dir: &Path, arguments: &[&str]) -> (Dev, SocketAddr) {
    let dev = Dev::start(dir, &[arguments, &["--gateway-port=0"]].concat());
    let gateway = dev.await_event("ready")["gateway"].as_str().unwrap().parse().unwrap();
    (dev, gateway)
}

fn connect(gateway: SocketAddr, vhost: &str) -> Client {
    let config = || ClientConfig { virtual_host: vhost.to_owned(), ..ClientConfig::default() };
    await_some("the virtual host is served", || Client::connect(gateway, config()).ok())
}

#[test]
fn a_local_group_is_restored_beside_its_original() {
    let (_places, root) = (Places::take(6), tempfile::tempdir().unwrap());
    let path = |name: &str| root.path().join(name).to_str().unwrap().to_owned();
    let (original, gateway) = start(path("original").as_ref(), &["--sets=2", "--place=^orders$=set-1"]);
    let run = |arguments: &[&str]| understudy(&[arguments, &["--dir", original.dir()]].concat());
    run(&["vhost", "add", "orders"]).unwrap();
    fill(connect(gateway, "/"), 20);
    fill(connect(gateway, "orders"), 50);

    let created = parse(run(&["backup", "create", &path("all"), "--json"]));
    assert_eq!([&created["messages"], &created["queues"], &created["vhosts"]], [70, 2, 2]);
    assert_eq!(messages_by_set(&created), json!([["set-0", 20], ["set-1", 50]]));
    assert_eq!(parse(understudy(&["backup", "verify", &path("all"), "--json"])), created);
    let one = parse(run(&["backup", "create", &path("one"), "--set=set-1", "--json"]));
    assert_eq!((&one["messages"], one.get("sets")), (&json!(50), None));
    assert!(run(&["backup", "create", &path("none"), "--set=set-2"]).unwrap_err().contains("one of set-0, set-1"));

    let whole = std::fs::read(path("all")).unwrap();
    std::fs::write(path("short"), &whole[..whole.len() - 1]).unwrap();
    for (file, sets, reason) in [
        ("one", "--sets=2", "it has only set 'set-1' of group 'dev'"),
        ("all", "--sets=1", "it has 2 sets"),
        ("short", "--sets=2", "it is truncated"),
    ] {
        let error = Dev::refusal(path("copy").as_ref(), &["--restore", &path(file), sets]);
        assert!(error.contains(reason), "{error}");
    }

    let (copy, copy_gateway) = start(path("copy").as_ref(), &["--restore", &path("all")]);
    assert_eq!(["/", "orders"].map(|vhost| connect(copy_gateway, vhost).purge("q").unwrap()), [20, 50]);
    understudy(&["vhost", "move", "orders", "--to=set-0", "--dir", copy.dir()]).unwrap();
    let after = parse(run(&["backup", "create", &path("after"), "--json"]));
    assert_eq!(messages_by_set(&after), messages_by_set(&created));
    drop((copy, original));

    // A set that is restored from the group's backup knows no address of the original.
    let restore = |file: &str, set: &[&str]| {
        understudy(&[&["backup", "restore", &path(file), "--data-dir", &path("alone/dev-0")], set].concat())
    };
    assert!(restore("all", &[]).unwrap_err().contains("--set: set-0, set-1"));
    assert!(restore("all", &["--set=set-2"]).unwrap_err().contains("without a set set-2"));
    assert!(restore("short", &["--set=set-1"]).unwrap_err().contains("it is truncated"));
    assert!(restore("all", &["--set=set-0"]).unwrap().contains("messages: 20 "));
    let alone = Dev::start(path("alone").as_ref(), &[]);
    alone.await_ready();
    understudy(&["backup", "create", &path("again"), "--dir", alone.dir()]).unwrap();
    let contents = understudy_backup_file::inspect(std::fs::File::open(path("again")).unwrap(), &mut |_| {}).unwrap();
    let state = understudy_group::GroupState::parse(&contents.group.unwrap()).unwrap();
    assert_eq!(Vec::from_iter(state.spec().sets.iter().map(|set| set.addresses.len())), [0, 0]);
}

/// The arguments that reach the sets directly, the first set at `first`.
fn direct(group: &Group, first: SocketAddr) -> [String; 2] {
    let entry = |(at, set): (usize, &super::Set)| {
        let (settings, link) = (&set.primary().settings, group.tls.path().join(&set.name));
        if !link.exists() {
            std::os::unix::fs::symlink(&settings.tls, link).unwrap();
        }
        format!("{}={}", set.name, if at == 0 { first } else { loopback(settings.grpc) })
    };
    let entries = Vec::from_iter(group.sets.iter().enumerate().map(entry));
    [format!("--brokers={}", entries.join(",")), format!("--tls-dir={}", group.tls.path().display())]
}

/// Forwards connections until the test process exits. Data from the client is delayed by `latency`.
fn forward(listener: TcpListener, to: SocketAddr, latency: Duration) {
    std::thread::spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            let server = TcpStream::connect(to).unwrap();
            let sending = (client.try_clone().unwrap(), server.try_clone().unwrap(), latency);
            for (mut from, mut to, latency) in [sending, (server, client, Duration::ZERO)] {
                std::thread::spawn(move || {
                    let mut buffer = vec![0; 1 << 16];
                    while let Ok(count @ 1..) = from.read(&mut buffer) {
                        std::thread::sleep(latency);
                        _ = to.write_all(&buffer[..count]);
                    }
                    to.shutdown(Shutdown::Both)
                });
            }
        }
    });
}

#[test]
fn a_virtual_host_that_moves_during_the_backup_is_in_it_once() {
    let (group, root) = (Group::start(&[1, 1]), tempfile::tempdir().unwrap());
    let path = |name: String| root.path().join(name).to_str().unwrap().to_owned();
    fill(group.client("/"), 30);
    // If a set's file ended before the move, the first backup would lack the virtual host, and the second would have it twice.
    for (to, expected) in [(1, [0, 30]), (0, [30, 0])] {
        let (gate, file) = (TcpListener::bind(loopback(0)).unwrap(), path(format!("to-{to}")));
        let [brokers, tls] = direct(&group, gate.local_addr().unwrap());
        let created = std::thread::scope(|scope| {
            let created = scope.spawn(|| understudy(&["backup", "create", &file, "--json", &brokers, &tls]));
            // The command dials again after this refusal. The other set is answering meanwhile.
            gate.set_nonblocking(true).unwrap();
            drop(await_some("the first set is dialled", || gate.accept().ok()));
            gate.set_nonblocking(false).unwrap();
            group.move_vhost("/", to);
            forward(gate, loopback(group.sets[0].primary().settings.grpc), Duration::ZERO);
            parse(created.join().unwrap())
        });
        assert_eq!(messages_by_set(&created), json!([["shop-0", expected[0]], ["shop-1", expected[1]]]));
        assert_eq!(parse(understudy(&["backup", "verify", &file, "--json"])), created);
        let dir = path(format!("restored-{to}"));
        let restored = understudy(&["backup", "restore", &file, "--set=shop-1", "--data-dir", &dir]).unwrap();
        assert!(restored.contains(&format!("messages: {} ", expected[1])), "{restored}");
    }
}

#[test]
fn an_object_store_keeps_the_newest_backups_of_a_whole_group() {
    const PREFIX: &str = "s3://backups/shop/";
    let rules = json!([{"pattern": "^jobs$", "spread": true}]);
    let (group, bucket) = (Group::start_with(&[1, 1], rules, |_| {}), Bucket::start());
    group.add_vhost("jobs");
    group.sets.iter().for_each(|set| fill(set.client("jobs"), 5));
    let [brokers, tls] = direct(&group, loopback(group.sets[0].primary().settings.grpc));
    let create = |brokers: &str| bucket.understudy(&["backup", "create", PREFIX, "--keep=1", "--json", brokers, &tls]);
    create(&brokers).unwrap();
    let newest = parse(create(&brokers));
    assert_eq!([&newest["messages"], &newest["queues"]], [10, 1]);
    assert_eq!(parse(bucket.understudy(&["backup", "verify", PREFIX, "--json"])), newest);

    let error = create(brokers.split_once(',').unwrap().0).unwrap_err();
    assert!(error.contains("set shop-1 belongs to the group, but is not in the backup"), "{error}");
    assert_eq!(bucket.backups(), [newest["url"].as_str().unwrap()]);
}

fn spread_group(replicas: &[usize], messages: u32) -> Group {
    let group = Group::start_with(replicas, json!([{"pattern": "^jobs$", "spread": true}]), |_| {});
    group.add_vhost("jobs");
    fill(group.sets[0].client("jobs"), messages);
    group
}

/// A consumer that never acknowledges takes all messages in one set, then in the other, and so on.
#[test]
fn a_message_that_is_pulled_during_the_backup_is_in_it_once() {
    const MESSAGES: u32 = 2000;
    let (group, root) = (spread_group(&[1, 1], MESSAGES), tempfile::tempdir().unwrap());
    // The sets pull several times between the ends of their files, unless they pause.
    let distant = TcpListener::bind(loopback(0)).unwrap();
    let [brokers, tls] = direct(&group, distant.local_addr().unwrap());
    forward(distant, loopback(group.sets[0].primary().settings.grpc), Duration::from_millis(120));
    std::thread::scope(|scope| {
        let backups = scope.spawn(|| {
            let mut pulled_meanwhile = 0;
            for number in 0..4 {
                let before = pulled(&group);
                let file = root.path().join(number.to_string());
                let created =
                    parse(understudy(&["backup", "create", file.to_str().unwrap(), "--json", &brokers, &tls]));
                assert_eq!(created["messages"], MESSAGES, "{}", messages_by_set(&created));
                pulled_meanwhile += pulled(&group) - before;
            }
            assert!(pulled_meanwhile > 0);
        });
        for set in [1, 0].into_iter().cycle().take_while(|_| !backups.is_finished()) {
            let (mut client, mut taken) = (group.sets[set].client("jobs"), BTreeSet::new());
            for _ in 0..MESSAGES / 50 {
                client.consume("q", 50).unwrap();
                let mut next = || client.next_delivery(Instant::now() + PATIENCE).expect("a delivery");
                (0..50).for_each(|_| assert!(taken.insert(next().body.to_contiguous()), "a pause repeats none"));
            }
            client.close();
        }
    });
}

#[test]
fn a_message_that_is_shovelled_between_sets_during_the_backup_is_in_it_once() {
    const MESSAGES: u32 = 20_000;
    let (group, root) = (Group::start(&[1, 1]), tempfile::tempdir().unwrap());
    group.add_vhost("other");
    assert_eq!((group.owner("/"), group.owner("other")), (0, 1));
    fill(group.client("/"), MESSAGES);
    let distant = TcpListener::bind(loopback(0)).unwrap();
    let [brokers, tls] = direct(&group, distant.local_addr().unwrap());
    forward(distant, loopback(group.sets[0].primary().settings.grpc), Duration::from_millis(120));
    let shovel = json!({
        "src-uri": "amqp://", "src-queue": "q", "src-prefetch-count": 1,
        "dest-uri": format!("amqp://guest:guest@{}/other", group.sets[1].primary().amqp()), "dest-queue": "q",
    });
    let first = [
        format!("--brokers={}", loopback(group.sets[0].primary().settings.grpc)),
        format!("--tls-dir={}", group.sets[0].primary().settings.tls.display()),
    ];
    understudy(&["parameter", "set", "shovel", "s", &shovel.to_string(), &first[0], &first[1]]).unwrap();
    await_some("the shovel runs", || (pulled(&group) > 0).then_some(()));
    let file = root.path().join("backup");
    let created = parse(understudy(&["backup", "create", file.to_str().unwrap(), "--json", &brokers, &tls]));
    assert_eq!(created["messages"], MESSAGES, "{}", messages_by_set(&created));
    let moved = created["sets"][1]["messages"].as_u64().unwrap();
    assert!(moved < MESSAGES.into(), "the shovel had finished");
    await_some("the shovel continues", || (pulled(&group) > moved).then_some(()));
}

fn pulled(group: &Group) -> u64 {
    group.sets.iter().map(|set| set.primary().metric("link_messages_total").unwrap()).sum()
}

/// Starts the set's file, takes these steps of its cut, runs `meanwhile`, and then takes the last step. Returns whether a
/// pull was unfinished.
fn cut(primary: &Broker, steps: &[CutStep], meanwhile: impl FnOnce()) -> Result<bool, tonic::Status> {
    primary.over_grpc(async |channel| {
        let mut client = SetBackupsClient::new(channel);
        let mut parts = client.create(SetBackupRequest { id: 7 }).await?.into_inner();
        while !parts.message().await?.unwrap().can_end {}
        let (requests, stream) = futures::channel::mpsc::unbounded();
        let mut replies = client.cut(stream).await?.into_inner();
        let mut take = async |step: CutStep| {
            _ = requests.unbounded_send(CutRequest { id: 7, step: step.into() });
            replies.message().await.map(|reply| reply.unwrap().has_unfinished_pulls)
        };
        let mut is_unfinished = false;
        for step in steps {
            is_unfinished |= take(*step).await?;
        }
        meanwhile();
        take(CutStep::Resume).await.map(|_| tonic::Response::new(is_unfinished))
    })
}

#[test]
fn a_command_that_hangs_pauses_the_pulls_only_briefly_and_then_fails() {
    let group = spread_group(&[1, 1], 1);
    let began = Instant::now();
    let outcome = cut(group.sets[1].primary(), &[CutStep::Pause, CutStep::End], || {
        let mut consumer = group.sets[1].client("jobs");
        consumer.consume("q", 1).unwrap();
        consumer.next_delivery(Instant::now() + PATIENCE).expect("a delivery");
        assert!(began.elapsed() >= Duration::from_secs(5), "a message was pulled during the pause");
    });
    assert_eq!(outcome.unwrap_err().code(), tonic::Code::DeadlineExceeded);
    let skipped = cut(group.sets[1].primary(), &[CutStep::Pause], || {});
    assert_eq!(skipped.unwrap_err().message(), "expected the step CUT_STEP_END");
}

#[test]
fn a_pause_finishes_the_pulls_and_reports_an_interrupted_one() {
    let mut group = spread_group(&[1, 1], 0);
    let mut consumer = group.sets[0].client("jobs");
    for is_source_killed in [false, true] {
        fill(group.sets[1].client("jobs"), 1);
        consumer.consume("q", 1).unwrap();
        consumer.next_delivery(Instant::now() + PATIENCE).expect("a delivery");
        if is_source_killed {
            group.kill_set(1);
        }
        assert_eq!(cut(group.sets[0].primary(), &[CutStep::Pause, CutStep::End], || {}).unwrap(), is_source_killed);
    }
}

#[test]
fn a_group_with_a_sealed_set_is_backed_up() {
    let (group, root) = (spread_group(&[1, 1], 5), tempfile::tempdir().unwrap());
    let seal = SealRequest { sealed: true, ..Default::default() };
    group.sets[1].primary().over_grpc(async |channel| DisasterRecoveryClient::new(channel).seal(seal).await).unwrap();
    let [brokers, tls] = direct(&group, loopback(group.sets[0].primary().settings.grpc));
    let file = root.path().join("all");
    let created = parse(understudy(&["backup", "create", file.to_str().unwrap(), "--json", &brokers, &tls]));
    assert_eq!(created["messages"], 5);
}

#[test]
fn a_primary_that_may_have_been_replaced_does_not_complete_a_cut() {
    let group = spread_group(&[1, 3], 1);
    let (set, steps) = (&group.sets[1], [CutStep::Pause, CutStep::End]);
    let (primary, at) = (set.primary(), set.primary_at());
    cut(primary, &steps, || {}).unwrap();
    let backups = set.brokers().iter().enumerate().filter(|(other, _)| *other != at);
    let outcome = cut(primary, &steps, || backups.for_each(|(_, backup)| backup.freeze()));
    assert_eq!(outcome.unwrap_err().code(), tonic::Code::Unavailable);
}
