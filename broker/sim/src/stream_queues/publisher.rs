//! Publishes to all streams: one shared message with a confirm, or a copy for each stream in a transaction.

use std::collections::BTreeMap;

use rand::Rng;
use understudy_protocol::{BasicProperties, FieldTable, Method, Publish, confirm, tx};
use understudy_record::ShortStr;
use understudy_session::Request;

use super::ledger::{Batch, filter_value};
use super::{Context, EXCHANGE, Phase, Stream};
use crate::bodies::Label;
use crate::ledger::MessageId;

/// Enough for several chunks to be uncommitted.
const MAX_UNCONFIRMED: usize = 30;

pub(super) struct Publisher {
    number: u64,
    is_transactional: bool,
    /// The streams are declared and bound.
    is_ready: bool,
    sent: u64,
    /// By delivery tag, or by the number of the commit.
    unanswered: BTreeMap<u64, Batch>,
}

impl Publisher {
    pub(super) fn new(is_transactional: bool, cx: &mut Context) -> Self {
        cx.send(if is_transactional { Method::from(tx::Select {}) } else { confirm::Select::default().into() });
        Self { number: cx.new_number(), is_transactional, is_ready: false, sent: 0, unanswered: BTreeMap::new() }
    }

    pub(super) fn awaited(&self) -> Option<String> {
        let unanswered = self.unanswered.values().next().map(|batch| format!("the answer to messages {batch:?}"));
        unanswered.or_else(|| (!self.is_ready).then(|| "the answers to its declarations".to_owned()))
    }

    pub(super) fn act(&mut self, cx: &mut Context) {
        if !self.is_ready || cx.phase != Phase::Working || cx.settings.pause.contains(&cx.now) {
            return;
        }
        let share = if cx.settings.is_burst { 0.8 } else { 0.08 };
        let (limit, share) = if self.is_transactional { (1, 0.05) } else { (MAX_UNCONFIRMED, share) };
        while self.unanswered.len() < limit && cx.rng.random_bool(share) {
            let batch = cx.ledger.new_batch(if self.is_transactional { cx.rng.random_range(1..5) } else { 1 });
            batch.clone().for_each(|id| self.publish(id, cx));
            if self.is_transactional {
                if cx.rng.random_bool(0.2) {
                    return cx.send(tx::Rollback {});
                }
                cx.send(tx::Commit {});
            }
            cx.ledger.note_sent(self.number, batch.clone());
            self.sent += 1;
            self.unanswered.insert(self.sent, batch);
        }
    }

    pub(super) fn handle(&mut self, method: &Method, cx: &mut Context) -> Result<(), String> {
        let answered = match method {
            Method::BasicAck(ack) => (if ack.multiple { 0 } else { ack.delivery_tag.0 })..=ack.delivery_tag.0,
            Method::TxCommitOk(_) => 0..=self.sent,
            Method::BasicNack(_) => return Err("a stream has refused a message".to_owned()),
            _ => {
                self.is_ready |= matches!(method, Method::ConfirmSelectOk(_) | Method::TxSelectOk(_));
                return Ok(());
            }
        };
        self.unanswered
            .iter()
            .filter(|(tag, _)| answered.contains(tag))
            .for_each(|(_, it)| cx.ledger.note_confirmed(it));
        self.unanswered.retain(|tag, _| !answered.contains(tag));
        Ok(())
    }

    fn publish(&self, id: MessageId, cx: &mut Context) {
        let filler = if cx.rng.random_bool(cx.settings.large_share) { 400..1500 } else { 0..80 };
        let headers = filter_value(id).map(|value| FieldTable::new().with("x-stream-filter-value", value));
        let shared = Publish {
            exchange: ShortStr::from_static(EXCHANGE),
            routing_key: ShortStr::EMPTY,
            mandatory: false,
            immediate: false,
            properties: BasicProperties { delivery_mode: Some(2), headers, ..Default::default() }.encode(),
            body: Label { id, attempt: 0 }.chunk(0, cx.rng.random_range(filler)),
        };
        if self.is_transactional {
            let copy = |to: Stream| Publish { exchange: ShortStr::EMPTY, routing_key: to.queue(), ..shared.clone() };
            cx.requests.extend(Stream::ALL.map(copy).map(Request::Publish));
        } else {
            cx.requests.push(Request::Publish(shared));
        }
    }
}
