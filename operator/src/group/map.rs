//! The first set's route `/api/understudy/group`: the spec that the operator sends, and the map that it reads.

use http::Method;
use serde_json::{Value, json};
use understudy_group::{GroupSpec, GroupStatus};

use super::access::ClusterAccess;
use crate::model::assignment::{ClusterKey, Problem};
use crate::topology::{Request, Response};

const PATH: &str = "/api/understudy/group";

/// The primary of a group's first set.
pub(super) struct FirstSet<'a> {
    clusters: &'a dyn ClusterAccess,
    key: ClusterKey,
    caller: String,
}

impl<'a> FirstSet<'a> {
    pub(super) fn new(clusters: &'a dyn ClusterAccess, key: ClusterKey, group: &str) -> Self {
        let caller = format!("operator (BrokerGroup {}/{group})", key.0);
        Self { clusters, key, caller }
    }

    /// The map is empty until the first set has accepted a spec.
    pub(super) async fn read_map(&self) -> Result<GroupStatus, Problem> {
        let response = self.call(Method::GET, None).await?;
        match response.status {
            200 => serde_json::from_value(response.body)
                .map_err(|error| self.unavailable(&format!("its map cannot be decoded: {error}"))),
            404 => Ok(GroupStatus::default()),
            _ => Err(self.unavailable(&reason(&response))),
        }
    }

    /// Succeeds once the first set has committed `spec`.
    pub(super) async fn send_spec(&self, spec: &GroupSpec) -> Result<(), Problem> {
        let response = self.call(Method::PUT, Some(json!(spec))).await?;
        match response.status {
            200..300 => Ok(()),
            404 => Err(self.unavailable("its primary has not been restarted with an image and flags for groups yet")),
            400..500 => {
                let message = format!("the first set {} refuses the group's spec: {}", self.key.1, reason(&response));
                Err(Problem { reason: "SpecRefused", message })
            }
            _ => Err(self.unavailable(&reason(&response))),
        }
    }

    async fn call(&self, method: Method, body: Option<Value>) -> Result<Response, Problem> {
        let request = Request { method, path: PATH.into(), body, caller: self.caller.clone() };
        self.clusters.call(&self.key, request).await.map_err(|why| self.unavailable(&why))
    }

    fn unavailable(&self, why: &str) -> Problem {
        Problem { reason: "FirstSetUnavailable", message: format!("waiting for the first set {}: {why}", self.key.1) }
    }
}

fn reason(response: &Response) -> String {
    response.body["reason"].as_str().map_or_else(|| format!("HTTP status {}", response.status), str::to_owned)
}
