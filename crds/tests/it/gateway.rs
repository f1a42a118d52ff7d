//! Defaults and errors of `spec.gateway`.

use expect_test::expect;

use crate::parse::{parse, refused};

#[test]
fn an_empty_gateway_has_defaults() {
    assert_eq!(parse("{}").gateway, None);
    let gateway = parse("gateway: {}").gateway.unwrap();
    let seconds = [gateway.session_timeout, gateway.resume_timeout, gateway.drain_timeout].map(|time| time.as_secs());
    assert_eq!((gateway.replicas, seconds, gateway.plaintext), (2, [10, 60, 30], true));
    assert_eq!([&gateway.resources.requests["memory"].0, &gateway.resources.limits["memory"].0], ["128Mi", "1Gi"]);
}

#[test]
fn gateways_refuse_plaintext_if_passwords_require_tls() {
    for (clients, expected) in [
        ("{tls: {}}", true),
        ("{tls: {}, saslTlsOnly: [EXTERNAL]}", true),
        ("{tls: {}, saslTlsOnly: [PLAIN]}", false),
        ("{tls: {}, saslTlsOnly: [AMQPLAIN]}", false),
        ("{tls: {}, plaintext: Refuse}", false),
    ] {
        let gateway = parse(&format!("gateway: {{}}\nclients: {clients}")).gateway.unwrap();
        assert_eq!(gateway.plaintext, expected, "{clients}");
    }
}

#[test]
fn logins_that_cannot_pass_a_gateway_are_refused() {
    let required = "clients: {tls: {clientAuthority: {secretName: ca}, clientCertificates: Required}}";
    parse(required);
    refused(
        &format!("gateway: {{}}\n{required}"),
        expect![
            "spec.gateway cannot be used when spec.clients.tls.clientCertificates is Required, because a gateway cannot present a client's certificate to the brokers: set clientCertificates to Optional or remove spec.gateway"
        ],
    );
    refused(
        "gateway: {}\nclients: {saslMechanisms: [EXTERNAL]}",
        expect![
            "spec.gateway requires the SASL mechanism PLAIN, with which gateways log in to the brokers: add it to spec.clients.saslMechanisms or remove spec.gateway"
        ],
    );
    parse("gateway: {}\nclients: {saslMechanisms: [PLAIN, EXTERNAL], tls: {clientAuthority: {secretName: ca}}}");
}

#[test]
fn errors_name_the_gateway_field() {
    refused("gateway: {replicas: -1}", expect!["spec.gateway.replicas is -1: choose 1 to 100"]);
    refused("gateway: {maxConnections: 0}", expect!["spec.gateway.maxConnections is 0: choose 1 to 1048576"]);
    refused("gateway: {sessionTimeout: 6m}", expect!["spec.gateway.sessionTimeout is 6m: choose between 1s and 300s"]);
    refused("gateway: {resumeTimeout: 0s}", expect!["spec.gateway.resumeTimeout is 0s: choose between 1s and 3600s"]);
    refused(
        "gateway: {drainTimeout: soon}",
        expect![[
            r#"spec.gateway.drainTimeout "soon" is not a duration: use an integer followed by ms, s or m, such as 500ms"#
        ]],
    );
    refused(
        "gateway: {brokerServerName: '*.example.com'}",
        expect![[
            r#"spec.gateway.brokerServerName: "*.example.com" is not a valid DNS name: use letters, digits, '-' and '.'"#
        ]],
    );
    refused(
        "gateway: {resources: {requests: {cpu: 2}, limits: {cpu: 1}}}",
        expect![
            "spec.gateway.resources: the cpu request (2) exceeds its limit (1): lower the request or raise the limit"
        ],
    );
    refused(
        "gateway: {service: {externalTrafficPolicy: Local}}",
        expect![
            "spec.gateway.service.externalTrafficPolicy applies only to NodePort and LoadBalancer Services: change spec.gateway.service.type or remove the field"
        ],
    );
    refused(
        "gateway: {service: {amqpPort: 5671}}",
        expect!["spec.gateway.service.amqpPort and amqpsPort are both 5671: choose different ports"],
    );
    refused(
        "gateway: {podTemplate: {metadata: {labels: {app.kubernetes.io/name: understudy}}}}",
        expect![
            "spec.gateway.podTemplate.metadata.labels[app.kubernetes.io/name] is reserved for the operator: remove it"
        ],
    );
    refused(
        "gateway: {podTemplate: {spec: {containers: [{name: gateway, args: []}]}}}",
        expect!["spec.gateway.podTemplate.spec.containers[gateway].args is reserved for the operator: remove it"],
    );
    refused(
        "gateway: {podTemplate: {spec: {imagePullSecrets: []}}}",
        expect!["spec.gateway.podTemplate.spec.imagePullSecrets is reserved for the operator: remove it"],
    );
    refused(
        "gateway: {podTemplate: {spec: {hostNetwork: maybe}}}",
        expect![[
            r#"spec.gateway.podTemplate.spec does not match the Kubernetes Pod schema: invalid type: string "maybe", expected a boolean"#
        ]],
    );
}
