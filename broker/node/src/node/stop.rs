//! How the process ends: gracefully on request, or at once after a failure.

use understudy_journal::Flaw;

use super::Node;
use crate::ToPrimary;
use crate::context::Failure;
use crate::role::Role;
use crate::shutdown::Shutdown;

const SHUTTING_DOWN: &str = "the broker is shutting down";

impl Node {
    /// Call once, after the last turn. Returns whether the journal was told to record a graceful stop.
    pub fn finish(&mut self) -> bool {
        let is_graceful = matches!(self.cx.shutdown, Shutdown::Stopped { .. }) && self.cx.shared.failure().is_none();
        // The store has room for few processes, and a pod may be restarted many times while the API server is down.
        let may_be_listed = !matches!(&self.role, Role::Restarting(restart) if !restart.may_be_listed());
        let is_recorded = is_graceful && may_be_listed && self.standby.is_none() && self.cx.config.replicated_only;
        if is_recorded {
            self.cx.io.mark_stopped(self.cx.me.process);
        }
        is_recorded
    }

    /// Begins a graceful stop.
    pub(super) fn stop(&mut self) {
        let cx = &mut self.cx;
        if !cx.shutdown.request(cx.now) {
            return;
        }
        let is_hibernating = self.hibernation.is_announced();
        match &mut self.role {
            Role::Primary(role) if role.is_switching_over() => return,
            Role::Primary(role) if is_hibernating => {
                tracing::info!("stopping for hibernation");
                role.close_clients(SHUTTING_DOWN);
            }
            Role::Primary(role) => {
                // Only its commit shows that the backups still run, so that this replica may leave the set.
                if cx.config.replicated_only {
                    role.commit_barrier(tokio::sync::oneshot::channel().0, cx);
                }
                let Err(reason) = role.begin_switchover(None, cx) else {
                    return tracing::info!("stopping after a switchover");
                };
                if cx.config.settings.replicas.len() > 1 {
                    tracing::warn!("stopping without a switchover, so clients must wait for an election: {reason}");
                }
                role.close_clients(SHUTTING_DOWN);
            }
            // A standby is in no set, and its source keeps the log for it.
            Role::Backup(..) if self.standby.is_some() => {}
            Role::Backup(..) if is_hibernating => return tracing::info!("stopping for hibernation, after the primary"),
            // The backup leaves the set first, so that confirms do not wait for a process that is gone.
            Role::Backup(_, upstream) if upstream.is_connected() => {
                upstream.send(ToPrimary::Leaving(SHUTTING_DOWN.into(), None));
                return tracing::info!("stopping: asked the primary to remove this backup from the in-sync set");
            }
            Role::Backup(..) | Role::Restarting(_) | Role::Recovering => {}
        }
        cx.shutdown.end();
    }

    pub(super) fn tick_shutdown(&mut self) {
        let cx = &mut self.cx;
        if !cx.shutdown.is_requested() {
            return self.hibernation.expire(cx.now, &cx.shared);
        }
        if let Role::Backup(_, upstream) = &self.role {
            if self.lease.lease().is_some_and(|lease| lease.entry_of(&cx.me).is_none()) {
                tracing::info!("left the in-sync set");
                cx.shutdown.end();
            }
            if self.hibernation.is_announced() && upstream.link().is_none() {
                cx.shutdown.end();
            }
        }
        cx.shutdown.end_if_overdue(cx.now);
    }

    pub(super) fn fail(&mut self, failure: Failure) {
        let reason = match failure {
            Failure::Fatal(reason) => reason,
            Failure::DamagedLog(reason) => {
                self.cx.io.mark_flawed(Flaw::Unreadable);
                reason
            }
        };
        tracing::error!("{reason}");
        self.cx.shared.set_failure(reason);
        if let Role::Primary(role) = &mut self.role {
            role.close_clients("the broker's journal failed");
        }
        self.cx.shutdown.end();
    }
}
