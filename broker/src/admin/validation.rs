//! Validates and completes administrators' changes before the core gets them.
//!
//! The broker's own commands bypass this module. A group's catalog must reach every set unchanged, even if it has a
//! pattern, hash or `max-age` that was stored before 0.2.0 and would now be refused.

use std::sync::LazyLock;

use understudy_core::{AdminCommand, Core, DefinitionKind, DefinitionSelection};
use understudy_definitions::PROTECTION_TAG;
use understudy_management::Turns;
use understudy_record::{ShortStr, UserSpec, VhostSpec};

use crate::auth::check_hash_cost;

/// Each change, or the reason why it is refused.
pub(super) type Changes = Vec<Result<AdminCommand, String>>;

/// Patterns are compiled one at a time, because each can briefly take tens of megabytes.
static COMPILER: LazyLock<Turns> = LazyLock::new(|| Turns::new(1));

/// Refuses an invalid `max-age`, and patterns and password hashes that exceed a limit.
/// Translates the patterns into the stored syntax.
pub(super) async fn check_costs(user: &str, changes: impl Iterator<Item = Result<AdminCommand, String>>) -> Changes {
    use AdminCommand::{SetPermission, SetPolicy, SetTopicPermission};
    let mut checked = Vec::new();
    for change in changes {
        checked.push(match change {
            Ok(command @ (SetPermission { .. } | SetTopicPermission { .. } | SetPolicy { .. })) => {
                COMPILER.run(user, move || check_cost(command)).await.unwrap_or_else(|error| Err(error.to_string()))
            }
            change => change.and_then(check_cost),
        });
    }
    checked
}

pub(super) fn concerns_vhost(change: &AdminCommand) -> bool {
    matches!(change, AdminCommand::AddVhost(_) | AdminCommand::DeleteVhost { .. })
}

/// Refuses to delete a protected virtual host. Adding an existing one can enable its protection, but never removes it.
pub(super) fn apply_protection(core: &Core, changes: Changes) -> Changes {
    let stored = |name: &ShortStr| {
        let selection = DefinitionSelection::new(DefinitionKind::Vhosts, Some(name.clone()), None);
        core.select_definitions(&selection).vhosts.pop().map(|vhost| vhost.spec)
    };
    let check = |command| match command {
        AdminCommand::DeleteVhost { name } if stored(&name).is_some_and(|it| is_protected(&it)) => Err(format!(
            "virtual host '{name}' is protected from deletion; end that with \
             `understudy vhost update NAME --protected false` or DELETE /api/vhosts/NAME/deletion/protection"
        )),
        AdminCommand::AddVhost(wanted) => Ok(match stored(&wanted.name) {
            Some(known) if is_protected(&wanted) && !is_protected(&known) => {
                let is_only_protection = wanted.description.is_empty() && wanted.tags.len() == 1;
                AdminCommand::DescribeVhost(if is_only_protection { protected(known) } else { wanted })
            }
            Some(known) if known == protected(wanted.clone()) => AdminCommand::AddVhost(known),
            _ => AdminCommand::AddVhost(wanted),
        }),
        command => Ok(command),
    };
    changes.into_iter().map(|change| change.and_then(check)).collect()
}

fn check_cost(mut command: AdminCommand) -> Result<AdminCommand, String> {
    if let AdminCommand::AddUser(UserSpec { name, password, .. })
    | AdminCommand::PutUser(UserSpec { name, password, .. })
    | AdminCommand::SetPassword { user: name, password } = &command
    {
        check_hash_cost(&password.text).map_err(|why| format!("user '{name}' has {why}"))?;
    }
    command.check_new_policy()?;
    command.store_patterns().map(|()| command)
}

fn is_protected(vhost: &VhostSpec) -> bool {
    vhost.tags.contains(&ShortStr::from_static(PROTECTION_TAG))
}

fn protected(mut vhost: VhostSpec) -> VhostSpec {
    vhost.tags.push(ShortStr::from_static(PROTECTION_TAG));
    vhost
}
