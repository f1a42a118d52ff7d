//! Adopts the IDs that the session and its deliveries have after a move to another set. The resume that follows is like any
//! other.

use understudy_protocol::stream::offset_of_index;
use understudy_protocol::{DeliveryId, MethodId, Relocation, ReplyCode};
use understudy_record::variant::{Variant, is_broken};
use understudy_record::{Index, QueueId, ShortStr};

use super::Session;
use crate::event::Fault;
use crate::in_flight::{Command, Held};

/// Names no queue, so its claim only keeps the delivery's tag valid.
const SETTLED: DeliveryId = DeliveryId { queue: QueueId(Index(0)), index: Index(0), requeues: 0 };

impl Session {
    pub(super) fn handle_relocation(&mut self, text: &ShortStr) {
        match Relocation::decode(text) {
            Some(Relocation::Deliveries(listed))
                if self.relocated.len() + listed.len() <= Relocation::MAX_DELIVERIES =>
            {
                self.relocated.extend(listed);
            }
            // A copy from a failed attempt. The broker has revoked it, unless a primary of release 0.1.1 began the next one.
            Some(Relocation::End { generation, .. }) if generation < self.attached_generation => {
                let text = "the session has ended: its virtual host has moved without it";
                self.fail(Fault::new(ReplyCode::ConnectionForced, MethodId::NONE, text));
            }
            Some(Relocation::End { session, .. }) => {
                self.id = self.id.map(|_| session);
                self.rename_deliveries();
            }
            _ => self.fail_on_violation("a malformed relocation"),
        }
    }

    fn rename_deliveries(&mut self) {
        let order = |id: &DeliveryId| (id.queue, id.index, id.requeues);
        let mut listed = std::mem::take(&mut self.relocated);
        if is_broken(Variant::ClaimSourceIds) {
            return;
        }
        listed.sort_unstable_by_key(|(from, _)| order(from));
        let rename = |held: &mut Held| {
            let place = listed.binary_search_by_key(&order(&held.id), |(from, _)| order(from));
            let unlisted = if offset_of_index(held.id.index).is_some() { held.id } else { SETTLED };
            held.id = place.map_or(unlisted, |place| listed[place].1);
        };
        for channel in self.channels.values_mut() {
            channel.consumers.invalidate_browsers();
            let in_transaction = channel.transaction.iter_mut().flatten().flat_map(Command::deliveries_mut);
            channel.deliveries.iter_mut().chain(in_transaction).for_each(rename);
        }
        self.in_flight.commands_mut().flat_map(Command::deliveries_mut).for_each(rename);
    }
}
