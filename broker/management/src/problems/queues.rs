//! The problems of queues and streams, found during the sampler's pass over them.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use understudy_core::QueueFigures;
use understudy_record::{Epoch, QueueId};

use super::monitor::STALE_AFTER;
use super::summary::Summary;
use super::{Findings, Reason, span};
use crate::access::User;
use crate::statistics::QueueSample;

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
    awaits_consumers: bool,
}

impl QueueWatch {
    pub(crate) fn note(&self, epoch: Epoch, queues: &[QueueSample], at: Instant) {
        let before: Option<Arc<Pass>> = self.last(epoch);
        let first: Instant = before.as_ref().map_or(at, |pass| pass.first);
        let mut pass: Pass =
            Pass { epoch, at, first, unchanged: HashMap::new(), summary: Summary::default(), awaits_consumers: false };
        queues.iter().for_each(|queue| pass.check(queue, before.as_deref()));
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(Arc::new(pass));
    }

    pub(crate) fn findings(&self, epoch: Epoch, user: &User, now: Instant) -> Findings {
        let pass: Option<Arc<Pass>> = self.last(epoch);
        let gap: Option<&str> = match pass.as_ref().filter(|pass| now - pass.at < STALE_AFTER) {
            Some(pass) => pass.awaits_consumers.then_some("Consumers may still be reconnecting to the new primary."),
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
        if let Some(stream) = queue.stream() {
            if stream.overtaken > 0 && self.unchanged_for(figures.id, stream.overtaken, before) < OVERTAKEN_SHOWN {
                let state = || "has removed messages that a reader had not read".to_owned();
                self.add(Reason::StreamReaderOvertaken, figures, stream.overtaken, state);
            }
        } else if figures.consumers > 0 && age > OLD_MESSAGE {
            let although: &str = if queue.is_paused() { "is paused, and" } else { "has consumers, but" };
            let state = || format!("{although} its oldest message is {} old", span(age.as_secs()));
            self.add(Reason::QueueMessagesOld, figures, age.as_secs(), state);
        } else if figures.consumers == 0 && figures.ready > 0 {
            let idle: Duration = self.unchanged_for(figures.id, figures.traffic.delivered, before);
            let is_inherited: bool = idle == self.at - self.first && age >= WITHOUT_CONSUMERS;
            if idle >= if is_inherited { RECONNECT_GRACE } else { WITHOUT_CONSUMERS } {
                let state = || format!("has ready messages ({}) and no consumers", figures.ready);
                self.add(Reason::QueueWithoutConsumers, figures, figures.ready, state);
            } else {
                self.awaits_consumers |= is_inherited;
            }
        }
    }

    fn unchanged_for(&mut self, id: QueueId, counter: u64, before: Option<&Self>) -> Duration {
        let known = before.and_then(|pass| pass.unchanged.get(&id)).filter(|(known, _)| *known == counter);
        let since: Instant = known.map_or(self.at, |(_, since)| *since);
        self.unchanged.insert(id, (counter, since));
        self.at - since
    }

    fn add(&mut self, reason: Reason, queue: &QueueFigures, weight: u64, state: impl FnOnce() -> String) {
        self.summary.add(reason, &queue.vhost, weight, || {
            let (vhost, name) = (queue.vhost.to_text(), queue.name.to_text());
            reason
                .with(format!("Queue '{name}' in virtual host '{vhost}' {}", state()))
                .in_vhost("queue", &vhost, &name)
        });
    }
}

#[cfg(test)]
mod tests {
    use understudy_core::{StreamFigures, Traffic};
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
}
