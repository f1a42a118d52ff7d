//! Decides whether this set serves a virtual host, and closes its clients when that ends.

use understudy_record::variant::{Variant, is_broken};
use understudy_record::{SessionId, VhostId, VhostRole};

use crate::bounds::MAX_MOVE_PAUSE;
use crate::command::{ConnectionId, ConnectionInfo};
use crate::effect::Outputs;
use crate::error::{self, Failure};
use crate::primary::Primary;
use crate::primary::connections::connection::Connection;
use crate::primary::connections::requeue::RequeueReason;

impl Primary {
    /// Why the virtual host admits no connection at all, if it does not.
    pub(crate) fn check_served(&self, id: VhostId) -> Result<(), Failure> {
        if self.transfers.is_suspended() { Err(error::set_suspended()) } else { self.check_role(id) }
    }

    /// Like [`Self::check_served`], but ignores a suspension.
    pub(in crate::primary) fn check_role(&self, id: VhostId) -> Result<(), Failure> {
        let vhost = self.state.vhost(id);
        match vhost.role() {
            None if self.state.group().is_some() => Err(error::connection_forced(format!(
                "vhost '{}' is not placed on a set yet; connect again",
                vhost.name()
            ))),
            Some(VhostRole::Sending { to }) if self.transfers.is_paused(id) => Err(error::moving(vhost.name(), to)),
            Some(VhostRole::Sealed { .. }) if is_broken(Variant::ServeMovedVhost) => Ok(()),
            Some(VhostRole::Sealed { to }) => Err(error::moving(vhost.name(), to)),
            Some(
                VhostRole::Receiving { from: set } | VhostRole::Received { from: set } | VhostRole::Elsewhere { set },
            ) => Err(error::served_by(set, vhost.name())),
            Some(VhostRole::Deleting) => Err(error::no_vhost(vhost.name())),
            None
            | Some(VhostRole::Owned | VhostRole::Sending { .. } | VhostRole::Spread | VhostRole::Draining { .. }) => {
                Ok(())
            }
        }
    }

    /// A draining set still admits the management API and the links that empty it.
    pub(super) fn check_placement(&self, id: ConnectionId, info: &ConnectionInfo) -> Result<(), Failure> {
        // A suspended set may lack newer virtual hosts, so it must not say that one does not exist.
        if self.transfers.is_suspended() {
            return Err(error::set_suspended());
        }
        let Some(vhost) = self.state.vhosts().named(&info.vhost) else { return Ok(()) };
        match vhost.role() {
            Some(VhostRole::Draining { set }) if is_client(id, info) => Err(error::served_by(set, vhost.name())),
            _ => self.check_served(vhost.id),
        }
    }

    /// A target that does not answer keeps clients waiting only for a limited time.
    pub(super) fn end_overdue_pause(&mut self) {
        let paused_at = self.transfers.attempt().and_then(|attempt| attempt.paused_at);
        if paused_at.is_some_and(|at| self.cx.time.steady >= at + MAX_MOVE_PAUSE) {
            self.fail_attempt(format!(
                "the copy was not complete {} s after the clients were closed",
                MAX_MOVE_PAUSE.as_secs()
            ));
        }
    }

    pub(in crate::primary) fn fail_attempt(&mut self, problem: String) {
        self.transfers.note_problem(problem);
        self.end_attempt();
    }

    /// Ends the attempt to move a virtual host away, and serves it again if it was paused.
    pub(in crate::primary) fn end_attempt(&mut self) {
        let Some(attempt) = self.transfers.take_attempt() else { return };
        attempt.export.end(&mut self.state);
        if attempt.paused_at.is_some() {
            self.restart_timers_of(attempt.vhost);
        }
    }

    /// Restarts the timers of the virtual host's unused queues, and of its sessions without a connection.
    pub(in crate::primary) fn restart_timers_of(&mut self, vhost: VhostId) {
        self.state.vhost(vhost).queue_ids().collect::<Vec<_>>().into_iter().for_each(|id| self.note_use(id));
        self.unconnected_sessions(vhost).into_iter().for_each(|session| self.sessions.restart_timer(session, &self.cx));
    }

    /// Oldest first. Leaves out those whose virtual host is unknown.
    pub(in crate::primary) fn unconnected_sessions(&self, vhost: VhostId) -> Vec<SessionId> {
        self.sessions.unconnected().into_iter().filter(|session| self.vhost_of(*session) == Some(vhost)).collect()
    }

    /// The log does not name a session's virtual host, so this is `None` for one without a passport and without queues.
    pub(in crate::primary) fn vhost_of(&self, session: SessionId) -> Option<VhostId> {
        let of_queue = || Some(self.state.queue(self.state.session_table().get(session)?.any_queue()?)?.vhost);
        self.passports.get(session).map(|passport| passport.vhost).or_else(of_queue)
    }

    /// Closes the connections that the virtual host's placement no longer admits.
    pub(in crate::primary) fn close_unadmitted(&mut self, vhost: VhostId, failure: Failure, out: &mut Outputs) {
        let closes_all = self.check_served(vhost).is_err();
        self.close_connections(|id, it| it.vhost == vhost && (closes_all || is_client(id, &it.info)), failure, out);
        self.complete_releases(vhost, out);
    }

    /// Closes these connections once everything that is in the log then is committed.
    pub(in crate::primary) fn close_connections(
        &mut self,
        ends: impl Fn(ConnectionId, &Connection) -> bool,
        failure: Failure,
        out: &mut Outputs,
    ) {
        let closed = self.end_connections(ends, out);
        self.closes.force_after(self.state.last_index(), closed, failure);
        self.closes.emit_forced(self.cx.committed, out);
    }

    /// Releases what the connections hold, in slices if it is much, and ignores their further commands. Returns them in order.
    pub(in crate::primary) fn end_connections(
        &mut self,
        ends: impl Fn(ConnectionId, &Connection) -> bool,
        out: &mut Outputs,
    ) -> Vec<ConnectionId> {
        let mut ended: Vec<_> =
            self.connections.iter().filter(|(id, it)| !it.failed && ends(*id, it)).map(|(id, _)| id).collect();
        ended.sort_unstable();
        for id in &ended {
            if self.defer_release(*id, RequeueReason::Interrupted, out) {
                continue;
            }
            self.release_connection(*id, RequeueReason::Interrupted, out);
            if self.connections.get(*id).is_some_and(|connection| connection.is_detached) {
                self.connections.remove(*id);
            }
        }
        ended
    }
}

fn is_client(id: ConnectionId, info: &ConnectionInfo) -> bool {
    !id.is_internal() && !info.is_link()
}
