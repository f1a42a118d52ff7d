//! `basic.publish`. This is the hot path: one record, one reference-counted message, and one entry in each queue.

mod check;
mod refuse;
mod route;
mod store;
pub(super) mod unrouted;

use understudy_protocol::Properties;
use understudy_record::{Index, Message};

use crate::command::Publish;
use crate::effect::Outputs;
use crate::error::Failure;
use crate::primary::Primary;
use crate::primary::connections::connection::HeldPublish;
use crate::primary::connections::origin::Caller;
use crate::primary::features::streams::batch::can_batch;
use crate::primary::methods::publish::check::Checked;
use crate::primary::methods::publish::unrouted::Miss;
use crate::routing::batch::{RoutedMessage, RoutingBatch};
use crate::routing::exchange::{MAX_SELECTOR_STEPS, Routed};

impl Primary {
    pub(super) fn publish(&mut self, caller: Caller, publish: Publish, out: &mut Outputs) -> Result<(), Failure> {
        let Caller { origin, vhost } = caller;
        let parts = self.uploads.finish(origin, &publish.properties, &mut self.state, out);
        let checked = self.check_publish(caller, &publish);
        let Checked { more_keys, stored, replicate } =
            checked.inspect_err(|_| self.state.write_discard(parts.as_ref(), out))?;
        self.traffic.note_published();
        self.state.attached_mut().note_input(publish.properties.len() + publish.body.len());
        let batch = RoutingBatch::at(self.cx.time.wall_ms);
        let routed = Routed::new(&publish.routing_key, &more_keys, &publish.properties, &batch);
        let targets = self.route_publish(vhost, &publish, &routed);
        let mut targets = targets.inspect_err(|_| self.state.write_discard(parts.as_ref(), out))?;
        let steps: usize = routed.steps() + routed.selector_steps();
        let (seen, mut is_duplicate) = batch.passed();
        let Publish { exchange, routing_key, mandatory, immediate, properties, body } = publish;
        let persistent = Properties::from_raw(properties.clone()).is_persistent();
        let mut message =
            Message { exchange, routing_key, properties: stored.unwrap_or(properties), persistent, parts, body };
        if self.transactions.are_in_use() && self.connections.channel(origin).transaction().is_some() {
            let (parts, reroute_with) =
                (message.parts.clone(), (is_duplicate || !seen.is_empty()).then_some(more_keys));
            let added = self.connections.channel(origin).add_rerouting(if reroute_with.is_some() { steps } else { 0 });
            added.inspect_err(|_| self.state.write_discard(parts.as_ref(), out))?;
            self.state.attached_mut().note_unlogged(&message);
            let held = HeldPublish {
                routed: RoutedMessage { message, targets, seen: Vec::new() },
                mandatory,
                immediate,
                reroute_with,
            };
            let result = self.transactions.hold_publish(self.connections.channel(origin), vhost, held, &self.cx);
            return result.inspect_err(|_| self.state.write_discard(parts.as_ref(), out));
        }
        let is_unrouted = targets.is_empty();
        if immediate {
            let mut steps: usize = MAX_SELECTOR_STEPS;
            targets.retain(|id| self.can_deliver_now(*id, &message, 0, &mut steps));
        }
        let lacks_consumers = immediate && targets.is_empty() && !is_duplicate;
        is_duplicate |= match origin.connection.rules().forwards_messages {
            true => self.router().remove_duplicates_of_link(&mut targets, &message.properties, &batch),
            false => self.router().remove_duplicates(&mut targets, &message.properties, &batch),
        };
        message.persistent = persistent && targets.iter().any(|id| self.state.is_durable(*id));
        self.offer_direct_reply(&message, Index(0));
        if self.state.counts().streams > 0 {
            if seen.is_empty() && can_batch(&message, &targets, &self.state) {
                self.state.attached_mut().note_unlogged(&message);
                self.add_to_batch(origin, RoutedMessage { message, targets, seen }, out);
                return Ok(());
            }
            self.write_batch(out);
        }
        let waits = self.link_must_wait(origin, message.exchange.is_empty(), &targets, message.body_bytes());
        if waits {
            targets.clear();
        }
        let full = self.router().remove_full(&mut targets, message.body_bytes());
        if waits || !full.is_empty() {
            self.refuse_publish(origin, message, targets, &full, out);
        } else if !targets.is_empty() {
            self.store_publish(origin, RoutedMessage { message, targets, seen }, replicate, is_duplicate, out);
        } else {
            let miss = Miss { mandatory, immediate, is_unrouted, lacks_consumers, is_duplicate };
            self.answer_unrouted(origin, RoutedMessage { message, targets, seen }, miss, out);
        }
        Ok(())
    }
}
