//! One channel: its life cycle, its mode and its unanswered calls. `consumers` and `settlements` hold the rest of it.

use std::collections::VecDeque;
use std::sync::Arc;

use tokio::sync::oneshot;
use understudy_protocol::extension;
use understudy_protocol::xa::XaAnswer;
use understudy_protocol::{ChannelId, DeliveryTag, GotMessage, Method, Publish, Return, confirm, tx};
use understudy_record::ShortStr;
use understudy_session::Request;

use super::confirms::Confirms;
use super::consumers::Consumers;
use super::outbox::Outbox;
use super::settlements::{Ticket, Transaction, Unsettled};
use crate::confirm::Confirmation;
use crate::error::{Error, Result};
use crate::message::Returned;

/// Further calls wait. The limit matters only for calls that are cancelled and repeated while the broker is silent.
const MAX_UNANSWERED_CALLS: usize = 256;

/// The reply to a call, once it arrives.
pub(crate) type Answer = oneshot::Receiver<Result<Reply>>;

#[derive(Debug)]
pub(crate) enum Reply {
    Done,
    Method(Method),
    Got(Ticket, GotMessage),
    Xa(XaAnswer),
}

#[derive(Debug)]
pub(crate) struct ChannelState {
    pub(super) id: ChannelId,
    pub(super) mode: Mode,
    pub(super) consumers: Consumers,
    pub(super) unsettled: Unsettled,
    /// Oldest first, which is the order of the replies.
    calls: VecDeque<Call>,
    /// The reason why the channel has ended.
    end: Option<Error>,
    closing: Closing,
    has_handle: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Closing {
    No,
    /// A closing channel gets no confirms, so the close waits for them.
    AfterConfirms,
    /// The close is unanswered, so the number must not be reused.
    Sent,
}

#[derive(Debug)]
pub(super) enum Mode {
    Plain,
    Confirm(Confirms),
    Transactional(Transaction),
}

#[derive(Debug)]
struct Call {
    /// `None` for `channel.open`.
    request: Option<Method>,
    sender: oneshot::Sender<Result<Reply>>,
    /// The result that replaces the broker's reply.
    verdict: Option<Error>,
}

impl ChannelState {
    pub(super) fn open(id: ChannelId, out: &mut Outbox) -> (Self, Answer) {
        let (sender, answer) = oneshot::channel();
        out.push(id, Request::OpenChannel);
        let channel = Self {
            id,
            mode: Mode::Plain,
            consumers: Consumers::default(),
            unsettled: Unsettled::default(),
            calls: VecDeque::from([Call { request: None, sender, verdict: None }]),
            end: None,
            closing: Closing::No,
            has_handle: true,
        };
        (channel, answer)
    }

    pub(crate) fn check_open(&self) -> Result<()> {
        match &self.end {
            Some(error) => Err(error.clone()),
            None if self.closing != Closing::No => Err(Error::ChannelClosed),
            None => Ok(()),
        }
    }

    /// The reason why the channel has ended, once no close is unanswered.
    pub(crate) fn ended(&self) -> Option<&Error> {
        self.end.as_ref().filter(|_| self.closing == Closing::No)
    }

    pub(crate) fn has_room_for_call(&self) -> bool {
        self.calls.len() < MAX_UNANSWERED_CALLS
    }

    pub(crate) fn call(&mut self, method: impl Into<Method>, out: &mut Outbox) -> Answer {
        self.call_with_verdict(method.into(), None, out)
    }

    pub(super) fn call_with_verdict(&mut self, method: Method, verdict: Option<Error>, out: &mut Outbox) -> Answer {
        let (sender, answer) = oneshot::channel();
        out.push_method(self.id, method.clone());
        self.calls.push_back(Call { request: Some(method), sender, verdict });
        answer
    }

    /// Returns the confirm's receiver, in confirm mode.
    pub(crate) fn publish(
        &mut self,
        publish: Publish,
        out: &mut Outbox,
    ) -> Option<oneshot::Receiver<Result<Confirmation>>> {
        let receiver = match &mut self.mode {
            Mode::Plain => None,
            Mode::Confirm(confirms) => Some(confirms.add(&publish)),
            Mode::Transactional(transaction) => {
                transaction.begin();
                None
            }
        };
        out.push(self.id, Request::Publish(publish));
        receiver
    }

    pub(crate) fn select_confirms(&mut self, out: &mut Outbox) -> Result<Answer> {
        match self.mode {
            Mode::Plain => self.mode = Mode::Confirm(Confirms::default()),
            Mode::Confirm(_) => {}
            Mode::Transactional(_) => return Err(both_modes()),
        }
        Ok(self.call(confirm::Select::default(), out))
    }

    pub(crate) fn select_transactions(&mut self, out: &mut Outbox) -> Result<Answer> {
        match self.mode {
            Mode::Plain if self.consumers.has_auto_ack() => return Err(auto_ack_in_transaction()),
            Mode::Plain => self.mode = Mode::Transactional(Transaction::default()),
            Mode::Confirm(_) => return Err(both_modes()),
            Mode::Transactional(_) => {}
        }
        Ok(self.call(tx::Select {}, out))
    }

    pub(crate) fn close(&mut self, out: &mut Outbox) {
        if self.check_open().is_ok() {
            self.closing = Closing::AfterConfirms;
            self.close_if_confirmed(out);
        }
    }

    pub(super) fn close_if_confirmed(&mut self, out: &mut Outbox) {
        if self.closing == Closing::AfterConfirms && !matches!(&self.mode, Mode::Confirm(it) if !it.is_empty()) {
            self.closing = Closing::Sent;
            out.push(self.id, Request::CloseChannel);
        }
    }

    pub(super) fn release(&mut self, out: &mut Outbox) {
        self.has_handle = false;
        self.close(out);
    }

    /// Whether the number may be reused.
    pub(super) fn is_finished(&self) -> bool {
        !self.has_handle && self.ended().is_some()
    }

    pub(super) fn oldest_request(&self) -> Option<&Method> {
        self.calls.front()?.request.as_ref()
    }

    /// Answers the oldest call.
    pub(super) fn answer(&mut self, reply: Reply) {
        self.try_answer(reply);
    }

    /// The same. Returns whether the caller was still waiting.
    pub(super) fn try_answer(&mut self, reply: Reply) -> bool {
        self.calls.pop_front().is_some_and(|call| call.sender.send(call.verdict.map_or(Ok(reply), Err)).is_ok())
    }

    /// Returns the message if no confirm will report it. The method also carries the answers to XA requests.
    pub(super) fn handle_return(&mut self, returned: &Return) -> Option<Arc<Returned>> {
        if let Some(extension::Answer::Xa(answer)) = extension::Answer::decode(returned) {
            self.answer(Reply::Xa(answer));
            return None;
        }
        match &mut self.mode {
            Mode::Confirm(confirms) => confirms.handle_return(returned),
            _ => Some(Arc::new(Returned::new(returned))),
        }
    }

    /// Returns the returned messages whose future was dropped.
    pub(super) fn handle_confirm(&mut self, tag: DeliveryTag, multiple: bool, is_ack: bool) -> Vec<Arc<Returned>> {
        match &mut self.mode {
            Mode::Confirm(confirms) => confirms.handle_confirm(tag, multiple, is_ack),
            _ => Vec::new(),
        }
    }

    /// The broker has closed the channel. Returns the queues that it consumed.
    pub(super) fn handle_failure(&mut self, error: Error, out: &mut Outbox) -> Vec<ShortStr> {
        // A close that has reached the session is still answered.
        let was_close_discarded = out.discard(self.id);
        let is_close_unanswered = self.closing == Closing::Sent && !was_close_discarded;
        let queues = self.end(error.clone(), &error);
        if is_close_unanswered {
            self.closing = Closing::Sent;
        }
        queues
    }

    /// Ends the channel with `error`, and its unanswered requests with `unanswered`. Returns the queues that it consumed.
    pub(super) fn end(&mut self, error: Error, unanswered: &Error) -> Vec<ShortStr> {
        self.fail_requests(unanswered);
        self.unsettled.invalidate();
        self.closing = Closing::No;
        let error = self.end.get_or_insert(error);
        self.consumers.end_all(error)
    }

    /// Prepares for a new session. Returns the queues of the consumers that are not recreated.
    pub(super) fn reset(&mut self, unanswered: &Error) -> Vec<ShortStr> {
        if self.closing != Closing::No {
            return self.end(unanswered.clone(), unanswered);
        }
        self.fail_requests(unanswered);
        self.unsettled.invalidate();
        if let Mode::Transactional(transaction) = &mut self.mode {
            transaction.interrupt();
        }
        self.consumers.reset(unanswered)
    }

    /// The methods that restore the channel in a new session. `None` if it has ended.
    pub(super) fn setup(&self) -> Option<Vec<Method>> {
        self.check_open().ok()?;
        let mode = match self.mode {
            Mode::Plain => None,
            Mode::Confirm(_) => Some(confirm::Select::default().into()),
            Mode::Transactional(_) => Some(tx::Select {}.into()),
        };
        Some(mode.into_iter().chain(self.consumers.setup()).collect())
    }

    fn fail_requests(&mut self, error: &Error) {
        for call in self.calls.drain(..) {
            let _ = call.sender.send(Err(call.verdict.unwrap_or_else(|| error.clone())));
        }
        if let Mode::Confirm(confirms) = &mut self.mode {
            confirms.fail(error);
        }
    }
}

fn both_modes() -> Error {
    Error::invalid("a channel cannot use both confirms and transactions; open a second channel")
}

pub(super) fn auto_ack_in_transaction() -> Error {
    Error::invalid("auto_ack cannot be used on a transactional channel; acknowledge within the transaction")
}
