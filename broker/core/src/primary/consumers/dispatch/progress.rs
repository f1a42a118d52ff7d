//! Describes how a consumer is doing, for administrators.

use std::time::Duration;

use super::{Consumer, Consumers};
use crate::primary::connections::connection::{Channel, Connection};
use crate::primary::connections::origin::ConsumerId;
use crate::state::State;

/// The result of [`Core::consumer_progress`](crate::Core::consumer_progress).
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct ConsumerProgress {
    /// Messages per second, over the last 10 to 20 seconds.
    pub deliver_rate: f64,
    pub ack_rate: f64,
    pub requeue_rate: f64,
    /// How long it has held deliveries without settling one, on this primary. `None` if it holds none.
    pub stalled: Option<Duration>,
    /// Why it cannot take a message now: `not_reading`, `credit`, `prefetch` or `channel_prefetch`.
    pub limited_by: Option<&'static str>,
    pub has_selector: bool,
    /// The messages between a stream's reader and the stream's end.
    pub lag: Option<u64>,
}

impl Consumers {
    pub(crate) fn progress(
        &self,
        id: ConsumerId,
        connection: &Connection,
        state: &State,
        now: Duration,
    ) -> Option<ConsumerProgress> {
        let consumer: &Consumer = self.by_id.get(&id)?;
        let channel: &Channel = connection.working_channel(consumer.spec.origin.channel)?;
        let [deliver_rate, ack_rate, requeue_rate]: [f64; 3] = consumer.meter.rates(now);
        let limited_by: Option<&'static str> = match consumer.room() {
            _ if !connection.writable => Some("not_reading"),
            _ if consumer.spec.no_ack => channel.deliveries.has_too_many_unreported().then_some("not_reading"),
            0 if consumer.link_credit.is_some() => Some("credit"),
            0 => Some("prefetch"),
            _ => channel.is_at_limit().then_some("channel_prefetch"),
        };
        let lag: Option<u64> =
            consumer.reader.as_ref().zip(state.queue(consumer.spec.queue)?.stream()).map(|(reader, stream)| {
                stream.next_offset().saturating_sub(reader.position().offset.max(stream.first_offset()))
            });
        Some(ConsumerProgress {
            deliver_rate,
            ack_rate,
            requeue_rate,
            stalled: (consumer.unacked > 0).then(|| consumer.meter.since_progress(now)),
            limited_by,
            has_selector: consumer.search.is_some(),
            lag,
        })
    }
}
