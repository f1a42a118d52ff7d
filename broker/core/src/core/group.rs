//! The methods for a set of a group: where its virtual hosts are placed, and both ends of a move.

use std::collections::BTreeMap;

use understudy_record::{Index, ShortStr, VhostId, VhostPlacement};

use crate::bounds::MESSAGES_PER_SLICE;
use crate::core::Core;
use crate::effect::Outputs;
use crate::primary::Primary;
use crate::queue::Queue;
use crate::queue::oldest_first::oldest_first;
use crate::state::vhost::Vhost;
use crate::transfer::{Holding, MoveStatus, OutgoingTransfer, TransferAnswer, TransferRequest};

impl Core {
    /// The text of the last [`AdminCommand::SetGroup`](crate::AdminCommand::SetGroup).
    pub fn group(&self) -> Option<&str> {
        self.state().group()
    }

    pub fn placement(&self, vhost: &ShortStr) -> Option<&VhostPlacement> {
        self.state().vhosts().named(vhost)?.placement.as_ref()
    }

    /// Whether this replica is the primary and admits internal connections to the virtual host now.
    pub fn serves(&self, vhost: &ShortStr) -> bool {
        let vhost = self.state().vhosts().named(vhost);
        self.primary().zip(vhost).is_some_and(|(primary, vhost)| primary.check_served(vhost.id).is_ok())
    }

    /// Whether this replica is the primary, and has carried out [`GroupRepair::Suspend`](crate::GroupRepair::Suspend).
    pub fn is_suspended(&self) -> bool {
        self.primary().is_some_and(Primary::is_suspended)
    }

    /// One entry per virtual host, oldest first. This visits all queues and connections.
    pub fn holdings(&self) -> Vec<Holding> {
        let holding = |vhost: &Vhost| Holding {
            name: vhost.name().clone(),
            placement: vhost.placement.clone(),
            is_empty: vhost.is_empty(),
            queues: vhost.visible_queues() as u64,
            messages: 0,
            bytes: 0,
            connections: 0,
        };
        let mut all: BTreeMap<VhostId, _> = self.state().vhosts().iter().map(|it| (it.id, holding(it))).collect();
        for queue in self.state().queues().values() {
            let Some(holding) = all.get_mut(&queue.vhost) else { continue };
            holding.messages += queue.len() as u64;
            holding.bytes += queue.bytes();
        }
        for (_, connection) in self.primary().into_iter().flat_map(|primary| primary.connections().of_clients()) {
            all.get_mut(&connection.vhost).into_iter().for_each(|it| it.connections += u64::from(!connection.failed));
        }
        all.into_values().collect()
    }

    pub fn move_status(&self) -> Option<MoveStatus> {
        self.primary().and_then(Primary::move_status)
    }

    /// The virtual host whose move has caught up, so that the next step may pause it.
    pub fn vhost_about_to_pause(&self) -> Option<ShortStr> {
        self.primary()?.vhost_about_to_pause()
    }

    /// The size of one slice of the messages that a move of the virtual host would copy, from the index `from` on. A message
    /// counts once, however many queues have it. Also returns where the next slice begins, if there is one.
    pub fn distinct_bytes(&self, vhost: &ShortStr, from: Index) -> (u64, Option<Index>) {
        let ids = self.state().vhosts().named(vhost).into_iter().flat_map(Vhost::queue_ids);
        let queues = ids.filter_map(|id| self.state().queue(id)).filter(|queue| !queue.spec.exclusive);
        let sizes = |queue| Queue::entries_from(queue, from).map(|(index, entry)| (index, entry.bytes()));
        let sources: Vec<_> = queues.map(sizes).collect();
        // Each slice visits all queues.
        let (limit, mut visited, mut bytes): (usize, usize, u64) = (MESSAGES_PER_SLICE.max(sources.len()), 0, 0);
        for message in oldest_first(sources) {
            if visited >= limit {
                return (bytes, Some(message.index));
            }
            (visited, bytes) = (visited + message.queues, bytes + u64::from(message.bytes));
        }
        (bytes, None)
    }

    /// Takes the answer to the last step of this set's move, and returns the next step. `None`: there is no move, or an attempt
    /// has failed and the next call starts another.
    pub fn advance_transfer(&mut self, answer: Option<TransferAnswer>, out: &mut Outputs) -> Option<OutgoingTransfer> {
        self.on_primary(|primary| primary.advance_transfer(answer, out))
    }

    /// Carries out a step of another set's move.
    ///
    /// # Errors
    /// If the attempt cannot continue, with the reason.
    pub fn receive_transfer(&mut self, request: TransferRequest, out: &mut Outputs) -> Result<(), String> {
        let received = self.on_primary(|primary| Some(primary.receive_transfer(request, out)));
        received.unwrap_or_else(|| Err("this replica is not the primary".to_owned()))
    }
}
