//! The commands of an open connection. Commands do nothing on a channel that is not open, or whose `channel.open` the
//! caller has not answered yet, because they refer to an earlier channel with that number.

use std::time::Duration;

use super::channels::{Sending, State, close_for};
use super::{Phase, ServerConnection};
use crate::content::{ContentHead, DeliverRef, GetOkRef, ReturnRef};
use crate::ids::{ChannelId, DeliveryTag, MethodId};
use crate::method::{Method, basic, channel, connection};
use crate::output::HeaderTooLarge;
use crate::reply::{ReplyCode, short_str_cut};
use understudy_record::Body;

impl ServerConnection {
    /// Answers [`super::Event::ChannelOpen`].
    pub fn open_channel(&mut self, channel: ChannelId) {
        let Some(slot) = self.channels.get_mut(usize::from(channel.0)) else { return };
        let Some(left) = slot.unanswered.checked_sub(1) else { return };
        slot.unanswered = left;
        if left == 0 && matches!(slot.state, State::Open(_)) {
            self.send_or_defer(channel, &channel::OpenOk {}.into());
        }
    }

    /// Answers [`super::Event::ChannelClose`]: nothing more will be sent on this channel.
    pub fn channel_closed(&mut self, channel: ChannelId) {
        let Some(slot) = self.channels.get_mut(usize::from(channel.0)) else { return };
        let State::PeerClosing { error } = &mut slot.state else { return };
        let error = error.take();
        slot.state = if error.is_some() { State::Closing { peer_closed: true } } else { State::Free };
        error.into_iter().for_each(|close| self.send_or_defer(channel, &(*close).into()));
        self.send_or_defer(channel, &channel::CloseOk {}.into());
    }

    /// Sends a method without content. Channel 0 is for `connection.update-secret-ok` and session methods.
    pub fn send_method(&mut self, channel: ChannelId, method: &Method) {
        if self.may_send(channel) || (channel == ChannelId::CONNECTION && self.phase == Phase::Open) {
            self.send_or_defer(channel, method);
        }
    }

    /// # Errors
    /// If the properties do not fit into this client's frames. Nothing is sent, and the caller keeps the message.
    pub fn send_deliver(&mut self, channel: ChannelId, message: &DeliverRef<'_>) -> Result<(), HeaderTooLarge> {
        self.send_content(channel, message, message.properties, message.body)
    }

    /// # Errors
    /// As [`Self::send_deliver`].
    pub fn send_return(&mut self, channel: ChannelId, message: &ReturnRef<'_>) -> Result<(), HeaderTooLarge> {
        self.send_content(channel, message, message.properties, message.body)
    }

    /// # Errors
    /// As [`Self::send_deliver`].
    pub fn send_get_ok(&mut self, channel: ChannelId, message: &GetOkRef<'_>) -> Result<(), HeaderTooLarge> {
        self.send_content(channel, message, message.properties, message.body)
    }

    /// Begins a delivery whose body of `size` bytes follows through [`Self::send_body`]. `message.body` is ignored.
    /// Until the body is complete, methods on the channel are deferred and no other message may be sent on it. Returns
    /// `false` if no body must follow, because the channel is not open or `size` is 0.
    ///
    /// # Errors
    /// As [`Self::send_deliver`].
    pub fn begin_deliver(
        &mut self,
        channel: ChannelId,
        message: &DeliverRef<'_>,
        size: u64,
    ) -> Result<bool, HeaderTooLarge> {
        self.begin_content(channel, message, message.properties, size)
    }

    /// Like [`Self::begin_deliver`], for `basic.return`.
    ///
    /// # Errors
    /// As [`Self::send_deliver`].
    pub fn begin_return(
        &mut self,
        channel: ChannelId,
        message: &ReturnRef<'_>,
        size: u64,
    ) -> Result<bool, HeaderTooLarge> {
        self.begin_content(channel, message, message.properties, size)
    }

    /// Like [`Self::begin_deliver`], for `basic.get-ok`.
    ///
    /// # Errors
    /// As [`Self::send_deliver`].
    pub fn begin_get_ok(
        &mut self,
        channel: ChannelId,
        message: &GetOkRef<'_>,
        size: u64,
    ) -> Result<bool, HeaderTooLarge> {
        self.begin_content(channel, message, message.properties, size)
    }

    /// Sends the next piece of the body begun on this channel. It is sent even if the channel is closing, because the
    /// client expects the whole body after its header. Does nothing once the connection has ended.
    ///
    /// # Panics
    /// If the body exceeds the announced size.
    pub fn send_body(&mut self, channel: ChannelId, body: &Body) {
        let frame_max = self.sent_frame_max();
        let Some(slot) = self.channels.get_mut(usize::from(channel.0)) else { return };
        let Some(sending) = &mut slot.sending else { return };
        let (left, given) = (sending.left, body.len() as u64);
        assert!(given <= left, "{given} octets of a body of which {left} were left");
        sending.left -= given;
        let deferred = if left == given { slot.sending.take().map(|sending| sending.deferred) } else { None };
        self.output.push_body(channel, frame_max, body);
        deferred.into_iter().flatten().for_each(|method| self.output.push_method(channel, &method));
    }

    /// Confirms the publish with this tag or, with `multiple`, all publishes up to it.
    pub fn send_ack(&mut self, channel: ChannelId, delivery_tag: DeliveryTag, multiple: bool) {
        if self.may_send(channel) {
            self.send_or_defer(channel, &basic::Ack { delivery_tag, multiple }.into());
        }
    }

    /// Tells the client that publishes were rejected.
    pub fn send_nack(&mut self, channel: ChannelId, delivery_tag: DeliveryTag, multiple: bool) {
        if self.may_send(channel) {
            self.send_or_defer(channel, &basic::Nack { delivery_tag, multiple, requeue: false }.into());
        }
    }

    /// Closes the channel with an error. `text` omits the code's name, and `cause` is the method that failed. If the
    /// client is already closing the channel, answers its close instead.
    pub fn close_channel(&mut self, channel: ChannelId, code: ReplyCode, text: &str, cause: MethodId) {
        if self.may_send(channel) {
            self.begin_channel_close(channel, code, text, cause);
        } else {
            self.channel_closed(channel);
        }
    }

    /// Like [`Self::close_channel`], but a client that is closing the channel also learns of the error.
    /// [`Self::channel_closed`] sends it directly before `close-ok`, as if both sides had closed at once.
    pub fn fail_channel(&mut self, channel: ChannelId, code: ReplyCode, text: &str, cause: MethodId) {
        let slot = self.channels.get_mut(usize::from(channel.0)).filter(|slot| slot.unanswered == 0);
        match slot.map(|slot| &mut slot.state) {
            Some(State::Open(_)) => self.begin_channel_close(channel, code, text, cause),
            Some(State::PeerClosing { error: error @ None }) => *error = Some(Box::new(close_for(code, text, cause))),
            _ => {}
        }
    }

    /// Closes the connection. `text` omits the code's name.
    pub fn close_connection(&mut self, now: Duration, code: ReplyCode, text: &str, cause: MethodId) {
        self.fail(now, super::Fault::new(code, cause, text), false);
    }

    /// Answers [`super::End::ByPeer`], once the caller has freed the connection's state.
    pub fn connection_closed(&mut self) {
        if self.phase == Phase::PeerClosing {
            self.output.push_method(ChannelId::CONNECTION, &connection::CloseOk {}.into());
            (self.phase, self.is_closed_by_peer) = (Phase::Closed, true);
        }
    }

    /// Answers [`super::End::ByPeer`] with `connection.close` instead of `close-ok`, and ends the connection. `text`
    /// omits the code's name. Does nothing unless the client is waiting for that answer.
    pub fn refuse_close(&mut self, code: ReplyCode, text: &str) {
        if self.phase == Phase::PeerClosing {
            let close =
                connection::Close { reply_code: code.number(), reply_text: code.text(text), ..Default::default() };
            self.output.push_method(ChannelId::CONNECTION, &close.into());
            self.phase = Phase::Closed;
        }
    }

    /// Whether the client has sent `channel.close` and waits for [`Self::channel_closed`].
    pub fn is_channel_closing(&self, channel: ChannelId) -> bool {
        self.channels.get(usize::from(channel.0)).is_some_and(|slot| matches!(slot.state, State::PeerClosing { .. }))
    }

    /// Sends `connection.blocked`, if the client has that capability.
    pub fn block(&mut self, reason: &str) {
        if self.phase == Phase::Open && !self.blocked && self.client_capability("connection.blocked") {
            self.blocked = true;
            let blocked = connection::Blocked { reason: short_str_cut(reason) };
            self.output.push_method(ChannelId::CONNECTION, &blocked.into());
        }
    }

    /// Sends a heartbeat, even if none were negotiated, unless other output is waiting. A caller that is not reading
    /// can detect a closed socket only by a failed write.
    pub fn probe(&mut self) {
        if matches!(self.phase, Phase::Open | Phase::PeerClosing) && self.output.is_empty() {
            self.output.push_heartbeat();
        }
    }

    /// Sends `connection.unblocked`, if [`Self::block`] notified the client.
    pub fn unblock(&mut self) {
        if self.phase == Phase::Open && self.blocked {
            self.blocked = false;
            self.output.push_method(ChannelId::CONNECTION, &connection::Unblocked {}.into());
        }
    }

    #[inline]
    fn send_content(
        &mut self,
        channel: ChannelId,
        head: &impl ContentHead,
        properties: &[u8],
        body: &Body,
    ) -> Result<(), HeaderTooLarge> {
        if !self.may_send(channel) {
            return Ok(());
        }
        self.assert_not_sending(channel);
        let frame_max = self.sent_frame_max();
        self.output.push_content(channel, frame_max, head, properties, body)
    }

    fn begin_content(
        &mut self,
        channel: ChannelId,
        head: &impl ContentHead,
        properties: &[u8],
        size: u64,
    ) -> Result<bool, HeaderTooLarge> {
        if !self.may_send(channel) {
            return Ok(false);
        }
        self.assert_not_sending(channel);
        let frame_max = self.sent_frame_max();
        self.output.push_content_head(channel, frame_max, head, properties, size)?;
        let slot = self.channels.get_mut(usize::from(channel.0)).filter(|_| size > 0);
        let Some(slot) = slot else { return Ok(false) };
        slot.sending = Some(Box::new(Sending { left: size, deferred: Vec::new() }));
        Ok(true)
    }

    fn assert_not_sending(&self, channel: ChannelId) {
        let left = self.channels.get(usize::from(channel.0)).and_then(|slot| Some(slot.sending.as_ref()?.left));
        debug_assert_eq!(left, None, "octets left of a content on channel {channel}, and another begun");
    }

    fn sent_frame_max(&self) -> u32 {
        if self.frame_max == 0 { u32::MAX } else { self.frame_max }
    }

    #[inline]
    fn may_send(&self, channel: ChannelId) -> bool {
        let slot = self.channels.get(usize::from(channel.0));
        slot.is_some_and(|slot| slot.unanswered == 0 && matches!(slot.state, State::Open(_)))
    }
}
