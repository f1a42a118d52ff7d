//! Gives a translator the bodies of large deliveries. Such a delivery crosses the pipe without its body, whose parts are read
//! from the log when the client can take them.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::mpsc;
use understudy_amqp10::{StoredBody, Translator};
use understudy_core::{ConnectionId, Effect, EffectKind};
use understudy_node::{Outbox, Outgoing, effect_cost};
use understudy_protocol::{ChannelId, Delivery};
use understudy_record::{Body, Message};

use super::Amqp;
use super::large::Streaming;

/// The end that the connection behind the pipe has.
pub(super) struct BodySender(mpsc::UnboundedSender<Entry>);

pub(super) struct StoredBodies {
    /// The entries' charges bound it.
    inbox: mpsc::UnboundedReceiver<Entry>,
    /// Their deliveries are still in the pipe, or the session has dropped them because their channel is closing.
    announced: VecDeque<Entry>,
    /// The translator has their deliveries.
    delivered: Vec<(StoredBody, Entry)>,
    reading: Option<Reading>,
}

struct Entry {
    connection: ConnectionId,
    channel: ChannelId,
    delivery_tag: u64,
    /// Checkpoints keep its parts while it is referenced.
    message: Arc<Message>,
    charge: Option<Charge>,
}

/// Keeps a delivery counted as unsent output, so that the core delivers no faster than the client reads.
struct Charge {
    outbox: Outbox,
    bytes: usize,
}

struct Reading {
    body: StoredBody,
    offset: usize,
    piece: BoxFuture<'static, Result<Body, String>>,
}

impl BodySender {
    /// Takes the body out of a large delivery.
    pub(super) fn divert(&self, effect: &mut Effect, outbox: &Outbox) {
        let (connection, channel, bytes) = (effect.connection, effect.channel, effect_cost(effect));
        if let EffectKind::BasicDeliver { delivery_tag, message, .. } = &mut effect.kind
            && message.parts.is_some()
        {
            let head = Arc::new(Message { parts: None, body: Body::default(), ..Message::clone(message) });
            let (message, delivery_tag) = (std::mem::replace(message, head), delivery_tag.0);
            outbox.pending_bytes.fetch_add(bytes, Ordering::AcqRel);
            let charge = Some(Charge { outbox: outbox.clone(), bytes });
            _ = self.0.send(Entry { connection, channel, delivery_tag, message, charge }); // the translator may have ended
        }
    }
}

impl StoredBodies {
    pub(super) fn new() -> (Self, BodySender) {
        let (sender, inbox) = mpsc::unbounded_channel();
        (Self { inbox, announced: VecDeque::new(), delivered: Vec::new(), reading: None }, BodySender(sender))
    }

    /// The body that was taken out of the delivery, if any.
    pub(super) fn claim(&mut self, channel: ChannelId, delivery: &Delivery) -> Option<StoredBody> {
        if !delivery.body.is_empty() {
            return None;
        }
        let is_its = |entry: &Entry| (entry.channel, entry.delivery_tag) == (channel, delivery.delivery_tag.0);
        let entry: Entry = self.announced().iter().position(is_its).and_then(|at| self.announced.remove(at))?;
        let body = StoredBody::new(entry.message.body_bytes() as usize);
        self.delivered.push((body.clone(), entry));
        Some(body)
    }

    /// Call it before the channel's number is used again.
    pub(super) fn forget_channel(&mut self, channel: ChannelId) {
        self.announced().retain(|entry| entry.channel != channel);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.delivered.is_empty()
    }

    /// Deliveries that wait for credit or for a session window must not stop those of other links. The translator counts them.
    pub(super) fn refund_waiting(&mut self, translator: &Translator) {
        if !self.is_empty() && translator.wanted_piece().is_none() {
            self.delivered.iter_mut().for_each(|(_, entry)| entry.charge = None);
        }
    }

    /// Ready when the translator has been given a piece. The error is the reason to close the client.
    pub(super) fn poll_piece(
        &mut self,
        context: &mut Context<'_>,
        translator: &mut Translator,
        amqp: &Arc<Amqp>,
        has_room: bool,
    ) -> Poll<Result<(), String>> {
        self.delivered.retain(|(body, _)| body.is_shared());
        if self.reading.is_none()
            && has_room
            && let Some((body, offset)) = translator.wanted_piece()
            && let Some((_, entry)) = self.delivered.iter().find(|(known, _)| known == body)
        {
            let piece = read(amqp.clone(), entry.connection, entry.message.clone(), offset).boxed();
            self.reading = Some(Reading { body: body.clone(), offset, piece });
        }
        let Some(Reading { body, offset, piece }) = &mut self.reading else { return Poll::Pending };
        let result = ready!(piece.poll_unpin(context)).map(|piece| translator.handle_piece(body, *offset, &piece));
        self.reading = None;
        Poll::Ready(result)
    }

    fn announced(&mut self) -> &mut VecDeque<Entry> {
        self.announced.extend(std::iter::from_fn(|| self.inbox.try_recv().ok()));
        &mut self.announced
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.outbox.pending_bytes.fetch_sub(self.bytes, Ordering::AcqRel);
        _ = self.outbox.sender.send(Outgoing::Effects(Vec::new())); // wakes the connection's task
    }
}

/// Reads the part that starts at `offset`, or returns the bytes after the last part.
async fn read(amqp: Arc<Amqp>, id: ConnectionId, message: Arc<Message>, offset: usize) -> Result<Body, String> {
    let mut end: usize = 0;
    let found = message.parts.as_deref().unwrap_or_default().iter().find(|part| {
        end += part.bytes as usize;
        end > offset
    });
    let Some(part) = found else { return Ok(message.body.clone()) };
    let mut one = Streaming::new(ChannelId::CONNECTION, [*part].into(), Body::default(), amqp.reader.clone());
    let piece = one.next_piece().await;
    if let Err(error) = &piece {
        tracing::error!("{error}");
        error.report(&amqp, id).await;
    }
    piece.map_err(|error| error.to_string())
}
