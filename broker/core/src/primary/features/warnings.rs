//! Warnings for the broker's log. The core does no I/O, so its caller collects them.

use std::time::Duration;

use hashbrown::HashSet;
use understudy_record::QueueId;

use crate::context::Context;
use crate::error;
use crate::primary::features::router::Obstacle;
use crate::queue::Queue;
use crate::queue::warnings::settings_without_effect;
use crate::routing::batch::RoutingBatch;
use crate::state::State;

/// Clients can cause warnings, so they must not be able to flood the log.
const MAX_WARNINGS_PER_MINUTE: usize = 100;

#[derive(Debug, Default)]
pub(crate) struct Warnings {
    pending: Vec<String>,
    minute_ends: Duration,
    in_minute: usize,
    /// Queues for which this primary has reported a kind of warning.
    reported: HashSet<(QueueId, OncePerQueue)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum OncePerQueue {
    RetainsLetters,
    DropsLetters,
    RoutesSlowly,
    LosesMessages,
    LacksMemory,
}

impl Warnings {
    pub(crate) fn take(&mut self) -> Vec<String> {
        std::mem::take(&mut self.pending)
    }

    pub(crate) fn warn(&mut self, object: &str, warning: &str, cx: &Context) {
        if cx.time.steady >= self.minute_ends {
            (self.minute_ends, self.in_minute) = (cx.time.steady + Duration::from_secs(60), 0);
        }
        self.in_minute += 1;
        if self.in_minute <= MAX_WARNINGS_PER_MINUTE {
            self.pending.push(format!("{object}: {warning}"));
        } else if self.in_minute == MAX_WARNINGS_PER_MINUTE + 1 {
            self.pending.push(
                "further warnings about queues, exchanges, policies and sessions are omitted for up to a minute".into(),
            );
        }
    }

    /// Exclusive queues are left out: clients create them for every connection.
    pub(crate) fn check_new_queue(&mut self, queue: &Queue, object: &str, cx: &Context) {
        if queue.is_exclusive() {
            return;
        }
        settings_without_effect(queue).iter().for_each(|warning| self.warn(object, warning, cx));
    }

    pub(crate) fn report_retained(&mut self, id: QueueId, obstacle: Obstacle, state: &State, cx: &Context) {
        let warning = match obstacle {
            Obstacle::TooCostly => {
                "messages stay here because routing them takes too long; use fewer wildcard patterns, selectors or \
                 bound queues"
            }
            Obstacle::NoRoute if state.queue(id).is_some_and(Queue::is_internal) => {
                "delayed dead letters have no route and stay in this exchange; bind a queue to it"
            }
            _ if state.queue(id).is_some_and(Queue::is_internal) => {
                "delayed messages that are due stay in this exchange until their target queues have room"
            }
            Obstacle::NoRoute => {
                "dead letters have no route and stay in this queue; create the dead-letter exchange and bind a queue to it"
            }
            Obstacle::TargetFull(_) => "dead letters stay in this queue until their target queue has room",
        };
        self.warn_once(id, OncePerQueue::RetainsLetters, warning, state, cx);
    }

    pub(crate) fn report_lost(&mut self, id: QueueId, state: &State, cx: &Context) {
        let warning: &str = match state.queue(id).is_some_and(Queue::is_internal) {
            true => {
                "delayed messages are lost because no binding matches when they are due; bind a queue, or set an \
                     alternate exchange"
            }
            false => {
                "dead letters are lost because no queue takes them; check the dead-letter exchange, its bindings and \
                      their queues' limits, or set the dead-letter strategy 'at-least-once'"
            }
        };
        self.warn_once(id, OncePerQueue::LosesMessages, warning, state, cx);
    }

    /// Reports the full queues that rejected dead letters of this batch.
    pub(crate) fn report_dropped(&mut self, batch: &RoutingBatch, state: &State, cx: &Context) {
        let warning = "the queue is full and rejects publishes, so dead letters routed to it are lost; raise its limit, or \
                       set the dead-letter strategy 'at-least-once' on their source queue";
        batch
            .dropped_by()
            .into_iter()
            .for_each(|id| self.warn_once(id, OncePerQueue::DropsLetters, warning, state, cx));
        let warning = "dead letters are lost because routing them takes too long; use fewer wildcard patterns or bound \
                       queues, or set the dead-letter strategy 'at-least-once'";
        batch
            .too_costly()
            .into_iter()
            .for_each(|id| self.warn_once(id, OncePerQueue::RoutesSlowly, warning, state, cx));
    }

    pub(crate) fn report_outstanding(&mut self, id: QueueId, state: &State, cx: &Context) {
        let warning: &str = "further messages are not delivered while so many wait for a retry or for their ordering key; \
                             fix the failing consumers, or raise the memory limit or the max-memory quota";
        self.warn_once(id, OncePerQueue::LacksMemory, warning, state, cx);
    }

    pub(crate) fn queue_ids(&self) -> impl Iterator<Item = &QueueId> {
        self.reported.iter().map(|(id, _)| id)
    }

    pub(crate) fn forget_queue(&mut self, id: QueueId) {
        self.reported.remove(&(id, OncePerQueue::RetainsLetters));
        self.reported.remove(&(id, OncePerQueue::DropsLetters));
        self.reported.remove(&(id, OncePerQueue::RoutesSlowly));
        self.reported.remove(&(id, OncePerQueue::LosesMessages));
        self.reported.remove(&(id, OncePerQueue::LacksMemory));
    }

    fn warn_once(&mut self, id: QueueId, kind: OncePerQueue, warning: &str, state: &State, cx: &Context) {
        if let Some(queue) = state.queue(id).filter(|_| self.reported.insert((id, kind))) {
            let vhost = state.vhost(queue.vhost).name();
            let exchange = queue.delaying_exchange().map(|name| error::exchange(vhost, name));
            self.warn(&exchange.unwrap_or_else(|| error::queue(vhost, &queue.spec.name)), warning, cx);
        }
    }
}
