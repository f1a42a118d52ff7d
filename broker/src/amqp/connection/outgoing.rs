//! Encodes the core's output for the client's socket.

use std::sync::atomic::Ordering;
use std::time::Duration;

use understudy_core::{Command, EffectKind, SessionCommand};
use understudy_node::{ClientEvent, Outgoing, effect_cost, wire};
use understudy_protocol::{ChannelId, DeliveryTag, MethodId, ReplyCode};
use understudy_record::Body;

use super::{Connection, Declaring};
use crate::amqp::large::{self, Streaming};

/// A congested connection gets deliveries again once its outbox holds fewer bytes than this.
const UNCONGESTED_BYTES: usize = 512 << 10;

impl Connection {
    /// Encodes the core's output in order. Output that follows a large message is held until that message is sent.
    pub(super) async fn take_all(&mut self, outgoing: &mut Vec<Outgoing>) {
        let now = self.now();
        for message in outgoing.drain(..) {
            match message {
                Outgoing::Force(_) => {
                    self.streaming = None;
                    self.held.clear();
                    self.take(now, message);
                }
                message if self.streaming.is_some() => self.held.push_back(message),
                message => self.take(now, message),
            }
        }
        self.report_writable().await;
        self.drain_events().await;
    }

    /// Encodes the next piece of the large message and, after its last piece, the held output.
    pub(super) async fn take_piece(&mut self, piece: Result<Body, large::Unreadable>) {
        let now = self.now();
        let Some(streaming) = &self.streaming else { return };
        match piece {
            Ok(body) => {
                let (channel, sent) = (streaming.channel, self.streaming_tag.filter(|_| streaming.is_over()));
                self.protocol.send_body(channel, &body);
                if let Some(tag) = sent.filter(|_| !self.traffic.is_numbered()) {
                    self.report_sent(channel, tag).await;
                }
            }
            Err(error) => {
                let reason = error.to_string();
                tracing::error!(peer = %self.peer, "{reason}");
                self.streaming = None;
                self.held.clear();
                self.protocol.close_connection(now, ReplyCode::InternalError, &reason, MethodId::NONE);
                error.report(&self.amqp, self.id).await;
            }
        }
        if self.streaming.as_ref().is_some_and(Streaming::is_over) || !self.protocol.is_open() {
            self.streaming = None;
            while self.streaming.is_none()
                && let Some(message) = self.held.pop_front()
            {
                self.take(now, message);
            }
            self.report_writable().await;
        }
        self.drain_events().await;
    }

    /// Lets a large no-ack message leave its queue. The report passes held commands, and precedes any that the client
    /// sends once it has the message.
    async fn report_sent(&mut self, channel: ChannelId, up_to: DeliveryTag) {
        let commands = vec![(channel, Command::Session(SessionCommand::Taken { up_to }))];
        self.outbox.upload.add_queued(commands.len());
        self.memory.note_submitted(commands.len(), false);
        _ = self.amqp.clients.send(ClientEvent::Commands { id: self.id, commands }).await;
    }

    fn take(&mut self, now: Duration, message: Outgoing) {
        match message {
            Outgoing::Effects(effects) => {
                self.protocol.output().reserve(effects.iter().filter_map(|effect| match &effect.kind {
                    EffectKind::BasicDeliver { message, .. } => Some(message.body.len()),
                    _ => None,
                }));
                let mut bytes = 0;
                let mut effects = effects.into_iter();
                for mut effect in effects.by_ref() {
                    bytes += effect_cost(&effect);
                    self.flow_control.note_sent(effect.channel, &effect.kind);
                    self.traffic.note_sent(effect.channel, &effect.kind);
                    self.memory.note_sent(effect.channel, &effect.kind);
                    self.bodies.iter().for_each(|bodies| bodies.divert(&mut effect, &self.outbox));
                    let channel = ChannelId(effect.channel.0);
                    let tag: Option<DeliveryTag> = match effect.kind {
                        EffectKind::BasicDeliver { delivery_tag, .. } | EffectKind::BasicGetOk { delivery_tag, .. } => {
                            Some(delivery_tag)
                        }
                        _ => None,
                    };
                    match wire::send(&mut self.protocol, now, channel, effect.kind) {
                        Ok(None) => {}
                        Ok(Some((parts, last))) => {
                            self.streaming = Some(Streaming::new(channel, parts, last, self.amqp.reader.clone()));
                            self.streaming_tag = tag;
                            break;
                        }
                        Err(error) => {
                            let text = format!("{error}: reconnect with a larger frame_max");
                            self.protocol.close_connection(now, ReplyCode::FrameError, &text, MethodId::NONE);
                        }
                    }
                }
                self.traffic.add_up();
                let rest: Vec<_> = effects.collect();
                if !rest.is_empty() {
                    self.held.push_front(Outgoing::Effects(rest));
                }
                self.outbox.pending_bytes.fetch_sub(bytes, Ordering::AcqRel);
            }
            Outgoing::ChannelOpenOk(channel) => self.protocol.open_channel(ChannelId(channel.0)),
            Outgoing::ChannelCloseOk(ChannelId::CONNECTION) => self.protocol.connection_closed(),
            Outgoing::ChannelCloseOk(channel) => self.protocol.channel_closed(ChannelId(channel.0)),
            Outgoing::Force(reason) => {
                self.registered = false; // the core has already removed the connection
                self.flow_control.clear();
                self.declaring = Declaring::default();
                self.protocol.close_connection(now, ReplyCode::ConnectionForced, &reason, MethodId::NONE);
                self.protocol.refuse_close(ReplyCode::ConnectionForced, &reason);
            }
        }
    }

    /// Tells the core to resume deliveries once a congested client has read most of its output.
    async fn report_writable(&mut self) {
        let low = self.outbox.pending_bytes.load(Ordering::Acquire) < UNCONGESTED_BYTES;
        if low && self.outbox.congested.swap(false, Ordering::AcqRel) {
            _ = self.amqp.clients.send(ClientEvent::Writable { id: self.id }).await;
        }
    }
}

/// Never completes unless a large message is being sent.
pub(super) async fn next_piece(streaming: &mut Option<Streaming>) -> Result<Body, large::Unreadable> {
    match streaming {
        Some(streaming) => streaming.next_piece().await,
        None => std::future::pending().await,
    }
}
