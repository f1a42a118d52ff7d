//! Defaults and errors of backups, standbys, shared stores and links.

use understudy_crds::ValidatedCluster;

use crate::parse::{cluster, parse};

#[test]
fn a_destination_is_always_a_prefix() {
    for (given, prefix) in [("s3://b", "s3://b/"), ("gs://b/a", "gs://b/a/"), ("az://b/a/", "az://b/a/")] {
        let backup = parse(&format!("backup: {{schedule: '0 3 * * *', destination: '{given}'}}")).backup.unwrap();
        assert_eq!(backup.destination, prefix);
    }
}

#[test]
fn a_standby_has_one_replica_until_it_is_promoted() {
    let standby = parse("replicas: 5\nminInSync: 3\nreplicaOf: {addresses: ['a.example:7673'], tlsSecretName: s}");
    assert_eq!((standby.replicas, standby.min_in_sync), (1, 1));
}

#[test]
fn errors_name_the_field_and_the_remedy_but_no_password() {
    for (spec, field, remedy) in [
        ("backup: {schedule: daily, destination: 's3://b'}", "backup.schedule", "five cron fields"),
        ("backup: {schedule: '@daily', destination: 's3://k:hunter2@b'}", "backup.destination", "in a Secret"),
        ("backup: {schedule: '@daily', destination: 's3://b', keep: 0}", "backup.keep", "choose 1 to 10000"),
        ("restore: {source: '/tmp/file'}", "restore.source", "use s3://"),
        ("restore: {source: 's3://b//x'}", "restore.source", "use s3://"),
        ("restore: {source: 's3://b', access: {caSecretName: A}}", "restore.access.caSecretName", "name of an object"),
        (
            "restore: {source: 's3://b', access: {podTemplate: {spec: {containers: [{name: backup, args: []}]}}}}",
            "restore.access.podTemplate",
            "remove it",
        ),
        ("restore: {source: 's3://b'}\nreplicaOf: {addresses: ['a:1'], tlsSecretName: s}", "restore", "remove spec."),
        ("replicaOf: {addresses: [], tlsSecretName: s}", "replicaOf.addresses", "at least one"),
        ("replicaOf: {addresses: [a], tlsSecretName: s}", "replicaOf.addresses", "HOST:PORT"),
        ("replicaOf: {addresses: ['a:1,b:2'], tlsSecretName: s}", "replicaOf.addresses", "HOST:PORT"),
        ("replicaOf: {addresses: ['a:1'], tlsSecretName: s, queues: ''}", "replicaOf.queues", "1 to 1024 bytes"),
        ("replicaOf: {addresses: ['a:1'], tlsSecretName: s, vhosts: \"a\\nb\"}", "replicaOf.vhosts", "control"),
        ("standbyAccess: {standbysFrom: [{}]}", "standbyAccess.standbysFrom", "ipBlock"),
        ("mode: SharedStore", "replicas", "set replicas to 1"),
        ("mode: SharedStore\nreplicas: 1\ndurability: Replicated", "durability", "Fsync"),
        ("mode: SharedStore\nreplicas: 1\nfailover: {replaceLostBackups: {after: 10m}}", "failover.replace", "remove"),
        ("links: {credentialSecrets: [../tls]}", "links.credentialSecrets", "name of an object"),
    ] {
        let error = ValidatedCluster::parse(&cluster(spec)).expect_err(spec).to_string();
        assert!(error.starts_with(&format!("spec.{field}")) && error.contains(remedy), "{spec}: {error}");
        assert!(!error.contains("hunter2"), "{error}");
    }
}
