//! Warnings about a queue's settings that have no effect in combination.

use understudy_protocol::{FieldTable, FieldValue};

use super::Queue;
use super::rules::{Strategy, delivery_setting};
use crate::arguments::{self, ordering, retry};
use crate::unenforced::queue_arguments_without_effect;

/// One sentence for each cause by which some of the queue's arguments or policy keys do nothing.
pub(crate) fn settings_without_effect(queue: &Queue) -> Vec<String> {
    let table: FieldTable = arguments::decode(&queue.spec.arguments).unwrap_or_default();
    let setting = |name: &str| delivery_setting(&table, queue.policies.settings(), name);
    let is_unused = |mode: &str, others: &[&str]| match setting(mode) {
        Some(value) => value.as_str() != Some("disabled"),
        None => others.iter().any(|name| setting(name).is_some()),
    };
    let causes: [(bool, &str); 3] = [
        (
            queue.rules.strategy == Some(Strategy::AtLeastOnce) && queue.rules.dead_letter.is_none(),
            "the dead-letter strategy 'at-least-once' has no effect without a dead-letter exchange",
        ),
        (
            queue.rules.retry.is_none()
                && setting(retry::MIN).and_then(FieldValue::as_int) != Some(0)
                && is_unused(retry::TYPE, &[retry::MAX, retry::MULTIPLIER, retry::JITTER]),
            "delayed retry has no effect without a valid type and a 'delayed-retry-min' above 0",
        ),
        (
            !queue.is_ordered() && is_unused(ordering::MODE, &[ordering::KEY]),
            "the ordering key has no effect without 'ordering' set to serial or consumer",
        ),
    ];
    let causes = causes.into_iter().filter(|(applies, _)| *applies).map(|(_, cause)| cause.to_owned());
    queue_arguments_without_effect(&queue.spec.arguments).into_iter().chain(causes).collect()
}
