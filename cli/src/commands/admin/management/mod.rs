//! `understudy queue`, `exchange`, `binding`, `connection`, `consumer`, `transaction` and `group`. They send management
//! API requests to the primary's gRPC port, so they need neither a password nor the HTTP listener.

mod api;
pub(crate) mod clients;
pub(crate) mod contents;
pub(crate) mod damage;
mod details;
mod diagnosis;
mod find;
mod format;
pub(crate) mod group;
mod grpc;
pub(crate) mod health;
mod listing;
pub(super) mod lock_out;
mod object;
mod partial;
pub(super) mod preview;
mod publishing;
mod removal;
pub(crate) mod routes;
#[cfg(test)]
mod script;
pub(crate) mod top;
pub(crate) mod topology;
pub(crate) mod transactions;
mod transfer;

use std::process::ExitCode;

use serde_json::Value;

use crate::arguments::{
    ListCommand, ListOnlyOptions, ListOptions, NodeCommand, OneQueue, QueueCommand, QueueOptions, QueueSort,
};
use crate::output;
use crate::progress::Progress;
use api::{Api, QueueName};
use grpc::Grpc;
pub(crate) use listing::Kind;
use partial::Partial;
use removal::Removal;
use transfer::Transfer;

pub(crate) async fn queue(options: QueueOptions) -> anyhow::Result<ExitCode> {
    match options.command {
        QueueCommand::List { sort, list } => print_list(Kind::Queues, list, Some(sort)).await,
        QueueCommand::Show { queue } => {
            let (api, queue, json) = open(queue)?;
            let found = api.read(&queue.path()).await.map_err(|error| queue.explain(error))?;
            print(json, &found, || details::queue(&found))
        }
        QueueCommand::Diagnose { queue } => diagnosis::diagnose(queue).await,
        QueueCommand::Unacked { queue, count } => diagnosis::unacked(queue, count).await,
        QueueCommand::Peek { queue, count, after, offset, since, truncate } => {
            let (api, queue, json) = open(queue)?;
            let start: String = [("after", after), ("offset", offset), ("time_ms", since)]
                .into_iter()
                .find_map(|(name, value)| Some(format!("&{name}={}", value?)))
                .unwrap_or_default();
            let path = format!("{}/messages?count={count}&truncate={truncate}&decode={}{start}", queue.path(), !json);
            let page = api.read(&path).await.map_err(|error| queue.explain(error))?;
            print(json, &page, || find::readable(&page))
        }
        QueueCommand::Find { queue, options } => find::run(queue, options).await,
        QueueCommand::Move { queue, destination, selection } => {
            move_messages(queue, Transfer { destination: Some(destination), selection }).await
        }
        QueueCommand::Redrive { queue, selection } => {
            move_messages(queue, Transfer { destination: None, selection }).await
        }
        QueueCommand::Create { queue, kind, declaration } => topology::create_queue(queue, kind, declaration).await,
        QueueCommand::Publish { queue, message } => publishing::publish_to_queue(queue, message).await,
        QueueCommand::Pause(queue) => topology::set_paused(queue, true).await,
        QueueCommand::Retry(queue) => contents::retry_now(queue).await,
        QueueCommand::Resume(queue) => topology::set_paused(queue, false).await,
        QueueCommand::Purge { queue, dead_letters: true, yes } => contents::purge_dead_letters(queue, yes).await,
        QueueCommand::Purge { queue, dead_letters: false, yes } => remove(queue, Removal::Purge, yes).await,
        QueueCommand::Delete { queue, if_empty, if_unused, yes } => {
            remove(queue, Removal::Delete { if_empty, if_unused }, yes).await
        }
    }
}

pub(crate) async fn list(kind: Kind, options: ListOnlyOptions) -> anyhow::Result<ExitCode> {
    let ListCommand::List(options) = options.command;
    print_list(kind, options, None).await
}

pub(crate) async fn node(NodeCommand::List { json, target }: NodeCommand) -> anyhow::Result<ExitCode> {
    print_list(Kind::Nodes, ListOptions { filter: None, vhost: None, partial: false, json, target }, None).await
}

pub(super) async fn print_list(kind: Kind, options: ListOptions, sort: Option<QueueSort>) -> anyhow::Result<ExitCode> {
    let api = Api(Partial::new(Grpc::new(options.target.try_into()?), options.partial));
    let mut items = kind.fetch(&api, options.vhost.as_deref(), options.filter.as_deref()).await?;
    if let Some(sort) = sort {
        listing::sort_queues(&mut items, sort);
    }
    let items = Value::Array(items);
    print(options.json, &items, || kind.table(format::items(&items)))?;
    Ok(if api.0.has_omitted() { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

async fn move_messages(queue: OneQueue, transfer: Transfer) -> anyhow::Result<ExitCode> {
    let (api, queue, json) = open(queue)?;
    let mut progress = Progress::new();
    let outcome = transfer.run(&api, &queue, |done, total| progress.show_count(done, total)).await;
    progress.finish();
    let report = outcome?;
    print(json, &serde_json::to_value(&report)?, || report.to_text())?;
    Ok(if report.is_clean() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

async fn remove(queue: OneQueue, removal: Removal, yes: bool) -> anyhow::Result<ExitCode> {
    let (api, queue, json) = open(queue)?;
    if !yes {
        removal.confirm(&api, &queue).await?;
    }
    removal.apply(&api, &queue).await?;
    print(json, &removal.to_json(&queue), || removal.to_text(&queue))
}

/// Returns the API, the queue, and whether to print JSON.
fn open(options: OneQueue) -> anyhow::Result<(Api<Grpc>, QueueName, bool)> {
    let OneQueue { name, vhost, json, target } = options;
    Ok((Api(Grpc::new(target.try_into()?)), QueueName { vhost, name }, json))
}

fn print(as_json: bool, json: &Value, text: impl FnOnce() -> String) -> anyhow::Result<ExitCode> {
    output::print(&if as_json { format::json(json) } else { text() })?;
    Ok(ExitCode::SUCCESS)
}
