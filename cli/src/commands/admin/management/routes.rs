//! `understudy gateway status`: groups the open connections by the gateway that they pass.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;

use serde_json::{Value, json};

use super::format::{cell, items};
use super::listing::{Column, Kind, table};
use super::object::connect;
use super::print;
use crate::arguments::HealthOptions;

const COLUMNS: &[Column] = &[
    ("ROUTE", "/route", cell),
    ("HOST", "/host", cell),
    ("VERSION", "/version", cell),
    ("OUTDATED", "/outdated", cell),
    ("CONNECTIONS", "/connections", cell),
    ("SURVIVES DRAINS", "/survives_drains", cell),
    ("USERS", "/users", |users| items(users).iter().map(cell).collect::<Vec<_>>().join(", ")),
];

pub(crate) async fn status(options: HealthOptions) -> anyhow::Result<ExitCode> {
    let api = connect(options.target)?;
    let overview: Value = api.read("/api/overview").await?;
    let connections: Vec<Value> = Kind::Connections.fetch(&api, None, None).await?;
    let routes: Value = routes(&connections, overview["product_version"].as_str().unwrap_or_default());
    print(options.json, &routes, || table(COLUMNS, items(&routes)))
}

fn routes(connections: &[Value], broker_version: &str) -> Value {
    let mut users: BTreeMap<(&str, &str, Option<&str>), Vec<&str>> = BTreeMap::new();
    for connection in connections {
        users.entry(route(connection)).or_default().push(connection["user"].as_str().unwrap_or_default());
    }
    let rows = users.into_iter().map(|((route, host, version), users)| {
        json!({
            "route": route, "host": host, "version": version, "connections": users.len(), "users": BTreeSet::from_iter(users),
            "outdated": version.is_some_and(|it| numbers(it) < numbers(broker_version)),
            "survives_drains": matches!(route, "sidecar" | "session"),
        })
    });
    rows.collect()
}

/// The kind of route, its host and the gateway's version.
fn route(connection: &Value) -> (&str, &str, Option<&str>) {
    let (properties, peer) = (&connection["client_properties"], connection["peer_host"].as_str().unwrap_or_default());
    let instance: Vec<&str> =
        properties["understudy.gateway.instance"].as_str().unwrap_or_default().splitn(3, ' ').collect();
    // A broker holds the session of a direct AMQP 1.0 client.
    let holds_session: bool = !connection["session"].is_null() && connection["container_id"].is_null();
    match instance[..] {
        [kind, version, host] => (kind, host, Some(version)),
        _ if holds_session => ("session", peer, None),
        _ => ("direct", peer, None),
    }
}

fn numbers(version: &str) -> Vec<u64> {
    version.split(['.', '-', ' ']).take(3).map_while(|part| part.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_are_grouped_by_route() {
        let through =
            |instance: &str| json!({"user": "app", "client_properties": {"understudy.gateway.instance": instance}});
        let connections = [
            through("sidecar 0.9.0 cart-1"),
            through("sidecar 0.9.0 cart-1"),
            through("shared 0.10.0 orders-gateway-1"),
            json!({"user": "jms", "peer_host": "10.0.0.2", "session": 1, "container_id": "a"}),
            json!({"user": "rust", "peer_host": "10.0.0.3", "session": 2}),
        ];
        expect_test::expect![[r"
            ROUTE    HOST              VERSION  OUTDATED  CONNECTIONS  SURVIVES DRAINS  USERS
            direct   10.0.0.2          -        no        1            no               jms
            session  10.0.0.3          -        no        1            yes              rust
            shared   orders-gateway-1  0.10.0   no        1            no               app
            sidecar  cart-1            0.9.0    yes       2            yes              app
        "]]
        .assert_eq(&table(COLUMNS, items(&routes(&connections, "0.10.0 (abc)"))));
    }
}
