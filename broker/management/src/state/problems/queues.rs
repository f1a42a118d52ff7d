//! The problems of queues and streams, found during the sampler's pass over them.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use understudy_core::QueueFigures;
use understudy_record::{Epoch, QueueId};

use super::monitor::STALE_AFTER;
use super::summary::Summary;
use super::{Findings, Reason, span};
use crate::state::access::User;
use crate::state::sample::QueueSample;

const OLD_MESSAGE: Duration = Duration::from_secs(3600);
const WITHOUT_CONSUMERS: Duration = Duration::from_secs(30 * 60);
const OVERTAKEN_SHOWN: Duration = Duration::from_secs(15 * 60);

/// After a change of primary, consumers have this long to return to a queue whose messages were already waiting.
const RECONNECT_GRACE: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct QueueWatch(Mutex<Option<Arc<Pass>>>);

struct Pass {
    epoch: Epoch,
    at: Instant,
    /// The time of this epoch's first pass.
    first: Instant,
    /// A counter and since when it has had that value: the deliveries of a queue without consumers, or the overtaken readers
    /// of a stream.
    unchanged: HashMap<QueueId, (u64, Instant)>,
    summary: Summary,
}

impl QueueWatch {
    pub(crate) fn note(&self, epoch: Epoch, queues: &[QueueSample], at: Instant) {
        let before: Option<Arc<Pass>> = self.last(epoch);
        let first: Instant = before.as_ref().map_or(at, |pass| pass.first);
        let mut pass: Pass = Pass { epoch, at, first, unchanged: HashMap::new(), summary: Summary::default() };
        queues.iter().for_each(|queue| pass.check(queue, before.as_deref()));
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(Arc::new(pass));
    }

    pub(crate) fn findings(&self, epoch: Epoch, user: &User, now: Instant) -> Findings {
        let pass: Option<Arc<Pass>> = self.last(epoch);
        let gap: Option<&str> = match pass.as_ref().filter(|pass| now - pass.at < STALE_AFTER) {
            Some(pass) => {
                pass.summary.is_pending(user).then_some("Consumers may still be reconnecting to the new primary.")
            }
            None => Some("The queues have not been checked recently."),
        };
        Findings {
            problems: pass.map(|pass| pass.summary.problems(user, "queue")).unwrap_or_default(),
            incomplete: Vec::from_iter(gap.map(str::to_owned)),
            unchecked: Vec::new(),
        }
    }

    fn last(&self, epoch: Epoch) -> Option<Arc<Pass>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone().filter(|pass| pass.epoch == epoch)
    }
}

impl Pass {
    fn check(&mut self, queue: &QueueSample, before: Option<&Self>) {
        let (figures, age): (&QueueFigures, Duration) = (&queue.figures, queue.oldest_age.unwrap_or_default());
        if let Some(stream) = queue.stream()
            && stream.overtaken > 0
            && self.unchanged_for(figures.id, stream.overtaken, before) < OVERTAKEN_SHOWN
        {
            let state = || "has removed messages that a reader had not read".to_owned();
            self.add(Reason::StreamReaderOvertaken, queue, stream.overtaken, state);
        }
        if figures.retained > 0 {
            let state = || format!("has dead letters ({}) that no target accepts", figures.retained);
            self.add(Reason::DeadLettersWaiting, queue, figures.retained, state);
        }
        if queue.is_nearly_full() {
            let state = || "is at or near its length limit, where it rejects publishes".to_owned();
            self.add(Reason::QueueFull, queue, figures.ready, state);
        }
        if queue.is_paused() {
            self.add(Reason::QueuePaused, queue, figures.ready, || "is paused, and delivers nothing".to_owned());
        } else if queue.stream().is_some() {
            // A stream's retained messages are no backlog.
        } else if self.check_unattended(figures, age, before) {
            let state = || format!("has ready messages ({}) and no consumers", figures.ready);
            self.add(Reason::QueueWithoutConsumers, queue, figures.ready, state);
        } else if age > OLD_MESSAGE && figures.ready + figures.unacknowledged > 0 {
            // Also without consumers, or the problem would vanish when a stuck consumer ends.
            let bound: &str = if queue.is_age_lower_bound() { "at least " } else { "" };
            let state = || format!("has a message that is {bound}{} old", span(age.as_secs()));
            self.add(Reason::QueueMessagesOld, queue, age.as_secs(), state);
        }
    }

    /// Returns whether the queue has waited too long for a consumer.
    fn check_unattended(&mut self, queue: &QueueFigures, age: Duration, before: Option<&Self>) -> bool {
        if queue.consumers > 0 || queue.ready == 0 {
            return false;
        }
        let idle: Duration = self.unchanged_for(queue.id, queue.traffic.delivered, before);
        let is_inherited: bool = idle == self.at - self.first && age >= WITHOUT_CONSUMERS;
        if is_inherited && idle < RECONNECT_GRACE {
            self.summary.note_pending(&queue.vhost);
        }
        idle >= if is_inherited { RECONNECT_GRACE } else { WITHOUT_CONSUMERS }
    }

    fn unchanged_for(&mut self, id: QueueId, counter: u64, before: Option<&Self>) -> Duration {
        let known = before.and_then(|pass| pass.unchanged.get(&id)).filter(|(known, _)| *known == counter);
        let since: Instant = known.map_or(self.at, |(_, since)| *since);
        self.unchanged.insert(id, (counter, since));
        self.at - since
    }

    fn add(&mut self, reason: Reason, sample: &QueueSample, weight: u64, state: impl FnOnce() -> String) {
        let queue: &QueueFigures = &sample.figures;
        let subject: &str = if sample.is_fragment() { "A fragment of queue" } else { "Queue" };
        self.summary.add(reason, &queue.vhost, weight, || {
            let (vhost, name) = (queue.vhost.to_text(), queue.name.to_text());
            reason
                .with(format!("{subject} '{name}' in virtual host '{vhost}' {}", state()))
                .in_vhost("queue", &vhost, &name)
        });
    }
}

#[cfg(test)]
mod tests {
    use understudy_core::{Account, StreamFigures, Traffic, UserAccess};
    use understudy_record::{Index, ShortStr};

    use super::super::reasons_of;
    use super::*;

    fn queue(id: u32, consumers: u64, delivered: u64, age_seconds: u64) -> QueueSample {
        let figures = QueueFigures {
            id: QueueId(Index(id.into())),
            vhost: ShortStr::from_static("/"),
            name: ShortStr::from_static("jobs"),
            ready: id.into(),
            unacknowledged: 0,
            retained: 0,
            bytes: 0,
            consumers,
            oldest: None,
            traffic: Traffic { delivered, ..Traffic::default() },
        };
        QueueSample::new(figures, Some(Duration::from_secs(age_seconds)))
    }

    /// Returns a function of the epoch, the second and the queues.
    fn sampler() -> impl Fn(u64, u64, &[QueueSample]) -> Findings {
        let (watch, start) = (QueueWatch::default(), Instant::now());
        move |epoch, second, queues| {
            let at = start + Duration::from_secs(second);
            watch.note(Epoch(epoch), queues, at);
            watch.findings(Epoch(epoch), &User::administrator("test"), at)
        }
    }

    #[test]
    fn a_queue_without_consumers_is_found_unless_it_is_polled_and_a_failover_does_not_hide_it() {
        let pass = sampler();
        let counts = [(1, 0), (1, 1799), (1, 1800), (2, 1805), (2, 1865)].map(|(epoch, second)| {
            let found = pass(epoch, second, &[queue(1, 0, 0, second), queue(2, 0, second, second)]);
            (found.problems.len(), found.incomplete.len())
        });
        assert_eq!(counts, [(0, 0), (0, 0), (1, 0), (0, 1), (1, 0)]);
    }

    #[test]
    fn many_queues_are_summarised_with_the_worst_first() {
        let found = sampler()(1, 0, &Vec::from_iter((1..=10_800).map(|id| queue(id, 1, 0, id.into())))).problems;
        assert_eq!(reasons_of(&found), ["QueueMessagesOld"; 4]);
        assert!(found[0].message.ends_with("is 3 hours old"), "{found:?}");
        assert_eq!(found[3].message, "7197 more queues have the same problem");
    }

    #[test]
    fn a_stream_is_a_problem_only_after_it_has_overtaken_a_reader() {
        let pass = sampler();
        let counts = [(0, 0), (5, 1), (904, 1), (905, 1), (910, 2)].map(|(second, overtaken)| {
            let mut figures = StreamFigures::default();
            figures.overtaken += overtaken;
            pass(1, second, &[queue(1, 1, 0, 9000).with_stream(figures, None)]).problems.len()
        });
        assert_eq!(counts, [0, 1, 1, 0, 1]);
    }

    #[test]
    fn a_pause_is_a_problem_at_once_also_for_an_empty_queue_or_a_stream() {
        let queues =
            [queue(0, 1, 0, 0), queue(1, 0, 0, 9000), queue(2, 1, 0, 0).with_stream(StreamFigures::default(), None)];
        let found = sampler()(1, 0, &queues.map(QueueSample::into_paused_fragment)).problems;
        assert_eq!(reasons_of(&found), ["QueuePaused"; 3]);
        assert!(found[0].message.starts_with("A fragment of queue 'jobs'"), "{found:?}");
    }

    #[test]
    fn old_messages_remain_a_problem_when_the_last_consumer_ends() {
        let pass = sampler();
        for (second, consumers) in [(0, 1), (5, 0)] {
            assert_eq!(reasons_of(&pass(1, second, &[queue(1, consumers, 0, 9000)]).problems), ["QueueMessagesOld"]);
        }
    }

    #[test]
    fn dead_letters_and_pending_checks_are_shown_only_to_users_of_their_virtual_host() {
        let (watch, at, mut source) = (QueueWatch::default(), Instant::now(), queue(1, 0, 0, 2000));
        source.figures.retained = 3;
        watch.note(Epoch(1), &[source], at);
        for (vhost, expected) in [("/", (vec!["DeadLettersWaiting"], 1)), ("other", (vec![], 0))] {
            let access = UserAccess::Stored { tags: Vec::new(), vhosts: vec![ShortStr::from_static(vhost)] };
            let found = watch.findings(Epoch(1), &User::new("ben".into(), Account::Elsewhere, access), at);
            assert_eq!((reasons_of(&found.problems), found.incomplete.len()), expected);
        }
    }
}
