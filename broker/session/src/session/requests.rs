//! Turns requests into numbered commands. A method that only changes the channel's mode, or that is wrong for it, is answered here.

use understudy_protocol::{
    ChannelId, Claim, ClientConnection, DeliveryTag, Method, MethodId, Publish, PublishRef, ReplyCode, basic, confirm,
    discovery, queue, session, tx,
};
use understudy_record::ShortStr;

use super::{Phase, Session};
use crate::channel::{Call, CallKind, Channel};
use crate::event::{Fault, REQUEST_BYTES, Request, SessionEvent, argument_bytes, publish_bytes};
use crate::in_flight::{Command, Entry, Held};

impl Session {
    /// Carries out the request, unless its channel waits for an answer.
    pub(super) fn offer(&mut self, id: ChannelId, request: Request) {
        match (self.channels.get_mut(&id), request) {
            (Some(channel), request) if channel.call.is_some() => {
                self.waiting = (self.waiting.0 + 1, self.waiting.1 + request.bytes());
                channel.waiting.push_back(request);
            }
            (None, Request::OpenChannel) if id != ChannelId::CONNECTION => {
                self.channels.insert(id, Channel::default());
                self.call(id, CallKind::Open, true);
            }
            (_, Request::OpenChannel) => {
                let cause = understudy_protocol::channel::Open::ID;
                self.fail(Fault::new(ReplyCode::ChannelError, cause, "second 'channel.open' seen"));
            }
            // These have crossed the channel's failure.
            (None, Request::CloseChannel) => self.events.push_back(SessionEvent::ChannelClosed(id)),
            (None, _) => {}
            (Some(_), Request::CloseChannel) => self.close_channel(id, true),
            (Some(_), Request::Publish(publish)) => self.publish(id, publish),
            (Some(_), Request::Method(method)) => self.carry_out(id, method),
        }
    }

    /// Offers a request that has waited.
    pub(super) fn offer_waiting(&mut self, id: ChannelId, request: Request) {
        if self.phase == Phase::Attached {
            self.waiting = (self.waiting.0 - 1, self.waiting.1 - request.bytes());
            self.offer(id, request);
        }
    }

    /// Continues with the requests that waited for the channel's call.
    pub(super) fn continue_channel(&mut self, id: ChannelId) {
        while self.phase == Phase::Attached
            && let Some(channel) = self.channels.get_mut(&id).filter(|channel| channel.call.is_none())
            && let Some(request) = channel.waiting.pop_front()
        {
            self.offer_waiting(id, request);
        }
    }

    /// Tells the broker which outcomes and no-ack deliveries have arrived.
    pub(super) fn report(&mut self) {
        if self.outcomes_reported < self.outcomes_received {
            self.outcomes_reported = self.outcomes_received;
            self.send_uncounted(ChannelId::CONNECTION, session::Received { number: self.outcomes_received });
        }
        for id in std::mem::take(&mut self.to_report) {
            match self.channels.get(&id) {
                Some(channel) if channel.may_report_taken() => self.report_taken(id),
                Some(channel) if channel.deliveries.has_unreported() => _ = self.to_report.insert(id),
                _ => {}
            }
        }
    }

    /// Sends the channel's call, for the first time or again.
    pub(super) fn send_call(&mut self, id: ChannelId) {
        let (Some(channel), Some(link)) = (self.channels.get_mut(&id), &mut self.link) else { return };
        let Some(call) = &mut channel.call else { return };
        channel.deliveries.forget_call();
        self.sequence += 1;
        call.sequence = self.sequence;
        let first_sequence = *call.first_sequence.get_or_insert(self.sequence);
        match &call.kind {
            CallKind::Open => link.open_channel(id),
            CallKind::Close => link.close_channel(id),
            // A group declares the queue before the session's log has its name, so a repetition must lead to the same name.
            CallKind::Method(Method::QueueDeclare(declare))
                if declare.queue.is_empty() && !declare.passive && takes_numbered_declarations(link) =>
            {
                let queue = discovery::numbered_declaration(first_sequence);
                link.send_method(id, &queue::Declare { queue, ..declare.clone() }.into());
            }
            CallKind::Method(method) => link.send_method(id, method),
        }
    }

    /// Sends a command and keeps it until it is committed or, with `in_transaction`, until its transaction ends.
    pub(super) fn send(&mut self, id: ChannelId, command: Command, in_transaction: bool) {
        let Some(link) = &mut self.link else { return };
        let mut bytes = REQUEST_BYTES;
        match &command {
            Command::Publish { publish, .. } => {
                let message = PublishRef {
                    exchange: publish.exchange.as_bytes(),
                    routing_key: publish.routing_key.as_bytes(),
                    mandatory: publish.mandatory,
                    properties: publish.properties.as_bytes(),
                    body: &publish.body,
                };
                if let Err(error) = link.publish_with(id, &message, publish.immediate) {
                    return self.fail(Fault::new(ReplyCode::FrameError, basic::Publish::ID, error.to_string()));
                }
                bytes = publish_bytes(publish);
            }
            Command::Settle { method, .. } => {
                link.send_method(id, method);
                bytes += argument_bytes(method);
            }
            Command::SelectTransactions => link.send_method(id, &tx::Select {}.into()),
            Command::Other => {}
        }
        self.sequence += 1;
        let channel = if in_transaction { self.channels.get_mut(&id) } else { None };
        let command = match channel.and_then(|channel| channel.transaction.as_mut()) {
            Some(transaction) => {
                self.transaction_bytes += command.kept_bytes();
                transaction.push(command.detached());
                Command::Other
            }
            None => command,
        };
        self.in_flight.push(Entry { sequence: self.sequence, channel: id, bytes, command });
    }

    /// Ends the channel's transaction and returns its commands.
    pub(super) fn take_transaction(&mut self, id: ChannelId) -> Vec<Command> {
        let transaction = self.channels.get_mut(&id).and_then(|channel| channel.transaction.as_mut());
        let commands = transaction.map(std::mem::take).unwrap_or_default();
        self.transaction_bytes -= commands.iter().map(Command::kept_bytes).sum::<usize>();
        commands
    }

    fn publish(&mut self, id: ChannelId, publish: Publish) {
        let (size, max) = (publish.body.len() as u64, self.max_message_bytes);
        if size > max {
            let text = format!("message size {size} is larger than configured max size {max}");
            return self.refuse(id, basic::Publish::ID, text);
        }
        let Some(channel) = self.channels.get_mut(&id) else { return };
        channel.published = channel.published.map(|published| published + 1);
        let (confirm, in_transaction) = (channel.published.map(DeliveryTag), channel.transaction.is_some());
        self.send(id, Command::Publish { publish, confirm }, in_transaction);
    }

    fn carry_out(&mut self, id: ChannelId, method: Method) {
        let (cause, Some(channel)) = (method.id(), self.channels.get_mut(&id)) else { return };
        match method {
            Method::BasicAck(basic::Ack { delivery_tag, multiple })
            | Method::BasicNack(basic::Nack { delivery_tag, multiple, .. }) => {
                self.settle(id, delivery_tag, multiple, method);
            }
            Method::BasicReject(basic::Reject { delivery_tag, .. }) => self.settle(id, delivery_tag, false, method),
            Method::BasicRecoverAsync(basic::RecoverAsync { requeue: true }) => self.recover(id),
            Method::BasicRecover(basic::Recover { requeue: true }) => {
                self.recover(id);
                self.events.push_back(SessionEvent::Method(id, basic::RecoverOk {}.into()));
            }
            Method::ConfirmSelect(_) if channel.transaction.is_some() => {
                self.refuse(id, cause, "cannot switch from tx to confirm mode");
            }
            Method::ConfirmSelect(confirm::Select { no_wait }) => {
                channel.published.get_or_insert(0);
                self.events.extend((!no_wait).then(|| SessionEvent::Method(id, confirm::SelectOk {}.into())));
            }
            Method::TxSelect(_) if channel.published.is_some() => {
                self.refuse(id, cause, "cannot switch from confirm to tx mode");
            }
            Method::TxSelect(_) => {
                if channel.transaction.is_none() {
                    channel.transaction = Some(Vec::new());
                    self.send(id, Command::SelectTransactions, false);
                }
                self.events.push_back(SessionEvent::Method(id, tx::SelectOk {}.into()));
            }
            Method::TxRollback(_) if channel.transaction.is_some() => self.roll_back(id),
            Method::SessionRestoreConsumer(carrier) => self.carry_out_extension(id, carrier),
            method => self.call_method(id, method),
        }
    }

    /// Every call waits for its answer, even with `no-wait`, so that the session knows what it has to restore.
    fn call_method(&mut self, id: ChannelId, mut method: Method) {
        let no_wait = match &mut method {
            Method::ExchangeDeclare(method) => &mut method.no_wait,
            Method::ExchangeDelete(method) => &mut method.no_wait,
            Method::ExchangeBind(method) => &mut method.no_wait,
            Method::ExchangeUnbind(method) => &mut method.no_wait,
            Method::QueueDeclare(method) => &mut method.no_wait,
            Method::QueueBind(method) => &mut method.no_wait,
            Method::QueuePurge(method) => &mut method.no_wait,
            Method::QueueDelete(method) => &mut method.no_wait,
            Method::BasicCancel(method) => &mut method.no_wait,
            Method::BasicConsume(method) => {
                let tag = &method.consumer_tag;
                method.consumer_tag = if tag.is_empty() { self.generate_tag() } else { tag.detached() };
                (method.queue, method.arguments) = (method.queue.detached(), method.arguments.detached());
                &mut method.no_wait
            }
            Method::QueueUnbind(_)
            | Method::BasicQos(_)
            | Method::BasicGet(_)
            | Method::BasicRecover(_)
            | Method::BasicRecoverAsync(_)
            | Method::TxCommit(_)
            | Method::TxRollback(_) => &mut false,
            other => {
                let text = format!("a client must not send {}", other.name());
                return self.fail(Fault::new(ReplyCode::CommandInvalid, other.id(), text));
            }
        };
        let is_awaited = !std::mem::take(no_wait);
        self.call(id, CallKind::Method(method), is_awaited);
    }

    pub(super) fn call(&mut self, id: ChannelId, kind: CallKind, is_awaited: bool) {
        // The broker must know first that these have arrived: a close requeues the others.
        if self.channels.get(&id).is_some_and(Channel::may_report_taken) {
            self.report_taken(id);
        }
        if let Some(channel) = self.channels.get_mut(&id) {
            channel.call = Some(Call { sequence: 0, first_sequence: None, kind, is_awaited, outcome: None });
        }
        if self.phase == Phase::Attached {
            self.send_call(id);
        }
    }

    pub(super) fn close_channel(&mut self, id: ChannelId, is_awaited: bool) {
        self.channels.get_mut(&id).into_iter().for_each(|channel| channel.published = None);
        self.call(id, CallKind::Close, is_awaited);
    }

    /// Closes the channel with 406, as the broker would.
    fn refuse(&mut self, id: ChannelId, cause: MethodId, text: impl Into<String>) {
        self.events.push_back(SessionEvent::ChannelFailed(id, Fault::new(ReplyCode::PreconditionFailed, cause, text)));
        self.close_channel(id, false);
    }

    fn settle(&mut self, id: ChannelId, tag: DeliveryTag, multiple: bool, mut method: Method) {
        let Some(channel) = self.channels.get_mut(&id) else { return };
        let in_transaction = channel.transaction.is_some();
        let Some(deliveries) = channel.deliveries.take(tag, multiple) else {
            return self.refuse(id, method.id(), format!("unknown delivery tag {}", tag.0));
        };
        let Some((last, _)) = deliveries.last() else { return };
        // On the broker, tag 0 would include deliveries that are still on their way.
        if let Method::BasicAck(basic::Ack { delivery_tag, .. }) | Method::BasicNack(basic::Nack { delivery_tag, .. }) =
            &mut method
        {
            *delivery_tag = *last;
        }
        self.send(id, Command::Settle { method, deliveries }, in_transaction);
    }

    /// Names the deliveries, so that a repetition requeues no later ones.
    fn recover(&mut self, id: ChannelId) {
        let all = self.channels.get_mut(&id).and_then(|channel| channel.deliveries.take(DeliveryTag(0), true));
        for deliveries in all.unwrap_or_default().chunks(Claim::PER_METHOD).map(<[_]>::to_vec) {
            let tags = DeliveryTag::encode_all(deliveries.iter().map(|(tag, _)| *tag));
            self.send(id, Command::Settle { method: session::Requeue { tags }.into(), deliveries }, false);
        }
    }

    pub(super) fn undo_transaction(&mut self, id: ChannelId) {
        let commands = self.take_transaction(id);
        if let Some(channel) = self.channels.get_mut(&id) {
            channel.deliveries.undo(commands);
        }
    }

    /// Needs no answer and no repetition: a new link starts without the transaction.
    fn roll_back(&mut self, id: ChannelId) {
        self.undo_transaction(id);
        self.send_uncounted(id, tx::Rollback {});
        self.send(id, Command::Other, false);
        self.events.push_back(SessionEvent::Method(id, tx::RollbackOk {}.into()));
    }

    fn report_taken(&mut self, id: ChannelId) {
        let deliveries: Vec<(DeliveryTag, Held)> =
            self.channels.get_mut(&id).map(|channel| channel.deliveries.take_unreported()).unwrap_or_default();
        let Some(up_to) = deliveries.iter().map(|(tag, _)| *tag).max() else { return };
        let command = Command::Settle { method: session::Taken { up_to }.into(), deliveries };
        match self.phase {
            Phase::Attached => self.send(id, command, false),
            // It gets its number when the commands are repeated.
            _ => self.in_flight.push(Entry { sequence: u64::MAX, channel: id, bytes: 0, command }),
        }
    }

    /// The session chooses the tag, so that a repeated `basic.consume` has the same one.
    fn generate_tag(&mut self) -> ShortStr {
        self.generated_tags = self.generated_tags.wrapping_add(1);
        let tag = format!("amq.ctag-{:014x}{:08x}", self.id.unwrap_or_default(), self.generated_tags);
        ShortStr::try_from(tag.as_str()).unwrap_or_default()
    }
}

fn takes_numbered_declarations(link: &ClientConnection) -> bool {
    link.server_properties().has_capability(discovery::NUMBERED_DECLARATIONS_CAPABILITY)
}
