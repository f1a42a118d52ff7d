//! Returns or drops a publish that no queue takes.

use std::sync::Arc;

use understudy_protocol::ReplyCode;
use understudy_protocol::extension::NO_CONSUMERS_FLAG;
use understudy_record::variant::{Variant, is_broken};
use understudy_record::{Message, OutcomeKind};

use crate::effect::{EffectKind, Outputs};
use crate::primary::Primary;
use crate::primary::connections::confirms::ConfirmGate;
use crate::primary::connections::origin::Origin;
use crate::primary::connections::rules::ClientRules;
use crate::routing::batch::RoutedMessage;

/// Why no queue takes a message, and what its publisher has asked for.
pub(super) struct Miss {
    pub(super) mandatory: bool,
    pub(super) immediate: bool,
    /// No binding matches.
    pub(super) is_unrouted: bool,
    /// It is immediate, and no consumer has room.
    pub(super) lacks_consumers: bool,
    pub(super) is_duplicate: bool,
}

impl Primary {
    pub(super) fn answer_unrouted(&mut self, origin: Origin, routed: RoutedMessage, miss: Miss, out: &mut Outputs) {
        let RoutedMessage { message, mut seen, .. } = routed;
        let Miss { mandatory, immediate, is_unrouted, lacks_consumers, is_duplicate } = miss;
        self.state.attached_mut().note_unlogged(&message);
        let rules: ClientRules = origin.connection.rules();
        let is_reply = self.direct_replies.recipient(&message).is_some();
        let has_arrived = is_duplicate && rules.resends_returns || is_reply && !rules.gets_replies_returned;
        let code = (mandatory && is_unrouted && !has_arrived).then_some(ReplyCode::NoRoute);
        let code = code.or((lacks_consumers && !is_reply).then_some(ReplyCode::NoConsumers));
        let is_returned = code.is_some();
        let reaches_client = is_returned || is_reply;
        let is_dropped = is_unrouted && !reaches_client && !is_duplicate;
        self.activity.unroutable_returned += u64::from(is_returned);
        if is_dropped {
            self.activity.note_dropped(&message);
        }
        if is_returned && (immediate || rules.resends_returns) {
            seen.clear();
        }
        // Dropping a message can be repeated, but a return or a direct reply cannot.
        let in_session =
            reaches_client && self.arm_stamp(origin, || Vec::from_iter(code.map(|code| return_outcome(0, code))));
        self.connections
            .attachment_mut(origin.connection)
            .into_iter()
            .for_each(|it| it.has_unstamped_publish |= !in_session);
        self.drop_unrouted(message, code.filter(|_| !in_session), out).into_iter().for_each(|it| origin.emit(it, out));
        // A return does not say which of several equal messages it means, and a link must know which ones have a receipt.
        if is_returned && self.connections.attachment_mut(origin.connection).is_some_and(|it| it.next_receipt.is_some())
        {
            return self.connections.nack_now(origin, out);
        }
        let has_receipt: bool = self.arm_receipt(origin);
        let remembered = self.state.write_seen(seen, true, out).is_some();
        self.state.write_armed_stamp(out);
        // The confirm waits while a failover could undo the reason for dropping: the topology, or a duplicate's original.
        // Rule 5: a successor may also have a queue for the message already.
        let needs_barrier = !reaches_client && self.connections.channel(origin).is_confirming();
        let index = if needs_barrier && !is_broken(Variant::ConfirmDropAtOnce) {
            self.state.write_barrier(out)
        } else if is_duplicate || remembered || has_receipt {
            self.state.last_index()
        } else {
            self.state.topology_index()
        };
        match index > self.cx.confirmable {
            true => self.connections.confirm_after(origin, ConfirmGate { index, from_memory: false }),
            false => self.connections.confirm_now(origin, out),
        }
    }

    /// Drops a message that no queue takes. Returns its `basic.return` if there is a code for that.
    pub(in crate::primary::methods) fn drop_unrouted(
        &mut self,
        message: Message,
        code: Option<ReplyCode>,
        out: &mut Outputs,
    ) -> Option<EffectKind> {
        self.state.write_discard(message.parts.as_ref(), out);
        code.map(|code| EffectKind::BasicReturn { code, text: code.name().to_owned(), message: Arc::new(message) })
    }
}

pub(in crate::primary::methods) fn return_outcome(position: u32, code: ReplyCode) -> OutcomeKind {
    OutcomeKind::Returned {
        position: if code == ReplyCode::NoConsumers { position | NO_CONSUMERS_FLAG } else { position },
    }
}
