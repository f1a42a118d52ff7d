//! The threads that serve clients and backups, and the replication stream's own protocol.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
#[cfg(target_os = "linux")]
use std::{collections::BTreeMap, path::PathBuf};

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use crate::harness::{Broker, Cluster, Load, PATIENCE, drain_numbers, loopback, raw};

fn start_with_io_threads(count: usize) -> Cluster {
    Cluster::start_with(|settings| {
        // An optimised broker spends too little time on a flood to tell it from background work.
        settings.program = crate::harness::debug_broker();
        settings.extra.push(format!("--io-threads={count}"));
    })
}

/// The contents of a file in `/proc` for each thread of this name, by the thread's directory.
#[cfg(target_os = "linux")]
fn thread_files(broker: &Broker, name: &str, file: &str) -> BTreeMap<PathBuf, String> {
    let threads = std::fs::read_dir(format!("/proc/{}/task", broker.pid())).unwrap().map(|it| it.unwrap().path());
    let named = threads.filter(|it| std::fs::read_to_string(it.join("comm")).is_ok_and(|comm| comm.trim() == name));
    named.filter_map(|thread| std::fs::read_to_string(thread.join(file)).ok().map(|text| (thread, text))).collect()
}

/// The bytes that the threads of this name have passed to `write` and `writev`.
#[cfg(target_os = "linux")]
fn written_by(broker: &Broker, name: &str) -> u64 {
    let counters = thread_files(broker, name, "io").into_values();
    counters.map(|it| it.lines().find_map(|line| line.strip_prefix("wchar: ")).unwrap().parse::<u64>().unwrap()).sum()
}

#[test]
#[cfg(target_os = "linux")]
fn the_core_thread_writes_to_clients_and_backups_unless_there_are_io_threads() {
    const BODY_BYTES: u64 = 500_000;
    for (io_threads, copies) in [(0, [3, 0]), (1, [0, 1])] {
        let cluster = start_with_io_threads(io_threads);
        let mut client = cluster.client().publishing_to("work");
        client.publish_confirmed("work", vec![7; BODY_BYTES as usize]).unwrap();
        client.get("work", true).unwrap();
        // The client can have the bytes before the system call has returned. A later reply proves that it has.
        client.declare("work").unwrap();
        let written = ["core", "io"].map(|name| written_by(&cluster.brokers[cluster.primary()], name) / BODY_BYTES);
        assert_eq!(written, copies, "{io_threads} I/O threads");
    }
}

/// The name of the threads that spend the most CPU time on a flood of frames, which `last` follows and `answer` ends.
#[cfg(target_os = "linux")]
fn busiest_threads(broker: &Broker, client: &mut raw::Raw, last: &[u8], answer: &[u8]) -> &'static str {
    let nanoseconds = |name| -> BTreeMap<PathBuf, i64> {
        let threads = thread_files(broker, name, "schedstat").into_iter();
        threads.map(|(thread, it)| (thread, it.split(' ').next().unwrap().parse().unwrap())).collect()
    };
    // Threads for blocking work, such as checking a password, exit when they are idle. That must not count as negative time.
    let spent = |from: &BTreeMap<PathBuf, i64>, to: &BTreeMap<PathBuf, i64>| -> i64 {
        to.iter().map(|(thread, total)| total - from.get(thread).unwrap_or(&0)).sum()
    };
    let names = ["main", "listener", "link", "io", "core"];
    let (before, began) = (names.map(nanoseconds), std::time::Instant::now());
    client.send_to_listener(&[&raw::frame(8, 0, &[]).repeat(1_500_000), last].concat());
    client.await_octets(answer);
    let after = names.map(nanoseconds);
    // Background work grows with the elapsed time, which is long on a busy machine. An idle period of that length measures it.
    std::thread::sleep(began.elapsed());
    let idle = names.map(nanoseconds);
    let flood = |at: usize| spent(&before[at], &after[at]) - spent(&after[at], &idle[at]);
    eprintln!("CPU nanoseconds of {names:?}: {:?}", Vec::from_iter((0..names.len()).map(flood)));
    // gRPC carries a relayed client's bytes on the main threads, which costs about three times as much as decoding these frames.
    let weighted = |at: usize| if names[at] == "main" { flood(at) / 10 } else { flood(at) };
    names[(0..names.len()).max_by_key(|&at| weighted(at)).unwrap()]
}

/// The main threads renew the Lease, so thousands of such clients there would cause a failover.
#[test]
#[cfg(target_os = "linux")]
fn no_client_runs_on_the_main_threads() {
    const TUNE: &[u8] = &[0, 10, 0, 30];
    const CHANNEL_OPEN_OK: &[u8] = &[0, 20, 0, 11];
    for (io_threads, for_open_connections) in [(0, "core"), (1, "io")] {
        let cluster = start_with_io_threads(io_threads);
        let (primary, backup) = (&cluster.brokers[cluster.primary()], &cluster.brokers[cluster.backups()[0]]);
        for entry in [primary, backup] {
            let (mut client, login) = (raw::Raw::connect(entry.amqp()), raw::Raw::login());
            let (header, start_ok) = login.split_at(8);
            client.send_to_listener(header);
            assert_eq!(busiest_threads(primary, &mut client, start_ok, TUNE), "listener");

            let mut client = raw::Raw::connect(entry.amqp());
            client.send_to_listener(&raw::handshake("/"));
            client.await_octets(CHANNEL_OPEN_OK);
            let open = raw::method(2, understudy_protocol::channel::Open {});
            assert_eq!(busiest_threads(primary, &mut client, &open, CHANNEL_OPEN_OK), for_open_connections);
        }
        cluster.add_unused_proxy();
        let mut client = raw::Raw::connect(primary.amqp());
        client.send_to_listener(&raw::handshake("/"));
        client.await_octets(CHANNEL_OPEN_OK);
        let open = raw::method(2, understudy_protocol::channel::Open {});
        assert_eq!(busiest_threads(primary, &mut client, &open, CHANNEL_OPEN_OK), "link");
    }
}

/// The default depends on the machine, so the other tests cover only one of the two.
#[test]
fn failovers_lose_nothing_with_or_without_io_threads() {
    for io_threads in [0, 2] {
        let mut cluster = start_with_io_threads(io_threads);
        let load = Load::start(cluster.addresses(), "work");
        load.await_more(100);
        let (old, new) = cluster.fail_over();
        cluster.brokers[old].restart();
        cluster.await_all_in_sync();
        load.await_more(100);
        cluster.brokers[new].terminate();
        assert!(cluster.brokers[new].await_end().success());
        load.await_more(100);
        load.stop().check(&drain_numbers(&mut cluster.client(), "work"));
    }
}

#[test]
fn clients_that_never_stop_sending_delay_neither_heartbeats_nor_confirms_for_long() {
    let cluster = Cluster::start_with(|settings| {
        (settings.backup_timeout_ms, settings.lease_duration_ms) = (8000, 8000);
        settings.extra.push("--io-threads=0".into());
    });
    let (primary, before) = (&cluster.brokers[cluster.primary()], cluster.lease().unwrap());
    let mut client = cluster.client().publishing_to("work");
    let sockets = [(); 8].map(|()| {
        let mut socket = TcpStream::connect(primary.amqp()).unwrap();
        let mut opening = raw::Raw::over(socket.try_clone().unwrap());
        socket.write_all(&raw::handshake("/")).unwrap();
        opening.await_octets(&[0, 20, 0, 11]); // channel.open-ok
        socket
    });
    // Heartbeat frames are the smallest, and no limit on queued commands applies to them.
    let flood = raw::frame(8, 0, &[]).repeat(100_000);
    let floods = sockets.each_ref().map(|socket| {
        let (mut socket, flood) = (socket.try_clone().unwrap(), flood.clone());
        socket.write_all(&flood).unwrap();
        std::thread::spawn(move || while socket.write_all(&flood).is_ok() {})
    });
    let confirmed = (0..5).try_for_each(|_| client.publish_confirmed("work", "x"));
    assert!(floods.iter().all(|flood| !flood.is_finished()), "a flooding client was disconnected");
    sockets.iter().for_each(|socket| socket.shutdown(std::net::Shutdown::Both).unwrap());
    confirmed.unwrap();
    assert_eq!(cluster.lease().unwrap(), before);
    assert!(cluster.brokers.iter().all(|broker| !broker.log().contains("no response")));
}

/// Connects like a backup, and returns all that the broker sends after `bytes`.
fn send_on_packet_stream(broker: &Broker, bytes: &[u8]) -> Vec<u8> {
    let file = |name: &str| broker.settings.tls.join(name);
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(file("ca.crt")).unwrap()).unwrap();
    let certificate = CertificateDer::from_pem_file(file("tls.crt")).unwrap();
    let mut config = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_client_auth_cert(vec![certificate], PrivateKeyDer::from_pem_file(file("tls.key")).unwrap())
        .unwrap();
    config.alpn_protocols = vec![b"understudy-packets/1".to_vec()];
    let connection = ClientConnection::new(Arc::new(config), ServerName::try_from("localhost").unwrap()).unwrap();
    let mut stream = StreamOwned::new(connection, TcpStream::connect(loopback(broker.settings.grpc)).unwrap());
    stream.sock.set_read_timeout(Some(PATIENCE)).unwrap();
    stream.write_all(bytes).unwrap();
    let mut received = Vec::new();
    assert_eq!(stream.read_to_end(&mut received).unwrap_err().kind(), std::io::ErrorKind::UnexpectedEof);
    received
}

#[test]
fn an_invalid_packet_closes_only_its_own_stream() {
    let cluster = Cluster::start();
    let (primary, before) = (&cluster.brokers[cluster.primary()], cluster.lease().unwrap());
    let heartbeat = [&b"\x01\0\0\0\x10\0\0\0"[..], &[0; 16]].concat();
    for (bytes, reason) in [
        (&b"\x09\0\0\0\0\0\0\0"[..], "unknown packet kind 9"),
        (b"\x02\0\0\0\xff\xff\xff\xff", "a packet has 4294967295 bytes"),
        (b"\x02\0\0\0\x01\0\0\0\xff", "invalid control message"),
        (b"\x02\0\0\0\0\0\0\0", "the first message must be a hello"),
        (b"\x02\0\0\0\x02\0\0\0\x0a\0", "invalid cluster"),
        (&heartbeat, "expected a control message"),
    ] {
        let greeting = send_on_packet_stream(primary, bytes);
        assert!(String::from_utf8_lossy(&greeting).contains(&primary.settings.name), "{reason}: {greeting:?}");
        primary.await_log(&format!("refusing a replication stream: {reason}"));
    }
    cluster.client().publishing_to("work").publish_confirmed("work", "x").unwrap();
    assert_eq!(cluster.lease().unwrap(), before);
}
