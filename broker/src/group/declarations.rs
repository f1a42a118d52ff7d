//! Declarations in spread virtual hosts, which are answered only when every set has them (rule 14).

use tonic::Status;
use understudy_core::{AdminCommand, QueueLifetime};
use understudy_group::Coordinator;
use understudy_proto::{AdminChange, AdminOutcome};

use super::Group;
use super::routing::declared_in;
use crate::admin::{Caller, command_from_wire};

impl Group {
    /// Whether this set may answer a repeated declaration in the virtual host by itself. `state` is the text of its group state,
    /// read together with the declared object.
    pub(crate) fn is_settled(state: &str, vhost: &str) -> bool {
        understudy_group::GroupState::parse(state).is_ok_and(|state| state.is_settled(vhost))
    }

    /// Waits until every set has the exchanges, queues and bindings that this set has in spread virtual hosts.
    pub(crate) async fn await_declarations(&self) -> Result<(), String> {
        let wait = async {
            let state =
                self.state().await?.ok_or_else(|| Status::unavailable("this cluster is no longer in a group"))?;
            self.send_to_catalog(&state, &Caller::broker(), Vec::new()).await
        };
        wait.await.map(drop).map_err(|status| status.message().to_owned())
    }

    /// On the first set: makes the declarations, if any, and waits until every set has them and all earlier ones.
    pub(super) async fn declare_everywhere(
        &self,
        caller: &Caller,
        changes: &[AdminChange],
    ) -> Result<Vec<AdminOutcome>, Status> {
        let commands: Vec<_> = changes.iter().cloned().flat_map(command_from_wire).collect();
        if commands.iter().any(names_owner) {
            return Err(Status::invalid_argument(
                "x-understudy-owner is reserved in a spread vhost; declare the queue without it",
            ));
        }
        let outcomes = if changes.is_empty() {
            Vec::new()
        } else if self.board.with(|coordinator| coordinator.has_declared(&commands))? {
            let outcomes = self.node.administer(caller, changes.to_vec()).await?;
            self.settle().await;
            return Ok(outcomes);
        } else {
            let vhosts = || changes.iter().filter_map(declared_in);
            if commands.iter().any(AdminCommand::declares_temporary) {
                self.board.await_check(Coordinator::check_contacts).await?;
            }
            // A set that is failing over is back within the timeout.
            let (_lock, mark) = self.lock_when(|it, _, state| it.begin_declarations(state, vhosts())).await?;
            if let Some(refusal) = self.node.run(vec![mark]).await?.pop() {
                return Err(Status::unavailable(refusal));
            }
            self.node.administer(caller, changes.to_vec()).await?
        };
        self.board.await_every_set().await.map(|()| outcomes)
    }
}

/// Such a queue would count as exclusive, and be deleted for lack of an owner.
fn names_owner(command: &AdminCommand) -> bool {
    let AdminCommand::DeclareQueue { arguments, .. } = command else { return false };
    QueueLifetime::of(false, arguments).is_some_and(|lifetime| lifetime.is_exclusive)
}
