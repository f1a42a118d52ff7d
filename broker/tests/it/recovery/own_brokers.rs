//! Backups, restores and promotions of brokers that `understudy dev` does not run.

use std::io::Read;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::time::Duration;

use serde_json::json;

use super::{administer, fill};
use crate::harness::{Settings, Single, await_true, drain_numbers, loopback, understudy};
use crate::standby::{accept_standbys, source_arguments};

#[test]
fn a_standby_is_promoted_through_its_address() {
    let source = Single::start_with(accept_standbys);
    fill(source.client(), 5);
    let (addresses, tls) = (loopback(source.settings.grpc).to_string(), source.settings.tls.to_str().unwrap());
    let planned = ["promote", "--source-brokers", &addresses, "--source-brokers-tls-dir", tls];
    assert!(administer(&source.settings, &planned).unwrap_err().contains("is not a standby"));
    for (arguments, is_sealed) in [(&["promote", "--emergency", "--yes"][..], false), (&planned, true)] {
        let mut standby = Single::start_with(|settings| settings.extra = source_arguments(&[&source.settings]).into());
        // The second time, it finds the standby promoted.
        for _ in 0..2 {
            let said = administer(&standby.settings, arguments).unwrap();
            assert!(said.contains("restart the standby without --replica-of"), "{said}");
            await_true("the standby is promoted", || standby.status().unwrap().standby.unwrap().promoted);
        }
        source.await_metric("sealed", is_sealed.into());
        standby.settings.extra.clear();
        standby.restart();
        standby.await_ready();
        assert_eq!(drain_numbers(&mut standby.client(), "work"), (0..5).collect());
    }
}

#[test]
fn a_restored_broker_reports_that_the_old_lease_must_be_deleted() {
    let mut broker = Single::start();
    fill(broker.client(), 5);
    let (Settings { data, lease, .. }, file) = (broker.settings.clone(), broker.root.path().join("backup"));
    administer(&broker.settings, &["backup", "create", file.to_str().unwrap()]).unwrap();
    // The Lease's epoch is first lower than that of the restored log, and then higher.
    for restarts in [0, 3] {
        for _ in 0..restarts {
            broker.restart();
            broker.await_ready();
        }
        broker.kill();
        std::fs::remove_dir_all(&data).and_then(|()| std::fs::remove_file(&broker.settings.log)).unwrap();
        understudy(&["backup", "restore", file.to_str().unwrap(), "--data-dir", data.to_str().unwrap()]).unwrap();
        broker.restart();
        broker.await_log(&format!("delete the directory {}", lease.display()));
        broker.kill();
        std::fs::remove_dir_all(&lease).unwrap();
        broker.restart();
        broker.await_ready();
        assert_eq!(drain_numbers(&mut broker.client(), "work"), (0..5).collect());
    }
}

#[test]
fn a_long_wait_for_a_primary_is_logged() {
    let mut broker = Single::start();
    fill(broker.client(), 1);
    broker.restart_empty();
    broker.await_log("no primary to follow: solo-0 is not in sync and is waiting for");
}

/// Forwards connections to the broker, but ends the second one after its TLS handshake, as a kill at that moment would.
fn start_cutting_proxy(broker: &Settings, connections: usize) -> TcpListener {
    let (proxy, address) = (TcpListener::bind(loopback(0)).unwrap(), loopback(broker.grpc));
    let listener = proxy.try_clone().unwrap();
    std::thread::spawn(move || {
        for (number, mut client) in listener.incoming().map_while(Result::ok).take(connections).enumerate() {
            let mut server = TcpStream::connect(address).unwrap();
            let (mut from, mut to) = (server.try_clone().unwrap(), client.try_clone().unwrap());
            std::thread::spawn(move || std::io::copy(&mut from, &mut to));
            std::thread::spawn(move || {
                if number == 1 {
                    // Only the ClientHello passes, which is one record.
                    let mut header = [0; 5];
                    client.read_exact(&mut header)?;
                    let hello = (&client).take(u16::from_be_bytes([header[3], header[4]]).into());
                    std::io::copy(&mut header.as_slice().chain(hello), &mut server)?;
                    // The client finishes the handshake, sends its request and falls silent.
                    client.read_exact(&mut header)?;
                    client.set_read_timeout(Some(Duration::from_millis(200)))?;
                    _ = std::io::copy(&mut client, &mut std::io::sink());
                } else {
                    _ = std::io::copy(&mut client, &mut server);
                }
                client.shutdown(Shutdown::Both).and(server.shutdown(Shutdown::Both))
            });
        }
    });
    proxy
}

#[test]
fn a_backup_and_an_export_are_repeated_if_the_request_loses_its_connection() {
    let broker = Single::start();
    fill(broker.client(), 5);
    let (dir, settings) = (broker.root.path(), &broker.settings);
    let file = dir.join("backup");
    for (command, expected) in
        [(&["backup", "create", file.to_str().unwrap()][..], "messages: 5 "), (&["definitions", "export"], "work")]
    {
        // Each attempt has one connection for the status, and one for the request.
        let proxy = start_cutting_proxy(settings, 4);
        let entry = json!({
            "name": settings.name, "amqp": broker.amqp(), "grpc": proxy.local_addr().unwrap(),
            "http": loopback(settings.http), "data_dir": settings.data, "log": settings.log,
        });
        let cluster = json!({
            "pid": 1, "cluster": "test", "min_in_sync": 1, "durability": "fsync", "tls_dir": settings.tls,
            "lease_dir": settings.lease, "brokers": [entry],
        });
        std::fs::write(dir.join("cluster.json"), cluster.to_string()).unwrap();
        let output = understudy(&[command, &["--dir", dir.to_str().unwrap()]].concat()).unwrap();
        assert!(output.contains(expected), "{output}");
    }
}
