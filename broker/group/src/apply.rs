//! Makes a set match a catalog. A catalog never deletes messages by omission: only [`Target::Deleting`] does that.

use std::collections::BTreeMap;

use understudy_core::{AdminCommand, Assignment};
use understudy_record::{LogId, ShortStr};

use crate::configuration::{GUEST, Key, localised};
use crate::{Catalog, Configuration, GroupState, Held, Role, Target, short};

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// In order. Any prefix leaves a state from which the same or a later catalog can be applied.
    pub commands: Vec<AdminCommand>,
    /// Differences that must be resolved manually.
    pub problems: Vec<String>,
}

/// `state` is the one that the set is to store, from [`GroupState::for_set`]. The other arguments describe the set.
pub fn apply(catalog: &Catalog, state: &GroupState, own: &Configuration, vhosts: &[Held], log: LogId) -> Changes {
    let wanted = &catalog.configuration;
    let is_deleted = |vhost: &ShortStr| catalog.hints.target(&vhost.to_text()) == Some(&Target::Deleting);
    let stays = |key: &Key| key.vhost().is_none_or(|vhost| wanted.has_vhost(vhost) && !is_deleted(vhost));

    // Once the state is stored, an unplaced virtual host refuses clients. So a joining set first takes those that it keeps.
    let (taken, assignments): (Vec<_>, Vec<_>) = assignments(catalog, state, vhosts).partition(
        |command| matches!(command, AdminCommand::Assign { vhost, generation: 1, to: Assignment::Here } if own.has_vhost(vhost)),
    );
    let mut changes = Changes { commands: taken, problems: Vec::new() };
    changes.commands.push(state.store());

    for held in vhosts {
        let name = short(&held.name);
        changes.review(held, is_deleted(&name), wanted.has_vhost(&name));
    }
    let surplus = own.items().keys().rev().filter(|key| stays(key) && !wanted.items().contains_key(key));
    changes.commands.extend(surplus.cloned().map(Key::removal));
    if own.has_open_guest() && !wanted.has_open_guest() && !wanted.has_stored_guest() {
        changes.commands.push(AdminCommand::DeleteUser { name: ShortStr::from_static(GUEST) });
    }
    for (key, item) in wanted.items().iter().filter(|(key, _)| stays(key)) {
        changes.commands.push(match (own.items().get(key), item) {
            (Some(known), _) if known == item => continue,
            (Some(_), AdminCommand::AddVhost(spec)) => AdminCommand::DescribeVhost(spec.clone()),
            _ => localised(item, log),
        });
    }
    // A virtual host admits clients only after its permissions and policies are in place.
    changes.commands.extend(assignments);
    changes.commands.extend_from_slice(wanted.topology());
    changes
}

fn assignments(catalog: &Catalog, state: &GroupState, vhosts: &[Held]) -> impl Iterator<Item = AdminCommand> {
    let by_name: BTreeMap<_, _> = vhosts.iter().map(|held| (held.name.as_str(), held)).collect();
    catalog.hints.iter().filter_map(move |(name, hint)| match by_name.get(name) {
        Some(held) => hint.assignment(held, state),
        None => hint.assignment(&Held { name: name.to_owned(), ..Held::default() }, state),
    })
}

impl Changes {
    fn review(&mut self, held: &Held, is_deleted: bool, is_listed: bool) {
        let Held { name, role, messages, .. } = held;
        let is_stub = held.is_empty && matches!(role, Role::Unplaced | Role::Elsewhere(_));
        match role {
            _ if is_deleted || (is_stub && !is_listed) => {
                self.commands.push(AdminCommand::DeleteVhost { name: short(name) });
            }
            _ if !is_listed => self.problems.push(format!(
                "it keeps vhost '{name}' with {messages} messages, which the group does not have; add the vhost to the \
                 group to use or delete it"
            )),
            Role::Elsewhere(owner) if *messages > 0 => self.problems.push(format!(
                "it keeps {messages} messages of vhost '{name}', which set '{owner}' owns; to save them, create a backup \
                 file of this set"
            )),
            _ => {}
        }
    }
}
