//! The translator's side of the session: the requests that wait to be polled, and the channels in use.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use understudy_protocol::{ChannelId, Event, Method};

use crate::error::{Error, over_limit};

/// Carries the calls that may fail, one at a time. It is opened on demand, also after a failure.
pub(crate) const CONTROL: ChannelId = ChannelId(1);

#[derive(Default)]
pub(crate) struct Broker {
    events: VecDeque<Event>,
    /// The AMQP 1.0 session that uses each open channel.
    owners: BTreeMap<ChannelId, u16>,
    opening: BTreeSet<ChannelId>,
    closing: BTreeSet<ChannelId>,
    free: Vec<ChannelId>,
    /// 0: no limit.
    channel_max: u16,
    is_control_open: bool,
}

impl Broker {
    pub(crate) fn limit_channels(&mut self, channel_max: u16) {
        self.channel_max = channel_max;
    }

    pub(crate) fn push(&mut self, event: Event) {
        self.events.push_back(event);
    }

    pub(crate) fn pop(&mut self) -> Option<Event> {
        self.events.pop_front()
    }

    pub(crate) fn send(&mut self, channel: ChannelId, method: impl Into<Method>) {
        if channel == CONTROL && !std::mem::replace(&mut self.is_control_open, true) {
            self.push(Event::ChannelOpen(CONTROL));
        }
        self.push(Event::Method(channel, method.into()));
    }

    pub(crate) fn open(&mut self, session: u16) -> Result<ChannelId, Error> {
        let max = if self.channel_max == 0 { u16::MAX } else { self.channel_max };
        let next = u16::try_from(usize::from(CONTROL.0) + self.owners.len() + self.closing.len() + 1).ok();
        let channel = self.free.pop().or(next.filter(|next| *next <= max).map(ChannelId)).ok_or_else(|| {
            over_limit(format!(
                "the connection's senders and sessions use all {max} channels; close some or raise --channel-max"
            ))
        })?;
        self.owners.insert(channel, session);
        self.opening.insert(channel);
        self.push(Event::ChannelOpen(channel));
        Ok(channel)
    }

    /// Does nothing if the channel is closing already.
    pub(crate) fn close(&mut self, channel: ChannelId) {
        if self.owners.remove(&channel).is_some() {
            self.closing.insert(channel);
            self.push(Event::ChannelClose(channel));
        }
    }

    pub(crate) fn owner(&self, channel: ChannelId) -> Option<u16> {
        self.owners.get(&channel).copied()
    }

    pub(crate) fn is_closing_any(&self) -> bool {
        !self.closing.is_empty()
    }

    pub(crate) fn is_opening(&self, channel: ChannelId) -> bool {
        self.opening.contains(&channel)
    }

    pub(crate) fn handle_opened(&mut self, channel: ChannelId) {
        self.opening.remove(&channel);
    }

    pub(crate) fn handle_closed(&mut self, channel: ChannelId) {
        self.free.extend(self.closing.take(&channel));
    }

    pub(crate) fn handle_failed(&mut self, channel: ChannelId) {
        self.is_control_open &= channel != CONTROL;
        self.close(channel);
    }

    pub(crate) fn shrink_to_fit(&mut self) {
        self.events.shrink_to_fit();
    }
}
