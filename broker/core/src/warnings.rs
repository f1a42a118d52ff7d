//! Warnings for the broker's log, and the arguments and policy keys that are stored but have no effect. The core does no I/O,
//! so its caller collects the warnings.

use std::time::Duration;

use bytes::Bytes;
use understudy_record::QueueId;

use crate::administration::AdminCommand;
use crate::arguments::{
    self, ALTERNATE_EXCHANGE, CACHE_PERSISTENCE, CACHE_SIZE, CACHE_TTL, CONSUMER_TIMEOUT, DEAD_LETTER_EXCHANGE,
    DEAD_LETTER_ROUTING_KEY, DEAD_LETTER_STRATEGY, DEDUPLICATION_HEADER, DELIVERY_LIMIT, EXPIRES, MAX_LENGTH,
    MAX_LENGTH_BYTES, MAX_PRIORITY, MESSAGE_DEDUPLICATION, MESSAGE_TTL, OVERFLOW, QUEUE_TYPE, REPLICATE,
    SINGLE_ACTIVE_CONSUMER,
};
use crate::core::Core;
use crate::error;

/// Clients can cause warnings, so they must not be able to flood the log.
const MAX_WARNINGS_PER_MINUTE: usize = 100;

/// Names listed in one warning. A table can have thousands.
const MAX_LISTED: usize = 16;

const ENFORCED_ON_BOTH: [&str; 6] =
    [CACHE_PERSISTENCE, CACHE_SIZE, CACHE_TTL, DEDUPLICATION_HEADER, MESSAGE_DEDUPLICATION, REPLICATE];

pub(crate) const ENFORCED_ON_EXCHANGES: &[&str] = &[ALTERNATE_EXCHANGE];

const ENFORCED_ON_QUEUES: &[&str] = &[
    CONSUMER_TIMEOUT,
    DEAD_LETTER_EXCHANGE,
    DEAD_LETTER_ROUTING_KEY,
    DEAD_LETTER_STRATEGY,
    DELIVERY_LIMIT,
    EXPIRES,
    MAX_LENGTH,
    MAX_LENGTH_BYTES,
    MAX_PRIORITY,
    MESSAGE_TTL,
    OVERFLOW,
    QUEUE_TYPE,
    SINGLE_ACTIVE_CONSUMER,
];

#[derive(Debug, Default)]
pub(crate) struct Warnings {
    /// Not collected yet.
    pending: Vec<String>,
    minute_ends: Duration,
    in_minute: usize,
}

impl Core {
    /// Warnings for the log since the last call. They contain names as clients sent them, unescaped.
    pub fn take_warnings(&mut self) -> Vec<String> {
        std::mem::take(&mut self.warnings.pending)
    }

    pub(crate) fn warn(&mut self, object: &str, warning: &str) {
        let warnings = &mut self.warnings;
        if self.time.steady >= warnings.minute_ends {
            (warnings.minute_ends, warnings.in_minute) = (self.time.steady + Duration::from_secs(60), 0);
        }
        warnings.in_minute += 1;
        if warnings.in_minute <= MAX_WARNINGS_PER_MINUTE {
            warnings.pending.push(format!("{object}: {warning}"));
        } else if warnings.in_minute == MAX_WARNINGS_PER_MINUTE + 1 {
            warnings
                .pending
                .push("further warnings about queues, exchanges and policies are omitted for up to a minute".into());
        }
    }

    pub(crate) fn warn_of_queue(&mut self, id: QueueId, warning: &str) {
        let Some(queue) = self.state.queues.get(&id) else { return };
        self.warn(&error::queue(self.state.vhost(queue.vhost).name(), &queue.spec.name), warning);
    }

    /// Exclusive queues are left out: clients create them for every connection.
    pub(crate) fn warn_of_new_queue(&mut self, id: QueueId) {
        let Some(queue) = self.state.queues.get(&id).filter(|queue| !queue.spec.exclusive) else { return };
        let arguments = arguments_without_effect(&queue.spec.arguments, ENFORCED_ON_QUEUES);
        let strategy = (queue.rules.asks_at_least_once && !queue.rules.dead_letters_at_least_once()).then_some(
            "the dead-letter strategy 'at-least-once' has no effect without a dead-letter exchange and the overflow \
             mode 'reject-publish'",
        );
        arguments.as_deref().into_iter().chain(strategy).for_each(|warning| self.warn_of_queue(id, warning));
    }
}

impl AdminCommand {
    /// A warning about the policy keys or arguments in this command that the broker stores but does not act on.
    pub fn warning(&self) -> Option<String> {
        match self {
            Self::DeclareQueue { arguments, .. } => arguments_without_effect(arguments, ENFORCED_ON_QUEUES),
            Self::DeclareExchange { arguments, .. } => arguments_without_effect(arguments, ENFORCED_ON_EXCHANGES),
            _ => without_effect("key", &self.keys_without_effect()),
        }
    }
}

pub(crate) fn arguments_without_effect(arguments: &Bytes, enforced: &[&str]) -> Option<String> {
    let table = arguments::decode(arguments)?;
    let names = table.iter().map(|(name, _)| name.to_text());
    let names: Vec<_> =
        names.filter(|name| !enforced.contains(&&**name) && !ENFORCED_ON_BOTH.contains(&&**name)).collect();
    without_effect("argument", &names.iter().map(|name| &**name).collect::<Vec<_>>())
}

pub(crate) fn without_effect(noun: &str, names: &[&str]) -> Option<String> {
    let listed = names[..names.len().min(MAX_LISTED)].join("', '");
    match names.len() {
        0 => None,
        1 => Some(format!("{noun} '{listed}' is stored but has no effect")),
        2..=MAX_LISTED => Some(format!("{noun}s '{listed}' are stored but have no effect")),
        all => Some(format!("{noun}s '{listed}' and {} more are stored but have no effect", all - MAX_LISTED)),
    }
}
