//! The view's decisions against a virtual clock, and the whole locator against scripted brokers on loopback.
//! `broker/tests/it/discovery.rs` has the tests with real brokers.

use std::sync::Mutex;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::Instant;
use understudy_protocol::discovery::{Announcement, KEEP_ALIVE, WATCH_HEADER};
use understudy_protocol::{FieldValue, PROTOCOL_HEADER};
use understudy_testkit::Authority;

use super::view::{LOWER_EPOCH_DELAY, PROXY_DELAY, Report, View};
use super::*;

/// The announcement of `name`. An empty `primary` is none.
fn says(name: &str, epoch: u64, primary: &str) -> Announcement {
    Announcement {
        cluster: "shop/orders".into(),
        name: name.into(),
        epoch,
        primary: Some(primary.to_owned()).filter(|primary| !primary.is_empty()),
        accepts_clients: true,
        server_properties: FieldTable::new().with("node", name),
        ..Announcement::default()
    }
}

fn at(port: u16) -> SocketAddr {
    ([127, 0, 0, 1], port).into()
}

/// A view whose seed resolves to the ports 1 to 3. Nothing connects to them.
struct Story {
    view: View,
    now: Instant,
}

impl Story {
    fn new() -> Self {
        let mut view = View::new(vec!["seed:1".into()]);
        view.handle_resolved("seed:1", Ok(vec![at(1), at(2), at(3)]));
        Self { view, now: Instant::now() }
    }

    fn hear(&mut self, port: u16, announcement: Announcement) -> Option<(u64, u16)> {
        self.report(port, Report::Announced(Box::new(announcement)))
    }

    fn lose(&mut self, port: u16) -> Option<(u64, u16)> {
        self.report(port, Report::Failed("reset".into()))
    }

    fn report(&mut self, port: u16, report: Report) -> Option<(u64, u16)> {
        self.view.handle_report(at(port), report);
        self.route()
    }

    /// Advances the clock to the end of the current decision, which must be `delay` away.
    fn wait(&mut self, delay: Duration) -> Option<(u64, u16)> {
        assert_eq!(self.view.decide(self.now).expires, Some(self.now + delay));
        self.now += delay;
        self.route()
    }

    /// The epoch and the port of the next connection.
    fn route(&mut self) -> Option<(u64, u16)> {
        self.view.decide(self.now).route.map(|route| (route.epoch, route.address(0).port()))
    }
}

#[test]
fn the_highest_epoch_wins_and_a_deposed_primary_is_not_used() {
    let mut story = Story::new();
    assert_eq!(story.hear(1, says("a", 5, "a")), Some((5, 1)));
    assert_eq!(story.hear(3, says("c", 6, "b")), None, "the new primary's own watch may follow at once");
    assert_eq!(story.hear(2, says("b", 6, "b")), Some((6, 2)));
    story.lose(2);
    assert_eq!(story.hear(3, says("c", 6, "")), None, "a still claims epoch 5");
    assert_eq!(story.hear(3, says("c", 7, "c")), Some((7, 3)));
}

#[test]
fn a_recreated_cluster_is_accepted_with_its_lower_epoch() {
    let mut story = Story::new();
    story.hear(1, says("a", 9, "a"));
    story.hear(2, says("b", 9, ""));
    story.lose(1);
    assert_eq!(story.hear(3, says("c", 1, "c")), None);
    assert_eq!(story.wait(LOWER_EPOCH_DELAY), Some((1, 3)), "a leftover broker without a primary is no obstacle");
}

#[test]
fn a_backup_is_used_only_if_the_primary_stays_unreachable_and_it_proxies() {
    let mut story = Story::new();
    story.hear(1, Announcement { accepts_clients: false, ..says("b", 2, "a") });
    assert_eq!(story.view.decide(story.now).expires, None);
    assert_eq!(story.hear(2, says("c", 2, "a")), None);
    assert_eq!(story.wait(PROXY_DELAY), Some((2, 2)));
    assert_eq!(story.hear(3, says("a", 2, "a")), Some((2, 3)));
}

#[test]
fn the_primarys_own_address_is_preferred_to_a_load_balancer() {
    for own in [1, 2] {
        let mut story = Story::new();
        let announcement =
            Announcement { host: Some("a:1".into()), known_hosts: vec!["a:1".into()], ..says("a", 1, "a") };
        story.hear(1, announcement.clone());
        story.view.handle_resolved("a:1", Ok(vec![at(own)]));
        assert_eq!(story.hear(2, announcement), Some((1, own)));
    }
}

#[test]
fn a_promotion_that_a_load_balancer_reports_first_leads_to_the_primarys_own_address() {
    let from_b = |epoch, primary| Announcement {
        host: Some("b:1".into()),
        known_hosts: vec!["b:1".into()],
        ..says("b", epoch, primary)
    };
    let mut story = Story::new();
    story.hear(1, from_b(1, "a"));
    story.view.handle_resolved("b:1", Ok(vec![at(4)]));
    story.hear(4, from_b(1, "a"));
    assert_eq!(story.hear(1, from_b(2, "b")), Some((2, 4)));
    assert_eq!(story.hear(4, says("c", 1, "a")), Some((2, 1)), "another broker has taken that address");
    assert_eq!(story.lose(4), Some((2, 1)), "only the load balancer is reachable");
}

#[test]
fn another_clusters_broker_at_an_announced_address_is_ignored() {
    let mut story = Story::new();
    story.hear(1, Announcement { known_hosts: vec!["b:1".into()], ..says("a", 1, "a") });
    story.view.handle_resolved("b:1", Ok(vec![at(4)]));
    let foreign =
        Announcement { cluster: "staging/orders".into(), known_hosts: vec!["x:1".into()], ..says("b", 9, "b") };
    assert_eq!(story.hear(4, foreign), Some((1, 1)));
    assert_eq!(story.lose(1), None);
    assert_eq!(Vec::from_iter(story.view.hosts()), ["b:1", "seed:1"]);
    assert!(story.view.describe().contains("127.0.0.1:4: belongs to another cluster, staging/orders"));
}

#[test]
fn an_address_is_dropped_once_dns_and_its_watch_have_both_lost_it() {
    let mut story = Story::new();
    story.hear(1, says("a", 1, "a"));
    story.view.handle_resolved("seed:1", Err("no such host".into()));
    assert_eq!(story.view.addresses().len(), 3);
    story.view.handle_resolved("seed:1", Ok(vec![at(4)]));
    assert_eq!(story.route(), Some((1, 1)));
    assert_eq!(Vec::from_iter(story.view.addresses()), [at(1), at(4)]);
    story.lose(1);
    assert_eq!(Vec::from_iter(story.view.addresses()), [at(4)]);
}

/// Sends its current announcement to watchers. Without one, it refuses the watch header as the last release does.
struct Scripted {
    address: SocketAddr,
    announcement: watch::Sender<Option<Announcement>>,
    watchers: watch::Receiver<usize>,
    _task: AbortOnDropHandle<()>,
}

impl Scripted {
    async fn start(first: Option<Announcement>) -> Self {
        let listener = TcpListener::bind(at(0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        let (announcement, changes) = watch::channel(first);
        let (count, watchers) = watch::channel(0);
        let task = tokio::spawn(async move {
            let mut clients = JoinSet::new();
            while let Ok((socket, _)) = listener.accept().await {
                clients.spawn(Self::serve(socket, changes.clone(), count.clone()));
            }
        });
        Self { address, announcement, watchers, _task: AbortOnDropHandle::new(task) }
    }

    async fn serve(
        mut socket: tokio::net::TcpStream,
        mut changes: watch::Receiver<Option<Announcement>>,
        count: watch::Sender<usize>,
    ) -> io::Result<()> {
        assert_eq!(socket.read_u64().await?.to_be_bytes(), WATCH_HEADER);
        count.send_modify(|count| *count += 1);
        changes.mark_changed();
        loop {
            tokio::select! {
                Ok(()) = changes.changed() => {
                    let Some(now) = changes.borrow().clone() else { return socket.try_write(&PROTOCOL_HEADER).map(drop) };
                    socket.write_all(&now.encode()).await?;
                    if now.is_last {
                        return Ok(());
                    }
                }
                () = tokio::time::sleep(Duration::from_secs(1)) => socket.write_all(&KEEP_ALIVE).await?,
                _ = socket.read_u8() => break,
            }
        }
        count.send_modify(|count| *count -= 1);
        Ok(())
    }
}

fn locate(addresses: &[SocketAddr]) -> Locator {
    Locator::start(LocatorConfig { addresses: addresses.iter().map(ToString::to_string).collect(), tls: None })
}

async fn soon<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(30), future).await.expect("it happens within 30 s")
}

async fn connected(locator: &Locator) -> (SocketAddr, u64) {
    let (stream, epoch) = soon(locator.connect()).await.unwrap();
    (stream.peer_addr().unwrap(), epoch)
}

#[tokio::test]
async fn a_name_is_resolved_again_after_a_loss_and_a_hanging_lookup_delays_nothing() {
    let old = Scripted::start(Some(says("a", 1, "a"))).await;
    let answer = Arc::new(Mutex::new(old.address));
    let current = answer.clone();
    let lookup: resolver::Lookup = Arc::new(move |host| match host.as_str() {
        "nodes:1" => Box::pin(std::future::ready(Ok(vec![*current.lock().unwrap()]))),
        _ => Box::pin(std::future::pending()),
    });
    let addresses = vec!["hanging:1".into(), "nodes:1".into()];
    let locator = Locator::start_with(LocatorConfig { addresses, tls: None }, lookup);
    assert_eq!(connected(&locator).await, (old.address, 1));
    let new = Scripted::start(Some(says("b", 2, "b"))).await;
    *answer.lock().unwrap() = new.address;
    drop(old);
    soon(locator.primary().wait_for(|primary| primary.as_ref().is_some_and(|it| it.epoch == 2))).await.unwrap();
    assert_eq!(connected(&locator).await, (new.address, 2));
    assert_eq!(locator.server_properties(), Some(FieldTable::new().with("node", "b")));
}

#[tokio::test]
async fn only_the_primarys_own_report_shows_what_it_supports() {
    for (role, expected) in [("primary", true), ("backup", false)] {
        let server_properties = FieldTable::new()
            .with("role", role)
            .with("epoch", FieldValue::I64(3))
            .with("capabilities", FieldTable::new().with("new", true));
        let broker = Scripted::start(Some(Announcement { server_properties, ..says("a", 3, "a") })).await;
        let locator = locate(&[broker.address]);
        assert_eq!(connected(&locator).await, (broker.address, 3));
        assert_eq!(locator.primary_supports(3, "new"), expected);
        assert!(!locator.primary_supports(4, "new") && !locator.primary_supports(3, "newer"));
    }
}

#[tokio::test]
async fn brokers_without_watches_are_used_in_turn_until_one_is_upgraded() {
    let brokers = [Scripted::start(None).await, Scripted::start(None).await];
    let locator = locate(&[brokers[0].address, brokers[1].address]);
    let mut unused = vec![(brokers[0].address, 0), (brokers[1].address, 0)];
    soon(async {
        while !unused.is_empty() {
            let used = connected(&locator).await;
            unused.retain(|other| *other != used);
        }
    })
    .await;
    assert_eq!(*locator.primary().borrow(), None);
    brokers[1].announcement.send_replace(Some(says("b", 4, "b")));
    soon(locator.primary().wait_for(Option::is_some)).await.unwrap();
    assert_eq!(connected(&locator).await, (brokers[1].address, 4));
}

#[tokio::test]
async fn a_broker_without_room_for_watchers_is_polled() {
    let broker = Scripted::start(Some(Announcement { is_last: true, ..says("a", 1, "a") })).await;
    let locator = locate(&[broker.address]);
    assert_eq!(connected(&locator).await, (broker.address, 1));
    let mut primary = locator.primary();
    broker.announcement.send_replace(Some(Announcement { is_last: true, ..says("a", 2, "a") }));
    soon(primary.changed()).await.unwrap();
    assert_eq!(primary.borrow().as_ref().map(|primary| primary.epoch), Some(2), "it is never unknown in between");
}

#[tokio::test]
async fn a_new_route_cancels_a_hanging_handshake() {
    let (frozen, next) = (TcpListener::bind(at(0)).await.unwrap(), TcpListener::bind(at(0)).await.unwrap());
    let tls = Tls::new(Authority::new().certificate.as_bytes(), "localhost").unwrap();
    let locator = Locator::start(LocatorConfig { addresses: Vec::new(), tls: Some(tls) });
    // Lets the supervisor publish its only decision, before the test publishes routes in its place.
    tokio::task::yield_now().await;
    let route_to = |listener: &TcpListener, epoch| {
        let (mut story, port) = (Story::new(), listener.local_addr().unwrap().port());
        story.view.handle_resolved("seed:1", Ok(vec![at(port)]));
        story.hear(port, says("a", epoch, "a"));
        locator.0.outputs.route.send_replace(story.view.decide(story.now).route);
    };
    route_to(&frozen, 1);
    let failover = async {
        let _hanging = frozen.accept().await.unwrap();
        route_to(&next, 2);
        next.accept().await.unwrap()
    };
    tokio::select! {
        outcome = locator.connect() => panic!("the attempt has ended: {outcome:?}"),
        _ = soon(failover) => {}
    }
}

#[tokio::test]
async fn thousands_wait_for_a_primary_and_share_one_watch_that_ends_with_the_last_clone() {
    let mut broker = Scripted::start(Some(says("a", 1, ""))).await;
    let locator = locate(&[broker.address, broker.address]);
    let mut tasks = JoinSet::new();
    for locator in std::iter::repeat_n(locator.clone(), 2000) {
        tasks.spawn(async move { locator.connect().await.map(|(_, epoch)| epoch) });
    }
    let mut problem = locator.0.outputs.problem.subscribe();
    soon(problem.wait_for(|problem| problem.as_ref().is_some_and(|it| it.contains("a knows no primary"))))
        .await
        .unwrap();
    assert!(tasks.try_join_next().is_none());
    broker.announcement.send_replace(Some(says("a", 2, "a")));
    assert!(soon(tasks.join_all()).await.into_iter().all(|epoch| epoch.unwrap() == 2));
    assert_eq!((locator.problem(), *broker.watchers.borrow()), (None, 1));
    drop(locator);
    soon(broker.watchers.wait_for(|watchers| *watchers == 0)).await.unwrap();
}

#[tokio::test]
async fn a_malformed_address_is_explained() {
    let locator = Locator::start(LocatorConfig { addresses: vec!["no-port".into()], tls: None });
    let mut problem = locator.0.outputs.problem.subscribe();
    let explains = |problem: &String| problem.contains("no-port: ") && problem.contains("expected HOST:PORT");
    soon(problem.wait_for(|problem| problem.as_ref().is_some_and(explains))).await.unwrap();
}

#[test]
fn other_sets_at_the_seeds_are_named_and_do_not_replace_the_own_one() {
    let of_set = |set: &str, name: &str, primary: &str, known: u16| {
        let group = understudy_protocol::FieldValue::Table(FieldTable::new().with("set", set));
        let server_properties =
            if name == primary { FieldTable::new().with("group", group) } else { FieldTable::new() };
        let known_hosts = vec![at(known).to_string()];
        Announcement { cluster: set.into(), server_properties, known_hosts, ..says(name, 1, primary) }
    };
    let mut story = Story::new();
    assert_eq!(story.hear(1, of_set("a", "a-0", "a-0", 1)), Some((1, 1)));
    story.hear(3, of_set("a", "a-1", "a-0", 1));
    // A backup does not know its set's name, so its primary is asked.
    story.hear(2, of_set("b", "b-1", "b-0", 9));
    assert!(story.view.other_sets().is_incomplete && story.view.hosts().contains("127.0.0.1:9"));
    story.view.handle_resolved("127.0.0.1:9", Ok(vec![at(9)]));
    story.hear(9, of_set("b", "b-0", "b-0", 9));
    let sets = story.view.other_sets();
    assert!(!sets.is_incomplete && !story.view.hosts().contains("127.0.0.1:9"));
    assert_eq!(sets.addresses, [("b".to_owned(), vec![at(2).to_string(), at(9).to_string()])].into());

    story.lose(1);
    assert_eq!(story.lose(3), None);
    assert_eq!((story.view.decide(story.now).primary, story.view.other_sets()), (None, sets));
    // Another cluster at all of its addresses does replace it.
    story.hear(1, of_set("b", "b-0", "b-0", 1));
    assert_eq!(story.hear(3, of_set("b", "b-2", "b-0", 1)), Some((1, 1)));
}
