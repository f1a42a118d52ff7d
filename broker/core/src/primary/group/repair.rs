//! Carries out a [`GroupRepair`]. The group decides when one is safe (rule 12).

use understudy_record::{ShortStr, VhostPlacement, VhostRole};

use crate::admin_command::{Refusal, refused};
use crate::effect::Outputs;
use crate::error;
use crate::group_repair::GroupRepair;
use crate::primary::Primary;
use crate::primary::group::placement::role_for;
use crate::transfer::Assignment;

impl Primary {
    pub(in crate::primary) fn repair(&mut self, repair: GroupRepair, out: &mut Outputs) -> Result<(), Refusal> {
        match repair {
            GroupRepair::Suspend => self.suspend(out),
            GroupRepair::Resume => self.resume_vhosts(),
            GroupRepair::Place { vhost, generation, to } => self.force_placement(&vhost, generation, to, out)?,
            GroupRepair::Discard { vhost } => self.discard_copy(&vhost, out)?,
            GroupRepair::DeleteExchange { vhost, name } => {
                let vhost = self.group_vhost(&vhost)?;
                if vhost.exchanges.get(&name).is_some_and(|exchange| !exchange.is_built_in()) {
                    self.delete_one_exchange(vhost.id, name, None, out);
                }
            }
        }
        Ok(())
    }

    pub(crate) fn is_suspended(&self) -> bool {
        self.transfers.is_suspended()
    }

    fn suspend(&mut self, out: &mut Outputs) {
        if !self.is_suspended() {
            self.transfers.set_suspended(true);
            self.end_attempt();
            self.close_connections(|_, _| true, error::set_suspended(), out);
        }
    }

    fn resume_vhosts(&mut self) {
        if self.is_suspended() {
            self.transfers.set_suspended(false);
            let vhosts: Vec<_> = self.state.vhosts().iter().map(|vhost| vhost.id).collect();
            vhosts.into_iter().for_each(|id| self.restart_timers_of(id));
        }
    }

    fn force_placement(
        &mut self,
        name: &ShortStr,
        generation: u64,
        to: Assignment,
        out: &mut Outputs,
    ) -> Result<(), Refusal> {
        let vhost = self.group_vhost(name)?;
        let (id, role, is_staged) = (vhost.id, role_for(to, vhost)?, vhost.is_staged());
        let complete_from = match vhost.placement.clone() {
            Some(VhostPlacement { generation, role: VhostRole::Received { from } }) => Some((generation, from)),
            _ => None,
        };
        self.forget_transfers(id, out);
        if complete_from.is_some() && role == VhostRole::Owned {
            self.activate(id, generation, out);
            return Ok(());
        }
        // No prefix of the log may have a complete copy with some of its queues deleted.
        if let Some((generation, from)) = complete_from {
            self.place(id, VhostPlacement { generation, role: VhostRole::Receiving { from } }, out);
        }
        if is_staged {
            self.clear_vhost(id, out);
        }
        self.place(id, VhostPlacement { generation, role }, out);
        Ok(())
    }

    fn discard_copy(&mut self, name: &ShortStr, out: &mut Outputs) -> Result<(), Refusal> {
        let vhost = self.group_vhost(name)?;
        if !matches!(vhost.role(), Some(VhostRole::Elsewhere { .. })) {
            return refused(format!(
                "this set serves virtual host '{name}' or takes part in its move; only an unused copy can be discarded"
            ));
        }
        self.clear_vhost(vhost.id, out);
        Ok(())
    }
}
