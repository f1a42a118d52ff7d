//! Feature flags. The broker has none to switch, but some clients refuse to start unless these are listed as enabled.

use serde_json::json;

use crate::error::{ApiError, Result};
use crate::request::call::Call;
use crate::request::list;
use crate::response::{self, Response};

const FLAGS: [(&str, &str); 2] = [
    ("quorum_queue", "Queues of type quorum are accepted. All queues are replicated alike."),
    ("stream_queue", "Queues of type stream are available over AMQP 0-9-1 and 1.0."),
];

pub(super) async fn flags(call: Call) -> Result<Response> {
    let flag = |(name, description)| {
        json!({
            "name": name, "desc": description, "doc_url": "", "state": "enabled", "stability": "required",
            "provided_by": "understudy",
        })
    };
    list::respond(&call, FLAGS.map(flag).into()).await
}

pub(super) async fn enable(call: Call) -> Result<Response> {
    let name = call.text("name")?;
    match FLAGS.iter().any(|(known, _)| *known == name) {
        true => Ok(response::no_content()),
        false => Err(ApiError::bad_request(format!("there is no feature flag '{name}'"))),
    }
}

/// The broker has no deprecated features or extensions.
pub(super) async fn none(_: Call) -> Result<Response> {
    Ok(response::json(&json!([])))
}
