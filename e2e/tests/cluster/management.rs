//! The management API is reachable through the Services, also after a failover.

use anyhow::{Context, Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use understudy_e2e::{Cluster, eventually, kill_process, with_temp_ns};
use understudy_loadgen::Target;

use crate::{PATIENCE, small};

/// A connection to a dead primary's address may hang until kube-proxy has the new one.
pub(crate) const REQUEST_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(5);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn the_api_answers_through_the_services_across_a_failover() {
    with_temp_ns("management", |space| async move {
        let cluster = space.ready_cluster(small()).await?;
        await_api(&cluster).await?;
        let epoch = cluster.epoch().await?;
        kill_process(&cluster, &[cluster.primary().await?.name.to_string()])?;
        cluster.ready_after(epoch).await?;
        await_api(&cluster).await?;
        await_explanation(&cluster).await
    })
    .await;
}

/// The checks are complete only once the operator has reported to the new primary.
async fn await_explanation(cluster: &Cluster) -> Result<()> {
    let target = cluster.target_at(|host, _| vec![host.to_owned()]).await?;
    let read = async |path| request(&target.addresses[0], &target, "GET", path, &Value::Null).await;
    eventually("all checks to pass", PATIENCE, async || {
        let found = read("/api/understudy/problems").await?;
        ensure!(found["problems"] == json!([]) && found["incomplete"] == json!([]), "{found}");
        ensure!(!found["unchecked"].to_string().contains("operator"), "{found}");
        Ok(())
    })
    .await?;
    let last = &read("/api/understudy/cluster").await?["failovers"][0];
    // The reason depends on whether the kubelet has reported the exit, or restarted the container, before the election.
    let reason = cluster.status().await?.last_failover.context("the status has no failover")?.reason;
    ensure!(["PrimaryLost", "PrimaryGone", "PrimaryRestarted"].contains(&reason.as_str()), "{reason}");
    ensure!(last["reason"] == reason && last["duration_ms"].is_u64(), "the operator reports {reason}: {last}");
    Ok(())
}

/// Waits until the API names the current primary at `NAME` and at `NAME-any`.
async fn await_api(cluster: &Cluster) -> Result<()> {
    let hosts = |host: &str, _: &str| vec![host.to_owned(), host.replacen('.', "-any.", 1)];
    let target = cluster.target_at(hosts).await?;
    for host in &target.addresses {
        eventually(format!("the API at {host} to name the primary"), PATIENCE, async || {
            let read = request(host, &target, "GET", "/api/understudy/cluster", &Value::Null);
            let reported = timeout(REQUEST_TIMEOUT, read).await??;
            let primary = cluster.primary().await?.name.to_string();
            ensure!(reported["primary"] == primary, "the primary is {primary}, but the API reports {reported}");
            Ok(())
        })
        .await?;
    }
    Ok(())
}

/// Sends one request as the user of `login`, and requires success. `Null` stands for no body, in both directions.
pub(crate) async fn request(host: &str, login: &Target, method: &str, path: &str, body: &Value) -> Result<Value> {
    let credentials = STANDARD.encode(format!("{}:{}", login.user, login.password));
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let request = format!(
        "{method} {path} HTTP/1.0\r\nHost: {host}:15672\r\nAuthorization: Basic {credentials}\r\n\
         Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    let mut stream = TcpStream::connect((host, 15_672)).await?;
    stream.write_all(request.as_bytes()).await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    let (head, body) = response.split_once("\r\n\r\n").context("the response is incomplete")?;
    ensure!(head.split(' ').nth(1).is_some_and(|status| status.starts_with('2')), "{response}");
    Ok(if body.is_empty() { Value::Null } else { serde_json::from_str(body)? })
}
