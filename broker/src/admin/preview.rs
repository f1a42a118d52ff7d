//! Tries changes on a scratch core that has a copy of the definitions, so that a preview follows the rules of a real
//! change. Nothing reaches the log.

use std::collections::BTreeSet;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use understudy_core::{AdminCommand, Assignment, Core, Outputs, QueueBacklog, Refusal};
use understudy_management::{ApiError, Turns};
use understudy_proto as wire;
use understudy_record::{QueueId, ShortStr, VhostRole};

use super::validation::Changes;
use super::{LocalNode, convert};

/// An upper estimate for one object: its change, its command and its place in the scratch core.
const OBJECT_BYTES: u64 = 4096;

/// A preview may take a quarter of the free memory, and always this much.
const MIN_BYTES: u64 = 16 << 20;

/// Validating a batch takes one short turn of the core thread.
const CHANGES_PER_BATCH: usize = 500;

/// Describing this many queues takes one short turn of the core thread.
const QUEUES_PER_BATCH: usize = 2000;

/// Below the console's timeout.
const TIMEOUT: Duration = Duration::from_secs(20);

/// There is one scratch core at a time.
static SCRATCH: LazyLock<Turns> = LazyLock::new(|| Turns::new(1));

/// The outcome of each change, and each queue whose messages the changes would discard, with that effect.
pub(crate) type Previewed = (Vec<wire::AdminOutcome>, Vec<(String, String)>);

struct Scratch {
    core: Core,
    /// These virtual hosts refuse some kinds of queue and exchange.
    spread: BTreeSet<ShortStr>,
    deadline: Instant,
}

impl LocalNode {
    /// The outcomes of the `wanted` changes in a cluster that has this one's parameters and the `existing` objects.
    pub(crate) async fn preview(
        &self,
        user: &str,
        existing: Vec<wire::AdminChange>,
        wanted: Vec<wire::AdminChange>,
    ) -> Result<Previewed, ApiError> {
        self.check_room(existing.len() + wanted.len())?;
        let unavailable = |status: tonic::Status| ApiError::unavailable(status.message());
        let mut changes: Changes = Vec::with_capacity(wanted.len());
        for batch in wanted.chunks(CHANGES_PER_BATCH) {
            changes.extend(self.prepare(user, batch.to_vec()).await.map_err(unavailable)?);
        }
        drop(wanted);
        let of_policy = |command: &AdminCommand| match command {
            AdminCommand::SetPolicy { vhost, .. } | AdminCommand::ClearPolicy { vhost, .. } => Some(vhost.clone()),
            _ => None,
        };
        let (mut backlogs, mut discards): (Vec<QueueBacklog>, Vec<(String, String)>) = Default::default();
        for vhost in changes.iter().flatten().filter_map(of_policy).collect::<BTreeSet<ShortStr>>() {
            self.add_backlogs(vhost, &mut backlogs).await.map_err(unavailable)?;
        }
        let read = |core: &Core| (core.parameters(), spread_vhosts(core));
        let (parameters, spread) = self.inspect(read).await.map_err(unavailable)?;
        let run = move || {
            let mut scratch: Scratch = Scratch::new(spread);
            let parameters =
                parameters.into_iter().map(|(vhost, parameter)| AdminCommand::SetParameter { vhost, parameter });
            for command in existing.into_iter().flat_map(convert::command).chain(parameters) {
                let command: AdminCommand = match command {
                    // The default virtual host exists from the start.
                    AdminCommand::AddVhost(spec) if scratch.core.has_vhost(&spec.name) => {
                        AdminCommand::DescribeVhost(spec)
                    }
                    command => command,
                };
                // An object that only an older version accepted is left out, as it would be from an import.
                _ = scratch.apply(command)?;
            }
            let checked = changes.iter().map(|change| change.as_ref().map(convert::warning).map_err(String::clone));
            let checked: Vec<Result<String, String>> = checked.collect();
            let outcomes = changes.into_iter().flatten().map(|command| scratch.apply(command));
            let outcomes = convert::outcomes(checked, outcomes.collect::<Result<_, ApiError>>()?).outcomes;
            for backlog in &backlogs {
                scratch.check_deadline()?;
                discards.extend(scratch.core.preview_discard(backlog));
            }
            Ok((outcomes, discards))
        };
        SCRATCH.run(user, run).await?
    }

    /// Adds the virtual host's queues here, unless they are only a move's copy.
    async fn add_backlogs(&self, vhost: ShortStr, backlogs: &mut Vec<QueueBacklog>) -> Result<(), tonic::Status> {
        let list = move |core: &Core| match core.placement(&vhost).map(|it| &it.role) {
            Some(VhostRole::Receiving { .. } | VhostRole::Elsewhere { .. }) => Vec::new(),
            _ => core.queue_ids(Some(&vhost)),
        };
        let mut ids: Vec<QueueId> = self.inspect(list).await?;
        ids.sort_unstable();
        for batch in ids.chunks(QUEUES_PER_BATCH).map(<[QueueId]>::to_vec) {
            backlogs.extend(self.inspect(move |core: &Core| core.queue_backlogs(&batch)).await?);
        }
        Ok(())
    }

    fn check_room(&self, objects: usize) -> Result<(), ApiError> {
        let usage = *self.shared().usage.borrow();
        let room: u64 = (usage.limit.saturating_sub(usage.resident) / 4).max(MIN_BYTES) / OBJECT_BYTES;
        if objects as u64 > room {
            return Err(ApiError::bad_request(format!(
                "the preview needs a copy of {objects} objects, and the primary has memory for {room}; split the file, \
                 or import it with `understudy definitions import --yes`"
            )));
        }
        Ok(())
    }
}

impl Scratch {
    fn new(spread: BTreeSet<ShortStr>) -> Self {
        let mut core: Core = Core::new(0);
        core.promote(&mut Outputs::default());
        if !spread.is_empty() {
            // The core does not read the group's state.
            _ = core.administer(AdminCommand::SetGroup { state: "{}".to_owned() }, &mut Outputs::default());
        }
        Self { core, spread, deadline: Instant::now() + TIMEOUT }
    }

    fn check_deadline(&self) -> Result<(), ApiError> {
        if Instant::now() > self.deadline {
            return Err(ApiError::bad_request(format!("the preview takes longer than {TIMEOUT:?}; split the file")));
        }
        Ok(())
    }

    /// The inner result says whether the command changed anything.
    fn apply(&mut self, command: AdminCommand) -> Result<Result<bool, Refusal>, ApiError> {
        self.check_deadline()?;
        let mut out: Outputs = Outputs::default();
        let placement: Option<AdminCommand> = self.placement_for(&command);
        let outcome: Result<bool, Refusal> = self.core.administer(command, &mut out);
        while self.core.continue_administration(&mut out) {}
        if let Some(placement) = placement {
            _ = self.core.administer(placement, &mut out);
        }
        Ok(outcome)
    }

    /// In a group, a virtual host takes no declarations until it is placed.
    fn placement_for(&self, command: &AdminCommand) -> Option<AdminCommand> {
        let (AdminCommand::AddVhost(spec) | AdminCommand::DescribeVhost(spec)) = command else { return None };
        let to: Assignment = if self.spread.contains(&spec.name) { Assignment::Spread } else { Assignment::Here };
        self.core.group().map(|_| AdminCommand::Assign { vhost: spec.name.clone(), generation: 1, to })
    }
}

fn spread_vhosts(core: &Core) -> BTreeSet<ShortStr> {
    let is_spread = |name: &ShortStr| {
        core.placement(name).is_some_and(|it| matches!(it.role, VhostRole::Spread | VhostRole::Draining { .. }))
    };
    core.vhost_names().into_iter().filter(is_spread).collect()
}
