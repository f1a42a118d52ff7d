//! What an object holds and what has left it, as text, and the commands for delayed messages.

use std::process::ExitCode;
use std::time::Duration;

use http::Method;
use serde_json::Value;

use super::api::{Refusal, Request};
use super::format::count;
use super::object::{Object, confirm, connect};
use crate::arguments::{OneExchange, OneQueue, TargetOptions};

/// A question must not wait long for a count that it can do without.
const COUNT_TIMEOUT: Duration = Duration::from_secs(5);

/// The kinds of message that the count `messages` omits, with their fields in `contents`.
const WAITING: [(&str, &str); 3] =
    [("dead_letters", "dead letter"), ("delayed", "delayed message"), ("prepared", "prepared message")];

/// All messages that a deletion of the queue or virtual host destroys. An earlier release reports no `contents`.
pub(super) fn describe(found: &Value) -> String {
    let number = |value: &Value| value.as_u64().unwrap_or(0);
    let contents: &Value = &found["contents"];
    let listed: u64 = number(&found["messages"]).saturating_add(number(&found["dead_letters_waiting"]));
    let total: String = count(contents["messages"].as_u64().unwrap_or(listed), "message");
    let kinds = WAITING.iter().filter(|(field, _)| number(&contents[field]) > 0);
    let kinds: Vec<String> = kinds.map(|(field, noun)| count(number(&contents[field]), noun)).collect();
    if kinds.is_empty() { total } else { format!("{total} (including {})", kinds.join(" and ")) }
}

/// `None` if the broker does not say in time.
pub(crate) async fn of_vhost(target: TargetOptions, name: &str) -> Option<String> {
    let vhost: Object = Object::new(connect(target).ok()?, "vhost", None, name.to_owned(), false);
    Some(describe(&tokio::time::timeout(COUNT_TIMEOUT, vhost.read()).await.ok()?.ok()?))
}

/// The labelled rows of a `message_balance`.
pub(super) fn balance_rows(balance: &Value) -> Vec<(&'static str, String)> {
    let Some(entered) = balance["entered"].as_u64() else { return Vec::new() };
    let mut rows = vec![("Entered", format!("{entered} on this primary, which inherited {}", balance["inherited"]))];
    for (outcome, label) in
        [("consumed", "Consumed"), ("forwarded", "Forwarded"), ("discarded", "Discarded"), ("lost", "Lost")]
    {
        let reasons = balance["left"][outcome].as_object().into_iter().flatten();
        let reasons: Vec<String> = reasons.map(|(reason, messages)| format!("{messages} {reason}")).collect();
        rows.extend((!reasons.is_empty()).then(|| (label, reasons.join(", "))));
    }
    rows
}

pub(super) async fn peek_delayed(
    exchange: OneExchange,
    count: u16,
    after: Option<u64>,
    truncate: u32,
) -> anyhow::Result<ExitCode> {
    let as_json: bool = exchange.json;
    let exchange: Object = Object::exchange(exchange)?;
    exchange.read().await?;
    let query: String = format!("count={count}&after={}&truncate={truncate}&decode={}", after.unwrap_or(0), !as_json);
    let page: Value = exchange.api().read(&format!("{}/delayed?{query}", exchange.path())).await.map_err(explain)?;
    super::print(as_json, &page, || super::find::readable(&page))
}

pub(super) async fn purge_delayed(exchange: OneExchange, yes: bool) -> anyhow::Result<ExitCode> {
    purge(&Object::exchange(exchange)?, ["delayed", "messages_delayed", "delayed message"], yes).await
}

pub(super) async fn purge_dead_letters(queue: OneQueue, yes: bool) -> anyhow::Result<ExitCode> {
    purge(&Object::queue(queue)?, ["dead-letters", "dead_letters_waiting", "retained dead letter"], yes).await
}

pub(super) async fn retry_now(queue: OneQueue) -> anyhow::Result<ExitCode> {
    let queue: Object = Object::queue(queue)?;
    let waiting: u64 = queue.read().await?["messages_delayed"].as_u64().unwrap_or(0);
    // A repetition could use up another attempt of each message.
    let request: Request = Request { method: Method::PUT, path: format!("{}/retry", queue.path()), body: None };
    queue.api().send_once(&request).await.map_err(|failure| explain(failure.error))?;
    queue.print(&queue.result("retried"), &format!("ended the delay of {} in {queue}", count(waiting, "message")))
}

/// Is not repeated, because it would also remove messages that have arrived since.
async fn purge(object: &Object, [route, field, noun]: [&str; 3], yes: bool) -> anyhow::Result<ExitCode> {
    let now: u64 = object.read().await?[field].as_u64().unwrap_or(0);
    if !yes {
        confirm(&format!("This permanently deletes all {noun}s of {object}, currently {now}"))?;
    }
    let request: Request = Request { method: Method::DELETE, path: format!("{}/{route}", object.path()), body: None };
    object.api().send_once(&request).await.map_err(|failure| match failure.may_be_applied {
        true => {
            failure.error.context(format!("some {noun}s of {object} may have been purged; check before you try again"))
        }
        false => explain(failure.error),
    })?;
    object.print(&object.result("purged"), &format!("purged the {noun}s of {object}"))
}

/// The object was found a moment ago, so a 404 is about the route.
fn explain(error: anyhow::Error) -> anyhow::Error {
    match Refusal::is_bare_not_found(&error) {
        true => anyhow::anyhow!("the primary does not support this command; upgrade the brokers"),
        false => error,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn every_kind_of_message_is_counted() {
        let contents = json!({"messages": 255, "ready": 3, "dead_letters": 250, "delayed": 0, "prepared": 1});
        let expected = "255 messages (including 250 dead letters and 1 prepared message)";
        assert_eq!(describe(&json!({"messages": 4, "contents": contents})), expected);
        assert_eq!(describe(&json!({"messages": 4, "dead_letters_waiting": 250})), "254 messages");
    }
}
