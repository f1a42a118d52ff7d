//! Makes a set match a catalog. A catalog never deletes messages by omission: only [`Target::Deleting`] and the
//! removals in its state do that.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use understudy_core::{AdminCommand, Assignment, GroupRepair};
use understudy_record::{LogId, ShortStr};

use crate::configuration::{GUEST, Key, localised};
use crate::{Catalog, Configuration, GroupState, GroupVariant, Held, Hints, Role, Target, short};

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// In order. Any prefix leaves a state from which the same or a later catalog can be applied.
    pub commands: Vec<AdminCommand>,
    /// Differences that must be resolved manually.
    pub problems: Vec<String>,
}

/// The commands with which a joining set becomes a member, before it applies the catalog. It first places the virtual hosts that
/// it has, because an unplaced one refuses clients once the state is stored.
pub fn enter(catalog: &Catalog, state: &GroupState, vhosts: &[Held]) -> Vec<AdminCommand> {
    let assign = |held: &Held| catalog.hints.get(&held.name)?.assignment(held, state);
    vhosts.iter().filter_map(assign).map(|it| redirecting(&it, state).unwrap_or(it)).chain([state.store()]).collect()
}

/// The commands with which a stale set gives up the placements that its review has overruled (rule 12).
pub(crate) fn corrections(hints: &Hints, state: &GroupState, vhosts: &[Held]) -> Vec<AdminCommand> {
    vhosts.iter().filter_map(|held| hints.get(&held.name)?.correction(held, state)).collect()
}

/// `state` is the one that the set is to store, from [`GroupState::for_set`]. The other arguments describe the set.
pub fn apply(catalog: &Catalog, state: &GroupState, own: &Configuration, vhosts: &[Held], log: LogId) -> Changes {
    let wanted = &catalog.configuration;
    let is_deleted = |vhost: &ShortStr| catalog.hints.target(&vhost.to_text()) == Some(&Target::Deleting);
    let stays = |key: &Key| key.vhost().is_none_or(|vhost| wanted.has_vhost(vhost) && !is_deleted(vhost));

    let mut changes = Changes { commands: vec![state.store()], problems: Vec::new() };
    for held in vhosts {
        changes.review(held, catalog, state.own_set());
    }
    let is_policy = |(key, _): &(&Key, _)| matches!(key, Key::Policy { .. });
    let surplus = own.items().iter().rev().filter(|(key, _)| stays(key) && !wanted.items().contains_key(key));
    let (mut old_policies, surplus): (Vec<_>, Vec<_>) = surplus.partition(is_policy);
    changes.commands.extend(surplus.into_iter().map(|(key, _)| key.clone().removal()));
    if own.has_open_guest() && !wanted.has_open_guest() && !wanted.has_stored_guest() {
        changes.commands.push(AdminCommand::DeleteUser { name: ShortStr::from_static(GUEST) });
    }
    // A policy can shield a queue from one of lower priority that drops messages. So policies are set from the highest priority
    // down, and only then cleared, from the lowest up.
    let (mut policies, items): (Vec<_>, Vec<_>) =
        wanted.items().iter().filter(|(key, _)| stays(key)).partition(is_policy);
    policies.sort_by_key(|(_, item)| Reverse(priority(item)));
    old_policies.sort_by_key(|(_, item)| priority(item));
    for (key, item) in items.into_iter().chain(policies) {
        changes.commands.push(match (own.items().get(key), item) {
            (Some(known), _) if known == item => continue,
            (Some(_), AdminCommand::AddVhost(spec)) => AdminCommand::DescribeVhost(spec.clone()),
            _ => localised(item, log),
        });
    }
    changes.commands.extend(old_policies.into_iter().map(|(key, _)| key.clone().removal()));
    // A virtual host admits clients only after its permissions and policies are in place.
    let mut admissions = Vec::new();
    let used: BTreeSet<ShortStr> =
        vhosts.iter().filter(|held| held.role == Role::Unplaced && !held.is_empty).map(|it| short(&it.name)).collect();
    for assignment in assignments(catalog, state, vhosts) {
        match redirecting(&assignment, state) {
            Some(redirect) => {
                changes.commands.push(keeping_contents(redirect, &used));
                admissions.push(assignment);
            }
            None => changes.commands.push(keeping_contents(assignment, &used)),
        }
    }
    changes.commands.extend(wanted.topology_within_limits());
    changes.commands.extend(state.removals().map(AdminCommand::RemoveSpreadObject));
    changes.commands.extend(admissions);
    changes
}

/// What takes the place of the assignment of a spread virtual host until the set has its topology (rule 14): it accepts
/// declarations, and redirects clients to the first set.
fn redirecting(assignment: &AdminCommand, state: &GroupState) -> Option<AdminCommand> {
    let AdminCommand::Assign { vhost, generation, to: Assignment::Spread } = assignment else { return None };
    let to = Assignment::Draining(short(state.spec().first_set()));
    (!GroupVariant::AdmitBeforeTopology.is_enabled()).then(|| AdminCommand::Assign {
        vhost: vhost.clone(),
        generation: *generation,
        to,
    })
}

/// A set keeps a virtual host that its clients used while it was outside the group, also if the group adds one of that name only
/// later. An assignment would refuse it for ever. Its contents become fragments, or an unused copy.
fn keeping_contents(assignment: AdminCommand, used: &BTreeSet<ShortStr>) -> AdminCommand {
    match assignment {
        AdminCommand::Assign { vhost, generation, to } if used.contains(&vhost) && to != Assignment::Here => {
            GroupRepair::Place { vhost, generation, to }.into()
        }
        other => other,
    }
}

fn priority(item: &AdminCommand) -> Option<i64> {
    if let AdminCommand::SetPolicy { policy, .. } = item { Some(policy.priority) } else { None }
}

fn assignments(catalog: &Catalog, state: &GroupState, vhosts: &[Held]) -> impl Iterator<Item = AdminCommand> {
    let by_name: BTreeMap<_, _> = vhosts.iter().map(|held| (held.name.as_str(), held)).collect();
    catalog.hints.iter().filter_map(move |(name, hint)| match by_name.get(name) {
        Some(held) => hint.assignment(held, state),
        None => hint.assignment(&Held { name: name.to_owned(), ..Held::default() }, state),
    })
}

impl Changes {
    fn review(&mut self, held: &Held, catalog: &Catalog, own_set: &str) {
        let Held { name, role, messages, generation, .. } = held;
        let (hint, is_listed) = (catalog.hints.get(name), catalog.configuration.has_vhost(&short(name)));
        // A restored first set may still be deleting a predecessor of the same name.
        let is_deleted = hint.is_some_and(|hint| hint.target == Target::Deleting && hint.generation >= *generation);
        let is_disputed =
            hint.zip(held.claim(own_set)).is_some_and(|(hint, own)| hint.generation == *generation && *hint != own);
        let is_stub = held.is_empty && matches!(role, Role::Unplaced | Role::Elsewhere(_));
        match role {
            _ if is_deleted || (is_stub && !is_listed) => {
                self.commands.push(AdminCommand::DeleteVhost { name: short(name) });
            }
            _ if !is_listed => self.problems.push(format!(
                "it keeps vhost '{name}' with {messages} messages, which the group does not have; add the vhost to the \
                 group to use or delete it"
            )),
            _ if is_disputed => self.problems.push(format!(
                "it serves vhost '{name}', which the catalog places elsewhere in the same generation; choose the copy to \
                 serve with `understudy group resolve {name} --keep SET`"
            )),
            _ => self.problems.extend(unused_copy(held, own_set)),
        }
    }
}

/// The problem of a set that has contents of a virtual host which another set owns. They block a move to this set.
pub(crate) fn unused_copy(held: &Held, set: &str) -> Option<String> {
    let Held { name, messages, role: Role::Elsewhere(owner), is_empty: false, .. } = held else { return None };
    Some(format!(
        "it keeps an unused copy of vhost '{name}' with {messages} messages, which set '{owner}' owns; run `understudy group \
         resolve {name}` with `--discard {set}`, or with `--keep {set}` to serve it instead"
    ))
}
