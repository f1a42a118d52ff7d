//! Sequences of calls to the broker. One job runs at a time, and stops at its first failure.

use std::collections::VecDeque;

use bytes::Bytes;
use fe2o3_amqp_types::definitions::AmqpError;
use understudy_protocol::extension::{Answer, Extension, QueueInfo};
use understudy_protocol::{ChannelId, Event, Method, basic, queue};
use understudy_record::ShortStr;

use crate::address::Address;
use crate::broker::{Broker, CONTROL};
use crate::error::{Error, error, of_reply};

pub(crate) enum Step {
    /// An empty queue name in a bind or a consume stands for the queue that the job has declared.
    Call(ChannelId, Method),
    /// Fails if the address does not exist and does not create its queue.
    Require(Extension, Address),
    /// Waits until every closing channel is closed, and thus everything sent on it is committed.
    AwaitCloses,
    UpdateSecret(Bytes),
}

/// What a job's calls have returned.
#[derive(Default)]
pub(crate) struct Report {
    pub(crate) error: Option<Error>,
    pub(crate) declared: Option<ShortStr>,
    pub(crate) queue: Option<QueueInfo>,
    /// A lookup has found nothing.
    pub(crate) was_missing: bool,
    /// The messages that were purged or deleted.
    pub(crate) removed: u32,
}

/// `T` tells the caller how to continue after a job.
pub(crate) struct Jobs<T> {
    waiting: VecDeque<(VecDeque<Step>, T)>,
    /// The first job's step that waits for its answer.
    current: Option<Step>,
    report: Report,
}

impl Step {
    pub(crate) fn call(method: impl Into<Method>) -> Self {
        Self::Call(CONTROL, method.into())
    }

    /// Also checks that the user may publish there.
    pub(crate) fn require_target(address: &Address) -> Self {
        let (exchange, key) = address.route();
        Self::Require(Extension::FindTarget { exchange, queue: key.unwrap_or_default() }, address.clone())
    }

    /// A call without effect. It is answered after the channel's earlier requests and deliveries.
    pub(crate) fn barrier(channel: ChannelId) -> Self {
        Self::Call(channel, basic::Qos::default().into())
    }

    pub(crate) fn declare_temporary() -> Self {
        Self::call(queue::Declare { exclusive: true, ..Default::default() })
    }

    fn channel(&self) -> Option<ChannelId> {
        match self {
            Self::Call(channel, _) => Some(*channel),
            Self::Require(..) => Some(CONTROL),
            Self::UpdateSecret(_) => Some(ChannelId::CONNECTION),
            Self::AwaitCloses => None,
        }
    }
}

impl<T> Jobs<T> {
    pub(crate) fn new() -> Self {
        Self { waiting: VecDeque::new(), current: None, report: Report::default() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(crate) fn add(&mut self, steps: impl IntoIterator<Item = Step>, then: T) {
        self.waiting.push_back((steps.into_iter().collect(), then));
    }

    /// Starts the next step if possible. Returns a job that has ended.
    pub(crate) fn advance(&mut self, broker: &mut Broker) -> Option<(T, Report)> {
        loop {
            self.current.take_if(|step| matches!(step, Step::AwaitCloses) && !broker.is_closing_any());
            let (steps, _) = self.waiting.front_mut().filter(|_| self.current.is_none())?;
            match steps.pop_front().filter(|_| self.report.error.is_none()) {
                Some(step) => self.start(step, broker),
                None => return self.waiting.pop_front().map(|(_, then)| (then, std::mem::take(&mut self.report))),
            }
        }
    }

    pub(crate) fn handle_reply(&mut self, channel: ChannelId, reply: Method) {
        match self.take_step(channel).and(Some(reply)) {
            Some(Method::QueueDeclareOk(ok)) => self.report.declared = Some(ok.queue.detached()),
            Some(Method::QueuePurgeOk(ok)) => self.report.removed = ok.message_count,
            Some(Method::QueueDeleteOk(ok)) => self.report.removed = ok.message_count,
            _ => {}
        }
    }

    pub(crate) fn handle_answer(&mut self, channel: ChannelId, answer: Answer, broker: &mut Broker) {
        let Some(step) = self.take_step(channel) else { return };
        match (answer, step) {
            (Answer::Queue(info), _) => self.report.queue = Some(info),
            (Answer::Refused { code, text }, _) => self.report.error = Some(of_reply(code, &text)),
            (Answer::Missing, Step::Require(_, Address::Queue { name, creates: true })) => {
                self.start(Step::call(queue::Declare { queue: name, durable: true, ..Default::default() }), broker);
            }
            (Answer::Missing, Step::Require(_, address)) => {
                let text = match &address {
                    Address::Queue { name, .. } => format!("no queue '{name}'"),
                    _ => format!("no exchange '{}'", address.route().0),
                };
                (self.report.was_missing, self.report.error) = (true, Some(error(AmqpError::NotFound, text)));
            }
            (Answer::Missing, _) => self.report.was_missing = true,
            _ => {}
        }
    }

    pub(crate) fn handle_failure(&mut self, channel: ChannelId, error: &Error) {
        if self.take_step(channel).is_some() {
            self.report.error = Some(error.clone());
        }
    }

    /// A channel has failed while it was closing, so messages that were sent on it may have been dropped.
    pub(crate) fn handle_failed_close(&mut self, error: &Error) {
        if matches!(self.current, Some(Step::AwaitCloses)) {
            self.report.error = Some(error.clone());
        }
    }

    fn take_step(&mut self, channel: ChannelId) -> Option<Step> {
        self.current.take_if(|step| step.channel() == Some(channel))
    }

    fn start(&mut self, mut step: Step, broker: &mut Broker) {
        match &mut step {
            Step::Call(channel, _) if *channel != CONTROL && broker.owner(*channel).is_none() => {
                self.report.error =
                    Some(error(AmqpError::IllegalState, "the session's receivers have just been detached"));
                return;
            }
            Step::Call(channel, method) => {
                if let Method::QueueBind(queue::Bind { queue, .. }) | Method::BasicConsume(basic::Consume { queue, .. }) =
                    method
                    && queue.is_empty()
                {
                    *queue = self.report.declared.clone().unwrap_or_default();
                }
                broker.send(*channel, method.clone());
            }
            Step::Require(lookup, _) => broker.send(CONTROL, lookup.clone()),
            Step::UpdateSecret(secret) => {
                broker.push(Event::UpdateSecret { secret: secret.clone(), reason: ShortStr::EMPTY })
            }
            Step::AwaitCloses => {}
        }
        self.current = Some(step);
    }
}
