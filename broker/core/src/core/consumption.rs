//! Tells administrators how consumers are doing, and who holds a queue's unacknowledged messages.

use std::cmp::Reverse;
use std::time::Duration;

use understudy_protocol::stream::offset_of_index;
use understudy_protocol::{ChannelId, DeliveryTag};
use understudy_record::{QueueId, ShortStr};

use crate::command::ConnectionId;
use crate::core::Core;
use crate::inspection::ConsumerDescription;
use crate::primary::Primary;
use crate::primary::connections::connection::{Channel, Connection};
use crate::primary::connections::origin::{ConsumerId, Origin};
use crate::primary::consumers::dispatch::progress::ConsumerProgress;
use crate::queue::Queue;

/// Deliveries and channels that one call examines, in well under a millisecond.
const STEPS_PER_SLICE: usize = 4096;

#[derive(Clone, Debug)]
pub struct HeldDelivery {
    /// The message's index, or its offset in a stream.
    pub id: u64,
    pub connection: ConnectionId,
    pub channel: ChannelId,
    pub delivery_tag: DeliveryTag,
    /// `None` after `basic.get`, or if the consumer has been cancelled.
    pub consumer_tag: Option<ShortStr>,
    /// To a second, and on this primary only.
    pub held: Duration,
}

/// A search of the channels for one queue's deliveries.
#[derive(Debug)]
pub struct DeliveryScan {
    queue: QueueId,
    /// The channels that remain, each with the last tag examined. The last one is next.
    channels: Vec<(Origin, u64)>,
}

impl DeliveryScan {
    pub fn is_finished(&self) -> bool {
        self.channels.is_empty()
    }
}

impl Core {
    /// `None` if the consumer no longer exists.
    pub fn consumer_progress(&self, consumer: &ConsumerDescription) -> Option<ConsumerProgress> {
        let primary: &Primary = self.primary()?;
        let connection: &Connection = primary.connections().get(consumer.connection)?;
        let id: ConsumerId = *connection.working_channel(consumer.channel)?.consumers.get(&consumer.tag)?;
        primary.consumers().progress(id, connection, self.state(), self.shared().1.time.steady)
    }

    /// Visits every channel of the queue's virtual host. Channels whose oldest delivery is from this queue are searched
    /// first, the longest wait first, so a scan that is cut short still finds a stuck consumer.
    pub fn scan_deliveries(&self, id: QueueId) -> Option<DeliveryScan> {
        let queue: &Queue = self.state().queue(id)?;
        let mut channels: Vec<(bool, Reverse<Duration>, Origin)> = Vec::new();
        for (connection, state) in self.primary()?.connections().iter().filter(|(_, it)| it.vhost == queue.vhost) {
            for (&channel, state) in state.channels() {
                if let Some((tag, oldest)) = state.deliveries.after(0).next() {
                    let time: Duration = state.deliveries.time_of(tag).unwrap_or_default();
                    channels.push((oldest.queue == id, Reverse(time), Origin { connection, channel }));
                }
            }
        }
        channels.sort_unstable();
        Some(DeliveryScan { queue: id, channels: channels.into_iter().map(|(_, _, origin)| (origin, 0)).collect() })
    }

    /// Examines one slice.
    pub fn continue_delivery_scan(&self, scan: &mut DeliveryScan) -> Vec<HeldDelivery> {
        let Some(primary) = self.primary() else { return Vec::new() };
        let (mut found, mut steps): (Vec<HeldDelivery>, usize) = (Vec::new(), 0);
        let now: Duration = self.shared().1.time.steady;
        while steps < STEPS_PER_SLICE
            && let Some((origin, after)) = scan.channels.pop()
        {
            steps += 1;
            let channel: Option<&Channel> =
                primary.connections().get(origin.connection).and_then(|it| it.working_channel(origin.channel));
            let Some(Channel { deliveries, .. }) = channel else { continue };
            for (tag, unacked) in deliveries.after(after) {
                if unacked.queue == scan.queue {
                    found.push(HeldDelivery {
                        id: offset_of_index(unacked.index).unwrap_or(unacked.index.0),
                        connection: origin.connection,
                        channel: origin.channel,
                        delivery_tag: DeliveryTag(tag),
                        consumer_tag: unacked.consumer.and_then(|id| primary.consumers().tag(id)).cloned(),
                        held: now.saturating_sub(deliveries.time_of(tag).unwrap_or(now)),
                    });
                }
                steps += 1;
                if steps >= STEPS_PER_SLICE {
                    scan.channels.push((origin, tag));
                    break;
                }
            }
        }
        found
    }
}
