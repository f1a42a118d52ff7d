//! The last hour of depths and rates, for one queue or the whole cluster.

use serde_json::json;

use super::queues;
use crate::error::{ApiError, Result};
use crate::model::{Field, History, rounded};
use crate::request::call::Call;
use crate::response::{self, Response};
use crate::state::statistics::{MAX_QUEUES, Point, SLOT_MS};

pub(super) async fn of_cluster(call: Call) -> Result<Response> {
    Ok(respond(call.api().statistics().history(None)))
}

pub(super) async fn of_queue(call: Call) -> Result<Response> {
    let id = queues::find(&call).await?.ok_or_else(ApiError::not_found)?;
    Ok(respond(call.api().statistics().history(Some(id))))
}

fn respond(points: Vec<(u64, Point)>) -> Response {
    let row = |(time_ms, Point(ready, unacknowledged, flow)): (u64, Point)| {
        let [publish, deliver, ack, ..]: [f64; 5] = flow.map(rounded);
        json!([time_ms, ready, unacknowledged, publish, deliver, ack])
    };
    let history = History {
        fields: json!(["time_ms", "ready", "unacknowledged", "publish_rate", "deliver_rate", "ack_rate"]).into(),
        interval_ms: SLOT_MS.into(),
        max_queues: (MAX_QUEUES as u64).into(),
        points: Field::Present(points.into_iter().map(row).collect()),
        ..History::default()
    };
    response::json(&history.into())
}
