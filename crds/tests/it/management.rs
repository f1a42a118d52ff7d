//! Defaults and errors of `spec.management`.

use expect_test::expect;

use crate::parse::{parse, refused};

#[test]
fn the_listeners_follow_the_rules_for_passwords() {
    for (spec, plaintext, tls) in [
        ("{}", true, false),
        ("clients: {tls: {}}", true, true),
        ("clients: {tls: {}, saslTlsOnly: [EXTERNAL]}", true, true),
        ("clients: {tls: {}, saslTlsOnly: [PLAIN]}", false, true),
        ("clients: {tls: {}, saslTlsOnly: [AMQPLAIN]}", false, true),
        ("clients: {tls: {}, plaintext: Refuse}", false, true),
        ("clients: {tls: {}, saslMechanisms: [EXTERNAL]}", false, false),
        ("clients: {tls: {}, saslMechanisms: [EXTERNAL]}\nmanagement: {enabled: true}", false, true),
        ("clients: {tls: {}}\nmanagement: {enabled: false}", false, false),
    ] {
        let management = parse(spec).management;
        assert_eq!((management.plaintext, management.tls), (plaintext, tls), "{spec}");
    }
}

#[test]
fn enabling_it_without_a_possible_listener_is_refused() {
    refused(
        "clients: {saslMechanisms: [EXTERNAL]}\nmanagement: {enabled: true}",
        expect![
            "spec.management.enabled is true, but spec.clients allows no passwords without TLS: configure spec.clients.tls or remove spec.management.enabled"
        ],
    );
}

#[test]
fn a_service_port_conflict_is_refused_only_if_the_ports_are_requested() {
    assert_eq!(parse("service: {amqpPort: 15672}").service_ports.amqp, 15_672);
    refused(
        "service: {amqpPort: 15672}\nmanagement: {addToService: true}",
        expect![
            "spec.service uses the management port 15672 for AMQP: choose another amqpPort or amqpsPort, or remove spec.management.addToService"
        ],
    );
}

#[test]
fn the_number_of_queues_with_metrics_is_bounded() {
    assert_eq!(parse("management: {queueMetrics: 0}").management.queue_metrics, Some(0));
    refused("management: {queueMetrics: -1}", expect!["spec.management.queueMetrics is -1: choose 0 to 100000"]);
    refused(
        "management: {queueMetrics: 100001}",
        expect!["spec.management.queueMetrics is 100001: choose 0 to 100000"],
    );
}
