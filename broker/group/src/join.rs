//! Decides whether a cluster can join with its data, and what the group must import from it first. Both sides run the check:
//! the first set to import, and the joining set to see that a catalog would take nothing from it.

use std::collections::BTreeSet;

use understudy_core::{AdminCommand, Assignment};
use understudy_record::{LogId, ShortStr};

use crate::configuration::{GUEST, Key, localised};
use crate::{Catalog, Configuration, Held, Target, short};

/// Virtual hosts that are claimed at a time. Their names must fit into the group state.
const CLAIMS_PER_STEP: usize = 32;

/// A joining set does not rename the group.
const CLUSTER_NAME: &[u8] = b"cluster_name";

#[derive(Debug, PartialEq, Eq)]
pub enum Join {
    /// The catalog has everything that the set has. The set applies it once the first set has admitted it.
    Ready,
    /// Commands for the first set. If they are interrupted, the next check yields the rest.
    Import(Vec<AdminCommand>),
    /// Each with its remedy. Neither side may change anything.
    Conflicts(Vec<String>),
}

impl Join {
    /// `own` and `vhosts` describe the joining `set`. `log` is the first set's, and matters only for an import.
    pub fn check(catalog: &Catalog, set: &str, own: &Configuration, vhosts: &[Held], log: LogId) -> Self {
        Self::check_without(&BTreeSet::new(), catalog, set, own, vhosts, log)
    }

    /// Ignores the `reserved` virtual hosts, and everything in them.
    pub(crate) fn check_without(
        reserved: &BTreeSet<&str>,
        catalog: &Catalog,
        set: &str,
        own: &Configuration,
        vhosts: &[Held],
        log: LogId,
    ) -> Self {
        let group = &catalog.configuration;
        let keeps = |vhost: &str| catalog.hints.get(vhost).is_none_or(|hint| hint.is_at(set));
        let mut conflicts = Vec::from_iter(guest_conflict(group, own));
        conflicts.extend(vhosts.iter().filter(|held| !held.is_empty && !keeps(&held.name)).map(|held| {
            format!(
                "vhost '{}' has queues or exchanges in this set, and the group has a vhost of that name; move them to \
                 another vhost or delete them",
                held.name
            )
        }));

        let is_new = |held: &&Held| catalog.hints.get(&held.name).is_none() && !reserved.contains(held.name.as_str());
        let unplaced: Vec<_> = vhosts.iter().filter(is_new).collect();
        let mut commands = import_vhosts(catalog, set, own, &unplaced);
        for (key, item) in own.items() {
            let vhost = key.vhost().map(ShortStr::to_text);
            let is_shared = vhost.as_ref().is_some_and(|vhost| !keeps(vhost));
            let is_reserved = vhost.as_ref().is_some_and(|vhost| reserved.contains(&**vhost));
            let is_deleted = vhost.is_some_and(|vhost| catalog.hints.target(&vhost) == Some(&Target::Deleting));
            match (key, item, group.items().get(key)) {
                (_, AdminCommand::PutUser(user), Some(AdminCommand::PutUser(known)))
                    if user.password != known.password =>
                {
                    conflicts.push(format!(
                        "user '{}' has another password hash in this set than in the group; delete the user on one side",
                        user.name
                    ));
                }
                (Key::Vhost(_), ..) | (.., Some(_)) => {}
                _ if is_deleted || is_reserved => {}
                (Key::GlobalParameter(name), ..) if name.as_bytes() == CLUSTER_NAME => {}
                // These would act on the messages of another set.
                (Key::Policy { vhost, name, .. } | Key::Parameter { vhost, name, .. }, ..) if is_shared => {
                    conflicts.push(format!(
                        "the policy or parameter '{name}' of this set would apply to the group's vhost '{vhost}'; delete \
                         it in this set, or create it in the group"
                    ));
                }
                (Key::Permission { vhost, user } | Key::TopicPermission { vhost, user, .. }, ..) if is_shared => {
                    conflicts.push(format!(
                        "the permission of user '{user}' in this set would apply to the group's vhost '{vhost}'; clear it in \
                         this set, or grant it in the group"
                    ));
                }
                (Key::VhostConnections(_) | Key::VhostQueues(_) | Key::QueueType(_), ..) if is_shared => {}
                // Unlike `PutUser`, this cannot replace a user that the group has gained since the catalog was read.
                (_, AdminCommand::PutUser(user), None) => commands.push(AdminCommand::AddUser(user.clone())),
                _ => commands.push(localised(item, log)),
            }
        }
        match (conflicts.is_empty(), commands.is_empty()) {
            (false, _) => Self::Conflicts(conflicts),
            (true, false) => Self::Import(commands),
            (true, true) => Self::Ready,
        }
    }
}

fn import_vhosts(catalog: &Catalog, set: &str, own: &Configuration, vhosts: &[&Held]) -> Vec<AdminCommand> {
    let mut commands = Vec::new();
    for step in vhosts.chunks(CLAIMS_PER_STEP) {
        let claims = step.iter().map(|held| (held.name.clone(), set.to_owned())).collect();
        commands.push(catalog.state.with_claims(claims).store());
        for vhost in step.iter().map(|held| short(&held.name)) {
            if !catalog.configuration.has_vhost(&vhost) {
                commands.extend(own.items().get(&Key::Vhost(vhost.clone())).cloned());
            }
            commands.push(AdminCommand::Assign {
                vhost,
                generation: catalog.state.first_generation(),
                to: Assignment::Set(short(set)),
            });
        }
    }
    commands
}

/// A set that has changed or deleted the built-in user cannot get it back.
fn guest_conflict(group: &Configuration, own: &Configuration) -> Option<String> {
    (group.has_open_guest() && !own.has_open_guest()).then(|| {
        format!(
            "this set has changed or deleted the built-in user '{GUEST}', which the group still has; delete '{GUEST}' in \
             the group"
        )
    })
}
