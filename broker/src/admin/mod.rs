//! Administrative changes to this cluster, from any protocol. Only a primary accepts them.
//!
//! A change is converted from its wire form (`convert`), validated (`validation`, `parameters`), applied by the core,
//! and logged (`audit`).

mod audit;
mod convert;
mod definitions;
mod parameters;
mod preview;
mod validation;

use std::net::SocketAddr;
use std::time::Duration;

use tonic::Status;
use understudy_core::{AdminCommand, Core, Definitions, PolicyChangeCost};
use understudy_node::{AdminOutcomes, ControlEvent, RoleStatus, Shared};
use understudy_proto as wire;
use understudy_record::{LogId, ShortStr};

use self::audit::Audit;
pub(crate) use self::convert::{check_change_count, command as command_from_wire};
pub(crate) use self::definitions::{definitions as definitions_to_wire, topology_messages};
pub(crate) use self::preview::Previewed;
use crate::handle::{CoreHandle, RequestError};

/// If a commit takes longer than this, confirms are held or a disk has stalled.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(4);

#[derive(Clone)]
pub(crate) struct LocalNode {
    core: CoreHandle,
}

/// The originator of a change, for the audit log.
pub(crate) struct Caller {
    /// The user name that the caller gave.
    pub(crate) user: String,
    pub(crate) client: Option<SocketAddr>,
}

impl Caller {
    /// For a change that the broker makes by itself.
    pub(crate) fn broker() -> Self {
        Self { user: "broker".to_owned(), client: None }
    }
}

impl LocalNode {
    pub(crate) fn new(core: CoreHandle) -> Self {
        Self { core }
    }

    pub(crate) fn core(&self) -> &CoreHandle {
        &self.core
    }

    pub(crate) fn shared(&self) -> &Shared {
        self.core.shared()
    }

    pub(crate) fn epoch(&self) -> u64 {
        self.shared().status.borrow().epoch.0
    }

    pub(crate) fn log_id(&self) -> Result<LogId, Status> {
        self.shared().log_id().ok_or_else(|| Status::failed_precondition("the primary has not started yet"))
    }

    /// Validates, applies and logs the changes in this cluster. Returns one outcome per change, after the commit.
    pub(crate) async fn administer(
        &self,
        caller: &Caller,
        changes: Vec<wire::AdminChange>,
    ) -> Result<Vec<wire::AdminOutcome>, Status> {
        self.administer_as(caller, changes, std::convert::identity).await
    }

    /// Like [`Self::administer`], but passes each command through `substitute`. The audit log shows the original.
    pub(crate) async fn administer_as(
        &self,
        caller: &Caller,
        changes: Vec<wire::AdminChange>,
        substitute: impl Fn(AdminCommand) -> AdminCommand,
    ) -> Result<Vec<wire::AdminOutcome>, Status> {
        convert::check_change_count(&changes)?;
        let changes: validation::Changes = self.prepare(&caller.user, changes).await?;
        let checked = changes.iter().map(|change| change.as_ref().map(convert::warning).map_err(String::clone));
        let checked = checked.collect();
        let commands: Vec<_> = changes.into_iter().flatten().collect();
        let audit: Audit = Audit::new(caller.user.clone(), caller.client, &commands);
        let outcomes: AdminOutcomes = self.run_audited(audit, commands.into_iter().map(substitute).collect()).await?;
        Ok(convert::outcomes(checked, outcomes).outcomes)
    }

    /// Applies and logs an XA decision or a pause, which [`Self::administer`] refuses. Returns the reason for a refusal.
    pub(crate) async fn apply_locally(&self, caller: Caller, command: AdminCommand) -> Result<Option<String>, Status> {
        let audit: Audit = Audit::new(caller.user, caller.client, std::slice::from_ref(&command));
        Ok(self.run_audited(audit, vec![command]).await?.pop().and_then(|outcome| Some(outcome.err()?.to_string())))
    }

    async fn run_audited(&self, audit: Audit, commands: Vec<AdminCommand>) -> Result<AdminOutcomes, Status> {
        let core: CoreHandle = self.core.clone();
        // Spawn a task, so that the change is logged even if the caller disconnects.
        let task = tokio::spawn(async move {
            let outcomes = core.administer(commands).await;
            if !matches!(outcomes, Err(RequestError::Refused(_))) {
                audit.log(outcomes.as_ref().ok());
            }
            outcomes
        });
        Ok(task.await.map_err(|error| Status::internal(error.to_string()))??)
    }

    pub(crate) async fn policy_change_cost(
        &self,
        user: &str,
        change: &wire::AdminChange,
    ) -> Result<PolicyChangeCost, Status> {
        match validation::check_costs(user, [convert::command(change.clone())].into_iter()).await.pop() {
            Some(Ok(command)) => self.inspect(move |core| core.policy_change_cost(&command)).await,
            // The change is invalid, and will be refused.
            _ => Ok(PolicyChangeCost::Independent),
        }
    }

    /// Returns, for each policy change, why it would stall this cluster, or an empty string. Changes nothing.
    pub(crate) async fn check_policies(
        &self,
        user: &str,
        changes: Vec<wire::AdminChange>,
    ) -> Result<Vec<String>, Status> {
        convert::check_change_count(&changes)?;
        let mut refusals = Vec::with_capacity(changes.len());
        for change in validation::check_costs(user, changes.into_iter().map(convert::command)).await {
            let check = move |core: &Core| core.check_policy_change(&change.ok()?).err();
            refusals.push(self.inspect(check).await?.unwrap_or_default());
        }
        Ok(refusals)
    }

    /// Applies the broker's own commands, without validation, and waits for their commit. Returns the refusals.
    pub(crate) async fn run(&self, commands: Vec<AdminCommand>) -> Result<Vec<String>, Status> {
        if commands.is_empty() {
            return Ok(Vec::new());
        }
        let outcomes = self.core.administer(commands).await?;
        Ok(outcomes.into_iter().filter_map(|outcome| Some(outcome.err()?.to_string())).collect())
    }

    /// Waits until all earlier commands have run, even abandoned ones, and the log so far is confirmable (rule 3).
    pub(crate) async fn await_earlier_changes(&self) -> Result<(), Status> {
        let answer = tokio::time::timeout(COMMIT_TIMEOUT, self.core.administer(Vec::new()));
        Ok(answer.await.map_err(|_| self.cannot_commit())?.map(drop)?)
    }

    /// With `topology`, the result includes exchanges, queues and bindings.
    pub(crate) async fn definitions(&self, topology: bool) -> Result<Definitions, Status> {
        Ok(self.core.ask(|reply| ControlEvent::ReadDefinitions { topology, reply }).await?)
    }

    /// Runs `read` on the core thread. It may see changes that are not committed.
    pub(crate) async fn inspect<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Core) -> T + Send + 'static,
    ) -> Result<T, Status> {
        match self.core.inspect(read).await {
            Some(value) => Ok(value),
            // Send an empty request to get a refusal that names the primary.
            None => self.await_earlier_changes().await.and_then(|()| Err(RequestError::PrimaryChanged.into())),
        }
    }

    pub(crate) async fn distinct_bytes(&self, vhost: &ShortStr) -> Result<u64, Status> {
        Ok(self.core.distinct_bytes(vhost).await.ok_or(RequestError::PrimaryChanged)?)
    }

    /// Converts, validates and completes the changes.
    async fn prepare(&self, user: &str, changes: Vec<wire::AdminChange>) -> Result<validation::Changes, Status> {
        let mut changes = validation::check_costs(user, changes.into_iter().map(convert::command)).await;
        if changes.iter().flatten().any(validation::concerns_vhost) {
            changes = self.inspect(move |core| validation::apply_protection(core, changes)).await?;
        }
        self.complete_parameters(&mut changes).await?;
        Ok(changes)
    }

    async fn complete_parameters(&self, changes: &mut [Result<AdminCommand, String>]) -> Result<(), Status> {
        if !changes.iter().any(|change| matches!(change, Ok(AdminCommand::SetParameter { .. }))) {
            return Ok(());
        }
        let (stored, log) = (self.inspect(Core::parameters).await?, self.log_id()?);
        for change in changes {
            if let Ok(Err(why)) = change.as_mut().map(|command| parameters::complete(command, &stored, log)) {
                *change = Err(why);
            }
        }
        Ok(())
    }

    fn cannot_commit(&self) -> Status {
        let cause = match &self.shared().status.borrow().role {
            RoleStatus::Primary { held: Some(why), .. } => format!(" ({why})"),
            _ => String::new(),
        };
        Status::unavailable(format!("the primary could not commit within {} s{cause}", COMMIT_TIMEOUT.as_secs()))
    }
}
