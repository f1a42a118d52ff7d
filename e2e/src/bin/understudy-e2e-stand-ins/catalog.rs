//! Stands in for the first set of one group. Sets join and drain at once, and the map's counters change with every
//! request, as they would under load.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

use serde_json::{Value, json};
use tonic::{Request, Response, Status};
use understudy_proto as wire;

use crate::Answer;

const VHOSTS_PER_SET: u64 = 20;

#[derive(Default)]
pub(crate) struct Catalog {
    spec: Mutex<Option<Value>>,
    reads: AtomicU64,
}

#[tonic::async_trait]
impl wire::management_server::Management for Catalog {
    type CallStream = tokio_stream::Once<Result<wire::HttpResponse, Status>>;

    async fn call(&self, request: Request<wire::HttpRequest>) -> Answer<Self::CallStream> {
        let request = request.into_inner();
        let mut spec = self.spec.lock().unwrap_or_else(PoisonError::into_inner);
        let (status, body) = match (request.method.as_str(), request.target.as_str(), &*spec) {
            ("PUT", "/api/understudy/group", _) => {
                *spec = serde_json::from_slice(&request.body).ok();
                (204, String::new())
            }
            ("GET", "/api/understudy/group", Some(spec)) => {
                (200, map(spec, self.reads.fetch_add(1, Ordering::Relaxed)).to_string())
            }
            _ => (404, String::new()),
        };
        let response = wire::HttpResponse { status, headers: Vec::new(), body: body.into() };
        Ok(Response::new(tokio_stream::once(Ok(response))))
    }

    async fn describe(&self, _: Request<wire::DescribeRequest>) -> Answer<wire::NodeReport> {
        Err(Status::unimplemented("a stand-in"))
    }
}

fn map(spec: &Value, messages: u64) -> Value {
    let (mut sets, mut vhosts) = (Vec::new(), Vec::new());
    for set in spec["sets"].as_array().into_iter().flatten() {
        let name = set["name"].as_str().unwrap_or_default();
        let (state, count) = if set["draining"] == true { ("drained", 0) } else { ("active", VHOSTS_PER_SET) };
        sets.push(
            json!({"name": name, "state": state, "reachable": true, "vhosts": count, "messages": count * messages}),
        );
        let vhost = |number| json!({"name": format!("{name}-tenant-{number}"), "set": name, "generation": 1, "messages": messages});
        vhosts.extend((0..count).map(vhost));
    }
    json!({"name": spec["name"], "catalog": spec["sets"][0]["name"], "sets": sets, "vhosts": vhosts})
}
