//! The diagnoses for delayed retry and ordering keys.

use serde_json::Value;

use super::{Diagnosis, Field, QueueView, info, messages, warning};

const CHECK_FAILURES: &str = "Look for errors in the consumers' logs. Once the cause is fixed, retry them now.";

impl QueueView {
    pub(super) fn key_fills_scan(&self) -> Option<Diagnosis> {
        let ordering: &Value = self.ordering.as_ref().filter(|it| it["scan_full"] == true)?;
        let cause: String = self.largest_key().unwrap_or_else(|| "Their consumers take no more.".to_owned());
        let remedy: &str = match ordering["blocked_keys"][0]["behind"] == "retry" {
            true => CHECK_FAILURES,
            false => "Check the consumers of these keys, or choose a key with more values.",
        };
        let message: String =
            format!("So many messages wait for their ordering keys that other keys wait too. {cause}");
        Some(warning("OrderingKeyBlocksQueue", message, remedy))
    }

    /// Nothing is ready but what waits behind a retry.
    pub(super) fn retrying(&self) -> Option<Diagnosis> {
        let waiting: u64 = self.messages_delayed.get().filter(|count| *count > 0)?;
        let keys = self.ordering.as_ref().and_then(|it| it["blocked_keys"].as_array()).into_iter().flatten();
        let behind: u64 = keys.filter(|it| it["behind"] == "retry").filter_map(|it| it["messages"].as_u64()).sum();
        let key: String = self.largest_key().filter(|_| behind > 0).map(|it| format!(" {it}")).unwrap_or_default();
        let message: String = format!("The queue has {} waiting for a retry.{key}", messages(waiting));
        (self.ready() <= behind)
            .then(|| Diagnosis { remedy: Field::text(CHECK_FAILURES), ..info("RetriesWaiting", message) })
    }

    /// More consumers would not help.
    pub(super) fn behind_keys(&self) -> Option<Diagnosis> {
        let key: String = self.largest_key().filter(|_| self.active().any(|it| it.limited_by.as_ref().is_none()))?;
        let message: String =
            format!("Consumers have room, but messages wait for earlier ones with their ordering keys. {key}");
        let remedy: &str = "Make each message faster, or choose a key with more values.";
        Some(Diagnosis { remedy: Field::text(remedy), ..info("OrderingKeysBlocked", message) })
    }

    fn largest_key(&self) -> Option<String> {
        let first: &Value = &self.ordering.as_ref()?["blocked_keys"][0];
        let (key, count): (&str, u64) = (first["key"].as_str()?, first["messages"].as_u64()?);
        Some(format!("The key '{key}' has {} behind a {}.", messages(count), first["behind"].as_str()?))
    }
}
