//! The commands that change where a virtual host is served. Only the log decides that: the cluster map is a hint, which is applied
//! if its generation is newer and it discards nothing that an owner has confirmed.

use std::collections::BTreeSet;

use understudy_protocol::FieldTable;
use understudy_record::variant::{Variant, is_broken};
use understudy_record::{Admin, QueueId, Record, ShortStr, VhostId, VhostPlacement, VhostRole};

use crate::admin_command::{Refusal, refused};
use crate::arguments;
use crate::arguments::ordering::OrderingRules;
use crate::bounds::MAX_GROUP_STATE_BYTES;
use crate::effect::Outputs;
use crate::error;
use crate::policy::keys::of_argument;
use crate::primary::Primary;
use crate::state::vhost::Vhost;
use crate::transfer::Assignment;

impl Primary {
    pub(in crate::primary) fn set_group(&mut self, state: String, out: &mut Outputs) -> Result<(), Refusal> {
        if state.len() > MAX_GROUP_STATE_BYTES {
            return refused(format!("the group's sets and rules take more than {MAX_GROUP_STATE_BYTES} bytes"));
        }
        if self.state.group().unwrap_or_default() == state {
            return Ok(());
        }
        let leaves = state.is_empty();
        let vhosts: Vec<_> = self.state.vhosts().iter().filter(|_| leaves).map(|vhost| vhost.id).collect();
        for id in &vhosts {
            self.forget_transfers(*id, out);
            if self.state.vhost(*id).is_staged() {
                self.clear_vhost(*id, out);
            }
        }
        self.state.write(Record::Admin(Admin::Group { state }), out);
        vhosts.into_iter().for_each(|id| self.restart_timers_of(id));
        Ok(())
    }

    pub(in crate::primary) fn assign(
        &mut self,
        name: &ShortStr,
        generation: u64,
        to: Assignment,
        out: &mut Outputs,
    ) -> Result<(), Refusal> {
        let vhost = self.group_vhost(name)?;
        let (id, wanted) = (vhost.id, VhostPlacement { generation, role: role_for(to, vhost)? });
        if !supersedes(&wanted, vhost) {
            return Ok(());
        }
        match (vhost.role(), &wanted.role) {
            (None, VhostRole::Owned | VhostRole::Deleting) => {}
            (None, _) | (Some(VhostRole::Elsewhere { .. }), VhostRole::Spread | VhostRole::Draining { .. })
                if !vhost.is_empty() =>
            {
                return refused(format!(
                    "virtual host '{name}' has queues or exchanges here, but the group places it elsewhere"
                ));
            }
            (Some(VhostRole::Received { .. }), VhostRole::Owned) => {
                self.activate(id, generation, out);
                return Ok(());
            }
            (Some(VhostRole::Receiving { .. }), VhostRole::Owned) => {
                return refused(format!("this set has only a partial copy of virtual host '{name}'"));
            }
            // The placement comes first, because the source may still activate a copy that is logged as complete.
            (Some(VhostRole::Receiving { .. } | VhostRole::Received { .. }), VhostRole::Deleting) => {
                self.forget_transfers(id, out);
                self.place(id, wanted, out);
                self.clear_vhost(id, out);
                return Ok(());
            }
            // Only the target's activation raises the generation of a sealed virtual host.
            (Some(VhostRole::Receiving { .. } | VhostRole::Received { .. } | VhostRole::Sealed { .. }), _) => {
                self.forget_transfers(id, out);
                self.clear_vhost(id, out);
            }
            _ => self.forget_transfers(id, out),
        }
        self.place(id, wanted, out);
        Ok(())
    }

    pub(in crate::primary) fn move_vhost(
        &mut self,
        name: &ShortStr,
        to: ShortStr,
        out: &mut Outputs,
    ) -> Result<(), Refusal> {
        let id = self.group_vhost(name)?.id;
        match self.outgoing_move() {
            Some((vhost, target)) if vhost.id == id && *target == to => return Ok(()),
            Some((vhost, target)) => {
                return refused(format!(
                    "virtual host '{}' is moving from this set to '{target}'; wait for that move, or cancel it",
                    vhost.name()
                ));
            }
            None => {}
        }
        self.check_owned(id)?;
        self.transfers.forget_history();
        self.advance_role(id, VhostRole::Sending { to: to.detached() }, out);
        Ok(())
    }

    pub(in crate::primary) fn cancel_vhost_move(&mut self, name: &ShortStr, out: &mut Outputs) -> Result<(), Refusal> {
        let vhost = self.group_vhost(name)?;
        let id = vhost.id;
        match vhost.role() {
            Some(VhostRole::Sending { .. }) => {
                self.forget_transfers(id, out);
                self.advance_role(id, VhostRole::Owned, out);
                Ok(())
            }
            Some(VhostRole::Sealed { to }) => refused(format!(
                "virtual host '{name}' is sealed, and set '{to}' may be serving it; move it back once this move has finished"
            )),
            _ => self.check_owned(id),
        }
    }

    pub(in crate::primary) fn spread_vhost(&mut self, name: &ShortStr, out: &mut Outputs) -> Result<(), Refusal> {
        let vhost = self.group_vhost(name)?;
        let id = vhost.id;
        if vhost.is_spread() {
            return Ok(());
        }
        self.check_owned(id)?;
        if !vhost.is_empty() {
            return refused(format!(
                "virtual host '{name}' has queues or exchanges; spread a new virtual host, and move the messages with a shovel"
            ));
        }
        let orders = |definition: FieldTable| OrderingRules::of(|name| definition.get(of_argument(name))).is_some();
        if let Some((_, policy)) =
            vhost.policies.iter().find(|(_, it)| arguments::decode(&it.definition).is_some_and(orders))
        {
            return refused(format!(
                "a spread virtual host does not support ordering keys; remove the policy '{}'",
                policy.name
            ));
        }
        if self.awaits_branches(id) != Ok(false) {
            return refused(format!("virtual host '{name}' has XA branches; see `understudy transaction list`"));
        }
        self.advance_role(id, VhostRole::Spread, out);
        let failure = error::connection_forced(format!("vhost '{name}' is now spread over all sets; connect again"));
        self.close_connections(|_, connection| connection.vhost == id, failure, out);
        Ok(())
    }

    /// The virtual host that this set is sending or has sealed, and the target.
    pub(crate) fn outgoing_move(&self) -> Option<(&Vhost, &ShortStr)> {
        self.state.vhosts().iter().find_map(|vhost| match vhost.role()? {
            VhostRole::Sending { to } | VhostRole::Sealed { to } => Some((vhost, to)),
            _ => None,
        })
    }

    /// Ends the attempt and the import that concern the virtual host.
    pub(in crate::primary) fn forget_transfers(&mut self, vhost: VhostId, out: &mut Outputs) {
        if self.outgoing_move().is_some_and(|(moving, _)| moving.id == vhost) {
            self.end_attempt();
        }
        if let Some(import) = self.transfers.take_import(vhost).filter(|import| !import.parts.is_empty()) {
            self.state.write(Record::Discard { parts: import.parts.values().map(|part| part.index).collect() }, out);
        }
    }

    /// Logs the role under the next generation, and returns that.
    pub(super) fn advance_role(&mut self, vhost: VhostId, role: VhostRole, out: &mut Outputs) -> u64 {
        let generation = self.state.vhost(vhost).placement.as_ref().map_or(0, |it| it.generation).saturating_add(1);
        self.place(vhost, VhostPlacement { generation, role }, out);
        generation
    }

    pub(super) fn place(&mut self, id: VhostId, placement: VhostPlacement, out: &mut Outputs) {
        let was_served = self.check_served(id).is_ok();
        self.state.write(Record::Admin(Admin::Placement { vhost: id, placement }), out);
        let vhost = self.state.vhost(id);
        let failure = match vhost.role() {
            Some(VhostRole::Deleting) => error::deleted("vhost", vhost.name()),
            Some(VhostRole::Elsewhere { set } | VhostRole::Draining { set } | VhostRole::Sealed { to: set }) => {
                error::moving(vhost.name(), set)
            }
            _ if was_served => return,
            _ => return self.restart_timers_of(id),
        };
        if was_served {
            self.close_unadmitted(id, failure, out);
        }
    }

    /// Deletes all sessions, queues, exchanges and bindings of a virtual host that has no connections.
    pub(super) fn clear_vhost(&mut self, vhost: VhostId, out: &mut Outputs) {
        self.end_sessions_of_copy(vhost, out);
        for queue in self.state.vhost(vhost).names.values().copied().collect::<BTreeSet<_>>() {
            self.discard_queue(queue, out);
        }
        let exchanges = self.state.vhost(vhost).exchanges.values().filter(|exchange| !exchange.is_built_in());
        for name in exchanges.map(|exchange| exchange.spec.name.clone()).collect::<BTreeSet<_>>() {
            self.delete_one_exchange(vhost, name, None, out);
        }
        for binding in self.state.vhost(vhost).binding_snapshot().collect::<Vec<_>>() {
            self.state.write(Record::Unbind(binding).within(vhost), out);
        }
    }

    /// Deletes a queue without consumers, and nothing that depends on it.
    pub(super) fn discard_queue(&mut self, queue: QueueId, out: &mut Outputs) {
        self.note_deletion(queue, None);
        let gate = self.state.write(Record::QueueDelete { queue }, out);
        self.forget_queue(queue, gate, out);
    }

    fn check_owned(&self, id: VhostId) -> Result<(), Refusal> {
        let (vhost, name) = (self.state.vhost(id), self.state.vhost(id).name());
        match vhost.role() {
            Some(VhostRole::Owned) => Ok(()),
            Some(VhostRole::Sending { to } | VhostRole::Sealed { to }) => {
                refused(format!("virtual host '{name}' is moving to set '{to}'"))
            }
            _ if vhost.is_spread() => refused(format!("virtual host '{name}' is spread over all sets")),
            _ => refused(format!("this set does not own virtual host '{name}'")),
        }
    }

    pub(super) fn group_vhost(&self, name: &ShortStr) -> Result<&Vhost, Refusal> {
        self.state.vhosts().named(name).ok_or_else(|| Refusal::Refused(format!("there is no virtual host '{name}'")))
    }
}

pub(super) fn role_for(to: Assignment, vhost: &Vhost) -> Result<VhostRole, Refusal> {
    Ok(match to {
        Assignment::Here => VhostRole::Owned,
        Assignment::Set(set) => VhostRole::Elsewhere { set },
        Assignment::Spread => VhostRole::Spread,
        Assignment::Draining(set) => VhostRole::Draining { set },
        Assignment::Deleting if vhost.id == VhostId::DEFAULT => {
            return refused(format!("virtual host '{}' cannot be deleted", vhost.name()));
        }
        Assignment::Deleting => VhostRole::Deleting,
    })
}

/// Whether an entry of the cluster map is newer than what the log says. Within a generation, only draining begins or ends.
fn supersedes(wanted: &VhostPlacement, vhost: &Vhost) -> bool {
    let Some(known) = &vhost.placement else { return true };
    let is_spread = matches!(wanted.role, VhostRole::Spread | VhostRole::Draining { .. });
    let drains = is_spread && vhost.is_spread() && wanted.generation == known.generation && wanted.role != known.role;
    let is_claimed = matches!((&known.role, &wanted.role), (VhostRole::Elsewhere { .. }, VhostRole::Owned));
    wanted.generation > known.generation || drains || is_claimed && is_broken(Variant::TrustStaleMap)
}
