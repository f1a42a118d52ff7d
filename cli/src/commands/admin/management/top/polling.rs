//! Reads a few paths of the management API repeatedly, each with one request at a time, and follows the primary.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail, ensure};
use http::Method;
use serde_json::Value;
use tokio::sync::{Mutex, MutexGuard, mpsc};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::reading::Update;
use crate::commands::admin::client::{Primary, Target};
use crate::commands::admin::retry::ConnectError;
use crate::control::management::{Request, Response, call};
use crate::progress::Progress;

/// Covers the start of `kubectl port-forward`.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);
/// A group answers after 10 s if one of its sets is down.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// While an answer is late, the broker must show this often that it is still the primary.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Typing a filter changes the path with every key. Only the last one is requested.
const TYPING_PAUSE: Duration = Duration::from_millis(150);
/// The pause after a slow request is this many times its duration, up to [`MAX_BACKOFF`], to spare a busy broker.
const BACKOFF_FACTOR: u32 = 4;
const MAX_BACKOFF: Duration = Duration::from_secs(10);

pub(super) struct Poller {
    source: Arc<Source>,
    updates: mpsc::Receiver<Update>,
    tasks: JoinSet<()>,
    paths: BTreeMap<String, AbortHandle>,
}

struct Source {
    target: Target,
    interval: Duration,
    connection: Mutex<Option<Arc<Connection>>>,
    updates: mpsc::Sender<Update>,
}

struct Connection {
    primary: Primary,
    /// When one request finds that the primary is gone, the others stop waiting for it.
    lost: CancellationToken,
}

impl Poller {
    /// Fails if the target is wrong, but not if the cluster has no primary at present.
    pub(super) async fn connect(target: Target, interval: Duration) -> anyhow::Result<Self> {
        let _progress: Progress = Progress::on_terminal("connecting");
        let connection: Option<Arc<Connection>> = match Connection::open(&target).await {
            Err(ConnectError::Permanent(error)) => return Err(error),
            outcome => outcome.ok(),
        };
        let (sender, updates) = mpsc::channel(1);
        let source: Source = Source { target, interval, connection: Mutex::new(connection), updates: sender };
        Ok(Self { source: Arc::new(source), updates, tasks: JoinSet::new(), paths: BTreeMap::new() })
    }

    /// Polls exactly these paths from now on.
    pub(super) fn follow(&mut self, paths: Vec<String>) {
        self.paths.extract_if(.., |path, _| !paths.contains(path)).for_each(|(_, task)| task.abort());
        for path in paths {
            self.paths.entry(path).or_insert_with_key(|path| self.tasks.spawn(self.source.clone().poll(path.clone())));
        }
    }

    pub(super) async fn next(&mut self) -> anyhow::Result<Update> {
        loop {
            tokio::select! {
                Some(update) = self.updates.recv() => return Ok(update),
                Some(Err(error)) = self.tasks.join_next() => ensure!(error.is_cancelled(), error),
            }
        }
    }
}

impl Source {
    async fn poll(self: Arc<Self>, path: String) {
        let mut pause: Duration = TYPING_PAUSE;
        loop {
            sleep(pause).await;
            let outcome: anyhow::Result<(Value, Duration)> = self.read(&path).await;
            pause = match &outcome {
                Ok((_, took)) => (*took * BACKOFF_FACTOR).min(MAX_BACKOFF).max(self.interval),
                Err(_) => RETRY_INTERVAL,
            };
            let outcome: Result<Value, String> = outcome.map(|(value, _)| value).map_err(|error| format!("{error:#}"));
            _ = self.updates.send(Update { path: path.clone(), outcome, next_in: pause }).await;
        }
    }

    /// Also returns how long the primary took.
    async fn read(&self, path: &str) -> anyhow::Result<(Value, Duration)> {
        let connection: Arc<Connection> = self.connection().await?;
        let began: Instant = Instant::now();
        let response: Response = connection.read(path).await.inspect_err(|_| connection.lost.cancel())?;
        ensure!(response.status.is_success(), response.reason());
        let value: Value = serde_json::from_slice(&response.body).context("the broker's response is not valid JSON")?;
        Ok((value, began.elapsed()))
    }

    async fn connection(&self) -> anyhow::Result<Arc<Connection>> {
        let mut current: MutexGuard<'_, Option<Arc<Connection>>> = self.connection.lock().await;
        if let Some(connection) = current.clone().filter(|connection| !connection.lost.is_cancelled()) {
            return Ok(connection);
        }
        match Connection::open(&self.target).await {
            Ok(connection) => Ok(current.insert(connection).clone()),
            Err(ConnectError::Transient(error) | ConnectError::Permanent(error)) => Err(error),
        }
    }
}

impl Connection {
    async fn open(target: &Target) -> Result<Arc<Self>, ConnectError> {
        let timed_out = |_| ConnectError::Transient(anyhow!("the connection attempt timed out"));
        let primary: Primary = timeout(CONNECT_TIMEOUT, target.primary()).await.map_err(timed_out)??;
        Ok(Arc::new(Self { primary, lost: CancellationToken::new() }))
    }

    async fn read(&self, path: &str) -> anyhow::Result<Response> {
        let request: Request = Request { method: Method::GET, path: path.into(), body: None };
        tokio::select! {
            response = call(self.primary.channel.clone(), &request) => {
                response.map_err(|status| anyhow!("lost the primary: {}", status.message()))
            }
            _ = timeout(RESPONSE_TIMEOUT, self.probe_until_lost()) => bail!("the primary does not answer"),
            () = self.lost.cancelled() => bail!("lost the primary"),
        }
    }

    async fn probe_until_lost(&self) {
        sleep(PROBE_INTERVAL).await;
        while let Ok(Ok(_)) = timeout(PROBE_INTERVAL, self.primary.status()).await {
            sleep(PROBE_INTERVAL).await;
        }
    }
}
