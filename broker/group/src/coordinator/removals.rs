//! Removes objects from spread virtual hosts: at a client's request, and temporary queues once they have ended (rule 15).
//!
//! A removal is logged in the group state, and so reaches every set with the catalog. It stays there until all have applied it. No
//! declaration or other removal begins meanwhile, so repeating it is harmless.

use std::collections::{BTreeMap, BTreeSet};

use understudy_core::{AdminCommand, QueueLifetime, SpreadObject};

use super::Coordinator;
use crate::uses::Uses;
use crate::{Configuration, GroupState, GroupVariant, Local, Stamp};

/// The queues that are removed together, and likewise the auto-delete exchanges that go with them. With [`MAX_KEY_BYTES`], this
/// keeps the removals within half of the group state's limit.
const MAX_BATCH: usize = 64;

/// Only a binding's arguments can exceed this.
const MAX_KEY_BYTES: usize = 48 << 10;

/// A temporary queue of the catalog.
pub(super) struct Temporary {
    lifetime: QueueLifetime,
    /// A set's report counts only if the set has this catalog, and so the queue.
    declared: Stamp,
    /// It also counts only if it answers a later request than this one, because a client has begun to use the queue since.
    claimed: u64,
}

#[derive(Debug, PartialEq, Eq)]
enum Verdict<'a> {
    Lives,
    HasEnded,
    /// It depends on this set's next report.
    Awaits(&'a str),
}

impl Coordinator {
    /// The number of the latest request to a set.
    pub fn sequence(&self) -> u64 {
        self.sequence
    }

    /// Temporary objects and removals need the reports of all sets.
    ///
    /// # Errors
    /// If a set has not answered yet.
    pub fn check_contacts(&self) -> Result<(), String> {
        let is_silent = |set: &&str| {
            *set != self.state.own_set() && self.contacts.get(*set).is_none_or(|contact| contact.answered == 0)
        };
        let silent: Option<&str> = self.confirming_sets().find(is_silent);
        silent.map_or(Ok(()), |set| Err(format!("set '{set}' has not answered the first set yet")))
    }

    /// The command that begins a removal, or the reason to refuse it. The removal is complete once the first set's state no longer
    /// [has it](GroupState::is_removing).
    ///
    /// # Errors
    /// If it cannot begin now.
    pub fn begin_removal(
        &self,
        state: &GroupState,
        object: &SpreadObject,
    ) -> Result<Result<AdminCommand, String>, String> {
        if object.key().len() > MAX_KEY_BYTES {
            return Ok(Err("the binding's arguments are too large; remove it with the management API".to_owned()));
        }
        self.check_contacts()?;
        if !state.is_removing(object) {
            self.begin_declarations(state, std::iter::empty())?;
        }
        Ok(Ok(state.with_removals(std::slice::from_ref(object)).store()))
    }

    /// Lets a client begin to use a temporary object: no earlier report can end it any more. The client's set must count the object
    /// as used already. `local` is the first set's, with no round in between.
    ///
    /// With `review_after`, a [`Self::sequence`], reports to later requests must also show that the object has not ended.
    ///
    /// # Errors
    /// If the object is being removed, is about to be, or a report is missing. Try again after an exchange.
    pub fn claim(&mut self, local: &Local, object: &SpreadObject, review_after: Option<u64>) -> Result<(), String> {
        let is_exchange = matches!(object, SpreadObject::Exchange { .. });
        for queue in self.queues_behind(object).iter().chain([object]) {
            let verdict = review_after.map(|sequence| self.verdict(&queue.key(), &local.uses, sequence));
            let is_removing = local.state.as_ref().is_some_and(|state| state.is_removing(queue));
            if is_removing || verdict == Some(Verdict::HasEnded) {
                return Err("not every set has deleted the previous object of this name yet".to_owned());
            }
            if let (Some(Verdict::Awaits(set)), false) = (verdict, is_exchange) {
                return Err(format!("set '{set}' has not said whether it uses the queue"));
            }
        }
        if let Some(queue) = self.temporary.get_mut(&object.key()) {
            queue.claimed = self.sequence;
        }
        Ok(())
    }

    /// Follows the publication of a catalog.
    pub(super) fn track_temporary(&mut self, declared: Stamp, configuration: &Configuration) {
        let mut known = std::mem::take(&mut self.temporary);
        for command in configuration.topology() {
            let AdminCommand::DeclareQueue { auto_delete, arguments, .. } = command else { continue };
            let Some(lifetime) = QueueLifetime::of(*auto_delete, arguments) else { continue };
            let Some(key) = SpreadObject::declared_by(command).map(|queue| queue.key()) else { continue };
            let queue = known.remove(&key).filter(|queue| queue.lifetime == lifetime);
            self.temporary.insert(key, queue.unwrap_or(Temporary { lifetime, declared, claimed: 0 }));
        }
    }

    /// Begins to remove the queues that have ended.
    pub(super) fn collect(&self, local: &Local) -> Option<Vec<AdminCommand>> {
        let ended = self.temporary.keys().filter(|key| self.verdict(key, &local.uses, 0) == Verdict::HasEnded);
        let ended: Vec<_> = ended.take(MAX_BATCH).filter_map(|key| SpreadObject::from_key(key)).collect();
        (!ended.is_empty() && !self.state.has_removals()).then(|| vec![self.state.with_removals(&ended).store()])
    }

    /// Makes the pending removals in the first set, before a catalog has them.
    pub(super) fn remove_here(&self, configuration: &Configuration) -> Vec<AdminCommand> {
        if !self.state.has_removals() {
            return Vec::new();
        }
        let declared = configuration.topology().iter().filter_map(SpreadObject::declared_by);
        let due: Vec<_> = declared.filter(|object| self.state.is_removing(object)).collect();
        // A set that has not received a binding yet would not delete its auto-delete exchange by itself.
        let orphans = orphans(configuration, &due);
        let store = (!orphans.is_empty()).then(|| self.state.with_removals(&orphans).store());
        store.into_iter().chain(due.iter().chain(&orphans).cloned().map(AdminCommand::RemoveSpreadObject)).collect()
    }

    /// Counts only the reports to requests after `after`. `own` is the first set's current use.
    fn verdict(&self, key: &str, own: &Uses, after: u64) -> Verdict<'_> {
        let Some(queue) = self.temporary.get(key) else { return Verdict::Lives };
        let (mut is_abandoned, mut is_recent, mut missing) = (false, false, None);
        for set in self.confirming_sets() {
            let uses = if set == self.state.own_set() { Some(own) } else { self.reported_uses(set, queue, after) };
            match uses {
                Some(uses) if uses.busy.contains(key) => return Verdict::Lives,
                Some(uses) => {
                    is_abandoned |= uses.abandoned.contains(key);
                    is_recent |= uses.recent.contains(key);
                }
                None => missing = Some(set),
            }
        }
        let QueueLifetime { is_exclusive, expires, .. } = queue.lifetime;
        match missing.filter(|_| !GroupVariant::CollectWithSome.is_enabled()) {
            Some(set) => Verdict::Awaits(set),
            None if is_exclusive || is_abandoned || expires && !is_recent => Verdict::HasEnded,
            None => Verdict::Lives,
        }
    }

    fn reported_uses(&self, set: &str, queue: &Temporary, after: u64) -> Option<&Uses> {
        let contact = self.contacts.get(set).filter(|contact| contact.is_reachable() && contact.review.is_none())?;
        let has_queue = contact.peer.as_ref()?.report.applied.is_some_and(|applied| applied >= queue.declared);
        let is_current = contact.answered > queue.claimed.max(after);
        Some(&contact.standing.as_ref()?.uses).filter(|_| has_queue && is_current)
    }

    /// The queues that are bound to the object, if it is an exchange.
    fn queues_behind(&self, object: &SpreadObject) -> Vec<SpreadObject> {
        let (SpreadObject::Exchange { vhost, name }, Some(catalog)) = (object, &self.catalog) else {
            return Vec::new();
        };
        let bound = catalog.configuration.topology().iter().filter_map(|command| match command {
            AdminCommand::Bind(it) if it.to_queue && it.vhost == *vhost && it.source == *name => {
                Some(SpreadObject::Queue { vhost: vhost.clone(), name: it.destination.clone() })
            }
            _ => None,
        });
        bound.collect()
    }
}

/// The auto-delete exchanges that lose their last binding with these objects.
fn orphans(configuration: &Configuration, removed: &[SpreadObject]) -> Vec<SpreadObject> {
    let is_auto_delete = |it: &&AdminCommand| matches!(it, AdminCommand::DeclareExchange { auto_delete: true, .. });
    let exchanges = configuration.topology().iter().filter(is_auto_delete).filter_map(SpreadObject::declared_by);
    // By source: the keys of each binding and of its destination.
    let mut bindings: BTreeMap<_, Vec<[String; 2]>> = exchanges.map(|exchange| (exchange.key(), Vec::new())).collect();
    for command in configuration.topology() {
        let AdminCommand::Bind(binding) = command else { continue };
        let (vhost, name) = (binding.vhost.clone(), binding.destination.clone());
        let source = SpreadObject::Exchange { vhost: vhost.clone(), name: binding.source.clone() };
        let Some(of_source) = bindings.get_mut(&source.key()) else { continue };
        let destination =
            if binding.to_queue { SpreadObject::Queue { vhost, name } } else { SpreadObject::Exchange { vhost, name } };
        of_source.push([SpreadObject::Binding(binding.clone()).key(), destination.key()]);
    }
    let (mut gone, mut orphans) = (removed.iter().map(SpreadObject::key).collect::<BTreeSet<_>>(), Vec::new());
    while orphans.len() < MAX_BATCH {
        let is_lost = |keys: &[String; 2]| keys.iter().any(|key| gone.contains(key));
        let found =
            bindings.iter().find(|(key, all)| !gone.contains(*key) && !all.is_empty() && all.iter().all(is_lost));
        let Some((key, _)) = found else { break };
        orphans.extend(SpreadObject::from_key(key));
        gone.insert(key.clone());
    }
    orphans
}
