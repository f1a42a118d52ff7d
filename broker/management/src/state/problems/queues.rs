//! The problems of queues, streams and delayed-message exchanges, found during the sampler's pass over them.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use understudy_core::{DelayFigures, LOSS_SHOWN, QueueFigures};
use understudy_record::{Epoch, QueueId};

use super::monitor::STALE_AFTER;
use super::summary::Summary;
use super::{Findings, Reason, span};
use crate::state::access::User;
use crate::state::sample::{DelaySample, QueueSample};

const OLD_MESSAGE: Duration = Duration::from_secs(3600);
const WITHOUT_CONSUMERS: Duration = Duration::from_secs(30 * 60);
const OVERTAKEN_SHOWN: Duration = Duration::from_secs(15 * 60);

/// A queue that is not full is a problem after this many rejections in a row, until this long after the last.
const REJECTIONS: u64 = 10;
const REJECTIONS_SHOWN: Duration = Duration::from_secs(60);

/// Applications declare a queue and the route of its dead letters in any order.
const DECLARATION_GRACE: Duration = Duration::from_secs(3);

/// After a change of primary, consumers have this long to return to a queue whose messages were already waiting.
const RECONNECT_GRACE: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct QueueWatch(Mutex<Option<Arc<Pass>>>);

struct Pass {
    epoch: Epoch,
    at: Instant,
    /// The time of this epoch's first pass.
    first: Instant,
    /// The counter on which a problem depends, and since when it has had that value.
    unchanged: HashMap<(QueueId, Reason), (u64, Instant)>,
    summary: Summary,
    exchanges: Summary,
}

impl QueueWatch {
    pub(crate) fn note(&self, epoch: Epoch, queues: &[QueueSample], delays: &[DelaySample], at: Instant) {
        let before: Option<Arc<Pass>> = self.last(epoch);
        let first: Instant = before.as_ref().map_or(at, |pass| pass.first);
        let mut pass: Pass = Pass {
            epoch,
            at,
            first,
            unchanged: HashMap::new(),
            summary: Summary::default(),
            exchanges: Summary::default(),
        };
        queues.iter().for_each(|queue| pass.check(queue, before.as_deref()));
        delays.iter().for_each(|delay| pass.check_delayed(delay, before.as_deref()));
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
            problems: pass
                .iter()
                .flat_map(|it| [it.summary.problems(user, "queue"), it.exchanges.problems(user, "exchange")])
                .flatten()
                .collect(),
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
            && self.unchanged_for(figures.id, Reason::StreamReaderOvertaken, stream.overtaken, before) < OVERTAKEN_SHOWN
        {
            let state = || "has removed messages that a reader had not read".to_owned();
            self.add(Reason::StreamReaderOvertaken, queue, stream.overtaken, state);
        }
        self.check_dead_letters(queue, before);
        if queue.is_nearly_full() {
            let state = || "is at or near its length limit, where it rejects publishes".to_owned();
            self.add(Reason::QueueFull, queue, figures.ready, state);
        } else if let rejected @ REJECTIONS.. = queue.balance().rejected_in_a_row
            && self.unchanged_for(figures.id, Reason::QueueFull, rejected, before) < REJECTIONS_SHOWN
        {
            let state =
                || format!("has rejected its last {rejected} publishes, for which its length limit is too small");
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

    fn check_dead_letters(&mut self, queue: &QueueSample, before: Option<&Self>) {
        let QueueFigures { id, retained, .. } = queue.figures;
        let cause = || queue.dead_letter_fault().map(|fault| format!(": {fault}")).unwrap_or_default();
        let lost: Option<u64> = self.recently_lost(id, queue.balance().lost, before);
        if let Some(lost) = lost {
            let state = || format!("has lost dead letters ({lost}) that no queue took{}", cause());
            self.add(Reason::MessagesLost, queue, lost, state);
        }
        if retained > 0 {
            let state = || format!("has dead letters ({retained}) that no target accepts{}", cause());
            self.add(Reason::DeadLettersWaiting, queue, retained, state);
        } else if queue.dead_letter_fault().is_some()
            && self.unchanged_for(id, Reason::NoDeadLetterRoute, 0, before) >= DECLARATION_GRACE
            && lost.is_none()
        {
            let state = || format!("has no route for dead letters{}", cause());
            self.add(Reason::NoDeadLetterRoute, queue, queue.figures.traffic.published, state);
        }
    }

    fn check_delayed(&mut self, DelaySample { id, figures, balance }: &DelaySample, before: Option<&Self>) {
        let DelayFigures { vhost, exchange, overdue, is_full, .. } = figures;
        let lost: Option<u64> = self.recently_lost(*id, balance.lost, before);
        let mut add = |reason: Reason, weight: u64, state: String| {
            self.exchanges.add(reason, vhost, weight, || {
                let (vhost, name) = (vhost.to_text(), exchange.to_text());
                reason
                    .with(format!("Exchange '{name}' in virtual host '{vhost}' {state}"))
                    .in_vhost("exchange", &vhost, &name)
            });
        };
        if let Some(lost) = lost {
            add(
                Reason::MessagesLost,
                lost,
                format!("has lost delayed messages ({lost}) that had no route when they were due"),
            );
        }
        if *overdue > 0 {
            add(
                Reason::DelayedMessagesWaiting,
                *overdue,
                format!("has messages ({overdue}) that are due and that no queue accepts"),
            );
        }
        if *is_full {
            add(
                Reason::DelayLimitReached,
                balance.held,
                "is at its limit of delayed messages, and rejects further ones".into(),
            );
        }
    }

    fn recently_lost(&mut self, id: QueueId, lost: Option<(u64, u64)>, before: Option<&Self>) -> Option<u64> {
        let (lost, _): (u64, u64) = lost?;
        (self.unchanged_for(id, Reason::MessagesLost, lost, before) < LOSS_SHOWN).then_some(lost)
    }

    /// Returns whether the queue has waited too long for a consumer.
    fn check_unattended(&mut self, queue: &QueueFigures, age: Duration, before: Option<&Self>) -> bool {
        if queue.consumers > 0 || queue.ready == 0 {
            return false;
        }
        let idle: Duration =
            self.unchanged_for(queue.id, Reason::QueueWithoutConsumers, queue.traffic.delivered, before);
        let is_inherited: bool = idle == self.at - self.first && age >= WITHOUT_CONSUMERS;
        if is_inherited && idle < RECONNECT_GRACE {
            self.summary.note_pending(&queue.vhost);
        }
        idle >= if is_inherited { RECONNECT_GRACE } else { WITHOUT_CONSUMERS }
    }

    fn unchanged_for(&mut self, id: QueueId, reason: Reason, counter: u64, before: Option<&Self>) -> Duration {
        let known = before.and_then(|pass| pass.unchanged.get(&(id, reason))).filter(|(known, _)| *known == counter);
        let since: Instant = known.map_or(self.at, |(_, since)| *since);
        self.unchanged.insert((id, reason), (counter, since));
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
            watch.note(Epoch(epoch), queues, &[], at);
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
    fn a_route_that_leads_nowhere_is_reported_before_its_first_loss_and_a_loss_for_a_quarter_of_an_hour() {
        let (pass, fault) = (sampler(), Some("its dead-letter exchange 'x' does not exist"));
        for (second, lost, fault, expected) in [
            (0, None, fault, vec![]),
            (5, None, fault, vec!["NoDeadLetterRoute"]),
            (10, Some((7, 0)), fault, vec!["MessagesLost"]),
            (909, Some((7, 0)), None, vec!["MessagesLost"]),
            (910, Some((7, 0)), None, vec![]),
            (915, Some((8, 0)), None, vec!["MessagesLost"]),
        ] {
            let found = pass(1, second, &[queue(1, 1, 0, 0).with_losses(lost, fault)]).problems;
            assert_eq!(reasons_of(&found), expected, "at {second} s");
            assert!(
                found.iter().all(|problem| problem.message.ends_with(fault.unwrap_or("no queue took"))),
                "{found:?}"
            );
        }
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
        watch.note(Epoch(1), &[source], &[], at);
        for (vhost, expected) in [("/", (vec!["DeadLettersWaiting"], 1)), ("other", (vec![], 0))] {
            let access = UserAccess::Stored { tags: Vec::new(), vhosts: vec![ShortStr::from_static(vhost)] };
            let found = watch.findings(Epoch(1), &User::new("ben".into(), Account::Elsewhere, [access]), at);
            assert_eq!((reasons_of(&found.problems), found.incomplete.len()), expected);
        }
    }
}
