//! The steps that commands share when they change one named object: asking, sending and reporting.

use std::process::ExitCode;

use anyhow::anyhow;
use http::{Method, StatusCode};
use serde_json::{Value, json};
use understudy_text::escape;

use super::api::{Api, Refusal, Request, Transport, encode};
use super::grpc::Grpc;
use crate::arguments::{OneExchange, OneQueue, TargetOptions};
use crate::prompt;

/// A queue, exchange, connection, link or virtual host, which need not exist.
pub(super) struct Object<T = Grpc> {
    api: Api<T>,
    /// The name of its command.
    kind: &'static str,
    vhost: Option<String>,
    name: String,
    as_json: bool,
}

impl Object {
    pub(super) fn queue(OneQueue { name, vhost, json, target }: OneQueue) -> anyhow::Result<Self> {
        Ok(Self::new(connect(target)?, "queue", Some(vhost), name, json))
    }

    pub(super) fn exchange(OneExchange { name, vhost, json, target }: OneExchange) -> anyhow::Result<Self> {
        let name: String = if name.is_empty() { "amq.default".into() } else { name };
        Ok(Self::new(connect(target)?, "exchange", Some(vhost), name, json))
    }
}

impl<T: Transport> Object<T> {
    pub(super) fn new(api: Api<T>, kind: &'static str, vhost: Option<String>, name: String, as_json: bool) -> Self {
        Self { api, kind, vhost, name, as_json }
    }

    pub(super) fn api(&self) -> &Api<T> {
        &self.api
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn vhost(&self) -> &str {
        self.vhost.as_deref().unwrap_or_default()
    }

    pub(super) fn path(&self) -> String {
        let names: Vec<String> = self.vhost.iter().chain([&self.name]).map(|name| encode(name)).collect();
        format!("/api/{}s/{}", self.kind, names.join("/"))
    }

    pub(super) async fn read(&self) -> anyhow::Result<Value> {
        self.api.read(&self.path()).await.map_err(|error| self.explain(error))
    }

    pub(super) async fn declare(&self, settings: Value) -> anyhow::Result<ExitCode> {
        let request: Request = Request { method: Method::PUT, path: self.path(), body: Some(settings) };
        match self.api.send_for_status(&request, || {}).await {
            Ok((StatusCode::CREATED, _)) => self.report("created"),
            Ok(_) => self.print(&self.result("unchanged"), &format!("{self} already exists")),
            Err(error) if Refusal::is_bare_not_found(&error) => {
                Err(anyhow!("there is no virtual host '{}'; run `understudy vhost list`", self.vhost()))
            }
            Err(error) => Err(error.context(format!("cannot create {self}"))),
        }
    }

    /// Sends a request that is safe to repeat after a failover.
    pub(super) async fn send(&self, method: Method, path: String, body: Option<Value>) -> anyhow::Result<Value> {
        self.api.send_repeatable(&Request { method, path, body }, || {}).await.map_err(|error| self.explain(error))
    }

    /// `effect` completes the sentence "it is unknown whether".
    pub(super) async fn send_once(&self, request: Request, effect: &str) -> anyhow::Result<Value> {
        self.api.send_once(&request).await.map_err(|failure| match failure.may_be_applied {
            true => failure.error.context(format!("it is unknown whether {effect}; check before you try again")),
            false => self.explain(failure.error),
        })
    }

    /// Is not repeated, because a client may have created the object again.
    pub(super) async fn delete(&self, path: String, effect: &str) -> anyhow::Result<()> {
        self.send_once(Request { method: Method::DELETE, path, body: None }, effect).await.map(drop)
    }

    pub(super) fn report(&self, participle: &str) -> anyhow::Result<ExitCode> {
        self.print(&self.result(participle), &format!("{participle} {self}"))
    }

    pub(super) fn print(&self, json: &Value, line: &str) -> anyhow::Result<ExitCode> {
        super::print(self.as_json, json, || format!("{}\n", escape(line)))
    }

    pub(super) fn missing(&self) -> anyhow::Error {
        let hint: &str = if self.vhost.is_some() { "check --vhost, or " } else { "" };
        anyhow!("there is no {self}; {hint}run `understudy {} list`", self.kind)
    }

    pub(super) fn result(&self, result: &str) -> Value {
        json!({"vhost": self.vhost, "name": self.name, "result": result})
    }

    fn explain(&self, error: anyhow::Error) -> anyhow::Error {
        if Refusal::is_bare_not_found(&error) { self.missing() } else { error }
    }
}

impl<T> std::fmt::Display for Object<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} '{}'", self.kind.replace("vhost", "virtual host"), self.name)?;
        self.vhost.iter().try_for_each(|vhost| write!(f, " in virtual host '{vhost}'"))
    }
}

pub(super) fn connect(target: TargetOptions) -> anyhow::Result<Api<Grpc>> {
    Ok(Api(Grpc::new(target.try_into()?)))
}

/// Asks on the terminal. Without one, fails and mentions `--yes`.
pub(super) fn confirm(warning: &str) -> anyhow::Result<()> {
    let warning: &str = &escape(warning);
    prompt::confirm(&format!("{warning}. Continue?"), &format!("{warning}. Nothing was changed; pass --yes to confirm"))
}
