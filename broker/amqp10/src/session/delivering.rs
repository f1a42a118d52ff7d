//! Passes the broker's deliveries to their links, and the client's dispositions to the broker.

use std::collections::VecDeque;

use bytes::Bytes;
use fe2o3_amqp_types::definitions::{AmqpError, LinkError, Role};
use fe2o3_amqp_types::messaging::{DeliveryState, Modified, Outcome};
use fe2o3_amqp_types::performatives::Disposition;
use understudy_protocol::Delivery;
use understudy_record::{Body, ShortStr};

use super::download::{Download, StoredBody};
use super::settlements::Verdict;
use super::window::Outgoing;
use super::{Context, Link, Session, Then};
use crate::error::{Error, error, over_limit};
use crate::job::Step;
use crate::limits::MAX_RESPONSES;
use crate::message::{Wrapping, to_headers};

impl Session {
    pub(crate) fn handle_delivery(&mut self, delivery: &Delivery, stored: Option<StoredBody>, cx: &mut Context) {
        let tag = delivery.delivery_tag;
        let Some(&handle) = self.consumers.get(&delivery.consumer_tag) else {
            // It has crossed the link's detach. The session ignores the release of a browser's copy.
            self.settlements.note_delivered(delivery);
            return self.settlements.settle(tag, Verdict::Release);
        };
        let Some(Link::Out(outlet)) = self.links.get_mut(&handle) else { return };
        self.changed.insert(handle);
        if !outlet.sends_copies() {
            self.settlements.note_delivered(delivery);
        }
        let (pieces, download) = match stored.map(|body| Download::begin(delivery, outlet.reads_stream(), body)) {
            Some((download, start)) => (VecDeque::from([start]), Some(Box::new(download))),
            None => (Wrapping::of(delivery, outlet.reads_stream()).around(&delivery.body), None),
        };
        let present: usize = pieces.iter().map(Bytes::len).sum();
        let (bytes, max) = (present + download.as_ref().map_or(0, |it| it.bytes()), outlet.max_message_bytes());
        if bytes as u64 <= max {
            outlet.note_size(bytes);
            return outlet.push(Outgoing { tag: Some(tag), pieces, bytes: present, download });
        }
        let text = format!("a message of {bytes} bytes exceeds the link's max-message-size of {max}");
        self.fail_link(handle, error(LinkError::MessageSizeExceeded, text), cx);
        self.settlements.settle(tag, Verdict::Requeue);
    }

    pub(crate) fn wanted_piece(&self) -> Option<(&StoredBody, usize)> {
        self.window.wanted_piece()
    }

    /// Returns whether this session has taken it.
    pub(crate) fn add_piece(&mut self, place: (&StoredBody, usize), piece: &Body) -> bool {
        self.window.add_piece(place, piece)
    }

    pub(crate) fn handle_drained(&mut self, consumer_tag: &ShortStr, number: u64) {
        if let Some(Ok(Link::Out(outlet))) = self.consumers.get(consumer_tag).copied().map(|handle| self.link(handle)) {
            outlet.handle_drained(number);
        }
    }

    /// Withdraws the broker's credit if messages wait for the session window, and starts a job that releases them. No client frame
    /// is handled until those in transit have arrived, so none of them overtakes a released one. Returns whether there were any.
    pub(crate) fn shed_backlog(&mut self, cx: &mut Context) -> bool {
        let Some(channel) = self.settlements.channel().filter(|_| self.window.room() == 0) else { return false };
        let mut has_backlog: bool = false;
        for link in self.links.values_mut() {
            if let Link::Out(outlet) = link {
                has_backlog |= outlet.stop_for_window();
                outlet.update_broker(&self.window, &self.settlements, cx);
            }
        }
        if has_backlog {
            self.start_job([Step::barrier(channel)], Then::Shed, cx);
        }
        has_backlog
    }

    pub(super) fn release_backlog(&mut self) {
        for link in self.links.values_mut() {
            if let Link::Out(outlet) = link {
                outlet.release_backlog(&mut self.settlements);
            }
        }
        self.review_links();
    }

    pub(super) fn respond(&mut self, response: Bytes, cx: &mut Context) {
        let Some(handle) = self.responses else { return };
        match self.link(handle) {
            Ok(Link::Out(outlet)) if outlet.held_messages() < MAX_RESPONSES => {
                outlet.push(Outgoing { tag: None, bytes: response.len(), pieces: [response].into(), download: None });
            }
            _ => self.fail_link(handle, over_limit(format!("{MAX_RESPONSES} responses are waiting for credit")), cx),
        }
    }

    /// An error ends the session.
    pub(super) fn handle_disposition(&mut self, disposition: Disposition, cx: &mut Context) -> Result<(), Error> {
        let Disposition { role: Role::Receiver, first, last, settled, state, .. } = disposition else { return Ok(()) };
        let (outcome, transaction) = match state {
            Some(DeliveryState::TransactionalState(state)) => (state.outcome, Some(state.txn_id)),
            Some(DeliveryState::Accepted(it)) => (Some(Outcome::Accepted(it)), None),
            Some(DeliveryState::Rejected(it)) => (Some(Outcome::Rejected(it)), None),
            Some(DeliveryState::Released(it)) => (Some(Outcome::Released(it)), None),
            Some(DeliveryState::Modified(it)) => (Some(Outcome::Modified(it)), None),
            _ => (None, None),
        };
        let Some(verdict) = outcome.as_ref().map(Verdict::of).or(settled.then_some(Verdict::Requeue)) else {
            return Ok(());
        };
        let last = last.unwrap_or(first);
        let deliveries = self.settlements.take(first, last);
        if let Some(Outcome::Modified(Modified { message_annotations: Some(annotations), .. })) = &outcome {
            self.settlements.annotate(&deliveries, &to_headers(annotations), &mut cx.broker);
        }
        let Some(id) = transaction else {
            deliveries.into_iter().for_each(|delivery| self.settlements.apply(delivery, verdict, settled));
            return Ok(());
        };
        // After a commit, some clients settle their deliveries with the state that they had in the transaction.
        let found = cx.transactions.find(&id);
        let transaction = if deliveries.is_empty() && found.is_err() { return Ok(()) } else { found? };
        if !transaction.admits(self.window.channel()) {
            deliveries.into_iter().for_each(|delivery| self.settlements.apply(delivery, Verdict::Requeue, settled));
            return Ok(());
        }
        let is_repeated = transaction.has_verdict(first) && transaction.has_verdict(last);
        let is_complete = deliveries.len() > last.wrapping_sub(first) as usize;
        deliveries.into_iter().for_each(|delivery| transaction.add_verdict(delivery, verdict, settled));
        if !is_complete && !is_repeated {
            transaction
                .fail(&error(AmqpError::IllegalState, "one of its messages had been settled or requeued already"));
        }
        Ok(())
    }
}
