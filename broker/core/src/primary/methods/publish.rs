//! `basic.publish`. This is the hot path: one record, one reference-counted message, and one entry in each queue.

use std::sync::Arc;

use bytes::Bytes;
use understudy_protocol::extension::NO_CONSUMERS_FLAG;
use understudy_protocol::{Properties, ReplyCode};
use understudy_record::variant::{ExtraVariant, Variant, is_broken};
use understudy_record::{Index, Message, OutcomeKind, QueueId, ShortStr};

use crate::arguments;
use crate::bounds::MAX_LETTER_WORK;
use crate::command::{ConnectionInfo, Publish};
use crate::effect::{EffectKind, Outputs};
use crate::error::{self, Failure, precondition_failed};
use crate::policy::selection::Target;
use crate::primary::Primary;
use crate::primary::connections::admission::stored_user;
use crate::primary::connections::confirms::ConfirmGate;
use crate::primary::connections::connection::HeldPublish;
use crate::primary::connections::origin::Caller;
use crate::primary::features::letter::mark_client_deaths;
use crate::primary::features::streams::batch::can_batch;
use crate::primary::methods::lookup::exchange_named;
use crate::primary::methods::selective::{is_transient, is_unreplicated, requested_replication};
use crate::routing::batch::{RoutedMessage, RoutingBatch};
use crate::routing::bcc_storage;
use crate::routing::cc_bcc;
use crate::routing::exchange::Routed;
use crate::state::State;
use crate::state::accounts::User;

/// Users with this tag may set `user_id` to another user's name.
const IMPERSONATOR: &[u8] = b"impersonator";

/// What validation has read from a publish.
pub(super) struct Checked {
    /// The `CC` and `BCC` keys.
    more_keys: Vec<ShortStr>,
    /// The properties to store, if they differ from the client's.
    stored: Option<Bytes>,
    /// The value of the header `x-understudy-replicate`.
    replicate: Option<bool>,
}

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
        let mut targets = self.state.route(vhost, &publish.exchange, &routed);
        if routed.has_exhausted_selectors() {
            self.state.write_discard(parts.as_ref(), out);
            return Err(precondition_failed(
                "the subscribers' selectors take too long for this message; shorten its properties or simplify them",
            ));
        }
        if routed.is_too_costly() {
            self.state.write_discard(parts.as_ref(), out);
            return Err(precondition_failed(
                "routing this message takes too long; use fewer CC and BCC keys, wildcard patterns or bound queues",
            ));
        }
        let steps: usize = routed.steps() + routed.selector_steps();
        if targets.is_empty() && publish.exchange.is_empty() {
            let here = self.state.vhost(vhost);
            // Dropping it as unroutable would confirm a message for a queue that does exist.
            if let Some(upstream) = self.state.proxy_upstream(vhost, Target::Classic, &publish.routing_key) {
                let failure = error::proxied(&error::queue(here.name(), &publish.routing_key), upstream);
                self.state.write_discard(parts.as_ref(), out);
                return Err(failure);
            }
        }
        let (mut seen, mut is_duplicate) = batch.passed();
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
            targets.retain(|id| self.can_deliver_now(*id, 0));
        }
        let lacks_consumers = immediate && targets.is_empty() && !is_duplicate;
        is_duplicate |= match origin.connection.is_link() {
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
            self.arm_stamp(origin, || vec![OutcomeKind::Refused]);
            self.state.attached_mut().note_unlogged(&message);
            self.publish_refused(message, targets, &full, out);
            self.state.write_armed_stamp(out);
            self.connections.nack_now(origin, out);
        } else if !targets.is_empty() {
            if !is_broken(Variant::NoStamps) {
                self.arm_stamp(origin, Vec::new);
            }
            self.state.attached_mut().detach_if_sparse(&mut message);
            let routed = RoutedMessage { message, targets, seen };
            // The original of a duplicate may be persistent, and not on disk yet.
            let from_memory = self.cx.confirms_from_memory && !is_duplicate && is_transient(&routed, &self.state);
            let index = match is_unreplicated(&routed, replicate, &self.state, &self.cx) {
                true => self.write_unreplicated(routed, out),
                false => self.write_publish(routed, out),
            };
            self.connections.confirm_after(origin, ConfirmGate { index, from_memory });
        } else {
            self.state.attached_mut().note_unlogged(&message);
            let is_from_link = origin.connection.is_link();
            let is_reply = self.direct_replies.recipient(&message).is_some();
            // To an AMQP 1.0 client, a return says that the message may be sent again.
            let has_arrived =
                is_from_link && is_duplicate || origin.connection.is_translator() && (is_duplicate || is_reply);
            let code = (mandatory && is_unrouted && !has_arrived).then_some(ReplyCode::NoRoute);
            let code = code.or((lacks_consumers && !is_reply).then_some(ReplyCode::NoConsumers));
            let is_returned = code.is_some();
            let reaches_client = is_returned || is_reply;
            let is_dropped = is_unrouted && !reaches_client && !is_duplicate;
            self.activity.unroutable_returned += u64::from(is_returned);
            self.activity.unroutable_dropped += u64::from(is_dropped);
            if is_returned && (immediate || is_from_link || origin.connection.is_translator()) {
                seen.clear();
            }
            // Dropping a message can be repeated, but a return or a direct reply cannot.
            let in_session =
                reaches_client && self.arm_stamp(origin, || Vec::from_iter(code.map(|code| return_outcome(0, code))));
            self.connections
                .attachment_mut(origin.connection)
                .into_iter()
                .for_each(|it| it.has_unstamped_publish |= !in_session);
            self.drop_unrouted(message, code.filter(|_| !in_session), out)
                .into_iter()
                .for_each(|it| origin.emit(it, out));
            let remembered = self.state.write_seen(seen, true, out).is_some();
            self.state.write_armed_stamp(out);
            // The confirm waits while a failover could undo the reason for dropping: the topology, or a duplicate's original.
            // Rule 5: a successor may also have a queue for the message already.
            let needs_barrier = !reaches_client && self.connections.channel(origin).is_confirming();
            let index = if needs_barrier && !ExtraVariant::ConfirmDropAtOnce.is_enabled() {
                self.state.write_barrier(out)
            } else if is_duplicate || remembered {
                self.state.last_index()
            } else {
                self.state.topology_index()
            };
            match index > self.cx.confirmable {
                true => self.connections.confirm_after(origin, ConfirmGate { index, from_memory: false }),
                false => self.connections.confirm_now(origin, out),
            }
        }
        Ok(())
    }

    /// Drops a message that no queue takes. Returns its `basic.return` if there is a code for that.
    pub(super) fn drop_unrouted(
        &mut self,
        message: Message,
        code: Option<ReplyCode>,
        out: &mut Outputs,
    ) -> Option<EffectKind> {
        self.state.write_discard(message.parts.as_ref(), out);
        code.map(|code| EffectKind::BasicReturn { code, text: code.name().to_owned(), message: Arc::new(message) })
    }

    /// Whether the queue's consumers have room for one more message than are ready or `promised` to them.
    pub(super) fn can_deliver_now(&self, id: QueueId, promised: usize) -> bool {
        let ahead = self.state.queue(id).filter(|queue| !queue.is_stream()).map_or(0, |queue| queue.ready() + promised);
        self.consumers.client_credit(id, &self.connections).is_some_and(|credit| credit > ahead)
            && !self.state.is_paused(id)
    }

    pub(super) fn check_publish(&self, caller: Caller, publish: &Publish) -> Result<Checked, Failure> {
        if !publish.exchange.is_empty() && exchange_named(&self.state, caller.vhost, &publish.exchange)?.spec.internal {
            return Err(error::internal_exchange(self.state.vhost(caller.vhost).name(), &publish.exchange));
        }
        let properties = Properties::from_raw(publish.properties.clone());
        if let Some(claimed) = properties.user_id()
            && let Some(connection) = self.connections.get(caller.origin.connection)
        {
            check_user_id(&claimed, &connection.info, &self.state)?;
        }
        let replicate = self.check_properties(&properties)?;
        let addressed = self.direct_replies.address(caller.origin, &properties)?;
        let changed = mark_client_deaths(addressed.as_ref().unwrap_or(&properties)).or(addressed);
        let keep_blind = self.cx.cluster_version >= bcc_storage::STORED_SINCE;
        let (more_keys, stripped) = cc_bcc::of(changed.as_ref().unwrap_or(&properties), keep_blind)?;
        Ok(Checked { more_keys, stored: stripped.or(changed.map(|changed| changed.as_bytes().clone())), replicate })
    }

    /// The checks that need no connection. Returns whether the message asks to be replicated, if it says so.
    #[inline]
    pub(in crate::primary) fn check_properties(&self, properties: &Properties) -> Result<Option<bool>, Failure> {
        if let Some(expiration) = properties.expiration() {
            arguments::check_expiration(&expiration.to_text())?;
        }
        // With an unknown mode, the publisher may expect more durability than it would get.
        if let Some(mode @ (0 | 3..)) = properties.delivery_mode() {
            return Err(precondition_failed(format!("invalid message: {{delivery_mode_unknown,{mode}}}")));
        }
        requested_replication(properties, &self.cx)
    }

    /// The `full` queues reject the message and may dead-letter it; the others still take it. The parts of a large message go
    /// to the first message written, and the other copies are dropped: the publisher gets a nack and still has it. So are
    /// the letters beyond [`MAX_LETTER_WORK`].
    fn publish_refused(&mut self, message: Message, targets: Vec<QueueId>, full: &[QueueId], out: &mut Outputs) {
        let mut parts = message.parts.clone();
        if !targets.is_empty() {
            parts = None;
            self.write_publish(RoutedMessage { message: message.clone(), targets, seen: Vec::new() }, out);
        }
        let end: usize = self.state.work().units().saturating_add(MAX_LETTER_WORK);
        for id in full {
            if self.state.work().units() > end {
                break;
            }
            let batch = RoutingBatch::at(self.cx.time.wall_ms);
            let letters = self.router().route_refused(*id, &message, &batch);
            self.state.write_seen(batch.orphans(), true, out);
            self.warnings.report_dropped(&batch, &self.state, &self.cx);
            for letter in letters {
                if letter.message.parts.is_none() || parts.take().is_some() {
                    self.write_publish(letter, out);
                }
            }
        }
        self.state.write_discard(parts.as_ref(), out);
    }
}

pub(super) fn return_outcome(position: u32, code: ReplyCode) -> OutcomeKind {
    OutcomeKind::Returned {
        position: if code == ReplyCode::NoConsumers { position | NO_CONSUMERS_FLAG } else { position },
    }
}

fn check_user_id(claimed: &ShortStr, info: &ConnectionInfo, state: &State) -> Result<(), Failure> {
    let may_impersonate = |user: &User| user.tags.iter().any(|tag| tag.as_bytes() == IMPERSONATOR);
    if claimed.as_bytes() == info.user.as_bytes()
        || info.is_link()
        || stored_user(state, info).is_some_and(may_impersonate)
    {
        return Ok(());
    }
    Err(precondition_failed(format!("user_id property set to '{claimed}' but authenticated user was '{}'", info.user)))
}
