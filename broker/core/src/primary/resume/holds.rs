//! Holds. Deliveries are not logged, so a queue that an absent session takes from does nothing until the session has said
//! which messages it has: it delivers, expires and drops nothing, and is not deleted automatically.

use understudy_protocol::Properties;
use understudy_protocol::extension::Extension;
use understudy_record::variant::{Variant, is_broken};
use understudy_record::{QueueId, SessionId, ShortStr};

use crate::command::Command;
use crate::effect::Outputs;
use crate::primary::Primary;
use crate::primary::connections::origin::Origin;
use crate::queue::Queue;
use crate::routing::batch::RoutingBatch;
use crate::routing::cc_bcc;
use crate::routing::exchange::Routed;
use crate::wire_format::session::extension_in;

impl Primary {
    /// Whether the command's result would depend on messages that a session may still claim, or that are not examined yet.
    pub(crate) fn must_wait(&self, origin: Origin, command: &Command) -> bool {
        if let Command::QueueDelete { if_empty: true, .. } = command
            && self.connections.get(origin.connection).is_some_and(|it| !it.failed && self.awaits_scheduled(it.vhost))
        {
            return true;
        }
        if self.awaits_client_ids
            && let Command::Session(command) = command
            && matches!(extension_in(command), Some(Extension::ClaimClientId { .. }))
        {
            // Until a session has started, the same command restores a consumer.
            let attachment = self.connections.get(origin.connection).and_then(|it| it.attachment.as_ref());
            return attachment.is_some_and(|it| it.sequence.is_some());
        }
        let may_scan: bool = self.state.counts().ordered > 0 && matches!(command, Command::BasicGet { .. });
        if !self.sessions.has_holds() && !self.deferrals.hold_any() && !may_scan {
            return false;
        }
        let Some(connection) = self.connections.get(origin.connection).filter(|it| !it.failed) else { return false };
        let Some(channel) = connection.channels().get(&origin.channel) else { return false };
        let is_held = |name: &ShortStr| {
            let queue =
                self.state.queue_named(connection.vhost, if name.is_empty() { &channel.last_queue } else { name });
            let queue = queue.filter(|queue| !self.connections.is_locked(queue.id, Some(origin)));
            queue.is_some_and(|queue| queue.delays_request() || may_scan && self.awaits_scan(queue))
        };
        let may_refuse = |id: &QueueId, messages: usize, bytes: u64| {
            self.state
                .queue(*id)
                .is_some_and(|queue| queue.is_held() && queue.refuses(messages as u64, bytes) && queue.delays_request())
        };
        let has_limits = self.state.counts().limited > 0;
        // The absent session's consumers may have room for an immediate message.
        let has_held =
            |targets: &[QueueId]| targets.iter().filter_map(|id| self.state.queue(*id)).any(Queue::delays_request);
        match command {
            _ if connection.attachment.as_ref().is_some_and(|attachment| attachment.sequence.is_none()) => false,
            Command::QueueDeclare { name, passive, .. } => {
                !name.is_empty() && (*passive || connection.attachment.is_some()) && is_held(name)
            }
            Command::BasicGet { queue, .. }
            | Command::BasicConsume { queue, .. }
            | Command::QueuePurge { queue, .. }
            | Command::QueueDelete { queue, .. } => is_held(queue),
            Command::BasicPublish(publish) if has_limits || publish.immediate => {
                let batch = RoutingBatch::at(self.cx.time.wall_ms);
                let copies = cc_bcc::of(&Properties::from_raw(publish.properties.clone()), false);
                let more_keys = copies.map(|(keys, _)| keys).unwrap_or_default();
                let routed = Routed::new(&publish.routing_key, &more_keys, &publish.properties, &batch);
                let targets = self.state.route(connection.vhost, &publish.exchange, &routed);
                publish.immediate && has_held(&targets)
                    || targets
                        .iter()
                        .any(|id| may_refuse(id, 1, self.uploads.bytes(origin) + publish.body.len() as u64))
            }
            _ if ends_transaction(command) => {
                let held = channel.transaction().map_or(&[][..], |transaction| &transaction.published);
                let bytes = held.iter().map(|held| held.routed.message.body_bytes()).sum();
                held.iter().any(|held| held.immediate && has_held(&held.routed.targets))
                    || has_limits
                        && held.iter().flat_map(|held| &held.routed.targets).any(|id| may_refuse(id, held.len(), bytes))
            }
            _ => false,
        }
    }

    /// Marks the session as absent, and holds its queues unless it does already.
    pub(super) fn hold_queues(&mut self, session: SessionId) {
        let Some(stored) = self.state.session_table().get(session) else { return };
        let needs_hold =
            |id: &QueueId| !self.state.queue(*id).is_some_and(Queue::is_stream) && !is_broken(Variant::NoHold);
        let queues: Vec<QueueId> = stored.queues.iter().copied().filter(needs_hold).collect();
        let is_shared =
            |id: &QueueId| self.state.queue(*id).is_some_and(|it| !it.is_exclusive() || it.rejects_publishes());
        let holds_shared = queues.iter().any(is_shared);
        self.note_absent(session);
        if self.sessions.hold(session, &queues, holds_shared) {
            self.state.work().add(queues.len());
            queues.into_iter().for_each(|id| self.state.queue_mut(id).into_iter().for_each(Queue::hold));
        }
    }

    pub(in crate::primary) fn lift_holds(&mut self, queues: Vec<QueueId>, out: &mut Outputs) {
        self.state.work().add(queues.len());
        for id in queues {
            if self.state.queue_mut(id).is_some_and(Queue::lift_hold) {
                self.state.queue(id).into_iter().for_each(|queue| self.consumers.restore_active(queue));
                self.keep_unseen(id);
                self.track(id, out);
                self.note_ready(id);
                self.note_use(id);
                self.watch_stream(id, self.cx.committed);
            }
        }
    }
}

fn ends_transaction(command: &Command) -> bool {
    match command {
        Command::Session(command) => matches!(extension_in(command), Some(Extension::Xa(it)) if it.ends_transaction()),
        command => matches!(command, Command::TxCommit),
    }
}
