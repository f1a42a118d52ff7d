//! Clients learn where the primary is: from the handshake, from a watch, and through a `Locator`.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use bytes::BytesMut;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::runtime::Runtime;
use understudy_client::{Locator, LocatorConfig, Primary, Tls};
use understudy_protocol::discovery::{Announcement, SESSIONS_CAPABILITY, Update, WATCH_HEADER};
use understudy_protocol::{FieldTable, FieldValue, Method, PROTOCOL_HEADER, queue};

use crate::harness::raw::{Raw, handshake};
use crate::harness::tls::{Amqps, Authority};
use crate::harness::{Client, Cluster, PATIENCE, Single, await_some, free_ports, loopback, short};

/// A cluster whose brokers announce each other's addresses.
fn announcing_cluster(flags: &[&str]) -> Cluster {
    let ports: [u16; 3] = free_ports();
    let hosts: Vec<_> = (0..3).map(|at| format!("test-{at}={}", loopback(ports[at]))).collect();
    Cluster::start_with(|settings| {
        settings.amqp = ports[settings.peers.iter().position(|(name, _)| *name == settings.name).unwrap()];
        settings.extra = vec![format!("--known-hosts={}", hosts.join(","))];
        settings.extra.extend(flags.iter().map(ToString::to_string));
    })
}

struct Watch(TcpStream, BytesMut);

impl Watch {
    fn open(to: SocketAddr) -> Self {
        let mut socket = TcpStream::connect(to).unwrap();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        socket.write_all(&WATCH_HEADER).unwrap();
        Self(socket, BytesMut::new())
    }

    /// `None` once the broker has closed the socket.
    fn next(&mut self) -> Option<Update> {
        loop {
            if let Some(update) = Update::decode(&mut self.1).unwrap() {
                return Some(update);
            }
            let mut chunk = [0; 1024];
            match self.0.read(&mut chunk).unwrap() {
                0 => return None,
                count => self.1.extend_from_slice(&chunk[..count]),
            }
        }
    }

    fn until(&mut self, is_wanted: impl Fn(&Announcement) -> bool) -> Announcement {
        await_some("the broker announces it", || match self.next().expect("the watch is open") {
            Update::Announcement(announcement) => Some(announcement).filter(&is_wanted),
            Update::KeepAlive => None,
        })
    }
}

struct Located {
    locator: Locator,
    runtime: Runtime,
}

impl Located {
    fn from(address: SocketAddr, tls: Option<Tls>) -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let config = LocatorConfig { addresses: vec![address.to_string()], tls };
        Self { locator: runtime.block_on(async { Locator::start(config) }), runtime }
    }

    #[track_caller]
    fn await_primary(&self, cluster: &Cluster, at: usize, address: SocketAddr) -> u64 {
        let expected = Primary { epoch: cluster.lease().unwrap().epoch, name: cluster.name(at), address };
        let found = || self.locator.primary().borrow().clone().filter(|primary| *primary == expected);
        await_some(&format!("the locator finds {expected:?}"), found).epoch
    }

    /// The address and epoch of a new connection, and the name of the broker that answers on it.
    fn connect(&self) -> (SocketAddr, u64, String) {
        let handshake = async {
            let (mut stream, epoch) = self.locator.connect().await.unwrap();
            stream.write_all(&PROTOCOL_HEADER).await.unwrap();
            stream.flush().await.unwrap();
            stream.read_exact(&mut [0; 3]).await.unwrap();
            let mut payload = vec![0; stream.read_u32().await.unwrap() as usize];
            stream.read_exact(&mut payload).await.unwrap();
            let Ok(Method::ConnectionStart(start)) = Method::decode(&payload.into()) else { panic!("no start") };
            (stream.peer_addr().unwrap(), epoch, text(&start.server_properties, "node"))
        };
        self.runtime.block_on(async { tokio::time::timeout(PATIENCE, handshake).await }).unwrap()
    }
}

fn text(table: &FieldTable, name: &str) -> String {
    table.get(name).and_then(FieldValue::as_str).unwrap_or_else(|| panic!("no {name} in {table:?}")).to_owned()
}

fn server_properties(at: SocketAddr) -> FieldTable {
    let mut raw = Raw::connect(at);
    raw.send(&PROTOCOL_HEADER);
    raw.start().server_properties
}

#[test]
fn the_handshake_names_the_primary_and_the_known_hosts() {
    let cluster = announcing_cluster(&["--max-message-size=4096", "--backup-connections=refuse"]);
    let (primary, epoch) = (cluster.primary(), cluster.lease().unwrap().epoch);
    let mut order = [0, 1, 2];
    order.sort_by_key(|at| *at != primary);
    let hosts = order.iter().map(|at| cluster.brokers[*at].amqp().to_string()).collect::<Vec<_>>().join(",");
    for (at, broker) in cluster.brokers.iter().enumerate() {
        let announcement = Watch::open(broker.amqp()).until(|it| it.sessions && it.primary.is_some());
        assert_eq!(announcement.accepts_clients, at == primary);
        let properties = server_properties(broker.amqp());
        assert_eq!(properties, announcement.server_properties);
        assert_eq!(text(&properties, "role"), if at == primary { "primary" } else { "backup" });
        assert_eq!(text(&properties, "primary"), cluster.name(primary));
        assert_eq!(text(&properties, "known_hosts"), hosts);
        assert_eq!(text(&properties, "cluster_id").len(), 32);
        let number = |name| properties.get(name).and_then(FieldValue::as_int);
        assert_eq!((number("epoch"), number("max_message_size")), (Some(epoch.cast_signed()), Some(4096)));
        let capabilities = properties.get("capabilities").and_then(FieldValue::as_table).unwrap();
        assert_eq!(capabilities.get(SESSIONS_CAPABILITY), Some(&FieldValue::Bool(true)));
    }
    let mut raw = Raw::connect(cluster.brokers[primary].amqp());
    raw.send(&handshake("/"));
    raw.await_octets(&[&[0, 10, 0, 41, u8::try_from(hosts.len()).unwrap()], hosts.as_bytes(), &[0xce]].concat());
}

#[test]
fn a_locator_goes_straight_to_each_new_primary_even_if_the_old_one_is_frozen() {
    let mut cluster = announcing_cluster(&[]);
    let first = cluster.primary();
    let located = Located::from(cluster.brokers[cluster.backups()[0]].amqp(), None);
    let reaches = |cluster: &Cluster, at: usize| {
        let address = cluster.brokers[at].amqp();
        let epoch = located.await_primary(cluster, at, address);
        assert_eq!(located.connect(), (address, epoch, cluster.name(at)));
        assert_eq!(text(&located.locator.server_properties().unwrap(), "node"), cluster.name(at));
    };
    reaches(&cluster, first);
    cluster.brokers[first].freeze();
    let second = cluster.await_other_primary(first);
    reaches(&cluster, second);
    cluster.brokers[first].thaw();
    cluster.await_all_in_sync();
    cluster.brokers[second].kill();
    reaches(&cluster, cluster.await_other_primary(second));
    for broker in cluster.brokers.iter().filter(|broker| broker.settings.name != cluster.name(second)) {
        assert_eq!(broker.metric("relayed_connections_total"), Some(0));
    }
}

#[test]
fn a_locator_that_reaches_only_a_backup_is_proxied() {
    let cluster = Cluster::start_with(|settings| settings.extra.push("--known-hosts=none".into()));
    let (primary, backup) = (cluster.primary(), cluster.brokers[cluster.backups()[0]].amqp());
    let located = Located::from(backup, None);
    let epoch = located.await_primary(&cluster, primary, backup);
    assert_eq!(located.connect(), (backup, epoch, cluster.name(primary)));
}

#[test]
fn a_locator_works_over_tls_and_explains_a_certificate_for_another_name() {
    let (authority, directory) = (Authority::new(), tempfile::tempdir().unwrap());
    let mut amqps = None;
    let _broker = Single::start_with(|settings| {
        amqps = Some(Amqps::give(settings, directory.path().into(), &authority, &authority.issue("broker", 2)));
    });
    let address = amqps.unwrap().address;
    let locate = |name| Located::from(address, Some(Tls::new(authority.certificate.as_bytes(), name).unwrap()));
    let located = locate("localhost");
    assert_eq!(located.connect(), (address, 1, "solo-0".to_owned()));
    assert_eq!(text(&located.locator.server_properties().unwrap(), "known_hosts"), address.to_string());
    let wrong = locate("elsewhere");
    await_some("the problem is named", || wrong.locator.problem().filter(|it| it.contains("not valid for name")));

    let tls = Tls::new(Authority::new().certificate.as_bytes(), "localhost").unwrap();
    let renewed = Located::from(address, Some(tls.clone()));
    await_some("the other CA is refused", || renewed.locator.problem().filter(|it| it.contains("invalid peer cert")));
    tls.replace_ca(authority.certificate.as_bytes()).unwrap();
    assert_eq!(renewed.connect().0, address);
}

#[test]
fn a_backup_answers_watchers_while_there_is_no_primary() {
    let mut cluster = Cluster::start_with(|settings| settings.extra.push("--promotion=manual".into()));
    let (primary, backup) = (cluster.primary(), cluster.brokers[cluster.backups()[0]].amqp());
    let mut watch = Watch::open(backup);
    let before = watch.until(|it| it.primary.is_some());
    cluster.brokers[primary].kill();
    assert_eq!(watch.until(|it| it.primary.is_none()).epoch, before.epoch);
    assert_eq!(Watch::open(backup).until(|_| true).primary, None);
}

#[test]
fn watchers_are_bounded_and_take_nothing_from_clients() {
    const LIMIT: usize = 1024;
    let files = rustix::process::getrlimit(rustix::process::Resource::Nofile);
    let raised = rustix::process::Rlimit { current: files.maximum, ..files };
    rustix::process::setrlimit(rustix::process::Resource::Nofile, raised).unwrap();
    let broker = Single::start_with(|settings| settings.extra.push("--max-connections=1".into()));
    let open = || {
        let mut watch = Watch::open(broker.amqp());
        (watch.until(|_| true).is_last, watch)
    };
    let mut admitted: Vec<_> = (0..LIMIT).map(|_| open()).collect();
    assert!(admitted.iter().all(|(is_last, _)| !is_last));
    let (is_last, mut extra) = open();
    assert!(is_last);
    assert_eq!(extra.next(), None);
    assert_eq!(broker.metric("connections"), Some(0));
    Client::guest(broker.amqp()).declare("work").unwrap();

    let (_, watch) = &mut admitted[0];
    await_some("a keep-alive arrives", || watch.next().filter(|update| *update == Update::KeepAlive));
    watch.0.write_all(b"?").unwrap();
    await_some("a watcher that sends data is closed", || watch.next().is_none().then_some(()));
    await_some("its place is free", || (!open().0).then_some(()));
}

#[test]
fn amq_failover_announces_the_members_at_binding_and_after_each_change() {
    let mut cluster = announcing_cluster(&[]);
    let (first, [leaving, staying]) = (cluster.primary(), cluster.backups());
    // Waits for a message with these members, the primary first. Earlier ones may describe the way there.
    let await_members = |cluster: &Cluster, primary: usize, mut backups: Vec<usize>| {
        backups.sort_unstable();
        let hosts = [primary].into_iter().chain(backups).map(|at| cluster.brokers[at].amqp().to_string());
        let hosts = FieldValue::Array(hosts.map(|host| host.as_str().into()).collect());
        let mut client = cluster.client();
        let next = || client.get("members", true)?.properties.headers().filter(|it| it.get("hosts") == Some(&hosts));
        let headers = await_some("the members are announced", next);
        assert_eq!(text(&headers, "primary"), cluster.name(primary));
        assert_eq!(headers.get("epoch"), Some(&FieldValue::I64(cluster.lease().unwrap().epoch.cast_signed())));
    };
    Watch::open(cluster.brokers[first].amqp()).until(|it| it.sessions);
    let mut client = cluster.client();
    client.declare("members").unwrap();
    client
        .call(queue::Bind { queue: short("members"), exchange: short("amq.failover"), ..Default::default() })
        .unwrap();
    await_members(&cluster, first, vec![leaving, staying]);
    cluster.brokers[leaving].kill();
    await_members(&cluster, first, vec![staying]);
    // It comes back without its data, so the binding reaches it in a snapshot.
    std::fs::remove_dir_all(&cluster.brokers[leaving].settings.data).unwrap();
    cluster.brokers[leaving].restart();
    await_members(&cluster, first, vec![leaving, staying]);
    cluster.brokers[first].hand_over(cluster.lease().unwrap().epoch, &cluster.name(leaving)).unwrap();
    assert_eq!(cluster.await_other_primary(first), leaving);
    await_members(&cluster, leaving, vec![first, staying]);
}

#[test]
fn a_pod_is_announced_by_its_ip_address_unless_clients_use_other_addresses() {
    for (flags, hosts) in [
        (&[][..], &["test-0.invalid", "127.0.0.9"][..]),
        (&["--known-hosts={name}.example.com:PORT"], &["test-0.example.com"]),
    ] {
        let broker = Single::start_with(|settings| {
            settings.name = "test-0".into();
            settings.peer_pattern = Some(format!("{{name}}.invalid:{}", settings.grpc));
            settings.extra.push("--pod-ip=127.0.0.9".into());
            settings.extra.extend(flags.iter().map(|flag| flag.replace("PORT", &settings.amqp.to_string())));
        });
        let announced = Watch::open(broker.amqp()).until(|it| it.primary.is_some()).known_hosts;
        assert_eq!(announced, Vec::from_iter(hosts.iter().map(|host| format!("{host}:{}", broker.amqp().port()))));
    }
}
