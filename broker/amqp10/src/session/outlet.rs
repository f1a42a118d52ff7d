//! The sending end of a link. It passes the client's credit on to the broker, and holds the messages that cannot be sent yet.

use std::collections::VecDeque;

use fe2o3_amqp_types::definitions::SenderSettleMode;
use fe2o3_amqp_types::performatives::{Attach, Flow};
use understudy_protocol::extension::{Credit, Extension};
use understudy_record::ShortStr;

use super::Context;
use super::settlements::{Settlements, Verdict};
use super::sources::Reading;
use super::window::{LinkFlow, Outgoing, Window};

/// The most credit that the broker has at a time.
const BROKER_CREDIT: u32 = 2048;

/// What the broker may deliver beyond the session window, so that a small window is refilled without waiting for it.
const AHEAD_BYTES: usize = 512 << 10;
const AHEAD_MESSAGES: usize = 16;

pub(super) struct Outlet {
    /// `drain` is set until the drain has been answered.
    flow: LinkFlow,
    /// `None` for the link of management responses.
    consumer_tag: Option<ShortStr>,
    sends_settled: bool,
    sends_copies: bool,
    reads_stream: bool,
    settles_late: bool,
    max_message_bytes: u64,
    unsent: VecDeque<Outgoing>,
    unsent_bytes: usize,
    /// Messages sent or released unsent. Unlike the delivery count, it does not include drained credit.
    sent: u64,
    /// The broker's limit on deliveries.
    limit: u64,
    /// The session window, and not the client's credit, has set that limit.
    awaits_window: bool,
    /// The broker may deliver nothing until the session window opens.
    is_stopped: bool,
    /// The size of the last message, which stands for the next ones.
    message_bytes: usize,
    drain: Drain,
    owes_echo: bool,
    was_stranded: bool,
}

/// The broker's part in a drain.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Drain {
    Off,
    Asked(u64),
    /// It was asked before the client's last flow, so its answer does not count.
    Outdated,
    /// The broker has reached its limit, which was below the client's credit.
    Limited,
    /// The queue had no more messages.
    Answered,
}

impl Outlet {
    pub(super) fn new(attach: &Attach, consumer_tag: Option<ShortStr>) -> Self {
        let default_outcome = attach.source.as_ref().and_then(|source| source.default_outcome.as_ref());
        Self {
            flow: LinkFlow { handle: attach.handle.0, delivery_count: 0, credit: 0, drain: false },
            sends_settled: consumer_tag.is_none() || attach.snd_settle_mode == SenderSettleMode::Settled,
            settles_late: default_outcome.map(Verdict::of) == Some(Verdict::Requeue),
            sends_copies: false,
            reads_stream: false,
            consumer_tag,
            max_message_bytes: attach.max_message_size.filter(|bytes| *bytes > 0).unwrap_or(u64::MAX),
            unsent: VecDeque::new(),
            unsent_bytes: 0,
            sent: 0,
            limit: 0,
            awaits_window: false,
            is_stopped: false,
            message_bytes: 1,
            drain: Drain::Off,
            owes_echo: false,
            was_stranded: false,
        }
    }

    pub(super) fn reading(self, reading: &Reading) -> Self {
        Self {
            sends_copies: matches!(reading, Reading::Copies),
            reads_stream: matches!(reading, Reading::Stream),
            ..self
        }
    }

    pub(super) fn reads_stream(&self) -> bool {
        self.reads_stream
    }

    /// Whether the client is a browser.
    pub(super) fn sends_copies(&self) -> bool {
        self.sends_copies
    }

    pub(super) fn consumer_tag(&self) -> Option<&ShortStr> {
        self.consumer_tag.as_ref()
    }

    /// Qpid JMS makes failure its default outcome, and releases its prefetched messages only after the detach.
    pub(super) fn settles_late(&self) -> bool {
        self.settles_late
    }

    pub(super) fn max_message_bytes(&self) -> u64 {
        self.max_message_bytes
    }

    pub(super) fn held_messages(&self) -> usize {
        self.unsent.len()
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.unsent_bytes
    }

    /// Whether it would continue if the session window opened.
    pub(super) fn is_sending(&self, window: &Window) -> bool {
        window.is_sending(self.flow.handle) || self.flow.credit > 0 && !self.unsent.is_empty()
    }

    /// Whether its messages wait for the client, and the broker has no credit to add to them.
    pub(super) fn is_parked(&self, window: &Window) -> bool {
        (window.room() == 0 || self.flow.credit == 0) && self.limit <= self.sent + self.unsent.len() as u64
    }

    pub(super) fn awaits_window(&self) -> bool {
        self.awaits_window
    }

    pub(super) fn note_size(&mut self, bytes: usize) {
        self.message_bytes = bytes.max(1);
    }

    /// Returns whether [`Self::release_backlog`] would free memory.
    pub(super) fn stop_for_window(&mut self) -> bool {
        self.is_stopped = true;
        self.can_release()
    }

    pub(super) fn release_backlog(&mut self, settlements: &mut Settlements) {
        if self.can_release() {
            self.release_queued(settlements);
            self.outdate_drain();
        }
    }

    pub(super) fn push(&mut self, message: Outgoing) {
        self.unsent_bytes += message.held_bytes();
        self.unsent.push_back(message);
    }

    pub(super) fn handle_flow(&mut self, flow: &Flow) {
        if let Some(credit) = flow.link_credit {
            let in_transit = self.flow.delivery_count.wrapping_sub(flow.delivery_count.unwrap_or(0));
            self.flow.credit = credit.saturating_sub(in_transit);
        }
        (self.flow.drain, self.owes_echo) = (flow.drain, self.owes_echo || flow.echo);
        self.outdate_drain();
    }

    fn outdate_drain(&mut self) {
        if self.drain != Drain::Off {
            self.drain = Drain::Outdated;
        }
    }

    pub(super) fn handle_drained(&mut self, number: u64) {
        if self.drain == Drain::Asked(number) {
            let taken: u64 = self.sent + self.unsent.len() as u64;
            let is_limited: bool = (self.limit..self.sent + u64::from(self.flow.credit)).contains(&taken);
            (self.drain, self.limit) = (if is_limited { Drain::Limited } else { Drain::Answered }, taken);
        }
    }

    pub(super) fn flush(&mut self, window: &mut Window, settlements: &mut Settlements, cx: &mut Context) {
        self.is_stopped &= window.room() == 0;
        while let Some(message) = self.unsent.pop_front_if(|_| self.flow.credit > 0 && window.is_open()) {
            (self.unsent_bytes, self.sent) = (self.unsent_bytes - message.held_bytes(), self.sent + 1);
            self.use_credit(1);
            window.transfer(self.flow.handle, self.sends_settled, message, settlements, &mut cx.frames);
        }
        let is_exhausted = self.flow.credit == 0 || self.drain == Drain::Answered || self.consumer_tag.is_none();
        if self.flow.drain && is_exhausted && !self.is_sending(window) {
            self.use_credit(self.flow.credit);
            window.send_flow(Some(self.flow), &mut cx.frames);
            (self.flow.drain, self.drain, self.owes_echo) = (false, Drain::Off, false);
        } else if !self.flow.drain && !window.is_sending(self.flow.handle) && std::mem::take(&mut self.owes_echo) {
            window.send_flow(Some(self.flow), &mut cx.frames);
        }
        self.was_stranded &= self.is_stranded();
        cx.has_stranded |= self.is_stranded();
    }

    /// Releases, at the second call, the messages that arrived after the client had withdrawn their credit. Doing so at once
    /// would let later ones, which are still in transit, overtake them.
    pub(super) fn release_stranded(&mut self, settlements: &mut Settlements) {
        if self.was_stranded && self.is_stranded() {
            self.release_queued(settlements);
        }
        self.was_stranded = self.is_stranded();
    }

    pub(super) fn release_unsent(&mut self, window: &mut Window, settlements: &mut Settlements) {
        self.unsent.extend(window.abandon(self.flow.handle));
        self.release_queued(settlements);
    }

    fn release_queued(&mut self, settlements: &mut Settlements) {
        (self.sent, self.unsent_bytes) = (self.sent + self.unsent.len() as u64, 0);
        self.unsent
            .drain(..)
            .filter_map(|message| message.tag)
            .for_each(|tag| settlements.settle(tag, Verdict::Release));
    }

    fn is_stranded(&self) -> bool {
        self.flow.credit == 0 && self.can_release()
    }

    /// A browser or a stream would not deliver a released message again, so theirs wait here.
    fn can_release(&self) -> bool {
        !self.unsent.is_empty() && self.consumer_tag.is_some() && !self.sends_copies && !self.reads_stream
    }

    /// An estimate of the messages that the session window can take, and some more.
    fn window_credit(&self, window: &Window, frame_bytes: usize) -> u64 {
        let ahead: usize =
            if self.is_stopped { 0 } else { (AHEAD_BYTES / self.message_bytes).clamp(1, AHEAD_MESSAGES) };
        u64::from(window.room()) / self.message_bytes.div_ceil(frame_bytes) as u64 + ahead as u64
    }

    fn use_credit(&mut self, count: u32) {
        (self.flow.credit, self.flow.delivery_count) =
            (self.flow.credit - count, self.flow.delivery_count.wrapping_add(count));
    }

    pub(super) fn update_broker(&mut self, window: &Window, settlements: &Settlements, cx: &mut Context) {
        let Some((consumer_tag, channel)) = self.consumer_tag.as_ref().zip(settlements.channel()) else { return };
        let (of_link, of_window): (u64, u64) =
            (self.flow.credit.min(BROKER_CREDIT).into(), self.window_credit(window, cx.frames.max_frame_bytes()));
        self.awaits_window = of_window < of_link;
        let limit: u64 = self.sent + of_link.min(of_window);
        let is_current = match self.drain {
            Drain::Answered => true,
            Drain::Outdated => false,
            Drain::Limited => limit <= self.limit,
            Drain::Asked(_) => limit == self.limit,
            Drain::Off => limit == self.limit && !self.flow.drain,
        };
        if !is_current {
            let drain = self.flow.drain.then(|| cx.serial());
            (self.limit, self.drain) = (limit, drain.map_or(Drain::Off, Drain::Asked));
            cx.broker.send(
                channel,
                Extension::Credit { consumer_tag: consumer_tag.clone(), credit: Credit::up_to(limit, drain) },
            );
        }
    }
}
