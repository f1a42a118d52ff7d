//! Proxies through the gateway and the client library.

use rustix::process::Signal;
use understudy_protocol::extension::UPSTREAM_PROPERTY;
use understudy_protocol::{ClientConfig, ClientEnd, basic, tx};

use super::once::uris;
use super::*;
use crate::gateway::Gateway;
use crate::harness::CHANNEL;

/// Names that start with `far.` are proxies.
fn proxying_to(uri: Value) -> (Cluster, Gateway) {
    let cluster = Cluster::start();
    set(&cluster, "federation-upstream", "far", json!({"uri": uri}));
    set_policy(&cluster, r"^far\.", json!({"proxy-upstream": "far"}));
    let gateway = Gateway::start(&cluster.addresses(), &[]);
    (cluster, gateway)
}

#[test]
fn a_client_notices_no_failover_of_either_cluster() {
    let events: [fn(&mut Cluster); 3] = [
        |cluster| _ = cluster.fail_over(),
        |cluster| _ = cluster.understudy(&["switchover"]).unwrap(),
        |cluster| {
            let old = cluster.primary();
            cluster.brokers[old].freeze();
            cluster.await_other_primary(old);
        },
    ];
    for event in events {
        let far = Cluster::start();
        let (near, gateway) = proxying_to(json!(uris(&far)));
        let (mut publisher, mut consumer) = (confirming(gateway.client()), gateway.client());
        ["far.jobs", "near"].into_iter().for_each(|queue| _ = publisher.declare(queue).unwrap());
        consumer.consume("far.jobs", 10).unwrap();
        let mut received = Vec::new();
        let mut clusters = [near, far];
        for (cluster, first) in clusters.iter_mut().zip([0, 200]) {
            publish_numbers(&mut publisher, "", "far.jobs", first..first + 100);
            received.extend((0..50).map(|_| receive(&mut consumer)));
            for number in first + 100..first + 200 {
                ["far.jobs", "near"].into_iter().for_each(|queue| publisher.publish(queue, number.to_string()));
            }
            event(cluster);
            publisher.await_confirms().unwrap();
            received.extend((0..150).map(|_| receive(&mut consumer)));
        }
        assert_eq!(received, Vec::from_iter((0..400).map(|number| number.to_string())));
        consumer.close();
        assert_eq!((ready(&mut publisher, "far.jobs"), ready(&mut publisher, "near")), (0, 200));
    }
}

#[test]
fn errors_returns_and_bindings_are_those_of_a_direct_connection() {
    let remote = Single::start();
    let (cluster, gateway) = proxying_to(json!(uri(&remote)));
    let (mut client, mut there) = (confirming(gateway.client()), confirming(remote.client()));
    ["far.events", "events"].into_iter().for_each(|name| declare_exchange(&mut client, name, "direct"));
    client.declare("far.jobs").unwrap();
    let own = client.declare_as(queue::Declare { exclusive: true, ..Default::default() }).unwrap().queue.to_string();
    bind(&mut client, &own, "far.events", "in");
    bind(&mut client, "far.jobs", "events", "out");
    publish_numbers(&mut there, "far.events", "in", 0..1);
    publish_numbers(&mut client, "events", "out", 1..2);
    await_ready(&mut client, &own, 1);
    await_ready(&mut there, "far.jobs", 1);
    client.publish_mandatory("far.missing", "x");
    assert_eq!(client.next_return(Instant::now() + PATIENCE).unwrap().code, 312);
    client.await_confirms().unwrap();

    assert_eq!(client.delete("far.jobs").unwrap(), 1);
    let refused = client.try_get("far.jobs", false).unwrap_err();
    assert_eq!(refused.text(), "NOT_FOUND - upstream 'far': no queue 'far.jobs' in vhost '/'");
    client.open_channel(CHANNEL);
    let bind = queue::Bind { queue: short(&own), exchange: short("far.missing"), ..Default::default() };
    assert_eq!(
        client.call(bind).unwrap_err().text(),
        "NOT_FOUND - upstream 'far': no exchange 'far.missing' in vhost '/'"
    );

    client.open_channel(CHANNEL);
    client.call(tx::Select {}).unwrap();
    client.publish(&own, "in a transaction");
    client.call(tx::Commit {}).unwrap();
    assert_eq!(ready(&mut client, &own), 2);
    client.close();
    await_true("the bridges are gone", || links(&cluster).is_empty());
}

#[test]
fn a_local_publish_does_not_wait_behind_unread_deliveries() {
    let remote = Single::start();
    let (cluster, gateway) = proxying_to(json!(uri(&remote)));
    let mut direct = cluster.client().publishing_to("backlog");
    (0..40).for_each(|_| direct.publish("backlog", "x".repeat(1_000_000)));
    direct.await_confirms().unwrap();
    direct.declare("results").unwrap();
    let mut worker = gateway.client();
    worker.consume("backlog", 0).unwrap();
    await_true("deliveries are on their way", || ready(&mut direct, "backlog") < 39);
    worker.publish("results", "x");
    await_ready(&mut direct, "results", 1);
}

#[test]
fn a_message_above_the_upstreams_limit_closes_only_its_channel() {
    let remote = Single::start_with(|it| it.extra.push("--max-message-size=1000".into()));
    let (_cluster, gateway) = proxying_to(json!(uri(&remote)));
    let mut client = gateway.client().publishing_to("far.jobs");
    client.publish("far.jobs", "x".repeat(2000));
    assert_eq!(client.await_channel_closed().code(), 406);
    client.open_channel(CHANNEL);
    assert_eq!(ready(&mut client, "far.jobs"), 0);
}

#[test]
fn a_former_user_of_proxies_survives_a_switchover_without_their_policy() {
    let remote = Single::start();
    let (cluster, gateway) = proxying_to(json!(uri(&remote)));
    let mut client = gateway.client().publishing_to("near");
    client.declare("far.jobs").unwrap();
    cluster.understudy(&["policy", "clear", "links"]).unwrap();
    cluster.understudy(&["switchover"]).unwrap();
    client.publish_confirmed("near", "x").unwrap();
    client.close();
}

#[test]
fn a_tunnel_reaches_only_the_proxies_that_its_user_may_use() {
    let remote = Single::start();
    let (cluster, gateway) = proxying_to(json!(uri(&remote)));
    for queue in ["far.open", "far.secret", "open.but.no.proxy"] {
        remote.client().publishing_to(queue).publish_confirmed(queue, "x").unwrap();
    }
    cluster.understudy(&["user", "add", "app", "secret"]).unwrap();
    cluster.understudy(&["permission", "set", "app", "--vhost", "/", "^$", "^$", "open"]).unwrap();
    let mut config = ClientConfig { user: "app".into(), password: "secret".into(), ..Default::default() };
    let mut app = Client::connect(gateway.address, config.clone()).unwrap();
    assert_eq!(app.try_get("far.secret", true).unwrap_err().code(), 403);

    config.client_properties = config.client_properties.with(UPSTREAM_PROPERTY, "far");
    let tunnel = || Client::connect(cluster.addresses()[0], config.clone()).unwrap();
    for (queue, code) in [("far.secret", 403), ("open.but.no.proxy", 406), ("", 406)] {
        assert_eq!(
            tunnel().call(basic::Get { queue: short(queue), no_ack: true }).unwrap_err().code(),
            code,
            "{queue}"
        );
    }
    let mut publisher = confirming(tunnel());
    assert_eq!(publisher.publish_confirmed("far.open", "x").unwrap_err().code(), 403);

    let mut config = ClientConfig::default();
    config.client_properties = config.client_properties.with(UPSTREAM_PROPERTY, "far");
    let mut publisher = Client::connect(cluster.addresses()[cluster.primary()], config).unwrap();
    ["open.but.no.proxy", "far.secret"].into_iter().for_each(|queue| publisher.publish(queue, "x"));
    publisher.await_ended();
    assert_eq!(ready(&mut remote.client(), "far.secret"), 1, "a request has passed a refused one");
    let mut consumer = tunnel();
    assert!(consumer.get("far.open", true).is_some());
    cluster.understudy(&["user", "delete", "app"]).unwrap();
    assert!(matches!(consumer.await_ended(), ClientEnd::ByServer { code: 320, .. }));
}

#[test]
fn without_a_session_at_the_upstream_only_its_users_are_closed_at_a_failover() {
    // A gateway offers no sessions, like another broker.
    let remote = Single::start();
    let foreign = Gateway::start(&[remote.amqp()], &[]);
    let (mut cluster, gateway) = proxying_to(json!(format!("amqp://guest:guest@{}", foreign.address)));
    let (mut user, mut other) = (gateway.client().publishing_to("far.jobs"), gateway.client().publishing_to("near"));
    publish_numbers(&mut user, "", "far.jobs", 0..3);
    let first = user.get("far.jobs", false).unwrap();
    user.ack(first.delivery_tag, false);
    assert!(user.get("far.jobs", false).is_some());

    cluster.fail_over();
    let ClientEnd::ByServer { code: 320, text } = user.await_ended() else { panic!("{:?}", user.ended()) };
    assert!(text.to_text().contains("upstream 'far'"), "{text}");
    other.publish_confirmed("near", "x").unwrap();
    await_ready(&mut other, "far.jobs", 2);
}

#[test]
fn a_stopping_gateway_waits_for_the_acknowledgement_of_a_proxys_message() {
    let remote = Single::start();
    let (cluster, _) = proxying_to(json!(uri(&remote)));
    let gateway = Gateway::start(&cluster.addresses(), &["--accept-delay-ms=0", "--drain-timeout-ms=6000"]);
    let mut client = gateway.client().publishing_to("far.jobs");
    client.publish_confirmed("far.jobs", "x").unwrap();
    let message = client.get("far.jobs", false).unwrap();
    gateway.signal(Signal::TERM);
    // A connection without unsettled messages is closed within half of the timeout.
    assert!(client.next_delivery(Instant::now() + std::time::Duration::from_millis(3600)).is_none());
    assert_eq!(client.ended(), None);
    client.ack(message.delivery_tag, false);
    client.await_ended();
    assert_eq!(ready(&mut remote.client(), "far.jobs"), 0);
}

#[test]
fn a_local_queue_can_replace_a_proxy_while_a_client_publishes() {
    let remote = Single::start();
    let (cluster, gateway) = proxying_to(json!(uri(&remote)));
    let mut client = gateway.client().publishing_to("far.jobs");
    client.publish_confirmed("far.jobs", "x").unwrap();
    cluster.understudy(&["queue", "create", "far.jobs"]).unwrap();
    let (mut published, mut local) = (1, cluster.client());
    await_true("a message reaches the local queue", || {
        client.publish_confirmed("far.jobs", "x").unwrap();
        published += 1;
        ready(&mut local, "far.jobs") > 0
    });
    assert_eq!(ready(&mut remote.client(), "far.jobs"), published - 1);
}

#[test]
fn the_client_library_uses_proxies() {
    let remote = Single::start();
    let (mut cluster, _) = proxying_to(json!(uri(&remote)));
    remote.client().declare("far.jobs").unwrap();
    crate::client_library::run(async {
        let connection = crate::client_library::builder(&cluster.addresses()).connect().await.unwrap();
        let channel = connection.channel().await.unwrap();
        channel.confirm_select().await.unwrap();
        assert_eq!(
            channel.publish("", "far.jobs", "1").await.unwrap().await.unwrap(),
            understudy_client::Confirmation::Ack
        );
        cluster.fail_over();
        assert_eq!(
            channel.publish("", "far.jobs", "2").await.unwrap().await.unwrap(),
            understudy_client::Confirmation::Ack
        );
        connection.close().await.unwrap();
    });
    assert_eq!(take_numbers(&mut remote.client(), "far.jobs"), [1, 2]);
}

#[test]
fn a_publish_to_a_proxy_does_not_wait_for_the_client_to_read() {
    let remote = Single::start();
    let (cluster, gateway) = proxying_to(json!(uri(&remote)));
    let (mut there, mut local) = (remote.client(), cluster.client().publishing_to("near"));
    there.declare("far.jobs").unwrap();
    (0..1000).for_each(|_| local.publish("near", vec![0; 60_000]));
    local.await_confirms().unwrap();
    let mut client = gateway.client();
    client.consume("near", 0).unwrap();
    let mut waiting = 1000;
    await_true("the deliveries have stopped", || {
        std::thread::sleep(std::time::Duration::from_millis(200));
        let now = ready(&mut local, "near");
        assert!(now > 0);
        std::mem::replace(&mut waiting, now) == now && now < 1000
    });
    // The first publish needs a route. The last ones come after that has expired.
    let (began, mut published) = (Instant::now(), 0);
    while began.elapsed().as_secs() < 3 {
        client.publish("far.jobs", "x");
        published += 1;
        await_ready(&mut there, "far.jobs", published);
    }
    assert!(ready(&mut local, "near") > 0, "the gateway has not read all deliveries instead");
}

#[test]
fn a_new_proxy_passes_messages_on_only_to_proxies() {
    let remote = Single::start();
    let (cluster, gateway) = proxying_to(json!(uri(&remote)));
    let to = |exchange: &str, key: Option<&str>| {
        let arguments = FieldTable::new().with("x-dead-letter-exchange", exchange);
        key.map_or(arguments.clone(), |key| arguments.with("x-dead-letter-routing-key", key))
    };
    remote.client().declare_with("far.old", to("private", None)).unwrap();
    let connect: [&dyn Fn() -> Client; 2] = [&|| cluster.client(), &|| gateway.client()];
    for connect in connect {
        for arguments in
            [to("private", None), to("amq.direct", Some("far.dead")), to("", Some("private")), to("", None)]
        {
            let refusal = connect().declare_with("far.new", arguments).unwrap_err();
            assert!(refusal.code() == 403 && refusal.text().contains("extend the policy"), "{refusal:?}");
        }
        let arguments = FieldTable::new().with("alternate-exchange", "private");
        let declare =
            exchange::Declare { exchange: short("far.x"), kind: short("direct"), arguments, ..Default::default() };
        assert_eq!(connect().call(declare).unwrap_err().code(), 403);
        assert_eq!(remote.client().declare_as(passive("far.new")).unwrap_err().code(), 404);

        let mut client = connect();
        client.declare_with("far.old", to("private", None)).unwrap();
        client.declare_with("far.a", to("far.dead", None)).unwrap();
        client.declare_with("far.b", to("", Some("far.dead"))).unwrap();
    }
}
