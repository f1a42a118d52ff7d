//! `understudy connection` and `link restart`.

use std::collections::BTreeSet;
use std::process::ExitCode;

use anyhow::bail;
use http::Method;
use serde_json::Value;

use super::api::{Api, Refusal, Transport, encode};
use super::format::{cell, date_time, items};
use super::grpc::Grpc;
use super::listing::{Column, Kind};
use super::object::{Object, confirm, connect};
use super::{print, print_list};
use crate::arguments::{ConnectionCommand, OneConnection, TargetOptions};
use crate::output::columns;

const DETAILS: &[Column] = &[
    ("Name:", "/name", cell),
    ("Client name:", "/client_properties/connection_name", cell),
    ("Client library:", "/client_properties/product", cell),
    ("Library version:", "/client_properties/version", cell),
    ("User:", "/user", cell),
    ("Virtual host:", "/vhost", cell),
    ("State:", "/state", cell),
    ("Protocol:", "/protocol", cell),
    ("Connected:", "/connected_at", date_time),
    ("Through broker:", "/host", cell),
    ("TLS:", "/ssl", cell),
    ("Certificate:", "/peer_cert_subject", cell),
    ("Login mechanism:", "/auth_mechanism", cell),
    ("Heartbeat seconds:", "/timeout", cell),
    ("Session:", "/session", cell),
    ("Channels:", "/channels", cell),
];

pub(crate) async fn connection(command: ConnectionCommand) -> anyhow::Result<ExitCode> {
    match command {
        ConnectionCommand::List(options) => print_list(Kind::Connections, options, None).await,
        ConnectionCommand::Show(options) => {
            let as_json: bool = options.json;
            let (connection, mut found) = open(options).await?;
            let path: String = format!("{}/channels", connection.path());
            found["channel_details"] = connection.send(Method::GET, path, None).await?;
            print(as_json, &found, || connection_text(&found))
        }
        ConnectionCommand::Close { connection, yes } => {
            let (connection, found) = open(connection).await?;
            if !yes {
                confirm(&format!(
                    "This closes {connection} of user '{}', requeues its unacknowledged messages and deletes its \
                     exclusive queues",
                    cell(&found["user"])
                ))?;
            }
            connection.delete(connection.path(), &format!("{connection} was closed")).await?;
            connection.report("closed")
        }
    }
}

/// A federated queue or exchange has one link with its name for each upstream.
pub(crate) async fn restart_link(
    name: String,
    vhost: String,
    yes: bool,
    target: TargetOptions,
) -> anyhow::Result<ExitCode> {
    let link: Object = Object::new(connect(target)?, "link", Some(vhost), name, false);
    let listed: Vec<Value> = Kind::Links.fetch(link.api(), Some(link.vhost()), None).await?;
    let ids: BTreeSet<&str> =
        listed.iter().filter(|it| it["name"] == link.name()).filter_map(|it| it["id"].as_str()).collect();
    if ids.is_empty() {
        return Err(link.missing());
    }
    if !yes {
        confirm(&format!("This restarts {link}. Messages in flight may arrive twice"))?;
    }
    for id in ids {
        // This route takes any kind of link, and ignores the node.
        let path: String =
            format!("/api/federation-links/vhost/{}/{}/primary/restart", encode(link.vhost()), encode(id));
        link.delete(path, &format!("{link} was restarted")).await?;
    }
    link.report("restarted")
}

fn connection_text(connection: &Value) -> String {
    let row = |(label, pointer, format): &Column| {
        vec![(*label).to_owned(), format(connection.pointer(pointer).unwrap_or(&Value::Null))]
    };
    let text: String = columns(&Vec::from_iter(DETAILS.iter().map(row)));
    match items(&connection["channel_details"]) {
        [] => text,
        channels => format!("{text}\n{}", Kind::Channels.table(channels)),
    }
}

async fn open(OneConnection { name, json, target }: OneConnection) -> anyhow::Result<(Object, Value)> {
    let api: Api<Grpc> = connect(target)?;
    let found: Value = find(&api, &name).await?;
    Ok((Object::new(api, "connection", None, cell(&found["name"]), json), found))
}

/// A connection's own name takes precedence, because a client can call itself anything.
async fn find(api: &Api<impl Transport>, name: &str) -> anyhow::Result<Value> {
    match api.read(&format!("/api/connections/{}", encode(name))).await {
        Err(error) if Refusal::is_not_found(&error) => {}
        outcome => return outcome,
    }
    let mut named: Vec<Value> = Kind::Connections.fetch(api, None, None).await?;
    named.retain(|connection| connection["client_properties"]["connection_name"] == name);
    match named.len() {
        0 => bail!("there is no connection '{name}'; run `understudy connection list`"),
        1 => Ok(named.remove(0)),
        number => {
            bail!("{number} connections have the client name '{name}'; use a NAME from `understudy connection list`")
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::script::{answer, ok, scripted};
    use super::*;

    #[tokio::test]
    async fn a_client_name_must_be_exact_and_unique() {
        let listed = [("1", "web"), ("2", "web"), ("3", "billing")]
            .map(|(name, client)| json!({"name": name, "client_properties": {"connection_name": client}}));
        let found = async |name| find(&scripted([answer(404, Value::Null), ok(json!(listed))]), name).await;
        assert_eq!(found("billing").await.unwrap()["name"], "3");
        assert!(found("web").await.unwrap_err().to_string().starts_with("2 connections have"));
        assert!(found("bill").await.unwrap_err().to_string().starts_with("there is no connection"));
    }
}
