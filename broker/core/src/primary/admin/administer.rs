//! Carries out administrative commands, and applies them to the clients that are connected:
//!
//! - A new password is required at the next login; open connections stay.
//! - Permissions apply from the next command, on open connections too. Consumers that may no longer read are cancelled.
//! - Deleting a user or a virtual host closes its connections once the deletion is committed.
//! - A limit applies to what is created later; what exceeds it already stays.

use std::collections::BTreeSet;

use understudy_record::branch::{Decision, Xid};
use understudy_record::{Admin, QueueId, Record, ShortStr, UserSpec, VhostId};

use crate::admin_command::{AdminCommand, Refusal, refused};
use crate::arguments;
use crate::command::Account;
use crate::definitions::BindingDefinition;
use crate::effect::Outputs;
use crate::error::{self, Failure};
use crate::policy::keys::keys_without_effect;
use crate::primary::Primary;
use crate::primary::admin::plan::{Planner, policy_kind};
use crate::primary::connections::admission::renew_access;
use crate::primary::connections::connection::Connection;
use crate::primary::growth::Room;
use crate::primary::methods::binding::{BindRequest, has_equivalent_binding};
use crate::primary::methods::declare::{ExchangeRequest, QueueRequest};
use crate::unenforced::without_effect;

impl Primary {
    pub(crate) fn administer(&mut self, command: AdminCommand, out: &mut Outputs) -> Result<(), Refusal> {
        let planner = Planner { state: &self.state };
        match command {
            AdminCommand::DeclareExchange { vhost, name, kind, durable, auto_delete, internal, arguments } => {
                let vhost = self.served(planner.vhost_id(&vhost)?)?;
                let exists = self.state.vhost(vhost).exchanges.contains_key(&name);
                let request = ExchangeRequest { name, kind, durable, auto_delete, internal, arguments };
                self.ensure_exchange(vhost, None, request, out).map_err(|failure| refusal(exists, &failure))?;
            }
            AdminCommand::DeclareQueue { vhost, name, durable, auto_delete, arguments } => {
                let vhost = self.served(planner.vhost_id(&vhost)?)?;
                if name.is_empty() {
                    return refused("a queue needs a name");
                }
                let exists = self.state.queue_named(vhost, &name).is_some();
                let request = QueueRequest { name, durable, exclusive: false, auto_delete, arguments };
                self.ensure_queue(vhost, None, request, out).map_err(|failure| refusal(exists, &failure))?;
            }
            AdminCommand::Bind(BindingDefinition { vhost, source, destination, to_queue, routing_key, arguments }) => {
                let (vhost, request) =
                    (self.served(planner.vhost_id(&vhost)?)?, BindRequest { source, routing_key, arguments });
                let binding = match to_queue {
                    true => self.queue_binding(vhost, None, &destination, &request),
                    false => request.to_exchange(&self.state, vhost, destination),
                };
                let binding = binding.map_err(|failure| refusal(false, &failure))?;
                if binding.arguments.is_empty() || !has_equivalent_binding(&self.state, vhost, &binding) {
                    self.add_binding(vhost, binding, out).map_err(|failure| refusal(false, &failure))?;
                }
            }
            AdminCommand::CloseConnection { id, reason } => {
                self.close_connections(|other, _| other == id, error::connection_forced(reason), out);
            }
            AdminCommand::SetGroup { state } => self.set_group(state, out)?,
            AdminCommand::Assign { vhost, generation, to } => self.assign(&vhost, generation, to, out)?,
            AdminCommand::MoveVhost { vhost, to } => self.move_vhost(&vhost, to, out)?,
            AdminCommand::CancelMove { vhost } => self.cancel_vhost_move(&vhost, out)?,
            AdminCommand::SpreadVhost { vhost } => self.spread_vhost(&vhost, out)?,
            AdminCommand::PauseQueue { vhost, queue, pauses } => {
                let vhost = self.served(planner.vhost_id(&vhost)?)?;
                self.pause_queue(vhost, &queue, pauses, out).map_err(Refusal::Refused)?;
            }
            AdminCommand::ResolveBranch { vhost, user, xid, decision } => {
                self.resolve_branch(&vhost, &user, &xid, decision, out)?
            }
            AdminCommand::DisconnectUser { user, reason } => self.disconnect_user(&user, reason, out),
            AdminCommand::RepairGroup(repair) => self.repair(repair, out)?,
            AdminCommand::RemoveSpreadObject(object) => self.remove_spread_object(object, out),
            AdminCommand::LimitCatalog(refusal) => self.shares.limit_catalog(refusal),
            AdminCommand::PurgeFragment(queue) => self.purge_fragment(&queue, out),
            AdminCommand::PurgeWaiting { vhost, name, is_exchange, up_to } => {
                let vhost = self.served(planner.vhost_id(&vhost)?)?;
                self.purge_waiting(vhost, &name, is_exchange, up_to, out);
            }
            AdminCommand::RetryNow { vhost, queue, messages } => {
                let vhost = self.served(planner.vhost_id(&vhost)?)?;
                let id: Option<QueueId> = self.state.queue_named(vhost, &queue).map(|queue| queue.id);
                id.into_iter().for_each(|id| self.retry_now(id, &messages, out));
            }
            AdminCommand::GiveUp { records } => self.give_up(&records, out),
            command => self.write_changes(planner.plan(command)?, out)?,
        }
        Ok(())
    }

    /// Repeating a decision changes nothing.
    fn resolve_branch(
        &mut self,
        vhost: &ShortStr,
        user: &ShortStr,
        xid: &Xid,
        decision: Option<Decision>,
        out: &mut Outputs,
    ) -> Result<(), Refusal> {
        let branch = self.state.vhosts().named(vhost).and_then(|vhost| self.state.branches().get(vhost.id, xid));
        let Some(branch) = branch.filter(|branch| branch.spec.user == *user).cloned() else {
            return refused(format!("virtual host '{vhost}' has no branch {xid}; it may just have been decided"));
        };
        self.served(branch.spec.vhost)?;
        match (branch.spec.heuristic, decision) {
            (None, None) => return refused("the branch is in doubt; commit it or roll it back first"),
            (Some(earlier), Some(decision)) if earlier == decision => {}
            (Some(_), Some(_)) => return refused("the branch has already been decided the other way"),
            _ => self.write_decision(&branch, decision.unwrap_or(Decision::Rollback), decision, out),
        }
        Ok(())
    }

    /// A change to the topology of a virtual host that this set does not serve would be lost. A suspended set takes the
    /// topology of spread virtual hosts from the catalog before it resumes.
    pub(super) fn served(&self, vhost: VhostId) -> Result<VhostId, Refusal> {
        let checked =
            if self.state.vhost(vhost).is_spread() { self.check_role(vhost) } else { self.check_served(vhost) };
        checked.map(|()| vhost).map_err(|failure| Refusal::Refused(failure.text()))
    }

    /// All changes of one command concern the same user, so the first says whose permissions to renew.
    fn write_changes(&mut self, changes: Vec<Admin>, out: &mut Outputs) -> Result<(), Refusal> {
        let room: Room = self.claim_configuration_room(&changes).map_err(Refusal::Refused)?;
        let renewed = changes.first().and_then(changed_access);
        let is_of_topics =
            matches!(changes.first(), Some(Admin::TopicPermissionPut { .. } | Admin::TopicPermissionDelete { .. }));
        for change in changes {
            match &change {
                Admin::VhostDelete { vhost } => self.delete_vhost(*vhost, out),
                Admin::UserDelete { name } => self.delete_user(name, out),
                _ => {
                    if let Admin::UserPut(spec) = &change {
                        self.revoke_at_first_password(spec, out);
                    }
                    self.warn_of_policy(&change);
                    self.state.write_growth(room, Record::Admin(change), out);
                    self.follow_changed_rules();
                }
            }
        }
        if let Some((user, vhost)) = renewed {
            renew_access(&user, vhost, &mut self.connections, &self.state);
            if !is_of_topics {
                self.begin_revocation(&user, out);
            }
        }
        Ok(())
    }

    fn delete_vhost(&mut self, vhost: VhostId, out: &mut Outputs) {
        self.forget_transfers(vhost, out);
        let failure = error::deleted("vhost", self.state.vhost(vhost).name());
        let closed = self.end_connections(|_, connection| connection.vhost == vhost, out);
        let queues: BTreeSet<QueueId> = self.state.vhost(vhost).queue_ids().collect();
        let here = self.state.vhost(vhost);
        let messages: u64 = queues.iter().filter_map(|id| self.state.queue(*id)).map(|queue| queue.held()).sum();
        if messages > 0 && !here.is_copy() {
            self.report_change(format!("delete vhost '{}'", here.name()), messages, None);
        }
        queues.iter().for_each(|id| self.state.count_deleted(*id));
        let gate = self.state.write(Record::Admin(Admin::VhostDelete { vhost }), out);
        // The remaining consumers belong to closed connections, and need no cancel.
        queues.into_iter().for_each(|id| _ = self.forget_queue(id, gate, out));
        // Only now, so that nothing has to be requeued.
        self.complete_releases(vhost, out);
        self.closes.force_after(gate, closed, failure);
    }

    fn delete_user(&mut self, name: &ShortStr, out: &mut Outputs) {
        let is_of_user =
            |_, it: &Connection| it.info.account != Account::Elsewhere && it.info.principal().has_grantee(name);
        self.revoke_unattached(name, Account::Recorded, out);
        let closed = self.end_connections(is_of_user, out);
        let gate = self.state.write(Record::Admin(Admin::UserDelete { name: name.clone() }), out);
        self.closes.force_after(gate, closed, error::deleted("user", name));
    }

    fn warn_of_policy(&mut self, change: &Admin) {
        let Admin::PolicyPut { vhost, operator, policy } = change else { return };
        let keys = keys_without_effect(&arguments::decode(&policy.definition).unwrap_or_default());
        if let Some(warning) = without_effect("key", &keys) {
            let object =
                format!("{} '{}' in vhost '{}'", policy_kind(*operator), policy.name, self.state.vhost(*vhost).name());
            self.warnings.warn(&object, &warning, &self.cx);
        }
    }
}

/// The user whose permissions a change affects, and the virtual host if it is only one.
fn changed_access(change: &Admin) -> Option<(ShortStr, Option<VhostId>)> {
    match change {
        Admin::UserPut(UserSpec { name, .. }) | Admin::UserDelete { name } => Some((name.clone(), None)),
        Admin::PermissionPut { user, vhost, .. }
        | Admin::PermissionDelete { user, vhost }
        | Admin::TopicPermissionPut { user, vhost, .. }
        | Admin::TopicPermissionDelete { user, vhost, .. } => Some((user.clone(), Some(*vhost))),
        _ => None,
    }
}

/// `exists`: the declaration failed because a different object has that name.
fn refusal(exists: bool, failure: &Failure) -> Refusal {
    if exists { Refusal::Differs(failure.text()) } else { Refusal::Refused(failure.text()) }
}
