//! Requests to the management API: their paths, their errors, and which of them are repeated after a failover.

use std::fmt;
use std::time::Duration;

use anyhow::{Context, anyhow};
use http::{Method, StatusCode};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::commands::admin::retry::RequestError;
use crate::commands::admin::wording;
pub(super) use crate::control::management::{Request, Response};
use crate::output;
use crate::progress::Progress;

/// Covers a request that times out on a frozen primary and the election that follows, twice.
const REPEAT_TIMEOUT: Duration = Duration::from_secs(60);
const REPEAT_INTERVAL: Duration = Duration::from_millis(250);

/// Delivers a request to the primary at most once.
pub(super) trait Transport {
    async fn send(&self, request: &Request) -> Result<Response, RequestError>;

    /// Makes the next request look for the primary again.
    fn disconnect(&self);
}

pub(super) struct Api<T>(pub(super) T);

/// The API's answer to a request that it did not carry out.
#[derive(Debug, thiserror::Error)]
#[error("{reason}")]
pub(super) struct Refusal {
    status: StatusCode,
    reason: String,
}

impl<T: Transport> Api<T> {
    pub(super) async fn read(&self, path: &str) -> anyhow::Result<Value> {
        self.send_repeatable(&Request { method: Method::GET, path: path.into(), body: None }, || {}).await
    }

    /// Sends a request that is safe to apply twice. Repeats it while its outcome is unknown, and calls `on_repeat` each
    /// time.
    pub(super) async fn send_repeatable(&self, request: &Request, on_repeat: impl FnMut()) -> anyhow::Result<Value> {
        Ok(self.send_for_status(request, on_repeat).await?.1)
    }

    /// Sends a repeatable request about an object that exists, so that "Not Found" means that the route is missing.
    pub(super) async fn send_to_new_route(
        &self,
        method: Method,
        path: String,
        body: Option<Value>,
    ) -> anyhow::Result<Value> {
        match self.send_repeatable(&Request { method, path, body }, || {}).await {
            Err(error) if Refusal::is_bare_not_found(&error) => {
                Err(anyhow!("the primary does not support this command; upgrade the brokers"))
            }
            outcome => outcome,
        }
    }

    /// Like [`Self::send_repeatable`], and also returns the status.
    pub(super) async fn send_for_status(
        &self,
        request: &Request,
        mut on_repeat: impl FnMut(),
    ) -> anyhow::Result<(StatusCode, Value)> {
        let progress: Progress = Progress::new();
        let deadline = Instant::now() + REPEAT_TIMEOUT;
        loop {
            match self.send(request).await {
                Ok(value) => return Ok(value),
                Err(failure) if failure.may_be_applied && Instant::now() < deadline => {
                    progress.describe(&format!("trying again: {}", failure.error));
                    on_repeat();
                }
                Err(failure) => return Err(failure.error),
            }
            self.0.disconnect();
            sleep(REPEAT_INTERVAL).await;
        }
    }

    /// Sends a request that must not be applied twice. It uses a new connection, because a failure on an old one would
    /// leave the outcome unknown.
    pub(super) async fn send_once(&self, request: &Request) -> Result<Value, RequestError> {
        self.0.disconnect();
        Ok(self.send(request).await?.1)
    }

    async fn send(&self, request: &Request) -> Result<(StatusCode, Value), RequestError> {
        let response = self.0.send(request).await?;
        let Response { status, body, warnings } = &response;
        if !status.is_success() {
            let may_be_applied = *status == StatusCode::SERVICE_UNAVAILABLE;
            let refusal = Refusal { status: *status, reason: wording::plain(&response.reason()) };
            return Err(RequestError { error: refusal.into(), may_be_applied });
        }
        if !request.method.is_safe() {
            warnings.iter().for_each(|warning| output::warn(warning));
        }
        if body.is_empty() {
            return Ok((*status, Value::Null));
        }
        let parsed = serde_json::from_slice(body).context("the broker's response is not valid JSON");
        Ok((*status, parsed.map_err(RequestError::maybe_applied)?))
    }
}

impl Refusal {
    /// Whether this is a 404 that does not say what is missing.
    pub(super) fn is_bare_not_found(error: &anyhow::Error) -> bool {
        error.downcast_ref::<Self>().is_some_and(|refusal| refusal.reason == "Not Found")
    }

    pub(super) fn is_not_found(error: &anyhow::Error) -> bool {
        error.downcast_ref::<Self>().is_some_and(|refusal| refusal.status == StatusCode::NOT_FOUND)
    }
}

pub(super) struct QueueName {
    pub(super) vhost: String,
    pub(super) name: String,
}

impl QueueName {
    pub(super) fn path(&self) -> String {
        format!("/api/queues/{}/{}", encode(&self.vhost), encode(&self.name))
    }

    /// Replaces the API's bare "Not Found" with the queue's name and a remedy.
    pub(super) fn explain(&self, error: anyhow::Error) -> anyhow::Error {
        if Refusal::is_not_found(&error) {
            return anyhow!("there is no {self}; check --vhost, or run `understudy queue list`");
        }
        error
    }
}

impl fmt::Display for QueueName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "queue '{}' in virtual host '{}'", self.name, self.vhost)
    }
}

/// Encodes a name as one path segment.
pub(super) fn encode(name: &str) -> String {
    utf8_percent_encode(name, NON_ALPHANUMERIC).to_string()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::script::{answer, lost, ok, scripted};
    use super::*;

    #[test]
    fn a_name_is_one_path_segment() {
        let queue = QueueName { vhost: "/".into(), name: "../a b?é%".into() };
        assert_eq!(queue.path(), "/api/queues/%2F/%2E%2E%2Fa%20b%3F%C3%A9%25");
    }

    #[tokio::test(start_paused = true)]
    async fn a_read_is_repeated_through_a_failover() {
        let api = scripted([lost(), answer(503, json!({"reason": "the primary changed"})), ok(json!([1]))]);
        assert_eq!(api.read("/api/queues").await.unwrap(), json!([1]));
    }

    #[tokio::test(start_paused = true)]
    async fn repeating_ends_at_a_refusal_or_at_the_deadline() {
        let api = scripted([answer(400, json!({"error": "bad_request", "reason": "count is too large"}))]);
        assert_eq!(api.read("/api/x").await.unwrap_err().to_string(), "count is too large");

        let began = Instant::now();
        let api = scripted((0..1000).map(|_| answer(503, Value::Null)));
        assert_eq!(api.read("/api/x").await.unwrap_err().to_string(), "the broker answered 503 Service Unavailable");
        assert!((REPEAT_TIMEOUT..=REPEAT_TIMEOUT + REPEAT_INTERVAL).contains(&began.elapsed()));
    }
}
