//! Checks and completes administrators' changes before the core gets them.
//!
//! The broker's own commands do not pass here. A group's catalog must reach every set whole, even with a pattern or a hash that an
//! earlier release accepted and this one would refuse.

use tokio::sync::Semaphore;
use tonic::Status;
use understudy_core::{AdminCommand, Core, DefinitionKind, DefinitionSelection};
use understudy_definitions::PROTECTION_TAG;
use understudy_record::{ShortStr, UserSpec, VhostSpec};

use crate::amqp::check_hash_cost;

/// Each change, or why it is refused.
pub(super) type Changes = Vec<Result<AdminCommand, String>>;

/// Compiling a pattern can take tens of megabytes for a moment.
static COMPILER: Semaphore = Semaphore::const_new(1);

/// Refuses patterns and password hashes that exceed a limit, and translates the patterns into the stored syntax.
pub(super) async fn check_costs(changes: Changes) -> Result<Changes, Status> {
    use AdminCommand::{SetPermission, SetPolicy, SetTopicPermission};
    let has_patterns = changes
        .iter()
        .flatten()
        .any(|it| matches!(it, SetPermission { .. } | SetTopicPermission { .. } | SetPolicy { .. }));
    let check = move || changes.into_iter().map(|change| change.and_then(check_cost)).collect();
    if !has_patterns {
        return Ok(check());
    }
    let turn = COMPILER.acquire().await;
    tokio::task::spawn_blocking(move || (check(), turn).0).await.map_err(|error| Status::internal(error.to_string()))
}

pub(super) fn concerns_vhost(change: &AdminCommand) -> bool {
    matches!(change, AdminCommand::AddVhost(_) | AdminCommand::DeleteVhost { .. })
}

/// Refuses to delete a protected virtual host. Adding one that exists may protect it, and never ends its protection.
pub(super) fn apply_protection(core: &Core, changes: Changes) -> Changes {
    let stored = |name: &ShortStr| {
        let selection = DefinitionSelection::new(DefinitionKind::Vhosts, Some(name.clone()), None);
        core.select_definitions(&selection).vhosts.pop().map(|vhost| vhost.spec)
    };
    let vet = |command| match command {
        AdminCommand::DeleteVhost { name } if stored(&name).is_some_and(|it| is_protected(&it)) => Err(format!(
            "virtual host '{name}' is protected from deletion; end that with DELETE /api/vhosts/NAME/deletion/protection"
        )),
        AdminCommand::AddVhost(wanted) => Ok(match stored(&wanted.name) {
            Some(known) if is_protected(&wanted) && !is_protected(&known) => {
                AdminCommand::DescribeVhost(protected(known))
            }
            Some(known) if known == protected(wanted.clone()) => AdminCommand::AddVhost(known),
            _ => AdminCommand::AddVhost(wanted),
        }),
        command => Ok(command),
    };
    changes.into_iter().map(|change| change.and_then(vet)).collect()
}

fn check_cost(mut command: AdminCommand) -> Result<AdminCommand, String> {
    if let AdminCommand::AddUser(UserSpec { name, password, .. })
    | AdminCommand::PutUser(UserSpec { name, password, .. })
    | AdminCommand::SetPassword { user: name, password } = &command
    {
        check_hash_cost(&password.text).map_err(|why| format!("user '{name}' has {why}"))?;
    }
    command.store_patterns().map(|()| command)
}

fn is_protected(vhost: &VhostSpec) -> bool {
    vhost.tags.contains(&ShortStr::from_static(PROTECTION_TAG))
}

fn protected(mut vhost: VhostSpec) -> VhostSpec {
    vhost.tags.push(ShortStr::from_static(PROTECTION_TAG));
    vhost
}
