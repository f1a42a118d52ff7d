//! The source's side of a move.
//!
//! The caller sends a step only when the log up to that point is confirmable. So an attempt begins only under a committed
//! generation, which no deposed primary can exceed, and the target is activated only after a committed seal.

use understudy_record::variant::{Variant, is_broken};
use understudy_record::{Index, ShortStr, VhostId, VhostPlacement, VhostRole};

use crate::effect::Outputs;
use crate::error;
use crate::primary::Primary;
use crate::primary::features::transfers::{Attempt, NextStep};
use crate::queue::Queue;
use crate::transfer::{MovePhase, MoveStatus, OutgoingTransfer, TransferAnswer, TransferItem, TransferStep};

type Step = TransferStep<TransferItem>;

impl Primary {
    pub(crate) fn advance_transfer(
        &mut self,
        answer: Option<TransferAnswer>,
        out: &mut Outputs,
    ) -> Option<OutgoingTransfer> {
        let (vhost, to) = self.outgoing_move().filter(|_| !self.is_suspended())?;
        let (id, name, to) = (vhost.id, vhost.name().clone(), to.clone());
        let is_sealed = matches!(vhost.role(), Some(VhostRole::Sealed { .. }));
        let is_answer = answer.is_some();
        let outcome = self.transfers.take_outstanding().map(|ticket| match answer {
            Some((answered, outcome)) if answered == ticket => outcome,
            _ => Err("the answer of the target was lost".to_owned()),
        });
        let step = match outcome {
            Some(Err(problem)) => {
                self.fail_attempt(problem);
                return None;
            }
            // That attempt has already ended. The caller decides when the next begins.
            None if is_answer => return None,
            None if is_sealed => Step::Activate,
            Some(Ok(())) if is_sealed => {
                self.clear_vhost(id, out);
                self.advance_role(id, VhostRole::Elsewhere { set: to }, out);
                return None;
            }
            None => {
                self.awaits_branches(id).map_err(|problem| self.transfers.note_problem(problem)).ok()?;
                self.advance_role(id, VhostRole::Sending { to: to.clone() }, out);
                self.transfers.begin_attempt(id);
                Step::Begin
            }
            Some(Ok(())) => self.next_step(out)?,
        };
        let ticket = self.transfers.issue_ticket(self.state.vhost(id).placement.as_ref()?.generation);
        Some(OutgoingTransfer { vhost: name, to, ticket, step, is_paused: self.transfers.is_paused(id) })
    }

    pub(crate) fn move_status(&self) -> Option<MoveStatus> {
        let (vhost, to) = self.outgoing_move()?;
        let phase = match vhost.role() {
            Some(VhostRole::Sealed { .. }) => MovePhase::Sealed,
            _ if self.transfers.is_paused(vhost.id) => MovePhase::Paused,
            _ => MovePhase::Copying,
        };
        let queues = vhost.queue_ids().filter_map(|id| self.state.queue(id)).filter(|queue| !queue.spec.exclusive);
        let total = queues.map(Queue::uncopied_bytes).sum();
        let (bytes_copied, bytes_left) = match phase {
            MovePhase::Sealed => (total, 0),
            _ => (self.transfers.attempt().map_or(0, |attempt| attempt.export.bytes_copied()), total),
        };
        let (attempts, problem) = self.transfers.history();
        let (vhost, to, problem) = (vhost.name().clone(), to.clone(), problem.map(str::to_owned));
        Some(MoveStatus { vhost, to, phase, bytes_copied, bytes_left, attempts, problem })
    }

    /// The virtual host whose publishers have to wait for its copy.
    pub(in crate::primary) fn outpacing_vhost(&self) -> Option<VhostId> {
        let attempt: &Attempt = self.transfers.attempt().filter(|it| it.pace.blocks_publishers())?;
        self.outgoing_move().map(|(vhost, _)| vhost.id).filter(|id| *id == attempt.vhost)
    }

    pub(crate) fn vhost_about_to_pause(&self) -> Option<ShortStr> {
        let attempt: &Attempt = self.transfers.attempt().filter(|it| matches!(it.next, NextStep::Pause))?;
        self.outgoing_move().filter(|(vhost, _)| vhost.id == attempt.vhost).map(|(vhost, _)| vhost.name().clone())
    }

    fn next_step(&mut self, out: &mut Outputs) -> Option<Step> {
        let mut attempt = self.transfers.take_attempt()?;
        let (id, placement) = (attempt.vhost, self.state.vhost(attempt.vhost).placement.clone()?);
        let VhostPlacement { generation, role: VhostRole::Sending { to } } = placement else { return None };
        let step = match std::mem::replace(&mut attempt.next, NextStep::Copy) {
            NextStep::Copy => self.copy(&mut attempt, false),
            NextStep::Pause if is_broken(Variant::MoveWithoutPause) => self.copy(&mut attempt, true),
            NextStep::Pause if self.awaits_sessions(id) => self.copy(&mut attempt, false),
            NextStep::Pause if self.awaits_branches(id) != Ok(false) => {
                if let Err(problem) = self.awaits_branches(id) {
                    self.transfers.put_attempt(attempt);
                    self.fail_attempt(problem);
                    return None;
                }
                attempt.awaits_branches = true;
                self.copy(&mut attempt, false)
            }
            NextStep::Pause => {
                attempt.paused_at = Some(self.cx.time.steady);
                self.transfers.put_attempt(attempt);
                let failure = error::moving(self.state.vhost(id).name(), &to);
                self.pause_sessions(id, &failure, out);
                self.close_unadmitted(id, failure, out);
                self.keep_excess_of(id);
                // The commit of this step also withdraws the look-ahead of the delivery marks, before they are copied.
                return Some(Step::Records(Vec::new()));
            }
            NextStep::Finish(counts) => {
                attempt.next = NextStep::Seal;
                Step::Finish(counts)
            }
            NextStep::Seal => {
                attempt.export.end(&mut self.state);
                self.place(id, VhostPlacement { generation, role: VhostRole::Sealed { to } }, out);
                return Some(Step::Activate);
            }
        };
        self.transfers.put_attempt(attempt);
        Some(step)
    }

    /// The first complete batch without clients is the last. Expiry and delayed messages may change the virtual host after it,
    /// but no client sees that, and the target does the same to its copy.
    fn copy(&mut self, attempt: &mut Attempt, must_end: bool) -> Step {
        let (mut items, is_complete) = attempt.export.next_batch(&mut self.state);
        let queues = || attempt.export.queues(&self.state);
        if is_complete || attempt.paused_at.is_some() {
            attempt.pace.note_caught_up();
        } else {
            let left = || queues().map(Queue::uncopied_bytes).sum();
            attempt.pace.note_batch(self.cx.time.steady, attempt.export.bytes_copied(), left);
        }
        attempt.next = match attempt.paused_at.is_some() || must_end {
            _ if !is_complete => NextStep::Copy,
            false => NextStep::Pause,
            true if queues().any(|queue| self.has_unwritten_letters(queue)) => NextStep::Copy,
            true => {
                items.extend(attempt.export.closing_items(&self.state, self.marks.flag_up_to()));
                items.extend(self.export_sessions(attempt.vhost));
                NextStep::Finish(queues().map(|queue| (queue.id, queue.len() as u64)).collect())
            }
        };
        Step::Records(items)
    }

    /// Whether the queue has rejected or dropped messages that the target would take for ready ones.
    fn has_unwritten_letters(&self, queue: &Queue) -> bool {
        let has_expired =
            |index: Index| queue.expires(index).is_some_and(|at| at.get() <= queue.expired_up_to(self.cx.time.wall_ms));
        self.dead_letters.in_queue(queue).any(|index| queue.retained.reason(index).is_none() && !has_expired(index))
    }

    /// Those of the virtual host's queues that are over their limit keep their messages, as after a change of primary.
    pub(super) fn keep_excess_of(&mut self, vhost: VhostId) {
        let queues = self.state.vhost(vhost).queue_ids().filter_map(|id| self.state.queue(id));
        self.length_limits.keep_excess(queues, &self.state);
    }
}
