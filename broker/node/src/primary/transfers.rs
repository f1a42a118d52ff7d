//! Both ends of the move of a virtual host between sets. Every step and every answer is released only when the log up to it is
//! confirmable, and written locally, because the caller reads messages from there.

use std::collections::VecDeque;

use understudy_core::{OutgoingTransfer, TransferAnswer, TransferRequest, TransferStep};
use understudy_record::Index;
use understudy_record::variant::{Variant, is_broken};

use super::{PrimaryRole, SEALED};
use crate::context::Context;
use crate::{AdminReply, Flow};

/// Ordered by the record that each waits for. Each has a waiting caller, of which there is one per set.
#[derive(Default)]
pub(super) struct TransferReplies(VecDeque<(Index, Waiting)>);

enum Waiting {
    Step(Option<OutgoingTransfer>, AdminReply<Option<OutgoingTransfer>>),
    Answer(AdminReply<()>),
}

impl TransferReplies {
    pub(super) fn release(&mut self, up_to: Index) {
        // The callers may have gone.
        while let Some((_, waiting)) = self.0.pop_front_if(|(gate, _)| *gate <= up_to) {
            match waiting {
                Waiting::Step(step, reply) => _ = reply.send(Ok(step)),
                Waiting::Answer(reply) => _ = reply.send(Ok(())),
            }
        }
    }

    fn push(&mut self, gate: Index, waiting: Waiting) {
        self.0.retain(|(_, waiting)| match waiting {
            Waiting::Step(_, reply) => !reply.is_closed(),
            Waiting::Answer(reply) => !reply.is_closed(),
        });
        self.0.push_back((gate, waiting));
    }
}

impl PrimaryRole {
    pub(crate) fn advance_transfer(
        &mut self,
        answer: Option<TransferAnswer>,
        reply: AdminReply<Option<OutgoingTransfer>>,
        cx: &mut Context,
    ) {
        if let Some(obstacle) = self.change_obstacle().or(cx.core.is_sealed().then_some(SEALED)) {
            _ = reply.send(Err(obstacle.into()));
            return;
        }
        let step = cx.core.advance_transfer(answer, &mut self.out);
        self.linger.cut_short();
        let activates = step.as_ref().is_some_and(|it| matches!(it.step, TransferStep::Activate));
        let gate = if activates && is_broken(Variant::ActivateBeforeSeal) { Index(0) } else { cx.core.last_index() };
        self.transfer_replies.push(gate, Waiting::Step(step, reply));
    }

    pub(crate) fn receive_transfer(&mut self, request: TransferRequest, reply: AdminReply<()>, cx: &mut Context) {
        let obstacle = self.change_obstacle().or(cx.core.is_sealed().then_some(SEALED));
        let flow = cx.shared.flow.borrow().clone();
        let outcome = match (obstacle, flow) {
            (Some(obstacle), _) => Err(obstacle.to_owned()),
            (None, Flow::Blocked(reason)) if !matches!(request.step, TransferStep::Activate) => {
                Err(format!("the target blocks publishers ({reason})"))
            }
            (None, _) => cx.core.receive_transfer(request, &mut self.out),
        };
        self.linger.cut_short();
        match outcome {
            Ok(()) => self.transfer_replies.push(cx.core.last_index(), Waiting::Answer(reply)),
            Err(reason) => _ = reply.send(Err(reason)),
        }
    }
}
