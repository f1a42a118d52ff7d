//! Promotion and demotion, and those steps of a primary that affect the rest of the node.

use understudy_core::Time;
use understudy_election::{Lease, Version};
use understudy_record::Index;
use understudy_record::variant::{Variant, is_broken};
use understudy_replication::{PrimaryMessage, PrimaryOutput, Refusal, StreamId};

use super::Node;
use crate::primary::{Demotion, FollowUp, PrimaryRole};
use crate::role::Role;
use crate::{FollowerEvent, ObserverEvent};

impl Node {
    /// The Lease names this very process (rules 1 and 8).
    pub(super) fn become_primary(&mut self, lease: Lease, version: Version) {
        let Role::Backup(backup, _) = &mut self.role else { return };
        let epoch = lease.epoch();
        if !lease.in_sync().contains(&self.cx.me.member(self.cx.config.replicated_only)) {
            tracing::error!(%epoch, "refusing the primary role: the Lease names this process but omits it from the in-sync set");
            return;
        }
        let mut outputs = Vec::new();
        // Never lower than what this store knows: an administrator may have restored an old Lease.
        let cluster_version = lease.cluster_version().max(backup.cluster_version());
        let committed: Index = backup.known_committed().max(backup.first().previous());
        let log = match backup.handle_elected(epoch, cluster_version, &mut outputs) {
            Ok(log) => log,
            Err(error) => return tracing::error!(%epoch, "elected, but cannot take the role: {error}"),
        };
        self.cx.io.hang_up();
        self.carry_out_backup(outputs);
        if !self.may_take_over() {
            return;
        }
        self.cx.core.set_default_replication(self.cx.config.replicate);
        self.cx.core.set_report_all_delivery_counts(false);
        self.cx.core.set_replicate_transient(!self.cx.transient.unreplicated);
        self.cx.core.set_confirm_from_memory(self.cx.transient.confirm_from_memory);
        self.cx.core.set_time(Time { wall_ms: self.wall_ms, steady: self.cx.now });
        self.set_consumer_timeout();
        self.cx.adopt_memory_plan();
        self.cx.core.set_auto_delete_grace(self.auto_delete_grace);
        let mut role: Box<PrimaryRole> = PrimaryRole::start(lease, version, log, cluster_version, &mut self.cx);
        role.retain_for(self.recorded_sets.latest(), committed);
        self.role = Role::Primary(role);
        self.settle();
        self.publish_status();
    }

    /// If the elected replica could not apply its whole log, another one must be elected. A divergence alone does not stop it:
    /// the log is complete, and no other authority is left.
    fn may_take_over(&mut self) -> bool {
        if self.divergences.is_abandoned() {
            self.cx.shutdown.end();
        }
        if let Some(divergence) = self.cx.core.take_difference().filter(|_| !self.has_ended()) {
            tracing::error!("elected with a diverged state, which is now authoritative: {divergence}");
        }
        !self.has_ended()
    }

    /// Another primary exists, or may exist (rule 5).
    pub(super) fn demote(&mut self, demotion: &Demotion) {
        let Role::Primary(role) = &mut self.role else { return };
        if is_broken(Variant::IgnoreDemotion) {
            return;
        }
        let switchover = role.step_down(demotion, &mut self.cx.core);
        if let Some(switchover) = &switchover {
            self.refuses_clients_until = switchover.refuses_clients_until(self.cx.now);
            if switchover.is_for_slow_disk() {
                self.cx.left_for_slow_disk = Some(self.cx.now);
            }
        }
        if self.cx.shutdown.is_requested() {
            self.cx.shutdown.end();
        }
        self.recover();
        // Only now is the new role published, and the caller may connect or read the status as soon as it has the reply.
        if let Some(switchover) = switchover {
            switchover.answer(Ok(()));
        }
    }

    pub(super) fn handle_backup_stream(&mut self, stream: StreamId, event: FollowerEvent) {
        if let Role::Primary(role) = &mut self.role {
            let is_acknowledgement: bool = matches!(event, FollowerEvent::Acknowledge(_));
            role.handle_stream(stream, event, &mut self.divergences, &mut self.damaged_reads, &mut self.cx);
            // Some outputs refer to the state as of this event, so they must be carried out before the next one.
            if !is_acknowledgement || role.has_outputs() {
                self.settle();
                self.is_only_progress = is_acknowledgement.then_some(true);
            }
            return;
        }
        match event {
            FollowerEvent::Hello(_, sender) | FollowerEvent::Observer(ObserverEvent::Hello(_, _, sender)) => {
                let refusal = Refusal { epoch: self.role.epoch(), reason: self.cx.not_primary() };
                _ = sender.send(PrimaryMessage::Refusal(refusal));
            }
            FollowerEvent::Backlog { reply, .. } => _ = reply.send(Err(self.cx.not_primary())),
            FollowerEvent::PlanBacklogs(_, reply) => _ = reply.send(Err(self.cx.not_primary())),
            FollowerEvent::ReadPlanned { donor, chunks, accepted } => {
                _ = accepted.send(self.read_planned(&donor, chunks))
            }
            _ => {}
        }
    }

    pub(super) fn write_records(&mut self) {
        if let Role::Primary(role) = &mut self.role
            && let Some((frames, bytes)) = role.write_records(&mut self.cx)
        {
            self.note_appended(&frames, bytes);
        }
    }

    /// Carries out the replication's outputs. Returns whether there were any and the primary continues.
    pub(super) fn carry_out_primary(&mut self) -> bool {
        self.note_first_commit();
        let Role::Primary(role) = &mut self.role else { return false };
        let outputs = role.take_outputs();
        let had_outputs = !outputs.is_empty();
        let concern_core: bool = outputs.iter().any(|output| !matches!(output, PrimaryOutput::Send(..)));
        for output in outputs {
            let Role::Primary(role) = &mut self.role else { return false };
            match role.carry_out(output, &mut self.cx) {
                None => {}
                Some(FollowUp::PublishStatus) => self.publish_status(),
                Some(FollowUp::BeginSnapshot(stream, sync_id)) => {
                    if !is_broken(Variant::SnapshotAheadOfLog) {
                        self.write_records();
                    }
                    let Role::Primary(role) = &mut self.role else { return false };
                    role.begin_snapshot(stream, sync_id, &mut self.cx);
                }
                Some(FollowUp::Demote(demotion)) => {
                    self.demote(&demotion);
                    return false;
                }
                Some(FollowUp::Fail(failure)) => {
                    self.fail(failure);
                    return false;
                }
            }
        }
        let Role::Primary(role) = &mut self.role else { return false };
        role.publish_flow(&self.cx);
        role.grant_disk_room(&mut self.cx);
        if concern_core {
            role.dispatch_and_deliver(&mut self.cx.core);
        }
        had_outputs
    }
}
