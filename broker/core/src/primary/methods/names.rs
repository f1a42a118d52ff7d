//! Finds out what a plain AMQP 1.0 address stands for. Like a passive declaration, this needs no permission.

use understudy_protocol::extension::{NAME_SEPARATOR, NameInfo};
use understudy_record::{Destination, ShortStr, VhostId};

use crate::bounds::MAX_ROUTING_STEPS;
use crate::queue::Queue;
use crate::state::State;

/// Steps of a topic search in one unit of work.
const STEPS_PER_UNIT: usize = 16;

pub(super) fn describe_name(state: &State, vhost: VhostId, name: &ShortStr) -> NameInfo {
    let is_declared = |name: &ShortStr| state.vhost(vhost).policies.declares_topic(name, state.work());
    let parts: Option<(ShortStr, ShortStr)> = name
        .to_text()
        .split_once(NAME_SEPARATOR)
        .and_then(|(topic, queue)| topic.try_into().ok().zip(queue.try_into().ok()));
    let mut info: NameInfo = NameInfo::default();
    (info.is_queue, info.is_declared_topic) = (state.queue_named(vhost, name).is_some(), is_declared(name));
    info.has_subscribers = has_subscribers(state, vhost, name);
    if let Some((topic, queue)) = parts {
        info.starts_with_topic = is_declared(&topic) || has_subscribers(state, vhost, &topic);
        info.is_bound = has_bound_queue(state, vhost, &topic, |it| it.spec.name == queue);
    }
    info
}

/// Other bindings do not count: an AMQP 0-9-1 application may use the key while AMQP 1.0 clients use a queue of that name.
fn has_subscribers(state: &State, vhost: VhostId, topic: &ShortStr) -> bool {
    has_bound_queue(state, vhost, topic, |queue| {
        queue.spec.name.as_bytes().starts_with(b"subscription.") || queue.is_exclusive() && queue.rules.max_priority > 0
    })
}

fn has_bound_queue(state: &State, vhost: VhostId, topic: &ShortStr, is_wanted: impl Fn(&Queue) -> bool) -> bool {
    let Some(exchange) = state.vhost(vhost).exchanges.get(&ShortStr::from_static("amq.topic")) else { return false };
    let mut is_found: bool = false;
    let steps: usize = exchange.for_each_with_key(topic, MAX_ROUTING_STEPS, |bound| {
        is_found =
            is_found || matches!(bound.destination, Destination::Queue(id) if state.queue(id).is_some_and(&is_wanted));
    });
    state.work().add(steps / STEPS_PER_UNIT);
    is_found
}
