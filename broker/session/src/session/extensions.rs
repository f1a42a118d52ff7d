//! The client side of [`understudy_protocol::extension`].

use understudy_protocol::extension::{Answer, Extension, are_supported};
use understudy_protocol::xa::{XaAnswer, XaCode, XaRequest};
use understudy_protocol::{
    ChannelId, Claim, DeliveryTag, Method, MethodId, Properties, ReplyCode, Return, session, tx,
};
use understudy_record::{OutcomeKind, ShortStr};

use super::Session;
use crate::channel::{CallKind, Channel};
use crate::event::{Fault, SessionEvent};
use crate::in_flight::Command;

impl Session {
    pub(super) fn carry_out_extension(&mut self, id: ChannelId, carrier: session::RestoreConsumer) {
        self.uses_extensions = true;
        self.check_extensions();
        let Some(channel) = self.channels.get_mut(&id) else { return };
        match Extension::decode(&carrier.arguments) {
            Some(Extension::Credit { consumer_tag, credit }) => {
                // A resume restores the credit with its consumer, so the command is not repeated.
                channel.consumers.credit_mut(&consumer_tag).into_iter().for_each(|own| own.update(credit));
                self.send_once(id, carrier);
            }
            Some(Extension::Identify { link, properties }) => {
                match properties.is_empty() {
                    true => self.identity.remove(&link),
                    false => self.identity.insert(link, properties),
                };
                self.send_once(id, carrier);
            }
            Some(Extension::Release { tags }) => self.release(id, tags, |tags| Extension::Release { tags }),
            Some(Extension::Decline { tags }) => self.release(id, tags, |tags| Extension::Decline { tags }),
            // Each is repeated with the settlements or the transaction that it belongs to.
            Some(Extension::Xa(XaRequest::Start { .. }) | Extension::Annotate { .. }) => {
                self.send(id, Command::Settle { method: carrier.into(), deliveries: Vec::new() }, true)
            }
            Some(Extension::NackReturns) => channel.nacks_returns = true,
            Some(_) => self.call(id, CallKind::Method(carrier.into()), true),
            None => {
                let text = "a client must not send session.restore-consumer";
                self.fail(Fault::new(ReplyCode::CommandInvalid, session::RestoreConsumer::ID, text));
            }
        }
    }

    /// It concerns the connection, but its carrier needs a channel that the broker has opened.
    pub(super) fn send_identity(&mut self) {
        let is_open = |channel: &Channel| channel.call.is_none() || channel.called().is_some();
        if let Some((&id, _)) = self.channels.iter().find(|(_, channel)| is_open(channel)) {
            for (link, properties) in self.identity.clone() {
                self.send_once(id, Extension::Identify { link, properties });
            }
        }
    }

    /// Grants the credit that the channel's consumers were restored without.
    pub(super) fn send_withheld_credits(&mut self, id: ChannelId) {
        let credits = self.channels.get_mut(&id).map(|channel| channel.consumers.take_withheld_credits());
        for (consumer_tag, credit) in credits.unwrap_or_default() {
            self.send_once(id, Extension::Credit { consumer_tag, credit });
        }
    }

    /// Sends a command that a resume does not repeat.
    fn send_once(&mut self, id: ChannelId, method: impl Into<Method>) {
        self.send_uncounted(id, method);
        self.send(id, Command::Other, false);
    }

    /// Ends the session if it uses extensions that its broker lacks. An older primary would ignore the consumers' credit.
    pub(super) fn check_extensions(&mut self) {
        if self.uses_extensions && self.link.as_ref().is_some_and(|link| !are_supported(link.server_properties())) {
            let text = "the primary does not support AMQP 1.0 or XA: upgrade all brokers";
            self.fail(Fault::new(ReplyCode::ConnectionForced, MethodId::NONE, text));
        }
    }

    pub(super) fn handle_answer(&mut self, id: ChannelId, carrier: Return) {
        let Some(answer) = Answer::decode(&carrier) else { return self.fail_on_violation("basic.return") };
        let Some(channel) = self.channels.get_mut(&id).filter(|channel| !channel.is_closing()) else { return };
        let ends_transaction = channel.called().is_some_and(ends_transaction);
        match answer {
            Answer::Drained { consumer_tag, drain } => {
                let credit = channel.consumers.credit_mut(&consumer_tag);
                // Otherwise a later credit has replaced that drain.
                let Some(credit) = credit.filter(|credit| credit.drain() == Some(drain)) else { return };
                credit.end_drain();
            }
            _ if channel.call.take().is_none() => return self.fail_on_violation("an answer without a question"),
            // It has had no effect, so a resume may repeat the commit if this answer is lost.
            Answer::RolledBack { .. } if ends_transaction => self.undo_transaction(id),
            _ if ends_transaction => _ = self.take_transaction(id),
            _ => {}
        }
        self.events.push_back(SessionEvent::Return(id, carrier));
        self.continue_channel(id);
    }

    /// Answers a commit or an XA request from its outcome, which may now be confirmed.
    pub(super) fn finish_logged_call(&mut self, id: ChannelId) {
        let call = self.channels.get(&id).and_then(|it| it.called().and_then(xa_request).and(it.call.as_ref()));
        let Some(OutcomeKind::Applied { count }) = call.and_then(|call| call.outcome.clone()) else {
            return self.finish_call(id, tx::CommitOk {}.into());
        };
        let Some(code) = XaCode::from_number(count.cast_signed()) else {
            return self.fail_on_violation("an unknown XA result");
        };
        let cause = match code {
            XaCode::Ok | XaCode::ReadOnly => "",
            XaCode::TimedOut => "the branch was not prepared within its timeout",
            _ => "the explanation was lost with the connection; see the log of the primary at that time",
        };
        let (body, [text, exchange, routing_key]) =
            (Answer::Xa(XaAnswer::new(code, cause)).encode().into(), [ShortStr::EMPTY; 3]);
        self.handle_answer(
            id,
            Return { code: Answer::CODE.number(), text, exchange, routing_key, properties: Properties::EMPTY, body },
        );
    }

    /// The deliveries are forgotten at once. The broker does not log a release, so another client may hold
    /// the messages under the same identities by the time of a resume.
    fn release(&mut self, id: ChannelId, mut tags: Vec<DeliveryTag>, command: fn(Vec<DeliveryTag>) -> Extension) {
        let Some(channel) = self.channels.get_mut(&id) else { return };
        tags.retain(|tag| channel.deliveries.take(*tag, false).is_some());
        for tags in tags.chunks(Claim::PER_METHOD) {
            self.send_once(id, command(tags.to_vec()));
        }
    }
}

pub(super) fn xa_request(method: &Method) -> Option<XaRequest> {
    let Method::SessionRestoreConsumer(carrier) = method else { return None };
    if let Extension::Xa(request) = Extension::decode(&carrier.arguments)? { Some(request) } else { None }
}

pub(super) fn ends_transaction(method: &Method) -> bool {
    matches!(method, Method::TxCommit(_)) || xa_request(method).is_some_and(|request| request.ends_transaction())
}
