//! The application's handle to a consumer.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures::stream::{FusedStream, Stream, StreamExt};
use understudy_record::ShortStr;

use crate::channel::Channel;
use crate::delivery::Delivery;
use crate::error::{Error, Result};
use crate::shared::reply;
use crate::state::Answer;

/// A [`Stream`] of deliveries.
///
/// The stream ends when the application closes the channel or the connection. If either fails, or the queue is deleted,
/// it yields one error and then ends. A failover that the library recovers from does not end it.
///
/// A consumer that is not polled holds at most its [prefetch count](Channel::qos) of messages, and delays nothing else on
/// the connection. Dropping it cancels the consumer and requeues those messages.
///
/// ```no_run
/// # async fn example(channel: understudy_client::Channel) -> understudy_client::Result<()> {
/// use understudy_client::ConsumeOptions;
///
/// let mut consumer = channel.consume("orders", ConsumeOptions::default()).await?;
/// while let Some(delivery) = consumer.recv().await {
///     let delivery = delivery?;
///     println!("{:?}", delivery.body());
///     delivery.ack()?;
/// }
/// # Ok(()) }
/// ```
#[derive(Debug)]
#[must_use = "dropping a consumer cancels it"]
pub struct Consumer {
    channel: Channel,
    tag: ShortStr,
    has_ended: bool,
    is_released: bool,
}

impl Consumer {
    /// The next delivery, like `StreamExt::next`. Cancel-safe.
    pub async fn recv(&mut self) -> Option<Result<Delivery>> {
        self.next().await
    }

    /// The consumer tag.
    pub fn tag(&self) -> &str {
        str::from_utf8(self.tag.as_bytes()).expect("the tag was made from a string")
    }

    /// Cancels the consumer as dropping it does, and waits for the broker's answer. The deliveries that the stream has
    /// yielded can still be settled.
    ///
    /// # Errors
    /// If the channel or the connection fails before the answer.
    pub async fn cancel(mut self) -> Result<()> {
        match self.release() {
            Some(mut answer) => reply(&mut answer).await.map(drop),
            None => Ok(()),
        }
    }

    pub(crate) fn new(channel: Channel, tag: ShortStr) -> Self {
        Self { channel, tag, has_ended: false, is_released: false }
    }

    fn release(&mut self) -> Option<Answer> {
        if std::mem::replace(&mut self.is_released, true) {
            return None;
        }
        self.channel.update(|channel, out| channel.release_consumer(&self.tag, out))
    }
}

impl Stream for Consumer {
    type Item = Result<Delivery>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.has_ended {
            return Poll::Ready(None);
        }
        // A stream that is always ready must still let other tasks run.
        let budget = ready!(tokio::task::coop::poll_proceed(context));
        let next = self.channel.update_open(|channel, out| channel.poll_delivery(&self.tag, context.waker(), out));
        let next = ready!(next.unwrap_or_else(|error| Poll::Ready(Err(error))));
        budget.made_progress();
        self.has_ended = next.is_err();
        Poll::Ready(match next {
            Ok((ticket, delivery)) => Some(Ok(Delivery::from_consumer(self.channel.clone(), ticket, delivery))),
            Err(Error::ChannelClosed | Error::ConnectionClosed) => None,
            Err(error) => Some(Err(error)),
        })
    }
}

impl FusedStream for Consumer {
    fn is_terminated(&self) -> bool {
        self.has_ended
    }
}

impl Drop for Consumer {
    fn drop(&mut self) {
        self.release();
    }
}
