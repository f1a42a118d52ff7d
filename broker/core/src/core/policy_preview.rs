//! Estimates the messages that other policies would discard. The serving core describes a queue's backlog, and a scratch core
//! that has the new policies judges it.

use understudy_record::{QueueId, QueueSpec, ShortStr};

use crate::arguments::Overflow;
use crate::core::Core;
use crate::queue::rules::{QueueRules, StreamRules};

/// A queue that has messages, with its present rules.
#[derive(Clone, Debug)]
pub struct QueueBacklog {
    vhost: ShortStr,
    spec: QueueSpec,
    rules: QueueRules,
    /// The ready messages of a queue, or all of a stream.
    messages: u64,
    bytes: u64,
    has_consumers: bool,
    has_dead_letter_fault: bool,
    /// The ages of a stream's oldest and newest messages.
    ages_ms: [u64; 2],
}

impl Core {
    /// `None` if the queue has no ready messages.
    pub fn queue_backlog(&self, id: QueueId) -> Option<QueueBacklog> {
        let queue = self.state().queue(id).filter(|queue| queue.available() > 0)?;
        let times: [u64; 2] = self.stream_figures(id).map_or([0; 2], |it| [it.first_time_ms, it.last_time_ms]);
        Some(QueueBacklog {
            vhost: self.state().vhost(queue.vhost).name().clone(),
            spec: queue.spec.clone(),
            rules: queue.rules.clone(),
            messages: queue.available() as u64,
            bytes: if queue.is_stream() { queue.bytes() } else { queue.ready_bytes() },
            has_consumers: self.primary()?.consumers().has_any(id),
            has_dead_letter_fault: self.dead_letter_fault(id).is_some(),
            ages_ms: times.map(|time| self.shared().1.time.wall_ms.saturating_sub(time)),
        })
    }

    /// The queue's name and what this core's policies would do to its messages, unless they would keep all.
    pub fn preview_discard(&self, backlog: &QueueBacklog) -> Option<(String, String)> {
        let QueueBacklog { vhost, spec, rules: before, messages, .. } = backlog;
        let settings = self.state().vhosts().named(vhost)?.policies.of_queue(spec, self.state().work());
        let rules: QueueRules = QueueRules::of_queue(spec, settings);
        let policies = settings.describe();
        let names = Vec::from_iter(policies.policy.iter().chain(&policies.operator_policy).map(|it| format!("'{it}'")));
        let cause: String = match names.len() {
            0 => "without a policy".to_owned(),
            _ => format!("under policy {}", names.join(" and ")),
        };
        let effect: String = if let Some((excess @ 1.., is_exact)) = backlog.excess(&rules) {
            let verb: &str = match &rules.dead_letter {
                None => "dropped",
                route if *route != before.dead_letter => "dead-lettered, or lost if the new route leads nowhere,",
                _ if backlog.has_dead_letter_fault => "lost, because their dead letters have no route,",
                _ => "dead-lettered",
            };
            format!("{}{excess} of its {messages} messages would be {verb}", if is_exact { "" } else { "about " })
        } else {
            let expires: u64 = rules.expires.filter(|_| rules.expires != before.expires && !backlog.has_consumers)?;
            format!("it would be deleted with its {messages} messages, unless it is used within {expires} ms,")
        };
        Some((format!("queue '{}' in vhost '{vhost}'", spec.name), format!("{effect} {cause}")))
    }
}

impl QueueBacklog {
    /// The messages beyond the changed limits, and whether that number is exact. Sizes and times count as evenly spread.
    fn excess(&self, rules: &QueueRules) -> Option<(u64, bool)> {
        let share = |part: u64, whole: u64| {
            let messages: u128 = (u128::from(self.messages) * u128::from(part)).div_ceil(whole.max(1).into());
            u64::try_from(messages).unwrap_or(u64::MAX).min(self.messages)
        };
        let by_size = |limit: u64| share(self.bytes.saturating_sub(limit), self.bytes);
        if let Some(StreamRules { max_age_ms, max_bytes, .. }) = rules.stream.as_deref() {
            let [oldest, newest] = self.ages_ms;
            let by_age = max_age_ms.map(|age| share(oldest.saturating_sub(age), oldest.saturating_sub(newest)));
            return by_age.max(max_bytes.map(by_size)).filter(|_| rules.stream != self.rules.stream).zip(Some(false));
        }
        let limits =
            rules.limits.filter(|it| it.overflow() == Overflow::DropHead && rules.limits != self.rules.limits)?;
        let (by_number, by_size) = (self.messages.saturating_sub(limits.messages()), by_size(limits.bytes()));
        Some((by_number.max(by_size), by_number >= by_size))
    }
}
