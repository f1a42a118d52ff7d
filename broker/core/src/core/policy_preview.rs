//! Estimates the messages that other policies would discard. The serving core describes a queue's backlog, and a scratch core
//! that has the new policies judges it.

use std::collections::BTreeSet;

use understudy_record::{QueueId, QueueSpec, ShortStr, VhostId};

use crate::arguments::Overflow;
use crate::core::Core;
use crate::policy::keys::FEDERATION;
use crate::queue::Queue;
use crate::queue::rules::{QueueRules, StreamRules};

const UPSTREAM_COMPONENT: &str = "federation-upstream";

/// A queue that has messages or could take an upstream's, with its present rules.
#[derive(Clone, Debug)]
pub struct QueueBacklog {
    vhost: ShortStr,
    spec: QueueSpec,
    rules: QueueRules,
    /// Its messages in any state.
    held: u64,
    /// What would count against a length limit, including the dead letters that wait for room in it. All messages of a stream.
    messages: u64,
    bytes: u64,
    has_consumers: bool,
    has_deadlines: bool,
    has_dead_letter_fault: bool,
    /// The values of [`FEDERATION`], if it can be federated and its virtual host has an upstream.
    federation: Option<[Option<String>; 3]>,
    /// The ages of a stream's oldest and newest messages.
    ages_ms: [u64; 2],
}

impl Core {
    /// Omits the queues that no policy could make lose or take messages.
    pub fn queue_backlogs(&self, ids: &[QueueId]) -> Vec<QueueBacklog> {
        let upstreams = self
            .state()
            .parameters()
            .configured()
            .filter(|(_, it)| it.component.as_bytes() == UPSTREAM_COMPONENT.as_bytes());
        let with_upstream: BTreeSet<VhostId> = upstreams.map(|(vhost, _)| vhost).collect();
        ids.iter().filter_map(|id| self.queue_backlog(self.state().queue(*id)?, &with_upstream)).collect()
    }

    fn queue_backlog(&self, queue: &Queue, with_upstream: &BTreeSet<VhostId>) -> Option<QueueBacklog> {
        let (primary, vhost) = (self.primary()?, self.state().vhost(queue.vhost).name());
        let may_federate: bool = with_upstream.contains(&queue.vhost) && !queue.is_stream() && !queue.is_exclusive();
        if queue.held() == 0 && !may_federate {
            return None;
        }
        let times: [u64; 2] = self.stream_figures(queue.id).map_or([0; 2], |it| [it.first_time_ms, it.last_time_ms]);
        let (messages, bytes): (u64, u64) = if queue.is_stream() {
            (queue.held(), queue.bytes())
        } else {
            let letters: usize = if queue.rejects_publishes() { primary.letters_waiting_for(queue.id) } else { 0 };
            let average: u64 = queue.length_bytes() / queue.length().max(1) as u64;
            ((queue.length() + letters) as u64, queue.length_bytes() + letters as u64 * average)
        };
        Some(QueueBacklog {
            vhost: vhost.clone(),
            spec: queue.spec.clone(),
            rules: queue.rules.clone(),
            held: queue.held(),
            messages,
            bytes,
            has_consumers: primary.consumers().has_any(queue.id),
            has_deadlines: queue.expires_messages() && queue.first_deadline().is_some(),
            has_dead_letter_fault: self.dead_letter_fault(queue.id).is_some(),
            federation: may_federate.then(|| FEDERATION.map(|key| queue.policies.settings().text(key).map(Into::into))),
            ages_ms: times.map(|time| self.shared().1.time.wall_ms.saturating_sub(time)),
        })
    }

    /// The queue's name and what this core's policies would do to its messages or its upstream's, unless they would keep all.
    pub fn preview_discard(&self, backlog: &QueueBacklog) -> Option<(String, String)> {
        let QueueBacklog { vhost, spec, rules: before, held, messages, .. } = backlog;
        let settings = self.state().vhosts().named(vhost)?.policies.of_queue(spec, self.state().work());
        let policies = settings.describe();
        let names = Vec::from_iter(policies.policy.iter().chain(&policies.operator_policy).map(|it| format!("'{it}'")));
        let cause: String = match names.len() {
            0 => "without a policy".to_owned(),
            _ => format!("under policy {}", names.join(" and ")),
        };
        let federation: [Option<String>; 3] = FEDERATION.map(|key| settings.text(key).map(Into::into));
        let takes: bool =
            federation.iter().any(Option::is_some) && backlog.federation.as_ref().is_some_and(|it| *it != federation);
        let rules: QueueRules = QueueRules::of_queue(spec, settings);
        let is_unused: bool = *held > 0 && !backlog.has_consumers;
        let effect: String = if let Some((excess @ 1.., is_exact)) = backlog.excess(&rules) {
            let verb: &str = match &rules.dead_letter {
                None => "dropped",
                route if *route != before.dead_letter => "dead-lettered, or lost if the new route leads nowhere,",
                _ if backlog.has_dead_letter_fault => "lost, because their dead letters have no route,",
                _ => "dead-lettered",
            };
            format!("{}{excess} of its {messages} messages would be {verb}", if is_exact { "" } else { "about " })
        } else if let Some(expires) = rules.expires.filter(|_| rules.expires != before.expires && is_unused) {
            format!("it would be deleted with its {held} messages, unless it is used within {expires} ms,")
        } else if backlog.has_deadlines && before.dead_letter.is_some() && rules.dead_letter.is_none() {
            format!("up to {held} messages would be dropped when they expire, instead of dead-lettered,")
        } else if takes {
            "it would be federated, so the upstream's queue would lose messages to its consumers,".to_owned()
        } else {
            return None;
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
