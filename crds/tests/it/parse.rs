//! Table-driven tests of spec parsing and validation.

use std::time::Duration;

use expect_test::{Expect, expect};
use understudy_crds::{Amount, BrokerCluster, LogFormat, Replicate, ValidatedCluster};

pub(crate) fn cluster(spec: &str) -> BrokerCluster {
    let spec = spec.lines().map(|line| format!("  {line}\n")).collect::<String>();
    let yaml = format!(
        "apiVersion: understudy.dev/v1alpha1\nkind: BrokerCluster\nmetadata: {{name: orders, namespace: shop, uid: u-1, generation: 4}}\nspec:\n{spec}"
    );
    serde_yaml::from_str(&yaml).unwrap()
}

pub(crate) fn parse(spec: &str) -> ValidatedCluster {
    ValidatedCluster::parse(&cluster(spec)).unwrap_or_else(|error| panic!("{spec}: {error}"))
}

pub(crate) fn refused(spec: &str, expected: Expect) {
    let error = ValidatedCluster::parse(&cluster(spec)).expect_err(spec);
    expected.assert_eq(&error.to_string());
}

#[test]
fn an_empty_spec_is_a_cluster_of_three() {
    let parsed = parse("{}");
    expect![[r#"
        ValidatedCluster {
            name: ClusterName(
                "orders",
            ),
            namespace: "shop",
            uid: "u-1",
            generation: Some(
                4,
            ),
            replicas: 3,
            min_in_sync: 2,
            image: None,
            image_pull_policy: IfNotPresent,
            image_pull_secrets: [],
            durability: Fsync,
            storage_size: Amount(
                "8Gi",
            ),
            storage_class: None,
            retention: Retention {
                when_deleted: Retain,
                when_scaled: Retain,
            },
            replace_volumes: false,
            disk_free_watermark: None,
            resources: ResourceAmounts {
                requests: {
                    "cpu": Amount(
                        "200m",
                    ),
                    "memory": Amount(
                        "512Mi",
                    ),
                },
                limits: {
                    "cpu": Amount(
                        "2",
                    ),
                    "memory": Amount(
                        "1Gi",
                    ),
                },
            },
            memory_budget: None,
            memory_watermark: 80,
            scheduling: Scheduling {
                spread: Preferred,
                node_selector: {},
                tolerations: [],
                topology_spread_constraints: [],
                affinity: None,
                priority_class_name: None,
            },
            affinity: None,
            max_unavailable: Some(
                1,
            ),
            pod_template: PodTemplate {
                metadata: Metadata {
                    labels: {},
                    annotations: {},
                },
                spec: None,
            },
            service: Service {
                kind: ClusterIp,
                annotations: {},
                labels: {},
                external_traffic_policy: None,
                load_balancer_class: None,
                load_balancer_source_ranges: [],
                amqp_port: None,
                amqps_port: None,
                amqp_node_port: None,
                amqps_node_port: None,
                ip_family_policy: None,
                ip_families: [],
            },
            service_ports: ServicePorts {
                amqp: 5672,
                amqps: 5671,
            },
            any_service: Service {
                kind: ClusterIp,
                annotations: {},
                labels: {},
                external_traffic_policy: None,
                load_balancer_class: None,
                load_balancer_source_ranges: [],
                amqp_port: None,
                amqps_port: None,
                amqp_node_port: None,
                amqps_node_port: None,
                ip_family_policy: None,
                ip_families: [],
            },
            any_service_ports: ServicePorts {
                amqp: 5672,
                amqps: 5671,
            },
            common_metadata: CommonMetadata {
                labels: {},
                annotations: {},
            },
            clients: ClientSettings {
                backup_connections: Relay,
                tls: None,
                plaintext: true,
                max_connections: None,
                max_channels_per_connection: None,
                max_message_size: None,
                consumer_timeout: None,
                login_failure_delay: None,
                sasl_mechanisms: [],
                sasl_tls_only: [],
                proxy_protocol_from: [],
            },
            tokens: TokenSettings {
                service_account_audience: None,
                oidc: None,
            },
            gateway: None,
            sidecars: None,
            management: ManagementSettings {
                plaintext: true,
                tls: false,
                add_to_service: None,
                queue_metrics: None,
            },
            broker: BrokerOptions {
                segment_bytes: None,
                checkpoint_bytes: None,
                checkpoint_rate: None,
                resume_records: None,
                scrub_interval: None,
                auto_delete_grace: None,
                server_named_grace: None,
                handshake_timeout: None,
                confirm_transient_from_memory: false,
                announce_own_product: false,
                accept_differences: false,
                log_format: Text,
            },
            users_secret: None,
            definitions: None,
            topology_namespaces: [],
            tenants: [],
            failover: FailoverTimes {
                lease_duration: 10s,
                backup_timeout: 2s,
                stall_timeout: 10s,
            },
            replace_lost_backups_after: None,
            promotion: Automatic,
            slow_replicas: Avoid,
            update: Automatic,
            update_windows: UpdateWindows(
                [],
            ),
            pod_monitor: None,
            network_policy: true,
            allowed_sources: AllowedSources {
                clients: None,
                metrics: None,
            },
            orders: Orders {
                paused: false,
                hibernated: false,
                maintenance: false,
                fenced: {},
                defaults: None,
            },
            preferred_primary: None,
            forced_recovery: None,
            switchover_to: None,
            forced_primary: None,
            mistakes: [],
            catch_up_bandwidth: None,
            max_catch_ups: 1,
            snapshot_source: Primary,
            replicate: All,
            mode: HotStandby,
            backup: None,
            restore: None,
            replica_of: None,
            standby_access: None,
            link_secrets: {},
            group: None,
            first_set: None,
            metrics_key: None,
        }
    "#]]
    .assert_debug_eq(&parsed);
}

#[test]
fn the_default_min_in_sync_depends_on_replicas() {
    for (spec, expected) in
        [("replicas: 1", 1), ("replicas: 2", 2), ("replicas: 5", 2), ("{replicas: 5, minInSync: 4}", 4)]
    {
        assert_eq!(parse(spec).min_in_sync, expected, "{spec}");
    }
}

#[test]
fn durations_are_parsed() {
    let times = parse("failover: {leaseDuration: 1m, backupTimeout: 500ms, stallTimeout: 3s}").failover;
    assert_eq!(times.lease_duration, Duration::from_secs(60));
    assert_eq!(times.backup_timeout, Duration::from_millis(500));
    assert_eq!(times.stall_timeout, Duration::from_secs(3));
}

/// A quota refuses a container that omits a request or a limit.
#[test]
fn omitted_requests_and_limits_get_defaults() {
    let table = [
        ("resources: {requests: {cpu: 4}}", ["4", "512Mi", "4", "1Gi"]),
        ("resources: {requests: {memory: 100Mi}}", ["200m", "100Mi", "2", "1Gi"]),
        ("resources: {limits: {cpu: 100m, memory: 4Gi}}", ["100m", "512Mi", "100m", "4Gi"]),
        ("resources: {requests: {memory: 2Gi}, limits: {memory: 2Gi}}", ["200m", "2Gi", "2", "2Gi"]),
    ];
    for (spec, [cpu, memory, cpu_limit, memory_limit]) in table {
        let resources = parse(spec).resources;
        assert_eq!(resources.requests["cpu"], Amount::new(cpu), "{spec}");
        assert_eq!(resources.requests["memory"], Amount::new(memory), "{spec}");
        assert_eq!(resources.limits["cpu"], Amount::new(cpu_limit), "{spec}");
        assert_eq!(resources.limits["memory"], Amount::new(memory_limit), "{spec}");
    }
}

#[test]
fn watermarks_and_the_budget_become_bytes() {
    let parsed = parse(
        "{storage: {size: 20Gi, freeWatermark: 1Gi}, memory: {budget: 256Mi, watermarkPercent: 70}, resources: {limits: {memory: 512Mi}}}",
    );
    assert_eq!(parsed.disk_free_watermark, Some(1 << 30));
    assert_eq!((parsed.memory_budget, parsed.memory_watermark), (Some(256 << 20), 70));
    assert_eq!(parse("storage: {freeWatermark: 0}").disk_free_watermark, Some(0));
}

#[test]
fn invalid_values_are_refused_with_cause_and_remedy() {
    refused("replicas: 0", expect!["spec.replicas is 0: choose 1 to 9"]);
    refused("replicas: 300", expect!["spec.replicas is 300: choose 1 to 9"]);
    refused("{replicas: 2, minInSync: 3}", expect!["spec.minInSync is 3, but spec.replicas is 2: choose 1 to 2"]);
    refused("minInSync: 0", expect!["spec.minInSync is 0, but spec.replicas is 3: choose 1 to 3"]);
    refused(
        "storage: {size: 8gigs}",
        expect![[
            r#"spec.storage.size: "8gigs" is not a quantity (use a number with an optional suffix, such as 500m, 2 or 8Gi)"#
        ]],
    );
    refused("storage: {size: 0}", expect!["spec.storage.size is zero: set a positive quantity"]);
    refused(
        "resources: {requests: {memory: 2Gi}, limits: {memory: 1Gi}}",
        expect![
            "spec.resources: the memory request (2Gi) exceeds its limit (1Gi): lower the request or raise the limit"
        ],
    );
    refused("resources: {limits: {cpu: 0}}", expect!["spec.resources.limits.cpu is zero: set a positive quantity"]);
    refused(
        "resources: {limits: {cpu: many}}",
        expect![[
            r#"spec.resources.limits.cpu: "many" is not a quantity (use a number with an optional suffix, such as 500m, 2 or 8Gi)"#
        ]],
    );
    refused(
        "storage: {size: 1Gi, freeWatermark: 513Mi}",
        expect![
            "spec.storage.freeWatermark is 513Mi, more than half of spec.storage.size (1Gi): lower the watermark or raise the size"
        ],
    );
    refused(
        "storage: {freeWatermark: some}",
        expect![[
            r#"spec.storage.freeWatermark: "some" is not a quantity (use a number with an optional suffix, such as 500m, 2 or 8Gi)"#
        ]],
    );
    refused("memory: {watermarkPercent: 101}", expect!["spec.memory.watermarkPercent is 101: choose 10 to 100"]);
    refused("memory: {watermarkPercent: 0}", expect!["spec.memory.watermarkPercent is 0: choose 10 to 100"]);
    refused("memory: {budget: 0}", expect!["spec.memory.budget is zero: set a positive quantity"]);
    refused(
        "memory: {budget: 820Mi}",
        expect![
            "spec.memory.budget is 820Mi, which would keep publishers blocked: choose less than 80% (spec.memory.watermarkPercent) of the memory limit (1Gi)"
        ],
    );
    refused(
        "failover: {leaseDuration: '5'}",
        expect![[
            r#"spec.failover.leaseDuration "5" is not a duration: use an integer followed by ms, s or m, such as 500ms"#
        ]],
    );
    refused(
        "failover: {leaseDuration: 99999999999999999999m}",
        expect![[
            r#"spec.failover.leaseDuration "99999999999999999999m" is not a duration: use an integer followed by ms, s or m, such as 500ms"#
        ]],
    );
    refused(
        "failover: {backupTimeout: 1ms}",
        expect!["spec.failover.backupTimeout is 1ms: choose between 200ms and 300s"],
    );
    refused(
        "failover: {leaseDuration: 1s}",
        expect![
            "spec.failover.backupTimeout is longer than spec.failover.leaseDuration: lower backupTimeout or raise leaseDuration"
        ],
    );
}

/// `kubectl scale` can produce such a spec.
#[test]
fn a_preferred_pod_outside_the_cluster_is_reported_and_ignored() {
    let parsed = parse("{replicas: 2, primary: {preferred: orders-2}}");
    assert_eq!(parsed.preferred_primary, None);
    expect![[
        r#"spec.primary.preferred "orders-2" is not a pod of this cluster and is ignored: choose orders-0 to orders-1"#
    ]]
    .assert_eq(&mistakes(&parsed));
    assert_eq!(
        mistakes(&parsed.ordered_by(&cluster("{}").metadata)),
        mistakes(&parse("{replicas: 2, primary: {preferred: orders-2}}"))
    );
    assert_eq!(parse("{primary: {preferred: orders-2}}").preferred_primary.as_deref(), Some("orders-2"));
}

fn mistakes(cluster: &ValidatedCluster) -> String {
    cluster.mistakes.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
}

#[test]
fn invalid_cluster_names_are_refused() {
    for name in ["", "9lives", "Orders", "orders-", "or.ders", "orders_1", &"o".repeat(41)] {
        let mut cluster = cluster("{}");
        cluster.metadata.name = Some(name.to_owned());
        assert!(ValidatedCluster::parse(&cluster).is_err(), "{name}");
    }
    let mut longest = cluster("{}");
    longest.metadata.name = Some("o".repeat(40));
    assert!(ValidatedCluster::parse(&longest).is_ok());
}

#[test]
fn a_forced_recovery_names_its_epoch() {
    let with = |text: &str| {
        let mut cluster = cluster("{}");
        cluster.metadata.annotations = Some([("understudy.dev/force-recovery".to_owned(), text.to_owned())].into());
        ValidatedCluster::parse(&cluster).unwrap()
    };
    assert_eq!(with("7").forced_recovery, Some(7));
    assert_eq!(with("true").forced_recovery, None);
    expect![[r#"annotation understudy.dev/force-recovery is "true", which is not a number: set it to status.epoch"#]]
        .assert_eq(&mistakes(&with("true")));
}

#[test]
fn switchover_and_force_primary_targets_are_trimmed_but_not_validated() {
    let mut cluster = cluster("{}");
    let annotations = [("understudy.dev/switchover", " orders-1 "), ("understudy.dev/force-primary", "elsewhere")];
    cluster.metadata.annotations = Some(annotations.map(|(key, text)| (key.to_owned(), text.to_owned())).into());
    let parsed = ValidatedCluster::parse(&cluster).unwrap();
    assert_eq!(parsed.switchover_to.as_deref(), Some("orders-1"));
    assert_eq!(parsed.forced_primary.as_deref(), Some("elsewhere"));
}

#[test]
fn replication_settings_are_parsed_and_validated() {
    let parsed = parse("replication: {catchUpBandwidth: 50Mi, maxCatchUps: 2, default: configuration}");
    assert_eq!((parsed.catch_up_bandwidth, parsed.max_catch_ups), (Some(50 << 20), 2));
    assert_eq!(parsed.replicate, Replicate::Configuration);
    assert_eq!(parse("replication: {default: persistent}").replicate.as_str(), "persistent");
    refused(
        "replication: {catchUpBandwidth: 0}",
        expect!["spec.replication.catchUpBandwidth is zero: set a positive quantity"],
    );
    refused("replication: {maxCatchUps: 0}", expect![["spec.replication.maxCatchUps is 0: choose 1 to 8"]]);
}

/// A broker exits at startup if its limit is lower.
#[test]
fn each_catch_up_needs_a_mebibyte_per_second() {
    assert_eq!(parse("replication: {catchUpBandwidth: 1Mi}").catch_up_bandwidth, Some(1 << 20));
    assert_eq!(parse("replication: {catchUpBandwidth: 8Mi, maxCatchUps: 8}").catch_up_bandwidth, Some(8 << 20));
    refused(
        "replication: {catchUpBandwidth: 1M}",
        expect![
            "spec.replication.catchUpBandwidth is 1M, but brokers need 1Mi per concurrent catch-up to start and maxCatchUps is 1: set at least 1Mi, or remove the limit"
        ],
    );
    refused(
        "replication: {catchUpBandwidth: 2097151, maxCatchUps: 2}",
        expect![
            "spec.replication.catchUpBandwidth is 2097151, but brokers need 1Mi per concurrent catch-up to start and maxCatchUps is 2: set at least 2Mi, or remove the limit"
        ],
    );
}

#[test]
fn client_and_service_settings_are_parsed_and_validated() {
    let parsed = parse(
        "clients: {plaintext: Refuse, tls: {}, maxConnections: 10, maxMessageSize: 1Mi, consumerTimeout: 0s, loginFailureDelay: 250ms}\n\
         service: {type: LoadBalancer, loadBalancerSourceRanges: [10.0.0.0/8], externalTrafficPolicy: Local, amqpsPort: 443}",
    );
    let clients = parsed.clients;
    assert!(!clients.plaintext && clients.tls.is_some());
    assert_eq!((clients.max_connections, clients.max_message_size), (Some(10), Some(1 << 20)));
    assert_eq!(clients.consumer_timeout, Some(Duration::ZERO));
    assert_eq!(clients.login_failure_delay, Some(Duration::from_millis(250)));
    assert_eq!((parsed.service_ports.amqp, parsed.service_ports.amqps), (5672, 443));
    refused(
        "clients: {plaintext: Refuse}",
        expect![
            "spec.clients.plaintext is Refuse, which requires spec.clients.tls: configure TLS or set plaintext to Serve"
        ],
    );
    refused(
        "clients: {tls: {secretName: a, issuer: {name: b}}}",
        expect!["spec.clients.tls has both secretName and issuer: remove one"],
    );
    refused(
        "clients: {tls: {clientCertificates: Required}}",
        expect![
            "spec.clients.tls.clientCertificates is Required, which needs a CA: set clientAuthority, or set clientCertificates to Optional"
        ],
    );
    refused(
        "clients: {tls: {dnsNames: [\"a b\"]}}",
        expect![[r#"spec.clients.tls.dnsNames: "a b" is not a valid DNS name: use letters, digits, '-' and '.'"#]],
    );
    refused("clients: {maxConnections: 0}", expect!["spec.clients.maxConnections is 0: choose 1 to 1048576"]);
    refused(
        "clients: {maxMessageSize: 2Gi}",
        expect!["spec.clients.maxMessageSize is 2147483648: choose 1 to 536870912"],
    );
    refused(
        "clients: {loginFailureDelay: 31s}",
        expect!["spec.clients.loginFailureDelay is 31s: choose between 0ns and 30s"],
    );
    refused(
        "service: {externalTrafficPolicy: Local}",
        expect![
            "spec.service.externalTrafficPolicy applies only to NodePort and LoadBalancer Services: change spec.service.type or remove the field"
        ],
    );
    refused(
        "service: {loadBalancerClass: fast}",
        expect![
            "spec.service.loadBalancerClass applies only to LoadBalancer Services: change spec.service.type or remove the field"
        ],
    );
    refused(
        "service: {amqpPort: 5671}",
        expect!["spec.service.amqpPort and amqpsPort are both 5671: choose different ports"],
    );
}

#[test]
fn scheduling_and_the_pod_template_are_parsed_and_validated() {
    let parsed = parse(
        "scheduling: {affinity: {nodeAffinity: {}}, tolerations: [{key: a, operator: Exists}], topologySpreadConstraints: [{topologyKey: zone}]}\n\
         podTemplate: {metadata: {labels: {team: shop}}, spec: {containers: [{name: broker, env: [{name: A, value: b}]}, {name: side, image: x}]}}",
    );
    assert!(parsed.affinity.is_some_and(|affinity| affinity.node_affinity.is_some()));
    assert_eq!(parsed.scheduling.topology_spread_constraints[0].max_skew, 1);
    refused(
        "scheduling: {affinity: {nodeAffinity: 7}}",
        expect![
            "spec.scheduling.affinity does not match the Kubernetes Pod schema: invalid type: integer `7`, expected NodeAffinity"
        ],
    );
    refused(
        "podTemplate: {metadata: {labels: {app.kubernetes.io/name: x}}}",
        expect!["spec.podTemplate.metadata.labels[app.kubernetes.io/name] is reserved for the operator: remove it"],
    );
    refused(
        "podTemplate: {metadata: {annotations: {understudy.dev/role: x}}}",
        expect!["spec.podTemplate.metadata.annotations[understudy.dev/role] is reserved for the operator: remove it"],
    );
    refused(
        "podTemplate: {spec: {containers: [{name: broker, args: []}]}}",
        expect!["spec.podTemplate.spec.containers[broker].args is reserved for the operator: remove it"],
    );
    refused(
        "podTemplate: {spec: {hostNetwork: maybe}}",
        expect![[
            r#"spec.podTemplate.spec does not match the Kubernetes Pod schema: invalid type: string "maybe", expected a boolean"#
        ]],
    );
}

/// A cluster of two replicas with these annotations.
fn ordered(pairs: &[(&str, &str)]) -> ValidatedCluster {
    let mut object = cluster("replicas: 2");
    let pairs = pairs.iter().map(|(key, value)| (format!("understudy.dev/{key}"), (*value).to_owned()));
    object.metadata.annotations = Some(pairs.collect());
    ValidatedCluster::parse(&object).unwrap()
}

#[test]
fn override_annotations_are_parsed() {
    let cluster = ordered(&[("reconcile", "paused"), ("hibernation", " on"), ("maintenance", "on")]);
    assert!(cluster.orders.paused && cluster.orders.hibernated && cluster.orders.maintenance);
    let fenced = ordered(&[("fenced", "orders-0, orders-1,")]);
    assert_eq!(fenced.orders.fenced.iter().collect::<Vec<_>>(), ["orders-0", "orders-1"]);
    assert_eq!((cluster.mistakes, fenced.mistakes), (vec![], vec![]));
    assert_eq!(ordered(&[("reconcile", ""), ("maintenance", " ")]).orders, Default::default());
}

#[test]
fn an_invalid_annotation_is_reported_and_does_not_affect_the_others() {
    let cluster = ordered(&[
        ("reconcile", "off"),
        ("hibernation", "yes"),
        ("maintenance", "true"),
        ("fenced", "orders-1, orders-2"),
        ("force-recovery", "now"),
        ("switchover", "orders-0"),
    ]);
    let orders = &cluster.orders;
    assert_eq!((orders.paused, orders.hibernated, orders.maintenance), (true, false, true));
    assert_eq!(orders.fenced.iter().collect::<Vec<_>>(), ["orders-1"]);
    assert_eq!((cluster.forced_recovery, cluster.switchover_to.as_deref()), (None, Some("orders-0")));
    expect![[r#"
        annotation understudy.dev/reconcile has the unknown value "off", which is treated as "paused": set it to "paused" or remove it
        annotation understudy.dev/hibernation has the unknown value "yes", which is ignored: set it to "on" or remove it
        annotation understudy.dev/maintenance has the unknown value "true", which is treated as "on": set it to "on" or remove it
        annotation understudy.dev/fenced names "orders-2", which is not a pod of this cluster: remove that name
        annotation understudy.dev/force-recovery is "now", which is not a number: set it to status.epoch"#]].assert_eq(&mistakes(&cluster));
}

#[test]
fn maintenance_can_be_turned_off_by_its_value() {
    for value in ["off", "False", " no"] {
        let cluster = ordered(&[("maintenance", value)]);
        assert_eq!((cluster.orders.maintenance, mistakes(&cluster).as_str()), (false, ""), "{value}");
    }
}

#[test]
fn the_log_format_is_text_unless_json_is_set() {
    assert_eq!(parse("{}").broker.log_format, LogFormat::Text);
    assert_eq!(parse("broker: {logFormat: Text}").broker, parse("{}").broker);
    assert_eq!(parse("broker: {logFormat: Json}").broker.log_format, LogFormat::Json);
}

#[test]
fn broker_options_are_converted_to_the_brokers_units() {
    let parsed = parse(
        "broker: {segmentSize: 16Mi, checkpointRate: 1Gi, scrubInterval: 0s, handshakeTimeout: 1500ms, resumeRecords: 0}",
    );
    let broker = parsed.broker;
    assert_eq!(
        (broker.segment_bytes, broker.checkpoint_rate, broker.resume_records),
        (Some(16 << 20), Some(1 << 30), Some(0))
    );
    assert_eq!(
        (broker.scrub_interval, broker.handshake_timeout),
        (Some(Duration::ZERO), Some(Duration::from_millis(1500)))
    );
    assert_eq!((broker.checkpoint_bytes, broker.accept_differences), (None, false));
    refused("broker: {segmentSize: 10}", expect!["spec.broker.segmentSize is 10: choose 1048576 to 1073741824"]);
    refused(
        "broker: {checkpointSize: many}",
        expect![[
            r#"spec.broker.checkpointSize: "many" is not a quantity (use a number with an optional suffix, such as 500m, 2 or 8Gi)"#
        ]],
    );
    refused("broker: {resumeRecords: -1}", expect!["spec.broker.resumeRecords is -1: choose 0 to 2147483647"]);
    refused(
        "broker: {handshakeTimeout: 10m}",
        expect!["spec.broker.handshakeTimeout is 10m: choose between 1s and 120s"],
    );
    refused(
        "update: {windows: [{start: '2:00', duration: 60m}]}",
        expect![[r#"spec.update.windows.start "2:00" is not a time of day: use HH:MM in UTC, such as 02:30"#]],
    );
}
