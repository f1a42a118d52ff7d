//! The RabbitMQ commands that have no counterpart among the commands of `understudy`.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, ensure};
use http::Method;
use serde_json::Value;

use crate::arguments::DIRECTORY_VARIABLE;
use crate::commands::admin::local::LocalAdmin;
use crate::control::management::{self, Request};
use crate::control::{self, Tls};
use crate::local::cluster_file::ClusterFile;
use crate::local::{Standalone, query};
use crate::output;

const CHECK_TIMEOUT: Duration = Duration::from_secs(5);
const STARTUP_INTERVAL: Duration = Duration::from_millis(100);
const RUNNING: &str = "Understudy is running as a single replica";

#[derive(Debug, PartialEq)]
pub(crate) enum Action {
    /// Succeeds if the broker serves clients, and passes this route under `/api/health/checks`.
    Check(Option<String>),
    AwaitStartup(Duration),
    Define(Value),
    Print(String),
}

impl Action {
    pub(crate) async fn run(self) -> anyhow::Result<ExitCode> {
        let dir = || {
            std::env::var_os(DIRECTORY_VARIABLE).map(PathBuf::from).ok_or_else(|| anyhow!("set {DIRECTORY_VARIABLE}"))
        };
        let done: String = match self {
            Self::Check(route) => check(&dir()?, route).await.map(|()| RUNNING.to_owned())?,
            Self::AwaitStartup(timeout) => await_startup(&dir()?, timeout).await.map(|()| RUNNING.to_owned())?,
            Self::Define(definitions) => {
                LocalAdmin::new(&dir()?).define(&definitions).await.map(|()| "declared".to_owned())?
            }
            Self::Print(text) => text,
        };
        output::print_line(done)?;
        Ok(ExitCode::SUCCESS)
    }
}

async fn check(dir: &Path, route: Option<String>) -> anyhow::Result<()> {
    ensure!(Standalone::has_admitted_clients(dir), "the broker is not accepting clients yet");
    let file = ClusterFile::read(dir)?;
    let tls = Tls::read(&file.tls_dir)?;
    let replies: Vec<query::Reply> = query::statuses(&file, &tls).await;
    let problem =
        || replies.iter().find_map(|reply| reply.clone().err()).unwrap_or_else(|| "it is starting".to_owned());
    let (broker, _) =
        query::primary(&file, &replies).ok_or_else(|| anyhow!("the broker is not serving: {}", problem()))?;
    let Some(route) = route else { return Ok(()) };
    let request = Request { method: Method::GET, path: format!("/api/health/checks/{route}"), body: None };
    let answer = management::call(control::connected(broker.grpc, &tls).await?, &request);
    let response = tokio::time::timeout(CHECK_TIMEOUT, answer).await.context("the broker does not answer")??;
    ensure!(response.status.is_success(), "{}", response.reason());
    Ok(())
}

async fn await_startup(dir: &Path, timeout: Duration) -> anyhow::Result<()> {
    let began = Instant::now();
    loop {
        match check(dir, None).await {
            Err(_) if began.elapsed() < timeout => tokio::time::sleep(STARTUP_INTERVAL).await,
            outcome => return outcome,
        }
    }
}
