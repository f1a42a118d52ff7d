//! `understudy damage`.

use std::collections::BTreeSet;
use std::process::ExitCode;

use anyhow::{bail, ensure};
use http::Method;
use serde_json::{Value, json};

use super::api::{Api, Request, encode};
use super::diagnosis::table;
use super::format::{cell, count, items};
use super::grpc::Grpc;
use crate::arguments::{DamageCommand, DamageTarget, GiveUpOptions};
use crate::{output, prompt};

const PATH: &str = "/api/understudy/damage";
const RECORDS_PER_REQUEST: usize = 256;

pub(crate) async fn run(command: DamageCommand) -> anyhow::Result<ExitCode> {
    match command {
        DamageCommand::List { json, target } => {
            let damaged: Value = Store::of(target)?.list().await?.into();
            super::print(json, &damaged, || describe(items(&damaged)))
        }
        DamageCommand::GiveUp(options) => give_up(options).await,
    }
}

/// The store of one set's primary.
struct Store {
    api: Api<Grpc>,
    /// Empty, or the end of a query.
    set: String,
}

impl Store {
    fn of(DamageTarget { set, target }: DamageTarget) -> anyhow::Result<Self> {
        let set: String = set.map(|name| format!("&set={}", encode(&name))).unwrap_or_default();
        Ok(Self { api: Api(Grpc::new(target.try_into()?)), set })
    }

    async fn list(&self) -> anyhow::Result<Vec<Value>> {
        let (mut all, mut after): (Vec<Value>, Option<u64>) = (Vec::new(), Some(0));
        while let Some(from) = after {
            let page: Value =
                self.api.send_to_new_route(Method::GET, format!("{PATH}?after={from}{}", self.set), None).await?;
            all.extend_from_slice(items(&page["items"]));
            after = page["after"].as_u64().filter(|next| *next > from);
        }
        Ok(all)
    }
}

async fn give_up(GiveUpOptions { records, all, force, yes, target }: GiveUpOptions) -> anyhow::Result<ExitCode> {
    let (store, named): (Store, BTreeSet<u64>) = (Store::of(target)?, records.into_iter().collect());
    let mut damaged: Vec<Value> = store.list().await?;
    damaged.retain(|item| all || item["record"].as_u64().is_some_and(|record| named.contains(&record)));
    let chosen: BTreeSet<u64> = damaged.iter().filter_map(|item| item["record"].as_u64()).collect();
    if let Some(record) = named.difference(&chosen).next() {
        bail!("record {record} is not among the unreadable ones, so nothing was changed; run `understudy damage list`");
    }
    output::print(&describe(&damaged))?;
    if !yes && !chosen.is_empty() {
        prompt::confirm(
            "These messages will be lost. Continue?",
            "nothing was changed: pass --yes to accept their loss",
        )?;
    }
    let (mut given_up, mut held): (usize, usize) = (0, 0);
    for records in Vec::from_iter(&chosen).chunks(RECORDS_PER_REQUEST) {
        let path: String = format!("{PATH}/give-up?force={force}{}", store.set);
        let request: Request = Request { method: Method::POST, path, body: Some(json!({"records": records})) };
        let outcome: Value = store.api.send_once(&request).await.map_err(|failure| failure.error)?;
        (given_up, held) = (given_up + items(&outcome["given_up"]).len(), held + items(&outcome["held"]).len());
    }
    output::print_line(format_args!("gave up {given_up} of {}", count(chosen.len() as u64, "record")))?;
    ensure!(
        held == 0,
        "{} remained: the primary can still deliver a copy from memory, or a session, transaction or move holds it",
        count(held as u64, "record")
    );
    Ok(ExitCode::SUCCESS)
}

fn describe(damaged: &[Value]) -> String {
    if damaged.is_empty() {
        return "no unreadable messages were found\n".into();
    }
    let fields: [&str; 6] = ["record", "vhost", "kind", "name", "messages", "first_offset"];
    let rows = damaged.iter().map(|item| fields.map(|field| cell(&item[field])));
    table(["RECORD", "VHOST", "KIND", "NAME", "MESSAGES", "FIRST OFFSET"], rows)
}
