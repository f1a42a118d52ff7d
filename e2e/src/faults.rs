//! What the machine can do to a cluster: kill a process, freeze a node, cut it off.
//!
//! It does not know which cluster it has: a driver does the work, by commands that are the same for each
//! (`e2e/cluster/driver.sh`).

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::Client;
use kube::api::{Api, ListParams, Patch, PatchParams};
use rustix::process::{Pid, Signal};
use serde_json::json;

use crate::cluster::Cluster;
use crate::report::Failure;
use crate::wait::eventually;

const NODES_READY_WITHIN: Duration = Duration::from_secs(90);
/// Set by the driver's `exec`, under which the tests run.
const DRIVER_VARIABLE: &str = "UNDERSTUDY_E2E_DRIVER";

/// A part of the cluster that does not work. Mended when dropped, so that a failing test leaves no broken cluster.
#[derive(Debug)]
#[must_use]
pub struct Outage {
    /// Nodes, or a daemon, as the driver names them.
    parts: Vec<String>,
    /// The command that ends it, until it has been ended.
    undo: Option<&'static str>,
}

impl Outage {
    /// Everything on the node stands still; its kernel goes on, and acknowledges what is sent to it.
    ///
    /// # Errors
    /// If that cannot be done.
    pub fn freeze(node: &str) -> Result<Self> {
        Self::begin(&[node], "freeze", "thaw")
    }

    /// Nothing reaches the node and it reaches nothing; inside it everything goes on.
    ///
    /// # Errors
    /// If that cannot be done.
    pub fn cut_off(node: &str) -> Result<Self> {
        Self::begin(&[node], "lose", "heal")
    }

    /// Two nodes, and the pods on them, do not reach each other; everybody else reaches both.
    ///
    /// # Errors
    /// If that cannot be done.
    pub fn partition(node: &str, other: &str) -> Result<Self> {
        Self::begin(&[node, other], "part", "join")
    }

    /// The API server refuses connections.
    ///
    /// # Errors
    /// If that cannot be done.
    pub fn stop_api_server() -> Result<Self> {
        Self::begin(&["apiserver"], "stop", "start")
    }

    /// The API server takes connections, and answers nothing.
    ///
    /// # Errors
    /// If that cannot be done.
    pub fn freeze_api_server() -> Result<Self> {
        Self::begin(&["apiserver"], "halt", "resume")
    }

    /// Cluster DNS receives queries and answers none.
    ///
    /// # Errors
    /// If that cannot be done.
    pub fn silence_dns() -> Result<Self> {
        Self::begin(&["dns"], "halt", "resume")
    }

    /// Of the API server: returns once it is ready.
    ///
    /// # Errors
    /// If that cannot be done.
    pub fn end(mut self) -> Result<()> {
        self.undo()
    }

    fn begin(parts: &[&str], command: &str, undo: &'static str) -> Result<Self> {
        // Made first: what fails half-way is undone, too.
        let outage = Self { parts: parts.iter().map(|part| (*part).to_owned()).collect(), undo: Some(undo) };
        drive(command, parts)?;
        Ok(outage)
    }

    fn undo(&mut self) -> Result<()> {
        let parts: Vec<&str> = self.parts.iter().map(String::as_str).collect();
        self.undo.take().map_or(Ok(()), |undo| drive(undo, &parts).map(drop))
    }
}

impl Drop for Outage {
    fn drop(&mut self) {
        if let Err(error) = self.undo() {
            eprintln!("the cluster stays broken: {error:#}");
        }
    }
}

/// A node that takes no pods, as before it is drained.
pub struct Cordon {
    client: Client,
    node: String,
}

impl Cordon {
    /// # Errors
    /// If the API server does not take it.
    pub async fn begin(client: &Client, node: &str) -> Result<Self> {
        cordon(client, node, true).await?;
        Ok(Self { client: client.clone(), node: node.to_owned() })
    }

    /// `nodes_ready` does it, too, before the next test.
    ///
    /// # Errors
    /// If the API server does not take it.
    pub async fn end(self) -> Result<()> {
        cordon(&self.client, &self.node, false).await
    }
}

async fn cordon(client: &Client, node: &str, unschedulable: bool) -> Result<()> {
    let patch = Patch::Merge(json!({ "spec": { "unschedulable": unschedulable } }));
    Api::<Node>::all(client.clone()).patch(node, &PatchParams::default(), &patch).await?;
    Ok(())
}

/// Where the API server says who wrote what.
pub(crate) fn audit_log() -> Result<PathBuf> {
    drive("audit", &[]).map(PathBuf::from)
}

/// Its path, for `nsenter`.
pub(crate) fn network_namespace(node: &str) -> Result<String> {
    drive("netns", &[node])
}

/// All nodes go on and are connected, whatever a test before this one left.
pub(crate) fn restore_nodes() {
    if let Err(error) = drive("restore", &[]) {
        eprintln!("nodes may stay broken: {error:#}");
    }
}

pub(crate) async fn nodes_ready(client: &Client) -> Result<()> {
    let nodes: Api<Node> = Api::all(client.clone());
    for node in nodes.list(&ListParams::default()).await? {
        if node.spec.is_some_and(|spec| spec.unschedulable == Some(true)) {
            cordon(client, &node.metadata.name.unwrap_or_default(), false).await?;
        }
    }
    eventually("every node to be Ready", NODES_READY_WITHIN, async || {
        for node in nodes.list(&ListParams::default()).await? {
            let name = node.metadata.name.unwrap_or_default();
            let conditions = node.status.and_then(|status| status.conditions).unwrap_or_default();
            let ready = conditions.iter().any(|condition| condition.type_ == "Ready" && condition.status == "True");
            let tainted = node
                .spec
                .and_then(|spec| spec.taints)
                .is_some_and(|taints| taints.iter().any(|taint| taint.key.starts_with("node.kubernetes.io/")));
            ensure!(ready && !tainted, "{name} is not");
        }
        Ok(())
    })
    .await
}

/// The node that a pod is on.
///
/// # Errors
/// If the pod cannot be read, or is not scheduled.
pub async fn node_of(cluster: &Cluster, pod: &str) -> Result<String> {
    let pod: Pod = cluster.read(pod).await?;
    pod.spec.and_then(|spec| spec.node_name).context("the pod is not on a node")
}

/// `kill -9` of the broker in each of the pods, all found first and then killed together.
///
/// # Errors
/// If a process is not found.
pub fn kill_process(cluster: &Cluster, pods: &[String]) -> Result<Failure> {
    let pids = pods.iter().map(|pod| broker_pid(cluster, pod)).collect::<Result<Vec<_>>>()?;
    Failure::make(|| pids.into_iter().try_for_each(|pid| send(pid, Signal::KILL)))
}

/// The broker's process in a pod stands still (SIGSTOP); its pod, and its node, do not know. Goes on when dropped.
#[derive(Debug)]
pub struct StoppedProcess {
    /// Until it goes on.
    pid: Option<Pid>,
}

impl StoppedProcess {
    /// # Errors
    /// If the process is not found.
    pub fn begin(cluster: &Cluster, pod: &str) -> Result<(Self, Failure)> {
        let pid = broker_pid(cluster, pod)?;
        let failure = Failure::make(|| send(pid, Signal::STOP))?;
        Ok((Self { pid: Some(pid) }, failure))
    }

    /// # Errors
    /// If the process is gone.
    pub fn end(mut self) -> Result<()> {
        self.undo()
    }

    fn undo(&mut self) -> Result<()> {
        self.pid.take().map_or(Ok(()), |pid| send(pid, Signal::CONT))
    }
}

impl Drop for StoppedProcess {
    fn drop(&mut self) {
        _ = self.undo(); // a process that is gone needs no more
    }
}

/// The path of a running pod's network namespace.
///
/// # Errors
/// If its first container does not run.
pub fn pod_network(namespace: &str, pod: &str) -> Result<String> {
    Ok(format!("/proc/{}/ns/net", drive("pid", &[namespace, pod])?))
}

pub(crate) fn broker_pid(cluster: &Cluster, pod: &str) -> Result<Pid> {
    let text = drive("pid", &[&cluster.namespace, pod, "broker"])?;
    text.parse().ok().and_then(Pid::from_raw).with_context(|| format!("{text:?} is no process"))
}

/// Kubernetes has not noticed that a node is lost, though we have: the node is Ready as far as its API says.
///
/// # Errors
/// If it has, or the node cannot be read.
pub async fn ensure_node_counts_as_ready(client: &Client, node: &str) -> Result<()> {
    let object = Api::<Node>::all(client.clone()).get(node).await?;
    let conditions = object.status.and_then(|status| status.conditions).unwrap_or_default();
    let ready = conditions.into_iter().find(|condition| condition.type_ == "Ready").context("no condition Ready")?;
    ensure!(ready.status == "True", "{node} is Ready={} since {:?}", ready.status, ready.last_transition_time);
    Ok(())
}

fn send(pid: Pid, signal: Signal) -> Result<()> {
    rustix::process::kill_process(pid, signal).with_context(|| format!("{signal:?} to {}", pid.as_raw_nonzero()))
}

/// What the driver prints for a command, trimmed.
fn drive(command: &str, arguments: &[&str]) -> Result<String> {
    let driver = std::env::var(DRIVER_VARIABLE).context("no cluster to break: run `make e2e`, or `e2e/run`")?;
    let output = Command::new(&driver).arg(command).args(arguments).output();
    let output = output.with_context(|| format!("cannot run {driver}"))?;
    if !output.status.success() {
        bail!("{driver} {command} {}: {}", arguments.join(" "), String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}
