//! `queue move` and `queue redrive`: requests one batch after another and reports the progress.
//!
//! The first request only fixes the selection and returns a cursor. A request can be repeated on any later primary,
//! so a failover neither ends the command nor moves a message twice.

use anyhow::Context;
use http::Method;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use understudy_text::escape;

use super::api::{Api, QueueName, Request, Transport};
use super::format::count;
use crate::arguments::Selection;

/// A redrive may skip millions of messages, usually all for the same reason.
const MAX_LISTED_SKIPS: usize = 100;

pub(super) struct Transfer {
    /// Absent for a redrive.
    pub(super) destination: Option<String>,
    pub(super) selection: Selection,
}

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Report {
    total: u64,
    /// Excludes the messages of a batch whose response was lost.
    moved: u64,
    /// Takes the place of `moved` in a deletion.
    #[serde(skip_serializing_if = "Option::is_none")]
    deleted: Option<u64>,
    skipped: u64,
    /// The first [`MAX_LISTED_SKIPS`].
    skipped_messages: Vec<Skip>,
    /// The number of requests that were repeated because their outcome was unknown.
    retries: u64,
}

#[derive(Debug, Deserialize, Serialize)]
struct Skip {
    id: String,
    reason: String,
}

#[derive(Deserialize)]
struct Batch {
    #[serde(alias = "deleted")]
    moved: u64,
    skipped: Vec<Skip>,
    total: u64,
    remaining: u64,
    cursor: Option<String>,
}

impl Transfer {
    /// Calls `on_progress` with the number of messages handled and their total.
    pub(super) async fn run(
        &self,
        api: &Api<impl Transport>,
        queue: &QueueName,
        on_progress: impl FnMut(u64, u64),
    ) -> anyhow::Result<Report> {
        // The API's 404 could be about either queue.
        let destination = self.destination.clone().map(|name| QueueName { vhost: queue.vhost.clone(), name });
        for queue in std::iter::once(queue).chain(&destination) {
            api.read(&queue.path()).await.map_err(|error| queue.explain(error))?;
        }
        let ids = Vec::from_iter(self.selection.ids.iter().map(u64::to_string));
        let fields = [
            ("count", json!(self.selection.count)),
            ("destination", json!(self.destination)),
            ("ids", json!((!ids.is_empty()).then_some(ids))),
        ];
        let body = fields.into_iter().filter(|(_, value)| !value.is_null()).collect();
        let action = if self.destination.is_some() { "move" } else { "redrive" };
        let request = Request { method: Method::POST, path: format!("{}/{action}", queue.path()), body: Some(body) };
        let mut report: Report = Report::default();
        report.follow(api, queue, request, on_progress).await?;
        Ok(report)
    }
}

impl Report {
    pub(super) fn new(is_deletion: bool) -> Self {
        Self { deleted: is_deletion.then_some(0), ..Self::default() }
    }

    /// Sends the request, and again with each cursor. Adds the batches to this report.
    pub(super) async fn follow(
        &mut self,
        api: &Api<impl Transport>,
        queue: &QueueName,
        mut request: Request,
        mut on_progress: impl FnMut(u64, u64),
    ) -> anyhow::Result<()> {
        let earlier: u64 = self.total;
        loop {
            let response: anyhow::Result<Value> = api.send_repeatable(&request, || self.retries += 1).await;
            let response: Value = response.map_err(|error| self.explain(error, queue))?;
            let mut batch: Batch =
                serde_json::from_value(response).context("cannot understand the broker's response")?;
            self.total = earlier + batch.total;
            *self.deleted.as_mut().unwrap_or(&mut self.moved) += batch.moved;
            self.skipped += batch.skipped.len() as u64;
            self.skipped_messages.append(&mut batch.skipped);
            self.skipped_messages.truncate(MAX_LISTED_SKIPS);
            on_progress(self.total.saturating_sub(batch.remaining), self.total);
            let Some(cursor) = batch.cursor else { return Ok(()) };
            let body: &mut Value = request.body.get_or_insert_default();
            body["cursor"] = cursor.into();
            body.sort_all_objects();
        }
    }

    fn explain(&self, error: anyhow::Error, queue: &QueueName) -> anyhow::Error {
        if self.total == 0 {
            return error;
        }
        let (verb, done): (&str, u64) = self.deleted.map_or(("moving", self.moved), |deleted| ("deleting", deleted));
        let total: String = count(self.total, "message");
        error.context(format!("stopped after {verb} at least {done} of {total}; the rest stay in {queue}"))
    }

    pub(super) fn is_clean(&self) -> bool {
        self.skipped == 0
    }

    pub(super) fn to_text(&self) -> String {
        let (verb, done): (&str, u64) = self.deleted.map_or(("moved", self.moved), |deleted| ("deleted", deleted));
        let mut lines = vec![format!("{verb} {done} of {}", count(self.total, "message"))];
        if self.deleted.is_some() && self.retries > 0 && self.skipped > 0 {
            lines.push("a response was lost, so this command may have deleted some of the skipped messages".into());
        }
        let others = self.total.saturating_sub(done + self.skipped);
        if others > 0 {
            let or_moved = if self.retries > 0 { ", or were moved by a batch whose response was lost" } else { "" };
            lines.push(format!("{others} were consumed or removed in the meantime{or_moved}"));
        }
        lines.extend(self.skipped_messages.iter().map(|Skip { id, reason }| format!("skipped message {id}: {reason}")));
        let unlisted = self.skipped - self.skipped_messages.len() as u64;
        if unlisted > 0 {
            lines.push(format!("skipped {unlisted} more"));
        }
        lines.iter().map(|line| format!("{}\n", escape(line))).collect()
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::super::script::{answer, lost, ok, orders, scripted};
    use super::*;

    fn batch(moved: u64, remaining: u64, cursor: Option<&str>) -> Value {
        json!({"moved": moved, "skipped": [], "total": 900, "remaining": remaining, "cursor": cursor})
    }

    fn move_to_retry(selection: Selection) -> Transfer {
        Transfer { destination: Some("retry".into()), selection }
    }

    #[tokio::test(start_paused = true)]
    async fn a_move_repeats_its_cursor_after_a_failover() {
        let api = scripted([
            ok(json!({})),
            ok(json!({})),
            ok(batch(0, 900, Some("a"))),
            ok(batch(500, 400, Some("b"))),
            lost(),
            answer(503, Value::Null),
            ok(batch(0, 0, None)),
        ]);
        let mut progress = Vec::new();
        let transfer = move_to_retry(Selection { count: Some(900), ids: Vec::new() });
        let report = transfer.run(&api, &orders(), |done, _| progress.push(done)).await.unwrap();
        assert_eq!((progress, report.retries, report.is_clean()), (vec![0, 500, 900], 2, true));
        expect![[r#"
            GET /api/queues/%2F/orders
            GET /api/queues/%2F/retry
            POST /api/queues/%2F/orders/move {"count":900,"destination":"retry"}
            POST /api/queues/%2F/orders/move {"count":900,"cursor":"a","destination":"retry"}
            POST /api/queues/%2F/orders/move {"count":900,"cursor":"b","destination":"retry"}
            POST /api/queues/%2F/orders/move {"count":900,"cursor":"b","destination":"retry"}
            POST /api/queues/%2F/orders/move {"count":900,"cursor":"b","destination":"retry"}
            moved 500 of 900 messages
            400 were consumed or removed in the meantime, or were moved by a batch whose response was lost
        "#]]
        .assert_eq(&(api.0.requests.take() + &report.to_text()));
    }

    #[tokio::test]
    async fn skipped_messages_are_listed_up_to_a_limit() {
        let mut last = batch(750, 0, None);
        last["skipped"] = (0..150).map(|id| json!({"id": id.to_string(), "reason": "no queue 'a\u{1b}'"})).collect();
        let api = scripted([ok(json!({})), ok(batch(0, 900, Some("a"))), ok(last)]);
        let transfer = Transfer { destination: None, selection: Selection { count: None, ids: vec![7, 8] } };
        let report = transfer.run(&api, &orders(), |_, _| {}).await.unwrap();
        assert!(api.0.requests.take().ends_with("/orders/redrive {\"cursor\":\"a\",\"ids\":[\"7\",\"8\"]}\n"));
        assert!(!report.is_clean());
        let text = report.to_text();
        assert!(text.starts_with("moved 750 of 900 messages\nskipped message 0: no queue 'a\\u{1b}'\n"), "{text}");
        assert!(text.ends_with("skipped 50 more\n"), "{text}");
    }

    #[tokio::test]
    async fn a_failure_says_how_far_the_move_got() {
        let transfer = move_to_retry(Selection::default());
        let api = scripted([ok(json!({})), answer(404, Value::Null)]);
        let error = transfer.run(&api, &orders(), |_, _| {}).await.unwrap_err().to_string();
        assert!(error.starts_with("there is no queue 'retry'"), "{error}");

        let refused = answer(400, json!({"reason": "the destination is full"}));
        let started = [json!({}), json!({}), batch(0, 900, Some("a")), batch(500, 400, Some("b"))];
        let api = scripted(started.map(ok).into_iter().chain([refused]));
        let error = transfer.run(&api, &orders(), |_, _| {}).await.unwrap_err();
        expect!["stopped after moving at least 500 of 900 messages; the rest stay in queue 'orders' in virtual host '/': the destination is full"].assert_eq(&format!("{error:#}"));
    }
}
