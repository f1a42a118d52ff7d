//! `understudy logs`: prints the logs of the brokers that have a role, and follows that role from pod to pod.

mod local;

use std::collections::BTreeMap;
use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail};
use futures::io::{AsyncBufReadExt, AsyncReadExt};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Api, LogParams};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::arguments::{LogsOptions, RoleFilter};
use crate::kubernetes::{Kubernetes, ObservedCluster, api_error};

const CONTAINER: &str = "broker";
/// Longer lines are split. A typical line has a few hundred bytes.
const MAX_LINE_BYTES: u64 = 64 << 10;
/// When this many lines are queued, reading waits for the output.
const MAX_WAITING_LINES: usize = 1_000;
/// How often to check which pods have the role, and to reopen a log that has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A pod is read for this many polls after it loses the role, to include what it logs about the change.
const POLLS_AFTER_ROLE_CHANGE: u32 = 4;
/// Lines per pod when following more than one pod.
const DEFAULT_TAIL: i64 = 10;

struct Plan {
    role: RoleFilter,
    tail: Option<i64>,
    timestamps: bool,
    previous: bool,
}

struct Line {
    pod: String,
    /// The node's timestamp.
    at: Option<Timestamp>,
    /// Includes the timestamp if requested, but no line break.
    text: String,
}

pub(crate) async fn run(options: LogsOptions) -> anyhow::Result<ExitCode> {
    let LogsOptions { name, follow: follows, role, tail, timestamps, previous, dir, kube_options } = options;
    let tail = tail.or((follows && role != RoleFilter::Primary).then_some(DEFAULT_TAIL));
    let plan = Plan { role, tail, timestamps, previous };
    let mut out = std::io::stdout();
    if let Some(dir) = dir {
        return local::run(&dir, &plan, follows, &mut out).await.map(|()| ExitCode::SUCCESS);
    }
    let kubernetes = Kubernetes::connect(&kube_options).await?;
    if follows {
        follow(&kubernetes, name.as_deref(), &plan, &mut out).await?;
    } else {
        show(&kubernetes, name.as_deref(), &plan, &mut out).await?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints the existing logs, one pod after another.
async fn show(kubernetes: &Kubernetes, name: Option<&str>, plan: &Plan, out: &mut impl Write) -> anyhow::Result<()> {
    let observed = kubernetes.cluster(name).await?;
    let pods = pods_with_role(&observed, plan.role);
    if pods.is_empty() {
        bail!("{} has no {} now: {}", observed.name(), plan.role.describe(), observed.condition_text("Available"));
    }
    let api: Api<Pod> = kubernetes.api();
    for pod in pods {
        let (sender, mut lines) = mpsc::channel(MAX_WAITING_LINES);
        let parameters = plan.parameters(false);
        let reading = async {
            let sender = sender; // dropping it ends the printing loop
            read(&api, &pod, &parameters, plan.timestamps, &sender).await
        };
        let printing = async {
            while let Some(line) = lines.recv().await {
                if print(out, plan.role, &line).is_err() {
                    return false;
                }
            }
            true
        };
        let (outcome, is_read) = futures::join!(reading, printing);
        if !is_read {
            return Ok(()); // the output was closed
        }
        outcome.with_context(|| format!("cannot read the log of {pod}"))?;
    }
    Ok(())
}

struct Reader {
    task: JoinHandle<()>,
    /// The number of consecutive polls in which the pod did not have the role.
    without_role: u32,
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Runs until the output is closed.
async fn follow(kubernetes: &Kubernetes, name: Option<&str>, plan: &Plan, out: &mut impl Write) -> anyhow::Result<()> {
    let mut observed = kubernetes.cluster(name).await?;
    let name = observed.name().to_owned();
    let (sender, mut lines) = mpsc::channel::<Line>(MAX_WAITING_LINES);
    let mut readers: BTreeMap<String, Reader> = BTreeMap::new();
    let mut newest: Option<Timestamp> = None;
    let mut reported = String::new();
    let mut polls = tokio::time::interval(POLL_INTERVAL);
    polls.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            Some(line) = lines.recv() => {
                newest = newest.max(line.at);
                if print(out, plan.role, &line).is_err() {
                    return Ok(()); // the output was closed
                }
            }
            _ = polls.tick() => {
                // Keep reading the same pods while the API server is unavailable.
                if let Ok(now) = kubernetes.cluster(Some(&name)).await {
                    observed = now;
                }
                let pods = pods_with_role(&observed, plan.role);
                let who = if pods.is_empty() { "none".to_owned() } else { pods.join(", ") };
                if who != reported {
                    eprintln!("-- {}: {who} --", plan.role.describe());
                    reported = who;
                }
                for (pod, reader) in &mut readers {
                    reader.without_role = if pods.contains(pod) { 0 } else { reader.without_role + 1 };
                }
                readers.retain(|_, reader| reader.without_role <= POLLS_AFTER_ROLE_CHANGE);
                for pod in pods {
                    readers.entry(pod).or_insert_with_key(|pod| {
                        let mut parameters = plan.parameters(true);
                        if newest.is_some() {
                            // Continue from the newest line printed so far.
                            (parameters.since_time, parameters.tail_lines) = (newest, None);
                        }
                        let reading = read_across_restarts(kubernetes.api(), pod.clone(), parameters, plan.timestamps, sender.clone());
                        Reader { task: tokio::spawn(reading), without_role: 0 }
                    });
                }
            }
        }
    }
}

/// Follows a pod's log across container restarts without repeating lines.
async fn read_across_restarts(
    api: Api<Pod>,
    pod: String,
    mut parameters: LogParams,
    timestamps: bool,
    lines: mpsc::Sender<Line>,
) {
    let mut reported = None;
    loop {
        match read(&api, &pod, &parameters, timestamps, &lines).await {
            Ok(last) => {
                parameters.since_time = last;
                parameters.tail_lines = parameters.tail_lines.filter(|_| last.is_none());
                reported = None;
            }
            // The container may not exist yet, or its node may be down. Print the error once and retry.
            Err(error) => {
                let text = format!("{error:#}");
                if reported.as_ref() != Some(&text) {
                    eprintln!("-- {pod}: {} --", understudy_text::escape(&text));
                    reported = Some(text);
                }
            }
        }
        if lines.is_closed() {
            return;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Reads one log to its end, skipping lines up to `since_time`. Returns the time of the last line.
async fn read(
    api: &Api<Pod>,
    pod: &str,
    parameters: &LogParams,
    timestamps: bool,
    lines: &mpsc::Sender<Line>,
) -> anyhow::Result<Option<Timestamp>> {
    let stream = api.log_stream(pod, parameters).await.map_err(api_error)?;
    let mut stream = std::pin::pin!(stream);
    let mut last = parameters.since_time;
    let mut bytes = Vec::new();
    loop {
        bytes.clear();
        let read = stream.as_mut().take(MAX_LINE_BYTES).read_until(b'\n', &mut bytes).await;
        match read {
            Ok(0) => return Ok(last),
            Ok(_) => {}
            // The node or the API server broke the stream. The caller resumes from `last`.
            Err(_) if parameters.follow => return Ok(last),
            Err(error) => return Err(error.into()),
        }
        let whole = String::from_utf8_lossy(&bytes);
        let whole = whole.trim_end_matches('\n');
        let (at, rest) = match whole.split_once(' ') {
            Some((time, rest)) => (time.parse::<Timestamp>().ok(), rest),
            None => (None, whole),
        };
        if at.is_some() && at <= parameters.since_time {
            continue;
        }
        last = last.max(at);
        let text = if at.is_some() && !timestamps { rest } else { whole };
        let line = Line { pod: pod.to_owned(), at, text: text.to_owned() };
        if lines.send(line).await.is_err() {
            return Ok(last); // the output was closed
        }
    }
}

fn print(out: &mut impl Write, role: RoleFilter, line: &Line) -> std::io::Result<()> {
    match role {
        RoleFilter::Primary => writeln!(out, "{}", line.text),
        RoleFilter::Backup | RoleFilter::All => writeln!(out, "[{}] {}", line.pod, line.text),
    }
}

fn pods_with_role(observed: &ObservedCluster, role: RoleFilter) -> Vec<String> {
    let primary = observed.primary();
    match role {
        RoleFilter::Primary => primary.map(str::to_owned).into_iter().collect(),
        RoleFilter::Backup => observed.pod_names().into_iter().filter(|pod| Some(pod.as_str()) != primary).collect(),
        RoleFilter::All => observed.pod_names().into_iter().collect(),
    }
}

impl Plan {
    /// Always requests timestamps, which are needed to skip repeated lines.
    fn parameters(&self, follow: bool) -> LogParams {
        LogParams {
            container: Some(CONTAINER.into()),
            follow,
            previous: self.previous,
            tail_lines: self.tail,
            timestamps: true,
            ..LogParams::default()
        }
    }
}

impl RoleFilter {
    fn describe(self) -> &'static str {
        match self {
            Self::Primary => "primary",
            Self::Backup => "backups",
            Self::All => "pods",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake_api::{FakeApi, cluster_path};

    fn log(pod: &str) -> String {
        format!("/api/v1/namespaces/shop/pods/{pod}/log")
    }

    fn api() -> FakeApi {
        let api = FakeApi::with_cluster("orders");
        for n in 0..3 {
            let text = format!("2026-01-02T03:04:0{n}.5Z one of {n}\n2026-01-02T03:04:0{n}.75Z two of {n}\n");
            api.put_text(&log(&format!("orders-{n}")), &text);
        }
        api
    }

    fn plan(role: RoleFilter, timestamps: bool) -> Plan {
        Plan { role, tail: None, timestamps, previous: false }
    }

    async fn shown(api: &FakeApi, plan: Plan) -> String {
        let mut out = Vec::new();
        match show(&api.kubernetes(), None, &plan, &mut out).await {
            Ok(()) => String::from_utf8(out).unwrap(),
            Err(error) => format!("error: {error:#}"),
        }
    }

    #[tokio::test]
    async fn pods_are_selected_by_role() {
        let api = api();
        assert_eq!(shown(&api, plan(RoleFilter::Primary, false)).await, "one of 0\ntwo of 0\n");
        let backups = shown(&api, plan(RoleFilter::Backup, false)).await;
        assert_eq!(backups, "[orders-1] one of 1\n[orders-1] two of 1\n[orders-2] one of 2\n[orders-2] two of 2\n");
        let all = shown(&api, plan(RoleFilter::All, true)).await;
        assert!(all.starts_with("[orders-0] 2026-01-02T03:04:00.5Z one of 0\n") && all.lines().count() == 6, "{all}");
        assert_eq!(api.first_not_granted(), None);
        api.take_requests();
        shown(&api, Plan { tail: Some(7), previous: true, ..plan(RoleFilter::Primary, false) }).await;
        let asked = api.take_requests().pop().unwrap();
        assert!(asked.contains("tailLines=7") && asked.contains("previous=true") && asked.contains("container=broker"));
        api.change(&cluster_path("orders"), |cluster| cluster["status"]["primary"] = serde_json::Value::Null);
        let error = shown(&api, plan(RoleFilter::Primary, false)).await;
        assert!(error.contains("orders has no primary now: Available is True"), "{error}");
    }

    /// An output that moves the primary after two lines and closes after `wanted` lines.
    struct Reads {
        api: FakeApi,
        lines: Vec<String>,
        wanted: usize,
    }

    impl Write for Reads {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            let text = String::from_utf8(bytes.to_vec()).unwrap();
            if !text.trim().is_empty() {
                self.lines.push(text);
            }
            if self.lines.len() == 2 {
                self.api.change(&cluster_path("orders"), |cluster| cluster["status"]["primary"] = "orders-1".into());
            }
            if self.lines.len() >= self.wanted { Err(std::io::ErrorKind::BrokenPipe.into()) } else { Ok(bytes.len()) }
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    /// The fake's logs end immediately and are reopened, as after a container restart. No line may be repeated.
    #[tokio::test(start_paused = true)]
    async fn it_follows_the_role() {
        let api = api();
        let mut reads = Reads { api: api.clone(), lines: Vec::new(), wanted: 4 };
        let (kubernetes, plan) = (api.kubernetes(), plan(RoleFilter::Primary, false));
        let following = follow(&kubernetes, None, &plan, &mut reads);
        tokio::time::timeout(Duration::from_secs(600), following).await.unwrap().unwrap();
        assert_eq!(reads.lines, ["one of 0", "two of 0", "one of 1", "two of 1"]);
    }
}
