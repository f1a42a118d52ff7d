//! The threads that serve clients and backups, and the replication stream's own protocol.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use crate::harness::{Broker, Cluster, Load, PATIENCE, drain_numbers, loopback, raw};

fn start_with_io_threads(count: usize) -> Cluster {
    Cluster::start_with(|settings| settings.extra.push(format!("--io-threads={count}")))
}

/// The bytes that the threads of this name have passed to `write` and `writev`.
#[cfg(target_os = "linux")]
fn written_by(broker: &Broker, name: &str) -> u64 {
    let threads = std::fs::read_dir(format!("/proc/{}/task", broker.pid())).unwrap().map(|it| it.unwrap().path());
    let named = threads.filter(|it| std::fs::read_to_string(it.join("comm")).is_ok_and(|comm| comm.trim() == name));
    let counters = named.map(|thread| std::fs::read_to_string(thread.join("io")).unwrap());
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
