//! `queue purge` and `queue delete`. Neither is repeated if its outcome is unknown, because a second attempt would also
//! delete messages that arrived after the first.

use http::Method;
use serde_json::{Value, json};
use understudy_text::escape;

use super::api::{Api, QueueName, Request, Transport};
use super::format::{branch_count, count};
use super::{contents, object};
use crate::progress::Progress;

#[derive(Clone, Copy, Debug)]
pub(super) enum Removal {
    Purge,
    Delete { if_empty: bool, if_unused: bool },
}

impl Removal {
    /// Asks on the terminal. Without one, fails and mentions `--yes`.
    pub(super) async fn confirm(self, api: &Api<impl Transport>, queue: &QueueName) -> anyhow::Result<()> {
        let found = api.read(&queue.path()).await.map_err(|error| queue.explain(error))?;
        object::confirm(&self.warning(queue, &found))
    }

    pub(super) async fn apply(self, api: &Api<impl Transport>, queue: &QueueName) -> anyhow::Result<()> {
        let path = match self {
            Self::Purge => format!("{}/contents", queue.path()),
            Self::Delete { if_empty, if_unused } => {
                format!("{}?if-empty={if_empty}&if-unused={if_unused}", queue.path())
            }
        };
        let _progress: Progress = Progress::on_terminal(&format!("waiting until {queue} is {}", self.participle()));
        match api.send_once(&Request { method: Method::DELETE, path, body: None }).await {
            Ok(_) => Ok(()),
            Err(failure) if failure.may_be_applied => Err(failure.error.context(format!(
                "it is unknown whether {queue} was {}; check `understudy queue show` before you try again",
                self.participle()
            ))),
            Err(failure) => Err(queue.explain(failure.error)),
        }
    }

    pub(super) fn to_text(self, queue: &QueueName) -> String {
        format!("{} {}\n", self.participle(), escape(&queue.to_string()))
    }

    pub(super) fn to_json(self, queue: &QueueName) -> Value {
        json!({"vhost": queue.vhost, "name": queue.name, "result": self.participle()})
    }

    fn participle(self) -> &'static str {
        match self {
            Self::Purge => "purged",
            Self::Delete { .. } => "deleted",
        }
    }

    fn warning(self, queue: &QueueName, found: &Value) -> String {
        let number = |field: &str, noun| count(found[field].as_u64().unwrap_or(0), noun);
        let branches: Option<String> = found["xa_branches"].as_u64().map(|branches| {
            format!(". It is used by {} in doubt; those that send to it are rolled back", branch_count(branches))
        });
        let links: Option<String> = found["contents"]["links"]
            .as_u64()
            .filter(|links| *links > 0)
            .map(|links| format!(". It is an end of {}, which may declare it again", count(links, "link")));
        match self {
            Self::Purge => format!(
                "This permanently deletes all ready messages of {queue}, currently {}{}",
                number("messages_ready", "message"),
                found["messages_delayed"]
                    .as_u64()
                    .map(|it| format!(", and {it} waiting for a retry"))
                    .unwrap_or_default()
            ),
            Self::Delete { .. } => format!(
                "This permanently deletes {queue}, which has {} and {}{}{}",
                contents::describe(found),
                number("consumers", "consumer"),
                branches.unwrap_or_default(),
                links.unwrap_or_default()
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::script::{answer, lost, orders, scripted};
    use super::*;

    const DELETE: Removal = Removal::Delete { if_empty: true, if_unused: false };

    #[tokio::test]
    async fn an_unknown_outcome_is_reported_and_not_repeated() {
        for (removal, outcome, request) in [
            (Removal::Purge, lost(), "DELETE /api/queues/%2F/orders/contents\n"),
            (Removal::Purge, answer(503, Value::Null), "DELETE /api/queues/%2F/orders/contents\n"),
            (DELETE, lost(), "DELETE /api/queues/%2F/orders?if-empty=true&if-unused=false\n"),
        ] {
            let api = scripted([outcome, answer(204, Value::Null)]);
            let error = removal.apply(&api, &orders()).await.unwrap_err().to_string();
            assert!(error.starts_with("it is unknown whether queue 'orders' in virtual host '/' was"), "{error}");
            assert_eq!(api.0.requests.take(), request);
        }
    }

    #[tokio::test]
    async fn a_refusal_gives_its_cause() {
        let api = scripted([answer(400, json!({"reason": "not empty"})), answer(404, json!({"reason": "Not Found"}))]);
        assert_eq!(DELETE.apply(&api, &orders()).await.unwrap_err().to_string(), "not empty");
        let error = DELETE.apply(&api, &orders()).await.unwrap_err().to_string();
        assert!(error.starts_with("there is no queue 'orders' in virtual host '/'"), "{error}");
    }

    #[test]
    fn the_warning_counts_what_would_be_lost() {
        let found = json!({"messages": 7, "messages_ready": 5, "consumers": 1});
        assert!(Removal::Purge.warning(&orders(), &found).ends_with("currently 5 messages"));
        assert!(DELETE.warning(&orders(), &found).ends_with("has 7 messages and 1 consumer"));
        assert!(DELETE.warning(&orders(), &json!({"contents": {"links": 2}})).contains("It is an end of 2 links"));
    }
}
