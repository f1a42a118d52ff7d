//! Decides how many messages the links of federated queues may take: what consumers can accept, within queue limits.

use std::collections::BTreeMap;

use understudy_core::{ConsumerDescription, Core};
use understudy_link::{FederatedDemand, Reading};
use understudy_management::LinkId;
use understudy_record::ShortStr;

use super::Host;

/// The remainder of a queue's room rotates among its links after this many intervals, so distant upstreams can answer.
const TURN: u64 = 10;

/// A virtual host, and the name of a queue in it.
type Queue = (ShortStr, ShortStr);

/// The state of a federated queue's link, sampled before the queue is inspected.
pub(super) struct Puller {
    pub(super) id: LinkId,
    pub(super) prefetch: u16,
    pub(super) forwarded: u64,
}

#[derive(Default)]
pub(super) struct FederatedQueues {
    demands: BTreeMap<Queue, FederatedDemand>,
    intervals: u64,
}

impl FederatedQueues {
    /// Returns how many messages each link may move in total. Call it once per interval, with `links` in ID order.
    pub(super) async fn allowances(&mut self, host: &Host, links: &[Puller]) -> Option<Vec<(LinkId, u64)>> {
        let queue_of = |link: &Puller| (link.id.vhost.clone(), link.id.name.clone());
        let groups: Vec<_> = links.chunk_by(|one, other| queue_of(one) == queue_of(other)).collect();
        let (mut earlier, mut allowances) = (std::mem::take(&mut self.demands), Vec::new());
        if groups.is_empty() {
            return Some(allowances);
        }
        let queues: Vec<_> = groups.iter().map(|group| queue_of(&group[0])).collect();
        let readings =
            host.core.inspect(move |core| Vec::from_iter(queues.iter().map(|queue| read(core, queue)))).await?;
        self.intervals += 1;
        for (group, reading) in groups.into_iter().zip(readings) {
            let queue = queue_of(&group[0]);
            let mut demand = earlier.remove(&queue).unwrap_or_default();
            let (wanted, room, ready) = reading.map_or((0, 0, 0), |(it, room)| (demand.wanted(it), room, it.ready));
            self.demands.insert(queue, demand);
            let count = group.len() as u64;
            for (turn, link) in (self.intervals / TURN..).zip(group) {
                // Each link may take the whole demand, because perhaps only one upstream has messages.
                let share = wanted.min(room / count + u64::from(turn % count < room % count));
                let share = if ready < link.prefetch.into() { share } else { 0 };
                allowances.push((link.id.clone(), link.forwarded.saturating_add(share)));
            }
        }
        Some(allowances)
    }
}

/// Returns the queue's demand, and the room left within its limits. `None` if it has no consumer. Links from other
/// clusters have a negative priority, and do not count as consumers.
fn read(core: &Core, (vhost, name): &Queue) -> Option<(Reading, u64)> {
    let queue = core.queue_figures(core.find_queue(vhost, name)?)?;
    let credit_of = |it: ConsumerDescription| match it.prefetch {
        0 => u64::MAX,
        prefetch => u64::from(prefetch).saturating_sub(it.unacknowledged.into()),
    };
    let consumers = core.consumers_of_queue(queue.id).into_iter().filter(|consumer| consumer.priority >= 0);
    let credit = consumers.map(credit_of).reduce(u64::saturating_add)?.min(core.consumer_credit(queue.id));
    let reading = Reading { ready: queue.ready, credit, taken: queue.traffic.delivered, is_receiving: false };
    // A message that is pulled ahead could expire here, although it was safe at the upstream.
    let ahead: u64 =
        if core.contents(queue.id)?.expires_messages { credit.saturating_sub(queue.ready) } else { u64::MAX };
    Some((reading, core.fragment_room(queue.id).min(ahead)))
}
