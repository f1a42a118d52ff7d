//! A queue's or an exchange's contents and message balance in a response. Both hold only figures, so fragments add up.

use serde_json::{Value, json};
use understudy_core::{Balance, Contents};

/// The sums of one or more queues' contents. `messages` counts all that deleting them would destroy.
pub(crate) fn contents(all: &[Contents]) -> Value {
    let sum = |count: fn(&Contents) -> u64| all.iter().map(count).sum::<u64>();
    json!({
        "messages": sum(|it| it.ready + it.unacknowledged + it.dead_letters + it.delayed + it.retrying + it.prepared),
        "ready": sum(|it| it.ready), "unacknowledged": sum(|it| it.unacknowledged),
        "dead_letters": sum(|it| it.dead_letters), "delayed": sum(|it| it.delayed + it.retrying), "prepared": sum(|it| it.prepared),
        "consumers": sum(|it| it.consumers), "links": sum(|it| it.links),
    })
}

/// `left` has the counts by outcome and then by reason.
pub(crate) fn balance(balance: &Balance) -> Value {
    let mut left: Value = json!({});
    balance.left.iter().for_each(|count| left[count.outcome][count.reason] = count.messages.into());
    json!({"inherited": balance.inherited, "entered": balance.entered, "held": balance.held, "left": left})
}

/// What a queue would still remove while it is paused.
pub(crate) fn pause_warning(contents: &Contents) -> Option<&'static str> {
    match (contents.expires_messages, contents.drops_oldest) {
        (true, true) => {
            Some("a pause does not stop its messages from expiring, or its length limit from removing the oldest")
        }
        (true, false) => Some("a pause does not stop its messages from expiring"),
        (false, true) => Some("a pause does not stop its length limit from removing the oldest messages"),
        (false, false) => None,
    }
}
