//! Sequences of calls to the broker. One job runs at a time, and stops at its first failure.

use std::collections::VecDeque;

use bytes::Bytes;
use fe2o3_amqp_types::definitions::AmqpError;
use understudy_protocol::extension::{Answer, Extension, NameInfo, QueueInfo};
use understudy_protocol::{ChannelId, Event, FieldTable, FieldValue, Method, basic, exchange, queue};
use understudy_record::ShortStr;

use crate::address::{Address, Hint, Name};
use crate::broker::{Broker, CONTROL};
use crate::error::{Error, error, of_reply};
use crate::management::bindings::fingerprint;

pub(crate) enum Step {
    /// An empty queue name in a bind or a consume stands for the queue that the job has declared.
    Call(ChannelId, Method),
    /// If the lookup finds nothing, makes this declaration or fails with this error.
    Require(Extension, Result<Method, Error>),
    /// The declaration after that lookup, which is then repeated. Another client may have been faster, with other arguments.
    Create(Extension),
    /// Completes the unbind with those of the listed arguments that have this [`fingerprint`]. Skipped if there are none.
    Unbind(Method, String),
    /// Fails with this error if the job has described a queue for which the test holds.
    RefuseIf(fn(&QueueInfo) -> bool, Error),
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
    pub(crate) name: NameInfo,
    /// A lookup has found nothing.
    pub(crate) was_missing: bool,
    /// The messages that were purged or deleted.
    pub(crate) removed: u32,
    /// The primary's time when it found a target, in Unix milliseconds.
    pub(crate) wall_ms: u64,
    pub(crate) bindings: Vec<FieldTable>,
}

/// `T` tells the caller how to continue after a job.
pub(crate) struct Jobs<T> {
    waiting: VecDeque<(VecDeque<Step>, T)>,
    /// The first job's step that waits for its answer.
    current: Option<Step>,
    report: Report,
}

pub(crate) fn is_stream(queue: &QueueInfo) -> bool {
    queue.arguments.get("x-queue-type").and_then(FieldValue::as_str) == Some("stream")
}

impl Step {
    pub(crate) fn call(method: impl Into<Method>) -> Self {
        Self::Call(CONTROL, method.into())
    }

    pub(crate) fn describe(name: &Name) -> Self {
        Self::call(Extension::DescribeName { name: name.text.clone() })
    }

    /// Also checks that the user may publish there.
    pub(crate) fn require_target(address: &Address) -> Self {
        let (exchange, key) = address.route();
        Self::require(Extension::FindTarget { exchange, key }, address)
    }

    pub(crate) fn require(lookup: Extension, address: &Address) -> Self {
        let otherwise = match address.clone() {
            Address::Queue { name: queue, creates: Some(hint) } => {
                Ok(queue::Declare { queue, durable: true, arguments: hint.arguments_on_use(), ..Default::default() }
                    .into())
            }
            Address::Queue { name, .. } => Err(error(AmqpError::NotFound, format!("no queue '{name}'"))),
            _ => Err(error(AmqpError::NotFound, format!("no exchange '{}'", address.route().0))),
        };
        Self::Require(lookup, otherwise)
    }

    /// A call without effect. It is answered after the channel's earlier requests and deliveries.
    pub(crate) fn barrier(channel: ChannelId) -> Self {
        Self::Call(channel, basic::Qos::default().into())
    }

    pub(crate) fn declare_temporary(hint: Hint) -> Self {
        Self::call(queue::Declare { exclusive: true, arguments: hint.queue_arguments(), ..Default::default() })
    }

    fn channel(&self) -> Option<ChannelId> {
        match self {
            Self::Call(channel, _) => Some(*channel),
            Self::Require(..) | Self::Create(_) | Self::Unbind(..) => Some(CONTROL),
            Self::UpdateSecret(_) => Some(ChannelId::CONNECTION),
            Self::AwaitCloses | Self::RefuseIf(..) => None,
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
        let Some(step) = self.take_step(channel) else { return };
        match (reply, step) {
            (_, Step::Create(lookup)) => {
                self.look_again(lookup, error(AmqpError::NotFound, "the address has just been deleted"))
            }
            (Method::QueueDeclareOk(ok), _) => self.report.declared = Some(ok.queue.detached()),
            (Method::QueuePurgeOk(ok), _) => self.report.removed = ok.message_count,
            (Method::QueueDeleteOk(ok), _) => self.report.removed = ok.message_count,
            _ => {}
        }
    }

    pub(crate) fn handle_answer(&mut self, channel: ChannelId, answer: Answer, broker: &mut Broker) {
        let Some(step) = self.take_step(channel) else { return };
        match (answer, step) {
            (Answer::Queue(info), _) => self.report.queue = Some(info),
            (Answer::Name(info), _) => self.report.name = info,
            (Answer::Refused { code, text }, _) => self.report.error = Some(of_reply(code, &text)),
            (Answer::Found { wall_ms }, _) => self.report.wall_ms = wall_ms,
            (Answer::Bindings(bindings), _) => self.report.bindings = bindings,
            (Answer::Missing, Step::Require(lookup, Ok(declaration))) => {
                broker.send(CONTROL, declaration);
                self.current = Some(Step::Create(lookup));
            }
            (Answer::Missing, Step::Require(_, Err(error))) => {
                (self.report.was_missing, self.report.error) =
                    (error.condition == AmqpError::NotFound.into(), Some(error));
            }
            (Answer::Missing, _) => self.report.was_missing = true,
            _ => {}
        }
    }

    pub(crate) fn handle_failure(&mut self, channel: ChannelId, error: &Error) {
        match self.take_step(channel) {
            Some(Step::Create(lookup)) => self.look_again(lookup, error.clone()),
            Some(_) => self.report.error = Some(error.clone()),
            None => {}
        }
    }

    /// A channel has failed while it was closing, so messages that were sent on it may have been dropped.
    pub(crate) fn handle_failed_close(&mut self, error: &Error) {
        if matches!(self.current, Some(Step::AwaitCloses)) {
            self.report.error = Some(error.clone());
        }
    }

    fn look_again(&mut self, lookup: Extension, otherwise: Error) {
        if let Some((steps, _)) = self.waiting.front_mut() {
            steps.push_front(Step::Require(lookup, Err(otherwise)));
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
            Step::Unbind(method, wanted) => {
                let Some(found) = self.report.bindings.iter().find(|it| fingerprint(it) == *wanted) else { return };
                if let Method::QueueUnbind(queue::Unbind { arguments, .. })
                | Method::ExchangeUnbind(exchange::Unbind { arguments, .. }) = method
                {
                    arguments.clone_from(found);
                }
                broker.send(CONTROL, method.clone());
            }
            Step::RefuseIf(test, error) => {
                self.report.error = self.report.queue.as_ref().is_some_and(*test).then(|| error.clone());
                return;
            }
            Step::AwaitCloses | Step::Create(_) => {}
        }
        self.current = Some(step);
    }
}
