//! The channel that a session's consumers and transactions share, and its unsettled deliveries.
//!
//! The channel becomes transactional with the first commit, and cannot change back. From then on, settlements outside a
//! transaction get a commit of their own.

use std::collections::{BTreeMap, VecDeque};

use fe2o3_amqp_types::messaging::{Accepted, DeliveryState, Modified, Outcome, Rejected, Released};
use understudy_protocol::extension::{Extension, MAX_ANNOTATED};
use understudy_protocol::xa::{XaRequest, Xid};
use understudy_protocol::{ChannelId, Delivery, DeliveryTag, Event, FieldTable, Method, Publish, basic, tx};

use super::coordinator::Discharge;
use super::sources::STORED_OFFSET_MARK;
use crate::broker::Broker;
use crate::error::Error;

#[derive(Default)]
pub(super) struct Settlements {
    channel: Option<ChannelId>,
    is_transactional: bool,
    /// The broker's deliveries that have no verdict yet, whether or not they have been sent. The value is the verdict
    /// that releases each.
    open: BTreeMap<DeliveryTag, Verdict>,
    /// The next delivery ID, without wrapping.
    next_number: i64,
    unsettled: BTreeMap<i64, Unsettled>,
    verdicts: Vec<(DeliveryTag, Verdict)>,
    /// The deliveries among `verdicts` that the client wants the server to settle.
    receipts: Vec<(u32, Verdict)>,
    commits: VecDeque<Commit>,
}

#[derive(Clone, Copy)]
pub(super) struct Unsettled {
    number: i64,
    holder: Holder,
    tag: DeliveryTag,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Holder {
    Link(u32),
    /// Its link has been detached, but the client may still settle it.
    Detached,
    /// It was detached already at the last [`Settlements::expire_detached`].
    Expiring,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Accept,
    Reject,
    /// Counts as a failed delivery.
    Requeue,
    Release,
    /// A release by the client on an attached link.
    Decline,
}

/// How a transaction is committed.
#[derive(Default, PartialEq, Eq)]
pub(super) enum Ending {
    #[default]
    Local,
    Branch {
        xid: Xid,
        timeout_s: u32,
        request: XaRequest,
    },
}

/// What to tell the client when a commit or an XA request has ended.
pub(super) struct Commit {
    /// The delivery that has discharged the transaction or carried the request.
    pub(super) discharge: Option<Discharge>,
    /// The deliveries that the broker still holds if it rolls the transaction back.
    settled: Vec<DeliveryTag>,
    pub(super) receipts: Vec<(u32, Verdict)>,
    /// Set for a request about prepared branches, which ends no transaction.
    pub(super) request: Option<XaRequest>,
}

impl Unsettled {
    pub(super) fn id(self) -> u32 {
        self.number as u32
    }
}

impl Verdict {
    pub(super) fn of(outcome: &Outcome) -> Self {
        match outcome {
            Outcome::Accepted(_) => Self::Accept,
            Outcome::Rejected(_) | Outcome::Modified(Modified { undeliverable_here: Some(true), .. }) => Self::Reject,
            Outcome::Modified(Modified { delivery_failed: Some(true), .. }) | Outcome::Declared(_) => Self::Requeue,
            Outcome::Modified(_) | Outcome::Released(_) => Self::Release,
        }
    }

    fn is_release(self) -> bool {
        matches!(self, Self::Release | Self::Decline)
    }

    pub(super) fn outcome(self) -> Outcome {
        match self {
            Self::Accept => Outcome::Accepted(Accepted {}),
            Self::Reject => Outcome::Rejected(Rejected { error: None }),
            Self::Release | Self::Decline => Outcome::Released(Released {}),
            Self::Requeue => Outcome::Modified(Modified {
                delivery_failed: Some(true),
                undeliverable_here: None,
                message_annotations: None,
            }),
        }
    }

    pub(super) fn state(self) -> DeliveryState {
        self.outcome().into()
    }
}

impl Settlements {
    pub(super) fn channel(&self) -> Option<ChannelId> {
        self.channel
    }

    pub(super) fn open(&mut self, session: u16, broker: &mut Broker) -> Result<ChannelId, Error> {
        Ok(*self.channel.insert(self.channel.map_or_else(|| broker.open(session), Ok)?))
    }

    /// Forgets all deliveries, which the broker requeues. Returns the commits that have had no answer.
    pub(super) fn close(&mut self, broker: &mut Broker) -> VecDeque<Commit> {
        self.channel.into_iter().for_each(|channel| broker.close(channel));
        std::mem::replace(self, Self { next_number: self.next_number, ..Self::default() }).commits
    }

    /// A session forgets a released delivery, so a stored offset could pass it after a resume. A requeue stops the offset.
    pub(super) fn note_delivered(&mut self, delivery: &Delivery) {
        let has_stored_offset: bool = delivery.consumer_tag.as_bytes().ends_with(STORED_OFFSET_MARK.as_bytes());
        self.open.insert(delivery.delivery_tag, if has_stored_offset { Verdict::Requeue } else { Verdict::Release });
    }

    /// Returns the next delivery ID. `tag` is set if the client has to settle the delivery.
    pub(super) fn number_delivery(&mut self, handle: u32, tag: Option<DeliveryTag>) -> u32 {
        let number = self.next_number;
        self.next_number += 1;
        self.unsettled.extend(tag.map(|tag| (number, Unsettled { number, holder: Holder::Link(handle), tag })));
        number as u32
    }

    /// Removes the deliveries in a range of IDs, which may wrap. A range that runs backwards is empty.
    pub(super) fn take(&mut self, first: u32, last: u32) -> Vec<Unsettled> {
        let Ok(length) = i32::try_from(last.wrapping_sub(first)) else { return Vec::new() };
        let start = self.next_number + i64::from(first.wrapping_sub(self.next_number as u32).cast_signed());
        self.unsettled.extract_if(start..=start + i64::from(length), |_, _| true).map(|(_, it)| it).collect()
    }

    /// Returns whether `from` had any deliveries.
    pub(super) fn pass(&mut self, from: Holder, to: Holder) -> bool {
        let mut any = false;
        for delivery in self.unsettled.values_mut().filter(|it| it.holder == from) {
            (delivery.holder, any) = (to, true);
        }
        any
    }

    /// Releases a detached link's deliveries at the second call. Returns whether any are left.
    pub(super) fn expire_detached(&mut self) -> bool {
        self.give_back(Holder::Expiring, Verdict::Release);
        self.pass(Holder::Detached, Holder::Expiring)
    }

    pub(super) fn give_back(&mut self, holder: Holder, verdict: Verdict) {
        let left: Vec<_> = self.unsettled.extract_if(.., |_, it| it.holder == holder).collect();
        left.into_iter().for_each(|(_, it)| self.settle(it.tag, verdict));
    }

    pub(super) fn release_unsettled(&mut self) {
        std::mem::take(&mut self.unsettled).into_values().for_each(|it| self.settle(it.tag, Verdict::Release));
    }

    /// Call it before their verdicts.
    pub(super) fn annotate(&self, deliveries: &[Unsettled], headers: &FieldTable, broker: &mut Broker) {
        let Some(channel) = self.channel.filter(|_| !headers.is_empty()) else { return };
        for chunk in deliveries.chunks(MAX_ANNOTATED) {
            broker.send(
                channel,
                Extension::Annotate { tags: chunk.iter().map(|it| it.tag).collect(), headers: headers.clone() },
            );
        }
    }

    /// Only a delivery's first verdict counts.
    pub(super) fn settle(&mut self, tag: DeliveryTag, verdict: Verdict) {
        if let Some(release) = self.open.remove(&tag) {
            let is_replaced: bool = verdict.is_release() && release != Verdict::Release;
            self.verdicts.push((tag, if is_replaced { release } else { verdict }));
        }
    }

    /// Unless the client has settled the delivery, the server does so once the verdict is committed.
    pub(super) fn apply(&mut self, delivery: Unsettled, verdict: Verdict, is_settled: bool) {
        // Qpid JMS releases its prefetched messages after the detach. No application has seen those.
        let is_declined: bool = verdict == Verdict::Release && matches!(delivery.holder, Holder::Link(_));
        self.settle(delivery.tag, if is_declined { Verdict::Decline } else { verdict });
        self.receipts.extend((!is_settled).then_some((delivery.id(), verdict)));
    }

    /// Commits are serial, so verdicts gather while one is in progress. Returns whether none are left.
    pub(super) fn flush_unless_committing(&mut self, broker: &mut Broker) -> bool {
        if self.commits.is_empty() {
            self.flush(broker);
        }
        self.verdicts.is_empty()
    }

    pub(super) fn flush(&mut self, broker: &mut Broker) {
        let Some(channel) = self.channel.filter(|_| !self.verdicts.is_empty() || !self.receipts.is_empty()) else {
            return;
        };
        if self.is_transactional || !self.receipts.is_empty() {
            self.commit(channel, Vec::new(), Ending::Local, None, broker);
        } else {
            self.send_verdicts(channel, broker);
        }
    }

    /// Commits the messages together with the verdicts since the last flush.
    pub(super) fn commit(
        &mut self,
        channel: ChannelId,
        messages: Vec<Publish>,
        ending: Ending,
        discharge: Option<Discharge>,
        broker: &mut Broker,
    ) {
        if !std::mem::replace(&mut self.is_transactional, true) {
            broker.send(channel, tx::Select {});
        }
        let last: Method = match ending {
            Ending::Local => tx::Commit {}.into(),
            Ending::Branch { xid, timeout_s, request } => {
                broker.send(channel, Extension::Xa(XaRequest::Start { xid, timeout_s }));
                Extension::Xa(request).into()
            }
        };
        messages.into_iter().for_each(|message| broker.push(Event::Publish(channel, message)));
        let undoable = self.verdicts.iter().filter(|(_, it)| discharge.is_some() && !it.is_release());
        let settled: Vec<DeliveryTag> = undoable.map(|(tag, _)| *tag).collect();
        self.send_verdicts(channel, broker);
        broker.send(channel, last);
        let receipts: Vec<(u32, Verdict)> = std::mem::take(&mut self.receipts);
        self.commits.push_back(Commit { discharge, settled, receipts, request: None });
    }

    /// Unlike a job, the request does not delay the connection's other sessions.
    pub(super) fn ask(
        &mut self,
        channel: ChannelId,
        request: XaRequest,
        discharge: Option<Discharge>,
        broker: &mut Broker,
    ) {
        broker.send(channel, Extension::Xa(request.clone()));
        self.commits.push_back(Commit { discharge, settled: Vec::new(), receipts: Vec::new(), request: Some(request) });
    }

    pub(super) fn unanswered(&self) -> usize {
        self.commits.len()
    }

    pub(super) fn pop_commit(&mut self) -> Option<Commit> {
        self.commits.pop_front()
    }

    /// The broker has undone the first commit's settlements. Its deliveries count as failed. Returns its discharge.
    pub(super) fn roll_back_commit(&mut self) -> Option<Discharge> {
        let Commit { discharge, settled, receipts, .. } = self.commits.pop_front()?;
        self.verdicts.extend(settled.into_iter().map(|tag| (tag, Verdict::Requeue)));
        self.receipts.extend(receipts.into_iter().map(|(id, _)| (id, Verdict::Requeue)));
        discharge
    }

    /// One acknowledgement covers the accepted deliveries that precede all open ones, and all that a rollback could reopen.
    fn send_verdicts(&mut self, channel: ChannelId, broker: &mut Broker) {
        let (mut released, mut declined, mut accepted_up_to) = (Vec::new(), Vec::new(), None);
        let undoable = self.commits.iter().flat_map(|commit| &commit.settled);
        let first_open: Option<DeliveryTag> = self.open.keys().take(1).chain(undoable).min().copied();
        for (delivery_tag, verdict) in std::mem::take(&mut self.verdicts) {
            match verdict {
                Verdict::Accept if first_open.is_none_or(|first| delivery_tag < first) => {
                    accepted_up_to = accepted_up_to.max(Some(delivery_tag));
                }
                Verdict::Accept => broker.send(channel, basic::Ack { delivery_tag, multiple: false }),
                Verdict::Release => released.push(delivery_tag),
                Verdict::Decline => declined.push(delivery_tag),
                Verdict::Reject | Verdict::Requeue => {
                    broker.send(channel, basic::Reject { delivery_tag, requeue: verdict == Verdict::Requeue });
                }
            }
        }
        if !released.is_empty() {
            broker.send(channel, Extension::Release { tags: released });
        }
        if !declined.is_empty() {
            broker.send(channel, Extension::Decline { tags: declined });
        }
        if let Some(delivery_tag) = accepted_up_to {
            broker.send(channel, basic::Ack { delivery_tag, multiple: true });
        }
    }
}
