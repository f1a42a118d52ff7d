//! The broker's answer to a publish.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::sync::oneshot;

use crate::channel::Channel;
use crate::error::{Error, Result};
use crate::message::Returned;

/// A future for the outcome of one publish. Dropping it does not withdraw the message.
///
/// For throughput, publish many messages before awaiting their confirms:
///
/// ```no_run
/// # async fn example(channel: understudy_client::Channel) -> understudy_client::Result<()> {
/// channel.confirm_select().await?;
/// let mut confirms = Vec::new();
/// for number in 0..1000 {
///     confirms.push(channel.publish("", "numbers", number.to_string()).await?);
/// }
/// for confirm in confirms {
///     assert!(confirm.await?.is_ack());
/// }
/// # Ok(()) }
/// ```
///
/// # Errors
/// [`Error::OutcomeUnknown`] if the session ends first, and [`Error::ChannelFailed`] if the broker closes the channel.
/// In both cases the message may have been stored.
#[derive(Debug)]
pub struct Confirm {
    /// `None` outside confirm mode.
    receiver: Option<oneshot::Receiver<Result<Confirmation>>>,
    _channel: Channel,
}

/// The outcome of a publish.
#[derive(Clone, Debug, PartialEq)]
#[must_use = "the broker may have refused the message"]
pub enum Confirmation {
    /// The broker has stored the message in every queue that it was routed to. Unless the message is
    /// [mandatory](crate::Message::mandatory), that may be no queue at all.
    Ack,
    /// At least one queue refused the message, for example because it is full.
    Nack,
    /// The message is mandatory and reached no queue, or is immediate and no consumer could take it.
    Returned(Arc<Returned>),
    /// The channel is not in [confirm mode](Channel::confirm_select), so the broker does not answer.
    NotRequested,
}

impl Confirm {
    pub(crate) fn new(channel: Channel, receiver: Option<oneshot::Receiver<Result<Confirmation>>>) -> Self {
        Self { receiver, _channel: channel }
    }
}

impl Future for Confirm {
    type Output = Result<Confirmation>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Some(receiver) = &mut self.receiver else { return Poll::Ready(Ok(Confirmation::NotRequested)) };
        let ended = |_| Err(Error::outcome_unknown(&Error::ConnectionClosed));
        Pin::new(receiver).poll(context).map(|outcome| outcome.unwrap_or_else(ended))
    }
}

impl Confirmation {
    /// Whether this is [`Confirmation::Ack`].
    pub fn is_ack(&self) -> bool {
        *self == Self::Ack
    }
}
