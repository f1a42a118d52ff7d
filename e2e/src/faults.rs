//! Fault injection: killing a process, freezing a node, or disconnecting it.
//!
//! A driver does the work, with the same commands for every kind of Kubernetes cluster (`e2e/cluster/driver.sh`).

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

/// An injected outage. Dropping it ends the outage, so that a failing test does not leave the cluster broken.
#[derive(Debug)]
#[must_use]
pub struct Outage {
    /// Nodes, or a daemon, as the driver names them.
    parts: Vec<String>,
    /// The driver command that ends the outage, or `None` once it has ended.
    undo: Option<&'static str>,
}

impl Outage {
    /// Freezes all processes on the node. Its kernel keeps running and acknowledges incoming packets.
    ///
    /// # Errors
    /// If the driver command fails.
    pub fn freeze(node: &str) -> Result<Self> {
        Self::begin(&[node], "freeze", "thaw")
    }

    /// Disconnects the node from the network. Its processes keep running.
    ///
    /// # Errors
    /// If the driver command fails.
    pub fn cut_off(node: &str) -> Result<Self> {
        Self::begin(&[node], "lose", "heal")
    }

    /// Blocks traffic between two nodes, including their pods. All others still reach both.
    ///
    /// # Errors
    /// If the driver command fails.
    pub fn partition(node: &str, other: &str) -> Result<Self> {
        Self::begin(&[node, other], "part", "join")
    }

    /// The API server refuses connections.
    ///
    /// # Errors
    /// If the driver command fails.
    pub fn stop_api_server() -> Result<Self> {
        Self::begin(&["apiserver"], "stop", "start")
    }

    /// The API server accepts connections but never answers.
    ///
    /// # Errors
    /// If the driver command fails.
    pub fn freeze_api_server() -> Result<Self> {
        Self::begin(&["apiserver"], "halt", "resume")
    }

    /// Cluster DNS receives queries and answers none.
    ///
    /// # Errors
    /// If the driver command fails.
    pub fn silence_dns() -> Result<Self> {
        Self::begin(&["dns"], "halt", "resume")
    }

    /// Ends the outage. For the API server, it returns once the server is ready.
    ///
    /// # Errors
    /// If the driver command fails.
    pub fn end(mut self) -> Result<()> {
        self.undo()
    }

    fn begin(parts: &[&str], command: &str, undo: &'static str) -> Result<Self> {
        // Created first, so that a command that fails partway is undone too.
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

/// A node that is marked unschedulable, as before a drain.
pub struct Cordon {
    client: Client,
    node: String,
}

impl Cordon {
    /// # Errors
    /// If the API server rejects the request.
    pub async fn begin(client: &Client, node: &str) -> Result<Self> {
        cordon(client, node, true).await?;
        Ok(Self { client: client.clone(), node: node.to_owned() })
    }

    /// Uncordons the node. `nodes_ready` also does this before the next test.
    ///
    /// # Errors
    /// If the API server rejects the request.
    pub async fn end(self) -> Result<()> {
        cordon(&self.client, &self.node, false).await
    }
}

async fn cordon(client: &Client, node: &str, unschedulable: bool) -> Result<()> {
    let patch = Patch::Merge(json!({ "spec": { "unschedulable": unschedulable } }));
    Api::<Node>::all(client.clone()).patch(node, &PatchParams::default(), &patch).await?;
    Ok(())
}

/// The path of the API server's audit log.
pub(crate) fn audit_log() -> Result<PathBuf> {
    drive("audit", &[]).map(PathBuf::from)
}

/// The path of the node's network namespace, for `nsenter`.
pub(crate) fn network_namespace(node: &str) -> Result<String> {
    drive("netns", &[node])
}

/// Thaws and reconnects all nodes, in case an earlier test left a fault behind.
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

/// A broker process that is stopped with SIGSTOP, unnoticed by its pod and node. Dropping this resumes it.
#[derive(Debug)]
pub struct StoppedProcess {
    /// `None` once the process has been resumed.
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

    /// Resumes the process, and then stops it again.
    ///
    /// # Errors
    /// If the process is gone.
    pub async fn run_for(&self, time: std::time::Duration) -> Result<()> {
        self.pid.map_or(Ok(()), |pid| send(pid, Signal::CONT))?;
        tokio::time::sleep(time).await;
        self.pid.map_or(Ok(()), |pid| send(pid, Signal::STOP))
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
        _ = self.undo(); // the process may already have exited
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

/// Checks that Kubernetes still reports the node as Ready, so it has not yet noticed the failure.
///
/// # Errors
/// If the node is not Ready or cannot be read.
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

/// Runs a driver command and returns its trimmed output.
fn drive(command: &str, arguments: &[&str]) -> Result<String> {
    let driver = std::env::var(DRIVER_VARIABLE).context("no cluster to break: run `make e2e`, or `e2e/run`")?;
    let output = Command::new(&driver).arg(command).args(arguments).output();
    let output = output.with_context(|| format!("cannot run {driver}"))?;
    if !output.status.success() {
        bail!("{driver} {command} {}: {}", arguments.join(" "), String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}
