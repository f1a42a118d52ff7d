//! `understudy exchange` and `binding`, `vhost update`, and `queue create`, `pause` and `resume`.

use std::process::ExitCode;

use anyhow::{Context, ensure};
use http::Method;
use serde_json::{Map, Value, json};

use super::api::encode;
use super::format::{count, items};
use super::listing::Kind;
use super::object::{Object, confirm, connect};
use super::{contents, print_list, publishing};
use crate::arguments::{BindingCommand, Declaration, ExchangeCommand, OneBinding, OneQueue, TableField, VhostUpdate};

pub(crate) async fn exchange(command: ExchangeCommand) -> anyhow::Result<ExitCode> {
    match command {
        ExchangeCommand::List(options) => print_list(Kind::Exchanges, options, None).await,
        ExchangeCommand::Create { exchange, kind, internal, declaration } => {
            let mut settings: Value = settings(declaration)?;
            (settings["type"], settings["internal"]) = (kind.into(), internal.into());
            Object::exchange(exchange)?.declare(settings).await
        }
        ExchangeCommand::Delete { exchange, if_unused, yes } => {
            let exchange: Object = Object::exchange(exchange)?;
            if !yes {
                let found: Value = exchange.read().await?;
                let delayed: Option<u64> =
                    found["contents"]["messages"].as_u64().or(found["messages_delayed"].as_u64());
                let delayed: Option<String> = delayed.map(|it| format!(" and {}", count(it, "delayed message")));
                confirm(&format!("This deletes {exchange} with its bindings{}", delayed.unwrap_or_default()))?;
            }
            let path: String = format!("{}?if-unused={if_unused}", exchange.path());
            exchange.delete(path, &format!("{exchange} was deleted")).await?;
            exchange.report("deleted")
        }
        ExchangeCommand::Peek { exchange, count, after, truncate } => {
            contents::peek_delayed(exchange, count, after, truncate).await
        }
        ExchangeCommand::Purge { exchange, yes } => contents::purge_delayed(exchange, yes).await,
        ExchangeCommand::Publish { exchange, routing_key, message } => {
            let exchange: Object = Object::exchange(exchange)?;
            publishing::publish(&exchange, exchange.name(), &routing_key, message).await
        }
        ExchangeCommand::Trace { exchange, routing_key, headers } => {
            publishing::trace(exchange, &routing_key, headers).await
        }
    }
}

pub(crate) async fn binding(command: BindingCommand) -> anyhow::Result<ExitCode> {
    match command {
        BindingCommand::List(options) => print_list(Kind::Bindings, options, None).await,
        BindingCommand::Create(binding) => Binding::new(binding)?.create().await,
        BindingCommand::Delete { binding, yes } => Binding::new(binding)?.delete(yes).await,
    }
}

pub(crate) async fn update_vhost(update: VhostUpdate) -> anyhow::Result<ExitCode> {
    let VhostUpdate { name, description, tags, protected, target } = update;
    let vhost: Object = Object::new(connect(target)?, "vhost", None, name, false);
    // The change would create a missing one.
    vhost.read().await?;
    let fields: [(&str, Value); 3] =
        [("description", json!(description)), ("tags", json!(tags)), ("protected_from_deletion", json!(protected))];
    let body: Value = fields.into_iter().filter(|(_, value)| !value.is_null()).collect();
    vhost.send(Method::PUT, vhost.path(), Some(body)).await?;
    vhost.report("updated")
}

pub(super) async fn create_queue(
    queue: OneQueue,
    kind: Option<String>,
    mut declaration: Declaration,
) -> anyhow::Result<ExitCode> {
    declaration.arguments.extend(kind.map(|kind| ("x-queue-type".to_owned(), kind.into())));
    Object::queue(queue)?.declare(settings(declaration)?).await
}

pub(super) async fn set_paused(queue: OneQueue, paused: bool) -> anyhow::Result<ExitCode> {
    let (action, participle): (&str, &str) = if paused { ("pause", "paused") } else { ("resume", "resumed") };
    let queue: Object = Object::queue(queue)?;
    queue.read().await?;
    queue.api().send_to_new_route(Method::PUT, format!("{}/{action}", queue.path()), None).await?;
    queue.report(participle)
}

/// Fails if a name is repeated, because one of its values would be dropped.
pub(super) fn table(fields: Vec<TableField>) -> anyhow::Result<Map<String, Value>> {
    let mut table: Map<String, Value> = Map::new();
    for (name, value) in fields {
        ensure!(table.insert(name.clone(), value).is_none(), "'{name}' is given twice");
    }
    Ok(table)
}

fn settings(Declaration { transient, auto_delete, arguments }: Declaration) -> anyhow::Result<Value> {
    Ok(json!({"durable": !transient, "auto_delete": auto_delete, "arguments": table(arguments)?}))
}

struct Binding {
    source: Object,
    /// Of all bindings between its source and its destination.
    path: String,
    /// As the API lists it.
    fields: Value,
    description: String,
}

impl Binding {
    /// These tell apart the bindings at one path.
    const KEY: [&str; 2] = ["routing_key", "arguments"];

    fn new(
        OneBinding { source, destination, to_exchange, routing_key, arguments }: OneBinding,
    ) -> anyhow::Result<Self> {
        let source: Object = Object::exchange(source)?;
        let (letter, kind): (char, &str) = if to_exchange { ('e', "exchange") } else { ('q', "queue") };
        let [vhost, from, to]: [String; 3] = [source.vhost(), source.name(), &destination].map(encode);
        Ok(Self {
            path: format!("/api/bindings/{vhost}/e/{from}/{letter}/{to}"),
            description: format!("binding of {kind} '{destination}' with routing key '{routing_key}' to {source}"),
            fields: json!({
                "vhost": source.vhost(), "source": source.name(), "destination": destination, "destination_type": kind,
                "routing_key": routing_key, "arguments": table(arguments)?,
            }),
            source,
        })
    }

    async fn create(self) -> anyhow::Result<ExitCode> {
        let body: Value = Self::KEY.into_iter().map(|field| (field, self.fields[field].clone())).collect();
        self.source.send(Method::POST, self.path.clone(), Some(body)).await?;
        self.report("created")
    }

    async fn delete(self, yes: bool) -> anyhow::Result<ExitCode> {
        let description: &str = &self.description;
        let between: Value = self.source.send(Method::GET, self.path.clone(), None).await?;
        let is_meant = |binding: &&Value| Self::KEY.iter().all(|field| binding[field] == self.fields[field]);
        let key: Option<&str> = items(&between).iter().find(is_meant).and_then(|it| it["properties_key"].as_str());
        let key: &str = key.with_context(|| {
            format!("there is no {description}; compare --routing-key and --argument with `understudy binding list`")
        })?;
        if !yes {
            confirm(&format!("This deletes the {description}"))?;
        }
        self.source.delete(format!("{}/{}", self.path, encode(key)), "the binding was deleted").await?;
        self.report("deleted")
    }

    fn report(mut self, participle: &str) -> anyhow::Result<ExitCode> {
        self.fields["result"] = participle.into();
        self.source.print(&self.fields, &format!("{participle} the {}", self.description))
    }
}
