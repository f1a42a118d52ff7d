//! A channel that works with a server-named queue of its own. Nobody else uses the queue, so the channel knows every count
//! and every next message exactly, and notices a command that is lost or takes effect twice.

use std::collections::VecDeque;

use rand::Rng;
use understudy_protocol::{FieldTable, basic, queue};
use understudy_record::ShortStr;

use super::{Answer, Channel, Context, Phase, Role};
use crate::ledger::MessageId;
use crate::sessions::ledger::{Fate, Queue};

const EXCHANGE: &str = "amq.direct";

#[derive(Debug, Default)]
pub(super) struct PrivateQueue {
    name: ShortStr,
    /// Otherwise it is exclusive.
    is_auto_delete: bool,
    is_bound: bool,
    /// Its consumer has been started and cancelled.
    was_consumed: bool,
    /// After all requests so far, without the messages that have arrived.
    messages: VecDeque<MessageId>,
}

impl Channel {
    /// Call when every earlier request has been answered.
    pub(super) fn work_as_owner(&mut self, cx: &mut Context<'_>) {
        let Some(own) = &mut self.private else { return self.declare_own_queue(cx) };
        let (queue, message_count) = (own.name.clone(), own.messages.len() as u32);
        let passive = queue::Declare { queue: queue.clone(), passive: true, ..Default::default() };
        let (is_consuming, is_unreplicated) = (self.consumer.is_some(), self.role == Role::Unreplicated);
        match cx.rng.random_range(0..12) {
            _ if own.is_auto_delete && own.was_consumed => {
                self.begin_end(Phase::Failing, cx);
                self.send(passive, cx);
            }
            // A queue that has never had a consumer is not deleted automatically.
            _ if !is_consuming && (own.is_auto_delete || is_unreplicated) => self.consume(queue, is_unreplicated, cx),
            0 if is_consuming && message_count == 0 && !is_unreplicated => {
                own.was_consumed = true;
                self.cancel(cx);
            }
            1 => self.toggle_binding(cx),
            _ if is_consuming => self.publish_to_own_queue(cx),
            2 => self.consume(queue, false, cx),
            3 | 4 => {
                own.messages.clear();
                let answer = Answer::Exactly(queue::PurgeOk { message_count }.into());
                self.call(queue::Purge { queue, no_wait: false }, answer, cx);
                // A purge that is repeated would take these too.
                self.publish_to_own_queue(cx);
            }
            5 => {
                self.private = None;
                let answer = Answer::Exactly(queue::DeleteOk { message_count }.into());
                self.call(queue::Delete { queue, ..Default::default() }, answer, cx);
            }
            6 => {
                let answer = queue::DeclareOk { queue, message_count, consumer_count: 0 };
                self.call(passive, Answer::Exactly(answer.into()), cx);
            }
            7 | 8 => {
                let no_ack = cx.rng.random_bool(0.5);
                let answer = if message_count > 0 { Answer::Got { no_ack } } else { Answer::Any(basic::GetEmpty::ID) };
                self.call(basic::Get { queue, no_ack }, answer, cx);
            }
            _ => self.publish_to_own_queue(cx),
        }
    }

    pub(super) fn name_own_queue(&mut self, name: ShortStr) {
        if let Some(own) = &mut self.private {
            own.name = name;
        }
    }

    pub(super) fn check_own_order(&mut self, id: MessageId) -> Result<(), String> {
        match self.private.as_mut().map(|own| own.messages.pop_front()) {
            Some(next) if next != Some(id) => Err(format!("message {id} came from a queue whose next is {next:?}")),
            _ => Ok(()),
        }
    }

    pub(super) fn awaits_own_messages(&self) -> bool {
        self.consumer.is_some() && self.private.as_ref().is_some_and(|own| !own.messages.is_empty())
    }

    /// Whether it consumes from a queue whose messages no other replica has.
    pub(in crate::sessions) fn depends_on_primary(&self) -> bool {
        self.role == Role::Unreplicated && self.phase == Phase::Open && self.consumer.is_some()
    }

    fn declare_own_queue(&mut self, cx: &mut Context<'_>) {
        let mut arguments = FieldTable::new();
        if self.role == Role::Unreplicated {
            arguments = arguments.with("x-understudy-replicate", "configuration");
        }
        let auto_delete = self.role == Role::Owner && cx.rng.random_bool(0.3);
        self.private = Some(PrivateQueue { is_auto_delete: auto_delete, ..PrivateQueue::default() });
        let declare = queue::Declare { exclusive: !auto_delete, auto_delete, arguments, ..Default::default() };
        self.call(declare, Answer::Declared, cx);
    }

    fn toggle_binding(&mut self, cx: &mut Context<'_>) {
        let Some(own) = &mut self.private else { return };
        let (queue, routing_key, exchange) = (own.name.clone(), own.name.clone(), ShortStr::from_static(EXCHANGE));
        own.is_bound = !own.is_bound;
        if own.is_bound {
            self.send(queue::Bind { queue, exchange, routing_key, no_wait: true, ..Default::default() }, cx);
        } else {
            let unbind = queue::Unbind { queue, exchange, routing_key, ..Default::default() };
            self.call(unbind, Answer::Any(queue::UnbindOk::ID), cx);
        }
        self.publish_to_own_queue(cx);
    }

    fn publish_to_own_queue(&mut self, cx: &mut Context<'_>) {
        for _ in 0..cx.rng.random_range(1..=3) {
            let Some(own) = &mut self.private else { return };
            let exchange = if cx.rng.random_bool(0.3) { EXCHANGE } else { "" };
            let to = (exchange, own.name.clone());
            if exchange == EXCHANGE && !own.is_bound {
                self.publish_unroutable(to, cx);
            } else {
                let id = cx.ledger.publish(self.stream, Queue::Private, Fate::Unknown);
                own.messages.push_back(id);
                self.publish(id, to, cx);
            }
        }
    }
}
