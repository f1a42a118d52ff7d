//! What clients and administrators have been told, and the checks that it stays true (rules 11 to 14).
//!
//! A queue in an ordinary virtual host stands for a confirmed message. It may be lost only with the set that had it. A change to
//! the catalog may be lost only with all the sets that had it.

use std::collections::{BTreeMap, BTreeSet};

use understudy_core::Core;
use understudy_record::VhostRole;

use super::{ORDINARY, SPREAD};
use crate::group::{SETS, name, short};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    User(String),
    /// A queue of the spread virtual host.
    Declared(String),
}

#[derive(Default)]
pub(super) struct Facts {
    confirmed: BTreeSet<(&'static str, String)>,
    /// Whether each exists, and the sets that knew it when it was answered and have lost nothing since.
    answered: BTreeMap<Subject, (bool, BTreeSet<usize>)>,
    /// Virtual hosts that the catalog has lost. A set may still have one when it is created again.
    forgotten: BTreeSet<&'static str>,
}

impl Facts {
    pub(super) fn note_confirmed(&mut self, vhost: &'static str, queue: String) {
        self.confirmed.insert((vhost, queue));
    }

    pub(super) fn note_answered(&mut self, subject: Subject, exists: bool, holders: BTreeSet<usize>) {
        self.answered.entry(subject).or_insert((exists, BTreeSet::new())).1.extend(holders);
    }

    /// A request to change it has an unknown outcome until it is answered.
    pub(super) fn note_requested(&mut self, subject: &Subject) {
        self.answered.remove(subject);
    }

    /// `core` is the set's before the loss, and `owners` are the committed states of the others that are not stale.
    pub(super) fn note_loss(&mut self, set: usize, core: &Core, owners: &[Core]) {
        let is_served =
            |core: &Core, vhost| matches!(role(core, vhost), Some(VhostRole::Owned | VhostRole::Sending { .. }));
        self.confirmed.retain(|(vhost, queue)| {
            let had_it =
                has_queue(core, vhost, queue) && !matches!(role(core, vhost), Some(VhostRole::Elsewhere { .. }));
            !had_it || owners.iter().any(|owner| is_served(owner, vhost) && has_queue(owner, vhost, queue))
        });
        self.note_departure(set);
    }

    pub(super) fn is_forgotten(&self, vhost: &str) -> bool {
        self.forgotten.contains(vhost)
    }

    pub(super) fn note_departure(&mut self, set: usize) {
        self.answered.retain(|_, (_, holders)| {
            holders.remove(&set);
            !holders.is_empty()
        });
    }

    /// `members` are the sets that admit clients now, and `all` those that have a primary.
    pub(super) fn check(&mut self, members: &[(usize, &Core)], all: &[&Core]) -> Result<(), String> {
        if let Some((0, first)) = members.first() {
            let is_forgotten =
                |vhost| !first.has_vhost(&name(vhost)) && all.iter().any(|core| core.has_vhost(&name(vhost)));
            self.forgotten.extend(ORDINARY.into_iter().chain([SPREAD]).filter(|vhost| is_forgotten(vhost)));
        }
        for vhost in ORDINARY.into_iter().filter(|vhost| !self.forgotten.contains(vhost)) {
            let owners: Vec<_> = members.iter().filter(|(_, core)| core.serves(&name(vhost))).collect();
            if let [(one, _), (other, _), ..] = owners[..] {
                return Err(format!("two owners: {} and {} both serve vhost '{vhost}'", SETS[*one], SETS[*other]));
            }
            let mut queues = self.confirmed.iter().filter(|(it, _)| *it == vhost).map(|(_, queue)| queue);
            if let [(owner, core)] = owners[..]
                && let Some(lost) = queues.find(|queue| !has_queue(core, vhost, queue))
            {
                return Err(format!("{} serves vhost '{vhost}' without the confirmed '{lost}'", SETS[*owner]));
            }
        }
        members.iter().try_for_each(|(set, core)| self.check_catalog(*set, core, false))
    }

    /// `has_all`: the set has applied the latest catalog.
    pub(super) fn check_catalog(&self, set: usize, core: &Core, has_all: bool) -> Result<(), String> {
        let users: BTreeSet<_> = core.definitions(false).users.into_iter().map(|user| user.spec.name).collect();
        let confirms = role(core, SPREAD) == Some(&VhostRole::Spread) && !self.forgotten.contains(SPREAD);
        for (subject, (exists, holders)) in &self.answered {
            let is_wrong = match subject {
                Subject::User(user) => (has_all || holders.contains(&set)) && users.contains(&short(user)) != *exists,
                Subject::Declared(queue) => confirms && !has_queue(core, SPREAD, queue),
            };
            if is_wrong {
                return Err(format!("{} contradicts the answer that {subject:?} exists: {exists}", SETS[set]));
            }
        }
        Ok(())
    }
}

pub(super) fn has_queue(core: &Core, vhost: &str, queue: &str) -> bool {
    core.find_queue(&short(vhost), &short(queue)).is_some()
}

pub(super) fn role<'a>(core: &'a Core, vhost: &str) -> Option<&'a VhostRole> {
    core.placement(&short(vhost)).map(|placement| &placement.role)
}
