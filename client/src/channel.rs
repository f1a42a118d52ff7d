//! The application's handle to a channel: publishing, consuming and transactions. `declarations` and `xa` have the rest.

mod declarations;
mod xa;

use std::sync::Arc;

use understudy_protocol::{ChannelId, FRAME_OVERHEAD_BYTES, Method, Publish, basic};
use understudy_record::ShortStr;

pub use self::xa::{Branch, Vote};
use crate::confirm::Confirm;
use crate::connection::Connection;
use crate::consumer::Consumer;
use crate::delivery::Delivery;
use crate::error::{Error, Result, short};
use crate::message::Message;
use crate::options::ConsumeOptions;
use crate::shared::{Shared, reply};
use crate::state::{Answer, ChannelState, Outbox, Reply, State};

/// The `reply-to` value that sends the reply to this channel's [`direct_replies`](Channel::direct_replies) consumer.
pub const DIRECT_REPLY_TO: &str = "amq.rabbitmq.reply-to";

/// The class, weight and body size that precede the properties in a content header.
const CONTENT_HEADER_BYTES: usize = 12;

/// An AMQP channel.
///
/// Clones share the channel, and may be used from several tasks. It is closed when they, and its consumers, deliveries
/// and confirms, have been dropped.
///
/// # Errors
/// If the broker refuses a request, it closes the channel. That call and all later ones fail with
/// [`Error::ChannelFailed`]. A call that is unanswered when the session ends fails with [`Error::OutcomeUnknown`].
///
/// # Cancellation
/// Every call may be cancelled. Its request is then either sent whole or not at all, and the channel stays usable.
#[derive(Clone, Debug)]
pub struct Channel(Arc<Handle>);

#[derive(Debug)]
struct Handle {
    connection: Connection,
    id: ChannelId,
}

/// A `basic.get` in progress. If it is dropped after the message has arrived, the message is requeued.
struct PendingGet<'a> {
    channel: &'a Channel,
    answer: Answer,
}

impl Channel {
    /// Turns on publisher confirms. A channel cannot have both confirms and transactions.
    pub async fn confirm_select(&self) -> Result<()> {
        self.request(ChannelState::select_confirms).await.map(drop)
    }

    /// Publishes a message. The empty `exchange` routes to the queue that `routing_key` names.
    ///
    /// The call returns once the message is in the send buffer, and waits while that is
    /// [full](crate::ConnectionBuilder::max_buffered_bytes). If it is cancelled, the message is not published. Await
    /// the returned [`Confirm`] for the broker's answer.
    ///
    /// ```no_run
    /// # async fn example(channel: understudy_client::Channel) -> understudy_client::Result<()> {
    /// use understudy_client::Message;
    ///
    /// channel.confirm_select().await?;
    /// let confirm = channel.publish("", "orders", Message::new("order 7").persistent()).await?;
    /// assert!(confirm.await?.is_ack());
    /// # Ok(()) }
    /// ```
    pub async fn publish(&self, exchange: &str, routing_key: &str, message: impl Into<Message>) -> Result<Confirm> {
        let publish = message.into().into_publish(exchange, routing_key)?;
        self.check_header_size(&publish)?;
        let mut publish = Some(publish);
        let _turn = self.shared().publishing_turn().await;
        let attempt = |state: &mut State| {
            state.usable_channel(self.0.id)?.0.check_takes_work()?;
            let Some(mut publish) = publish.take_if(|_| state.has_room_to_publish()) else { return Ok(None) };
            state.translate_publish(&mut publish);
            let (channel, out) = state.channel(self.0.id);
            Ok(Some(channel.publish(publish, out)))
        };
        Ok(Confirm::new(self.clone(), self.shared().when(attempt).await?))
    }

    /// Limits the unacknowledged deliveries of each consumer that is started later on this channel. The default is 256.
    ///
    /// The limit also bounds the memory of a consumer that is not polled, so 0 (unlimited) is refused.
    pub async fn qos(&self, prefetch_count: u16) -> Result<()> {
        if prefetch_count == 0 {
            return Err(Error::invalid("a prefetch count of 0 would not limit memory; use 1 to 65535"));
        }
        self.request(|channel, out| Ok(channel.set_prefetch(prefetch_count, out))).await.map(drop)
    }

    /// Starts a consumer. See [`Consumer`] for an example.
    pub async fn consume(&self, queue: &str, options: ConsumeOptions) -> Result<Consumer> {
        if queue == DIRECT_REPLY_TO {
            return self.direct_replies().await;
        }
        let ConsumeOptions { consumer_tag, auto_ack, exclusive, arguments } = options;
        let (queue, consumer_tag) = (queue_name(queue)?, short("consumer tag", &consumer_tag)?);
        self.start_consumer(
            basic::Consume { queue, consumer_tag, exclusive, arguments, ..Default::default() },
            auto_ack,
        )
        .await
    }

    /// Starts the consumer of direct replies. Call it once, before publishing requests on the same channel.
    ///
    /// Replies need no acknowledgement. At most 65,536 may be unread.
    ///
    /// ```no_run
    /// # async fn example(channel: understudy_client::Channel) -> understudy_client::Result<()> {
    /// use understudy_client::{DIRECT_REPLY_TO, Message};
    ///
    /// let mut replies = channel.direct_replies().await?;
    /// channel.publish("", "prices", Message::new("apples").reply_to(DIRECT_REPLY_TO).correlation_id("1")).await?;
    /// if let Some(reply) = replies.recv().await {
    ///     println!("{:?}", reply?.body());
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn direct_replies(&self) -> Result<Consumer> {
        let queue = ShortStr::from_static(DIRECT_REPLY_TO);
        self.start_consumer(basic::Consume { queue, no_ack: true, ..Default::default() }, false).await
    }

    /// Takes one message, which must be acknowledged. Returns `None` if the queue is empty. If the call is cancelled,
    /// the message is requeued.
    pub async fn get(&self, queue: &str) -> Result<Option<Delivery>> {
        let answer = self.send(basic::Get { queue: queue_name(queue)?, no_ack: false }.into()).await?;
        let mut pending = PendingGet { channel: self, answer };
        Ok(match reply(&mut pending.answer).await? {
            Reply::Got(ticket, message) => Some(Delivery::from_get(self.clone(), ticket, message)),
            _ => None,
        })
    }

    /// Makes the channel transactional: its publishes, acknowledgements and rejections take effect at
    /// [`tx_commit`](Self::tx_commit), all together.
    ///
    /// ```no_run
    /// # async fn example(channel: understudy_client::Channel) -> understudy_client::Result<()> {
    /// use understudy_client::Error;
    ///
    /// channel.tx_select().await?;
    /// while let Some(order) = channel.get("orders").await? {
    ///     channel.publish("", "invoices", order.body().clone()).await?;
    ///     order.ack()?;
    ///     match channel.tx_commit().await {
    ///         Ok(()) | Err(Error::RolledBack) => {} // After a rollback, the order is in its queue again.
    ///         Err(error) => return Err(error),
    ///     }
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn tx_select(&self) -> Result<()> {
        self.request(ChannelState::select_transactions).await.map(drop)
    }

    /// Commits the transaction and starts the next.
    ///
    /// # Errors
    /// [`Error::RolledBack`] if an automatic failover interrupted the transaction. [`Error::OutcomeUnknown`] if the
    /// session ended after the commit was requested. The outcome is also unknown after an [`Error::ChannelFailed`] that
    /// the transaction has not caused, such as a consumer timeout.
    pub async fn tx_commit(&self) -> Result<()> {
        self.request(ChannelState::commit).await.map(drop)
    }

    /// Discards the transaction and starts the next. As AMQP specifies, the deliveries that it settled are not
    /// requeued: they are unacknowledged again, and can be settled again.
    pub async fn tx_rollback(&self) -> Result<()> {
        self.request(ChannelState::rollback).await.map(drop)
    }

    /// Whether the channel accepts requests. It stays open during a failover.
    pub fn is_open(&self) -> bool {
        self.shared().lock().usable_channel(self.0.id).is_ok()
    }

    /// Closes the channel for all its clones, after its outstanding confirms. Its consumers end, an open transaction is
    /// discarded, and the broker requeues the unacknowledged deliveries. If the call is cancelled, the close continues.
    ///
    /// # Errors
    /// If the channel or the connection had failed. A second close is not an error.
    pub async fn close(&self) -> Result<()> {
        let attempt = |state: &mut State| {
            let is_connection_open = state.check_open().is_ok();
            let (channel, out) = state.channel(self.0.id);
            if is_connection_open {
                channel.close(out);
            }
            match channel.ended() {
                Some(Error::ChannelClosed | Error::ConnectionClosed) => Ok(Some(())),
                Some(error) => Err(error.clone()),
                None => Ok(None),
            }
        };
        self.shared().when(attempt).await
    }

    pub(crate) fn new(connection: Connection, id: ChannelId) -> Self {
        Self(Arc::new(Handle { connection, id }))
    }

    /// Changes the channel's state, whether or not it is open.
    pub(crate) fn update<T>(&self, change: impl FnOnce(&mut ChannelState, &mut Outbox) -> T) -> T {
        self.shared().update(|state| {
            let (channel, out) = state.channel(self.0.id);
            change(channel, out)
        })
    }

    /// The same, if it is open.
    pub(crate) fn update_open<T>(&self, change: impl FnOnce(&mut ChannelState, &mut Outbox) -> T) -> Result<T> {
        self.shared().update(|state| state.usable_channel(self.0.id).map(|(channel, out)| change(channel, out)))
    }

    fn shared(&self) -> &Shared {
        self.0.connection.shared()
    }

    async fn start_consumer(&self, request: basic::Consume, auto_ack: bool) -> Result<Consumer> {
        let (tag, mut answer) = self
            .when_ready(|state| {
                let queue = state.current_queue_name(&request.queue);
                let (channel, out) = state.channel(self.0.id);
                channel.consume(basic::Consume { queue, ..request.clone() }, auto_ack, out)
            })
            .await?;
        // The handle exists before the reply, so that a cancelled call cancels the consumer.
        let consumer = Consumer::new(self.clone(), tag);
        reply(&mut answer).await?;
        Ok(consumer)
    }

    /// Sends a method and waits for its reply.
    async fn call(&self, method: impl Into<Method>) -> Result<Reply> {
        reply(&mut self.send(method.into()).await?).await
    }

    async fn send(&self, mut method: Method) -> Result<Answer> {
        self.when_ready(|state| {
            state.translate(&mut method);
            let (channel, out) = state.channel(self.0.id);
            Ok(channel.call(method, out))
        })
        .await
    }

    async fn request(&self, start: impl FnOnce(&mut ChannelState, &mut Outbox) -> Result<Answer>) -> Result<Reply> {
        let start = |state: &mut State| {
            let (channel, out) = state.channel(self.0.id);
            start(channel, out)
        };
        reply(&mut self.when_ready(start).await?).await
    }

    /// Runs `start` once the channel can take a call.
    async fn when_ready<T>(&self, start: impl FnOnce(&mut State) -> Result<T>) -> Result<T> {
        let mut start = Some(start);
        let attempt = |state: &mut State| {
            let is_ready = state.usable_channel(self.0.id)?.0.has_room_for_call() && !state.is_recreating();
            start.take_if(|_| is_ready).map(|start| start(state)).transpose()
        };
        self.shared().when(attempt).await
    }

    fn check_header_size(&self, publish: &Publish) -> Result<()> {
        let (size, frame_max) = (publish.properties.as_bytes().len(), self.0.connection.frame_max() as usize);
        let max = frame_max.saturating_sub(FRAME_OVERHEAD_BYTES + CONTENT_HEADER_BYTES);
        if frame_max != 0 && size > max {
            let text = format!("the properties have {size} bytes and a frame holds {max}; move data to the body");
            return Err(Error::invalid(text));
        }
        Ok(())
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.connection.shared().update(|state| state.release_channel(self.id));
    }
}

impl Drop for PendingGet<'_> {
    fn drop(&mut self) {
        self.answer.close();
        if let Ok(Ok(Reply::Got(ticket, _))) = self.answer.try_recv() {
            self.channel.update(|channel, out| channel.abandon(ticket, out));
        }
    }
}

/// AMQP lets the empty name stand for the channel's last declared queue, which a new session would not know.
fn queue_name(name: &str) -> Result<ShortStr> {
    if name.is_empty() {
        return Err(Error::invalid("the queue name is empty; use the name that queue_declare returned"));
    }
    short("queue name", name)
}
