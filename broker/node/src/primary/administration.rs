//! Administrators' requests. Each is answered when a publish at the same position would be confirmed.

use std::collections::VecDeque;

use understudy_core::{AdminCommand, Core, Outputs};
use understudy_record::Index;

use crate::{AdminOutcomes, AdminReply};

/// Finished requests, ordered by the record that each waits for. Each has a waiting caller, and the broker bounds those.
#[derive(Default)]
pub(super) struct AdminReplies(VecDeque<(Index, AdminOutcomes, AdminReply<AdminOutcomes>)>);

impl AdminReplies {
    pub(super) fn release(&mut self, confirmable: Index) {
        while let Some((_, outcomes, reply)) = self.0.pop_front_if(|(gate, ..)| *gate <= confirmable) {
            _ = reply.send(Ok(outcomes)); // the caller may have gone
        }
    }
}

/// A request in progress.
pub(super) struct AdminJob {
    commands: VecDeque<AdminCommand>,
    is_amid_command: bool,
    is_barrier: bool,
    outcomes: AdminOutcomes,
    reply: Option<AdminReply<AdminOutcomes>>,
}

impl AdminJob {
    pub(super) fn new(commands: Vec<AdminCommand>, reply: AdminReply<AdminOutcomes>) -> Self {
        Self {
            commands: commands.into(),
            is_amid_command: false,
            is_barrier: false,
            outcomes: Vec::new(),
            reply: Some(reply),
        }
    }

    /// A request that changes nothing, but waits for a new record.
    pub(super) fn barrier(reply: AdminReply<AdminOutcomes>) -> Self {
        Self { is_barrier: true, ..Self::new(Vec::new(), reply) }
    }

    pub(super) fn is_barrier(&self) -> bool {
        self.is_barrier
    }

    /// Runs the next command, or a slice of the last one. Returns whether the request is done.
    pub(super) fn step(&mut self, replies: &mut AdminReplies, core: &mut Core, out: &mut Outputs) -> bool {
        if !self.is_amid_command
            && let Some(command) = self.commands.pop_front()
        {
            self.outcomes.push(core.administer(command, out));
        }
        self.is_amid_command = core.continue_administration(out);
        let Some(reply) = self.reply.take_if(|_| !self.is_amid_command && self.commands.is_empty()) else {
            return false;
        };
        let gate = if self.is_barrier { core.write_barrier(out) } else { core.last_index() };
        replies.0.push_back((gate, std::mem::take(&mut self.outcomes), reply));
        replies.release(core.confirmable());
        true
    }
}
