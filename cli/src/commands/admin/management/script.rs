//! A scripted transport for tests.

use std::cell::RefCell;
use std::collections::VecDeque;

use anyhow::anyhow;
use http::StatusCode;
use serde_json::Value;

use super::api::{Api, QueueName, Request, Response, Transport};
use crate::commands::admin::retry::RequestError;

type Outcome = Result<Response, RequestError>;

pub(super) struct Script {
    outcomes: RefCell<VecDeque<Outcome>>,
    /// One line for each request.
    pub(super) requests: RefCell<String>,
}

pub(super) fn scripted(outcomes: impl IntoIterator<Item = Outcome>) -> Api<Script> {
    Api(Script { outcomes: RefCell::new(outcomes.into_iter().collect()), requests: RefCell::default() })
}

pub(super) fn answer(status: u16, body: Value) -> Outcome {
    let body = if body.is_null() { Vec::new() } else { body.to_string().into_bytes() };
    Ok(Response { status: StatusCode::from_u16(status).unwrap(), body, warnings: Vec::new() })
}

pub(super) fn ok(body: Value) -> Outcome {
    answer(200, body)
}

/// The connection broke after the request was sent.
pub(super) fn lost() -> Outcome {
    Err(RequestError::maybe_applied(anyhow!("connection reset")))
}

pub(super) fn orders() -> QueueName {
    QueueName { vhost: "/".into(), name: "orders".into() }
}

impl Transport for Script {
    async fn send(&self, request: &Request) -> Outcome {
        let body = request.body.as_ref().map(|body| format!(" {body}")).unwrap_or_default();
        self.requests.borrow_mut().push_str(&format!("{} {}{body}\n", request.method, request.path));
        self.outcomes.borrow_mut().pop_front().expect("no more requests than the script has answers")
    }

    fn disconnect(&self) {}
}
