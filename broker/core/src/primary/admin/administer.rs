//! Carries out administrative commands, and applies them to the clients that are connected:
//!
//! - A new password is required at the next login; open connections stay.
//! - Permissions apply from the next command, on open connections too.
//! - Deleting a user or a virtual host closes its connections once the deletion is committed.
//! - A limit applies to what is created later; what exceeds it already stays.

use std::collections::BTreeSet;

use bytes::Bytes;
use understudy_protocol::FieldValue;
use understudy_record::{Admin, Binding, QueueId, Record, ShortStr, UserSpec, VhostId};

use crate::admin_command::{AdminCommand, Refusal, refused};
use crate::arguments;
use crate::command::{Account, ConnectionId};
use crate::definitions::BindingDefinition;
use crate::effect::Outputs;
use crate::error::{self, Failure};
use crate::policy::keys::keys_without_effect;
use crate::primary::Primary;
use crate::primary::admin::plan::{Planner, policy_kind};
use crate::primary::methods::binding::BindRequest;
use crate::primary::methods::declare::{ExchangeRequest, QueueRequest};
use crate::primary::session::connection::Connection;
use crate::state::State;
use crate::unenforced::without_effect;

impl Primary {
    pub(crate) fn administer(&mut self, command: AdminCommand, out: &mut Outputs) -> Result<(), Refusal> {
        let planner = Planner { state: &self.state, cluster_version: self.cx.cluster_version };
        match command {
            AdminCommand::DeclareExchange { vhost, name, kind, durable, auto_delete, internal, arguments } => {
                let vhost = planner.writable_vhost(&vhost)?;
                let exists = self.state.vhost(vhost).exchanges.contains_key(&name);
                let request = ExchangeRequest { name, kind, durable, auto_delete, internal, arguments };
                self.ensure_exchange(vhost, None, request, out).map_err(|failure| refusal(exists, &failure))?;
            }
            AdminCommand::DeclareQueue { vhost, name, durable, auto_delete, arguments } => {
                let vhost = planner.writable_vhost(&vhost)?;
                if name.is_empty() {
                    return refused("a queue needs a name");
                }
                let exists = self.state.queue_named(vhost, &name).is_some();
                let request = QueueRequest { name, durable, exclusive: false, auto_delete, arguments };
                self.ensure_queue(vhost, None, request, out).map_err(|failure| refusal(exists, &failure))?;
            }
            AdminCommand::Bind(BindingDefinition { vhost, source, destination, to_queue, routing_key, arguments }) => {
                let (vhost, request) =
                    (planner.writable_vhost(&vhost)?, BindRequest { source, routing_key, arguments });
                let binding = match to_queue {
                    true => self.queue_binding(vhost, None, &destination, &request),
                    false => request.to_exchange(&self.state, vhost, destination),
                };
                let binding = binding.map_err(|failure| refusal(false, &failure))?;
                if binding.arguments.is_empty() || !has_equivalent_binding(&self.state, vhost, &binding) {
                    self.state.write_bind(vhost, binding, out);
                }
            }
            AdminCommand::CloseConnection { id, reason } => {
                let closed = self.end_connections(|other, _| other == id, out);
                self.closes.force_after(self.state.last_index(), closed, error::connection_forced(reason));
                self.closes.emit_forced(self.cx.committed, out);
            }
            command => self.write_changes(planner.plan(command)?, out),
        }
        Ok(())
    }

    /// All changes of one command concern the same user, so the first says whose permissions to renew.
    fn write_changes(&mut self, changes: Vec<Admin>, out: &mut Outputs) {
        let renewed = changes.first().and_then(changed_access);
        for change in changes {
            match &change {
                Admin::VhostDelete { vhost } => self.delete_vhost(*vhost, out),
                Admin::UserDelete { name } => self.delete_user(name, out),
                _ => {
                    self.warn_of_policy(&change);
                    self.state.write(Record::Admin(change), out);
                    self.follow_changed_rules();
                }
            }
        }
        if let Some((user, vhost)) = renewed {
            self.admission.renew(&user, vhost, &mut self.sessions, &self.state);
        }
    }

    fn delete_vhost(&mut self, vhost: VhostId, out: &mut Outputs) {
        let failure = error::deleted("vhost", self.state.vhost(vhost).name());
        let closed = self.end_connections(|_, connection| connection.vhost == vhost, out);
        let queues: BTreeSet<QueueId> = self.state.vhost(vhost).queue_ids().collect();
        let gate = self.state.write(Record::Admin(Admin::VhostDelete { vhost }), out);
        // No consumer is left to cancel.
        queues.into_iter().for_each(|id| _ = self.forget_queue(id, gate, out));
        self.closes.force_after(gate, closed, failure);
        self.admission.forget_vhost(vhost);
    }

    fn delete_user(&mut self, name: &ShortStr, out: &mut Outputs) {
        let is_of_user =
            |_, it: &Connection| it.info.account != Account::Elsewhere && it.info.user.as_bytes() == name.as_bytes();
        let closed = self.end_connections(is_of_user, out);
        let gate = self.state.write(Record::Admin(Admin::UserDelete { name: name.clone() }), out);
        self.closes.force_after(gate, closed, error::deleted("user", name));
    }

    /// Releases what the connections hold and ignores their further commands. Returns them in order.
    fn end_connections(
        &mut self,
        ends: impl Fn(ConnectionId, &Connection) -> bool,
        out: &mut Outputs,
    ) -> Vec<ConnectionId> {
        let mut ended: Vec<_> =
            self.sessions.iter().filter(|(id, it)| !it.failed && ends(*id, it)).map(|(id, _)| id).collect();
        ended.sort_unstable();
        for id in &ended {
            self.sessions.get_mut(*id).into_iter().for_each(|connection| connection.failed = true);
            self.release_connection(*id, out);
            if self.sessions.get(*id).is_some_and(|connection| connection.is_detached) {
                self.sessions.remove(*id);
            }
        }
        ended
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

/// A definitions file does not keep the types of numbers, so arguments are compared by value.
fn has_equivalent_binding(state: &State, vhost: VhostId, binding: &Binding) -> bool {
    const MAX_SEARCHED: usize = 32;
    let is_same = |other: &Binding| {
        state.work().add(1);
        (&other.destination, &other.source, &other.routing_key)
            == (&binding.destination, &binding.source, &binding.routing_key)
            && have_same_values(&other.arguments, &binding.arguments)
    };
    let to_destination = || state.bindings_to(vhost, &binding.destination);
    match state.vhost(vhost).similar_bindings(binding) {
        Some(mut similar) if to_destination().nth(MAX_SEARCHED).is_some() => similar.any(is_same),
        _ => to_destination().any(is_same),
    }
}

fn have_same_values(one: &Bytes, other: &Bytes) -> bool {
    let (Some(one), Some(other)) = (arguments::decode(one), arguments::decode(other)) else { return false };
    let is_in_other = |(name, value): (&ShortStr, &FieldValue)| {
        let found = std::str::from_utf8(name.as_bytes()).ok().and_then(|name| other.get(name));
        found.is_some_and(|found| arguments::same_value(value, found))
    };
    one.len() == other.len() && one.iter().all(is_in_other)
}
