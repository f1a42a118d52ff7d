//! The methods for a set of a group: where its virtual hosts are placed, and both ends of a move.

use std::collections::BTreeMap;

use understudy_record::{ShortStr, VhostId, VhostPlacement};

use crate::core::Core;
use crate::effect::Outputs;
use crate::primary::Primary;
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
