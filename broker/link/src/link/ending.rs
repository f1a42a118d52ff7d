//! Removes a link's own queue, and closes its connections once the messages in flight are finished.

use std::time::Duration;

use super::{End, Link, Side, peer_of};
use crate::source::upstream_bindings;

impl Link {
    pub(super) fn tend_removal(&mut self, now: Duration) {
        let Some(remover) = &mut self.remover else { return };
        remover.handle_timeout(now);
        let peer = peer_of(&mut self.sides, End::Source).filter(|peer| peer.is_idle());
        if let (Some(peer), Some(subscription), None) = (peer, &mut self.subscription, self.stop) {
            let known = || upstream_bindings(&self.spec, &self.bindings, &self.places[End::Destination as usize]);
            remover.advance(peer, subscription, &self.spec.source, known, self.window.unacknowledged() > 0);
        }
        if remover.is_done() {
            self.stop(now, false);
        }
    }

    pub(super) fn wind_down(&mut self, now: Duration) {
        let Some(stop) = &mut self.stop else { return };
        let is_late = now >= stop.deadline;
        let is_source_busy = peer_of(&mut self.sides, End::Source).is_some_and(|peer| peer.is_open() && peer.is_busy());
        let is_in_doubt = self.receipts.as_ref().is_some_and(|it| !it.is_settled());
        if (self.window.unconfirmed() > 0 || is_source_busy || is_in_doubt) && !is_late {
            return;
        }
        if let (Some(subscription), Some(peer)) = (&self.subscription, peer_of(&mut self.sides, End::Source))
            && std::mem::take(&mut stop.cleans_up)
        {
            subscription.remove(peer, &self.spec.source);
            if !peer.is_idle() && !is_late {
                return;
            }
        }
        let keeps_receipts: bool = self.keeps_receipts();
        for (end, side) in End::BOTH.into_iter().zip(&mut self.sides) {
            match side {
                // Dropping a connection, unlike closing it, leaves its session to the next link.
                Side::Up(peer) if end == End::Destination && peer.has_session() && keeps_receipts => {
                    *side = Side::Ended
                }
                Side::Up(peer) if !is_late => peer.connection().close(now, "the link has stopped"),
                _ => *side = Side::Ended,
            }
        }
    }
}
