//! Requests to the first set's primary. Each makes one attempt, and its error says what is still missing.

use std::time::Duration;

use http::Method;
use understudy_group::{GroupSpec, GroupStatus, SetState, SetStatus};

use crate::control::management::{Request, call};
use crate::control::{self, ControlError, Tls};
use crate::local::cluster_file::ClusterFile;
use crate::local::query;

const PATH: &str = "/api/understudy/group";
/// The first set waits for the other sets before it answers.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) struct Catalog {
    first: ClusterFile,
    tls: Tls,
}

impl Catalog {
    pub(super) fn new(first: ClusterFile) -> Result<Self, ControlError> {
        Ok(Self { tls: Tls::read(&first.tls_dir)?, first })
    }

    pub(super) async fn put_spec(&self, spec: &GroupSpec) -> Result<(), String> {
        let body = serde_json::to_value(spec).map_err(|error| error.to_string())?;
        self.send(Request { method: Method::PUT, path: PATH.into(), body: Some(body) }).await.map(drop)
    }

    /// A draining set counts as joined, because it still serves its virtual hosts.
    pub(super) async fn check_joined(&self) -> Result<(), String> {
        let is_missing = |set: &&SetStatus| !set.reachable || set.state == SetState::Joining || set.is_recovering();
        match self.status().await?.sets.iter().find(is_missing) {
            Some(set) => Err(describe(set, "has not answered yet")),
            None => Ok(()),
        }
    }

    /// Whether the first set lists and reaches every set of `spec`, and none is recovering.
    pub(super) async fn reaches_all(&self, spec: &GroupSpec) -> bool {
        let status = self.status().await.unwrap_or_default();
        spec.sets.iter().all(|set| status.set(&set.name).is_some_and(|set| set.reachable && !set.is_recovering()))
    }

    pub(super) async fn check_drained(&self, name: &str) -> Result<(), String> {
        match self.status().await?.sets.iter().find(|set| set.name == name) {
            Some(set) if set.state == SetState::Drained => Ok(()),
            Some(set) => Err(describe(set, &format!("has {} virtual hosts", set.vhosts))),
            None => Err(format!("the first set does not list {name}")),
        }
    }

    async fn status(&self) -> Result<GroupStatus, String> {
        let body = self.send(Request { method: Method::GET, path: PATH.into(), body: None }).await?;
        serde_json::from_slice(&body).map_err(|error| format!("cannot parse the group's status: {error}"))
    }

    async fn send(&self, request: Request) -> Result<Vec<u8>, String> {
        let replies = query::statuses(&self.first, &self.tls).await;
        let (primary, _) = query::primary(&self.first, &replies).ok_or("the first set has no primary")?;
        let channel = control::connected(primary.grpc, &self.tls).await.map_err(|error| error.to_string())?;
        let response = tokio::time::timeout(RESPONSE_TIMEOUT, call(channel, &request))
            .await
            .map_err(|_| format!("no response from {} within {RESPONSE_TIMEOUT:?}", primary.name))?
            .map_err(|status| format!("the request to {} failed: {}", primary.name, status.message()))?;
        if response.status.is_success() { Ok(response.body) } else { Err(response.reason()) }
    }
}

fn describe(set: &SetStatus, otherwise: &str) -> String {
    match &set.problem {
        Some(problem) => format!("{}: {problem}", set.name),
        None => format!("{} {otherwise}", set.name),
    }
}
