//! Runs requests to move messages, one at a time and one slice per turn. Each is answered when a publish would be confirmed.
//!
//! A move writes like a publisher, so it waits while publishers are paused and is refused while they are blocked. A deletion
//! makes room, so it also runs during an alarm.

use std::collections::VecDeque;

use understudy_core::{MoveOutcome, MoveProgress, MoveRequest};
use understudy_record::variant::{Variant, is_broken};
use understudy_record::{Epoch, Index};

use super::PrimaryRole;
use crate::context::Context;
use crate::{AdminReply, Flow};

/// Unanswered requests. Each caller has one at a time, so this is far more than administrators need.
const MAX_REQUESTS: usize = 64;

pub(super) struct Moves {
    /// The log has lost no committed record since the start of this epoch.
    continuous_since: Epoch,
    queued: VecDeque<(MoveRequest, AdminReply<MoveOutcome>)>,
    /// The reply to the request that the core is working on.
    running: Option<AdminReply<MoveOutcome>>,
    /// Whether that request is a deletion.
    is_deleting: bool,
    /// Ordered by the record that each waits for.
    finished: VecDeque<(Index, MoveOutcome, AdminReply<MoveOutcome>)>,
    /// Nothing has changed since the last slice had to wait.
    is_waiting: bool,
}

impl Moves {
    pub(super) fn new(continuous_since: Epoch) -> Self {
        Self {
            continuous_since,
            queued: VecDeque::new(),
            running: None,
            is_deleting: false,
            finished: VecDeque::new(),
            is_waiting: false,
        }
    }

    pub(super) fn has_work(&self) -> bool {
        !self.is_idle() && !self.is_waiting
    }

    pub(super) fn handle_committed(&mut self, confirmable: Index) {
        self.is_waiting = false;
        while let Some((_, outcome, reply)) = self.finished.pop_front_if(|(gate, ..)| *gate <= confirmable) {
            _ = reply.send(Ok(outcome)); // the caller may have gone
        }
    }

    /// Whether the running request, or else the next, is a deletion.
    fn deletes_next(&self) -> bool {
        match self.running {
            Some(_) => self.is_deleting,
            None => self.queued.front().is_some_and(|(request, _)| request.selection.is_deletion()),
        }
    }

    fn is_idle(&self) -> bool {
        self.running.is_none() && self.queued.is_empty()
    }
}

impl PrimaryRole {
    pub(crate) fn request_move(&mut self, request: MoveRequest, reply: AdminReply<MoveOutcome>) {
        let Moves { queued, running, finished, .. } = &mut self.moves;
        queued.retain(|(_, reply)| !reply.is_closed());
        finished.retain(|(.., reply)| !reply.is_closed());
        if queued.len() + usize::from(running.is_some()) + finished.len() >= MAX_REQUESTS {
            _ = reply.send(Err(format!("{MAX_REQUESTS} moves are in progress: try again")));
        } else {
            queued.push_back((request, reply));
        }
    }

    pub(super) fn drive_moves(&mut self, cx: &mut Context) {
        if self.moves.is_idle() {
            return;
        }
        let flow = cx.shared.flow.borrow().clone();
        let obstacle = match &flow {
            _ if self.is_isolated => Some("another primary may exist".to_owned()),
            _ if cx.core.is_sealed() => Some(super::SEALED.to_owned()),
            _ if self.is_switching_over() || self.is_giving_up_role(cx) => Some("a switchover is in progress".into()),
            Flow::Blocked(_) if self.moves.deletes_next() && !self.replication.is_below_min_in_sync() => None,
            Flow::Blocked(reason) => Some(format!("publishers are blocked ({reason})")),
            Flow::Open | Flow::Paused => None,
        };
        let (moves, core, out) = (&mut self.moves, &mut cx.core, &mut self.out);
        if let Some(obstacle) = obstacle {
            core.cancel_move(out);
            for reply in moves.running.take().into_iter().chain(moves.queued.drain(..).map(|(_, reply)| reply)) {
                _ = reply.send(Err(format!("{obstacle}, so this request moved nothing: try again")));
            }
            return;
        }
        moves.is_waiting = matches!(flow, Flow::Paused);
        if moves.is_waiting {
            return;
        }
        if moves.running.is_none()
            && let Some((request, reply)) = moves.queued.pop_front()
        {
            moves.is_deleting = request.selection.is_deletion();
            core.begin_move(request, self.replication.epoch(), moves.continuous_since, out);
            moves.running = Some(reply);
        }
        if moves.running.take_if(|reply| reply.is_closed()).is_some() {
            return core.cancel_move(out);
        }
        match core.continue_move(out) {
            MoveProgress::Working => {}
            MoveProgress::Waiting => moves.is_waiting = true,
            MoveProgress::Idle => moves.running = None,
            MoveProgress::Done(outcome) => {
                let gate = if is_broken(Variant::MoveOkAtOnce) { Index(0) } else { core.last_index() };
                moves.finished.extend(moves.running.take().map(|reply| (gate, outcome, reply)));
                moves.handle_committed(core.confirmable());
            }
        }
    }
}
