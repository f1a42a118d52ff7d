//! Releases the channels and exclusive queues of the connections that the broker ends, in slices if they hold much.
//!
//! Such a connection has failed and has no session any more. It gets no deliveries, and its commands are ignored.

use std::collections::BTreeMap;

use understudy_record::{Index, VhostId};

use crate::bounds::RELEASE_SLICE_WORK;
use crate::command::ConnectionId;
use crate::effect::Outputs;
use crate::primary::Primary;
use crate::primary::connections::requeue::RequeueReason;

#[derive(Debug, Default)]
pub(crate) struct Releases {
    deferred: BTreeMap<ConnectionId, RequeueReason>,
    /// The work of the connections that this step has released at once.
    step_work: usize,
    /// The last record of the previous slice. The next waits for its commit, because backups apply a whole commit in one step.
    gate: Index,
}

impl Releases {
    pub(super) fn reason_of(&self, id: ConnectionId) -> Option<RequeueReason> {
        self.deferred.get(&id).copied()
    }

    pub(super) fn forget(&mut self, id: ConnectionId) {
        self.deferred.remove(&id);
    }
}

impl Primary {
    /// Ends the connection's session and marks it as failed. Returns `false` if it holds little, and the caller has to release it.
    pub(in crate::primary) fn defer_release(
        &mut self,
        id: ConnectionId,
        reason: RequeueReason,
        out: &mut Outputs,
    ) -> bool {
        self.end_session_of(id, out);
        let Some(connection) = self.connections.get_mut(id) else { return false };
        connection.failed = true;
        let work: usize = self.releases.step_work + connection.release_work();
        if work <= RELEASE_SLICE_WORK {
            self.releases.step_work = work;
            return false;
        }
        connection.writable = false;
        self.releases.deferred.entry(id).or_insert(reason);
        true
    }

    /// Does one step's share. Returns whether the next step can continue without waiting.
    pub(super) fn continue_releases(&mut self, out: &mut Outputs) -> bool {
        self.releases.step_work = 0;
        if !self.can_release() {
            return false;
        }
        let end: usize = self.state.work().units().saturating_add(RELEASE_SLICE_WORK);
        while self.state.work().units() < end
            && let Some((&id, &reason)) = self.releases.deferred.first_key_value()
        {
            self.state.work().add(1);
            if !self.wind_down(id, out) {
                self.complete_release(id, reason, out);
            }
        }
        self.releases.gate = self.state.last_index();
        self.can_release()
    }

    /// Completes the deferred releases of a virtual host that is moved or deleted.
    pub(in crate::primary) fn complete_releases(&mut self, vhost: VhostId, out: &mut Outputs) {
        for (id, reason) in self.releases.deferred.clone() {
            if self.connections.get(id).is_some_and(|connection| connection.vhost == vhost) {
                self.complete_release(id, reason, out);
            }
        }
    }

    /// The caller of the core reports the end of a connection that still has a socket.
    fn complete_release(&mut self, id: ConnectionId, reason: RequeueReason, out: &mut Outputs) {
        match self.connections.get(id).is_some_and(|connection| connection.is_detached) {
            true => self.connection_closed(id, reason, out),
            false => self.release_connection(id, reason, out),
        }
    }

    fn can_release(&self) -> bool {
        !self.releases.deferred.is_empty()
            && self.releases.gate <= self.cx.committed
            && !self.cx.in_switchover
            && !self.state.is_sealed()
    }
}
