//! Logins, the broker's limits and TLS.

use std::net::SocketAddr;

use understudy_protocol::{ClientConfig, PROTOCOL_HEADER};

use super::{Gateway, assert_closed};
use crate::harness::raw::Raw;
use crate::harness::tls::{Amqps, Authority, connect_tls, connect_tls_by};
use crate::harness::{CHANNEL, Client, Cluster, Single, await_true, free_ports, loopback};
use crate::proxy_protocol::balancer;

pub(super) fn login(user: &str, password: &str, virtual_host: &str) -> ClientConfig {
    let [user, password, virtual_host] = [user, password, virtual_host].map(str::to_owned);
    ClientConfig { user, password, virtual_host, heartbeat_seconds: 0, ..Default::default() }
}

#[test]
fn refusals_and_limits_are_the_brokers_own() {
    let flags = ["--login-failure-delay-ms=0", "--max-message-size=1000", "--channel-max=7"];
    let broker = Single::start_with(|settings| settings.extra.extend(flags.map(str::to_owned)));
    let gateway = Gateway::start(&[broker.amqp()], &[]);
    let observe = |address: SocketAddr| {
        let refusals = [login("guest", "wrong", "/"), login("guest", "guest", "missing")];
        let refusals = refusals.map(|config| Client::connect(address, config).err().unwrap());
        let mut client = Client::guest(address);
        client.publish("work", vec![0; 1001]);
        let too_large = client.await_channel_closed();
        client.open_channel(CHANNEL);
        let missing = client.purge("missing").unwrap_err();
        client.open_channel(understudy_protocol::ChannelId(8));
        let mut raw = Raw::connect(address);
        raw.send(&PROTOCOL_HEADER);
        let properties = raw.start().server_properties;
        let shown = ["product", "version", "cluster_name"].map(|name| properties.get(name).cloned().unwrap());
        (refusals, too_large, missing, client.await_ended(), shown)
    };
    let seen = observe(gateway.address);
    assert_eq!(seen, observe(broker.amqp()));
    assert_closed(&seen.0[0], 403, "Login was refused");
    assert_closed(&seen.0[1], 530, "vhost missing not found");
    assert_closed(&seen.3, 530, "channel_max (7)");

    assert!(gateway.log().contains("login refused: Login was refused"));
    let mut raw = Raw::connect(broker.amqp());
    raw.send(&PROTOCOL_HEADER);
    assert!(raw.start().server_properties.contains("open_guest"));

    let external = Client::connect(gateway.address, ClientConfig { external: true, ..Default::default() });
    assert_closed(&external.err().unwrap(), 403, "EXTERNAL cannot pass a gateway");
}

#[test]
fn a_deleted_user_is_closed_with_the_brokers_reason() {
    let cluster = Cluster::start();
    let gateway = Gateway::start(&cluster.addresses(), &[]);
    cluster.understudy_with(&["user", "add", "anna"], "secret\n").unwrap();
    cluster.understudy(&["permission", "set", "anna", ".*", ".*", ".*"]).unwrap();
    let addresses = [gateway.address, cluster.brokers[cluster.primary()].amqp()];
    let mut clients = addresses.map(|address| Client::connect(address, login("anna", "secret", "/")).unwrap());
    cluster.understudy(&["user", "delete", "anna"]).unwrap();
    let [through_gateway, direct] = clients.each_mut().map(Client::await_ended);
    assert_closed(&through_gateway, 320, "anna");
    assert_eq!(through_gateway, direct);
    assert_eq!(gateway.metric("failed_resumes_total{reason=\"access_revoked\"}"), 1);
}

#[test]
fn both_sides_use_tls_and_certificates_are_reloaded() {
    let (brokers_ca, gateway_ca, renewed_ca) = (Authority::new(), Authority::new(), Authority::new());
    let mut amqps = None;
    let broker = Single::start_with(|settings| {
        let directory = settings.data.with_file_name("amqps");
        amqps = Some(Amqps::give(settings, directory, &brokers_ca, &brokers_ca.issue("broker", 30)));
        settings.tls_only = true;
    });
    let path = |name: &str| broker.root.path().join(name).display().to_string();
    let issue = |authority: &Authority| {
        let pair = authority.issue("gateway", 30);
        std::fs::write(path("gateway.crt"), pair.certificate).unwrap();
        std::fs::write(path("gateway.key"), pair.key).unwrap();
    };
    issue(&gateway_ca);
    std::fs::write(path("brokers.crt"), &gateway_ca.certificate).unwrap();
    let [address] = free_ports().map(loopback);
    let flags = format!(
        "--no-plain --tls-listen={address} --tls-cert={} --tls-key={} --tls-min-version=1.3 --broker-ca={} \
         --broker-server-name=localhost",
        path("gateway.crt"),
        path("gateway.key"),
        path("brokers.crt"),
    );
    let gateway = Gateway::spawn(&[amqps.unwrap().address], &flags.split(' ').collect::<Vec<_>>());
    await_true("the wrong CA is reported", || gateway.log().contains("invalid peer certificate"));
    assert!(!gateway.is_ready());
    std::fs::write(path("brokers.crt"), &brokers_ca.certificate).unwrap();

    let stream = connect_tls(address, &gateway_ca, None).unwrap();
    let mut client = Client::over(stream, login("guest", "guest", "/")).unwrap();
    assert!(std::net::TcpStream::connect(gateway.address).is_err(), "--no-plain");
    assert!(connect_tls_by(address, &gateway_ca, None, &[&rustls::version::TLS12]).is_err());
    issue(&renewed_ca);
    await_true("the new certificate is served", || connect_tls(address, &renewed_ca, None).is_ok());

    let body: Vec<u8> = (0..3 << 20).map(|at: u32| (at % 251) as u8).collect();
    client.declare("work").unwrap();
    client.select_confirms();
    client.publish_confirmed("work", body.clone()).unwrap();
    assert!(client.get("work", true).unwrap().body.to_contiguous() == body);
}

#[test]
fn a_proxy_header_names_the_client_and_keeps_the_open_guest_local() {
    let broker = Single::start();
    let gateway = Gateway::start(&[broker.amqp()], &["--proxy-protocol-from=127.0.0.0/8"]);
    let through = |header| Client::connect(balancer(gateway.address, header), ClientConfig::default());
    through(b"PROXY TCP4 127.0.0.2 127.0.0.1 4711 5672\r\n").unwrap().declare("jobs").unwrap();
    assert!(through(b"PROXY TCP4 192.0.2.7 127.0.0.1 4711 5672\r\n").is_err());
    assert!(through(b"").is_err());
    await_true("both causes are logged", || {
        ["192.0.2.7:4711", "no PROXY header"].iter().all(|it| gateway.log().contains(it))
    });
}
