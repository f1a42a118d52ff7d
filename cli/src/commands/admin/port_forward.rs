//! Forwards a local port to a broker's gRPC port by running `kubectl port-forward`.
//!
//! kube's own port forwarding is not used. It speaks only WebSocket, whose handshake is a GET request, so it needs `get`
//! on `pods/portforward`. The documented Role grants `create`, which is enough for kubectl: it falls back to SPDY.

use std::net::SocketAddr;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, anyhow};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use tokio::time::timeout;

use super::retry::ConnectError;
use crate::arguments::KubeOptions;

/// kubectl prints its address as soon as the API server has responded.
const START_TIMEOUT: Duration = Duration::from_secs(15);
/// kubectl's errors take a line or two.
const MAX_STDERR_BYTES: usize = 4 << 10;
const GRPC_PORT: u16 = 7672;

/// A running `kubectl port-forward`, which is killed on drop.
pub(super) struct PortForward {
    pub(super) address: SocketAddr,
    _child: Child,
    /// kubectl prints a line for each connection and would exit if this pipe were closed.
    _output: Lines<BufReader<ChildStdout>>,
}

pub(super) async fn start(kube_options: &KubeOptions, namespace: &str, pod: &str) -> Result<PortForward, ConnectError> {
    let target = format!("pod/{pod}");
    let mut command = Command::new("kubectl");
    if let Some(context) = &kube_options.context {
        command.arg("--context").arg(context);
    }
    if let Some(kubeconfig) = &kube_options.kubeconfig {
        command.arg("--kubeconfig").arg(kubeconfig);
    }
    let port = format!(":{GRPC_PORT}");
    command.args(["port-forward", "--namespace", namespace, "--address", "127.0.0.1", &target, &port]);
    forward(command).await
}

async fn forward(mut kubectl: Command) -> Result<PortForward, ConnectError> {
    kubectl.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut child = kubectl.spawn().context("cannot run kubectl, which this command needs for port forwarding")?;
    let output = child.stdout.take().context("cannot capture kubectl's standard output")?;
    let stderr = tokio::spawn(drain(child.stderr.take().context("cannot capture kubectl's standard error")?));
    let mut output = BufReader::new(output).lines();
    let line = timeout(START_TIMEOUT, output.next_line())
        .await
        .context("timed out waiting for kubectl port-forward to start")?;
    let Some(line) = line.context("cannot read the output of kubectl port-forward")? else {
        return Err(exit_error(&stderr.await.unwrap_or_default()));
    };
    let address =
        forwarded_from(&line).with_context(|| format!("unexpected output from kubectl port-forward: {line:?}"))?;
    Ok(PortForward { address, _child: child, _output: output })
}

/// Returns the start of the stream. Reads it to the end, so that the process never blocks on a full pipe.
async fn drain(mut from: impl AsyncRead + Unpin) -> String {
    let (mut kept, mut bytes) = (Vec::new(), [0; 1024]);
    while let Ok(read @ 1..) = from.read(&mut bytes).await {
        let room = MAX_STDERR_BYTES - kept.len();
        kept.extend_from_slice(&bytes[..read.min(room)]);
    }
    String::from_utf8_lossy(&kept).trim().to_owned()
}

/// A missing or pending pod is a transient error: it will soon be running or no longer be the primary.
fn exit_error(stderr: &str) -> ConnectError {
    let error = anyhow!("kubectl port-forward exited: {stderr}");
    let is_passing = ["(NotFound): pods", "pod is not running"].iter().any(|sign| stderr.contains(sign));
    if is_passing { ConnectError::Transient(error) } else { ConnectError::Permanent(error) }
}

/// Parses a line such as `Forwarding from 127.0.0.1:40123 -> 7672`.
fn forwarded_from(line: &str) -> Option<SocketAddr> {
    line.strip_prefix("Forwarding from ")?.split(' ').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_local_address_is_parsed_from_the_first_line() {
        let address = forwarded_from("Forwarding from 127.0.0.1:40123 -> 7672").unwrap();
        assert_eq!(address, ([127, 0, 0, 1], 40123).into());
        assert_eq!(forwarded_from("error: unable to listen"), None);
    }

    /// Runs `command` in place of kubectl and describes the result.
    async fn forwarding(mut command: Command, arguments: &[&str]) -> String {
        command.args(arguments);
        match forward(command).await {
            Ok(forward) => format!("from {}", forward.address),
            Err(ConnectError::Transient(error)) => format!("transient: {error:#}"),
            Err(ConnectError::Permanent(error)) => format!("permanent: {error:#}"),
        }
    }

    #[tokio::test]
    async fn kubectl_errors_are_reported_and_classified() {
        let shell = async |script: &str| forwarding(Command::new("sh"), &["-c", script]).await;
        let listening = "echo 'Forwarding from 127.0.0.1:40123 -> 7672'; exec sleep 60";
        assert_eq!(shell(listening).await, "from 127.0.0.1:40123");
        let forbidden = "Error from server (Forbidden): pods \"orders-0\" is forbidden: User \"anna\" cannot get";
        let message = shell(&format!("echo '{forbidden}' >&2; exit 1")).await;
        assert_eq!(message, format!("permanent: kubectl port-forward exited: {forbidden}"));
        for transient in [
            "Error from server (NotFound): pods \"orders-0\" not found",
            "error: unable to forward port because pod is not running. Current status=Pending",
        ] {
            let message = shell(&format!("echo '{transient}' >&2; exit 1")).await;
            assert_eq!(message, format!("transient: kubectl port-forward exited: {transient}"));
        }
        let absent = forwarding(Command::new("/no/kubectl"), &[]).await;
        let expected = "permanent: cannot run kubectl, which this command needs for port forwarding: No such file";
        assert!(absent.starts_with(expected), "{absent}");
    }
}
