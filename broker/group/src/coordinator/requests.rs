//! Checks administrators' changes against what the coordinator knows of the sets.

use understudy_core::AdminCommand;

use super::Coordinator;
use super::recovery::IS_SUPERSEDED;
use crate::requests::IS_RECOVERING;
use crate::state::MOVES;
use crate::{GroupState, GroupVariant, Local, PlacementChange, Role, SetState, Stamp, Target};

impl Coordinator {
    /// Returns the term, which [`Self::check_lasted`] needs.
    ///
    /// # Errors
    /// If a change to the catalog would be lost or ignored now (rule 13).
    pub fn check_change(&self) -> Result<u64, String> {
        match self.superseding_set() {
            Some((set, _)) => Err(format!("set '{set}' {IS_SUPERSEDED}")),
            None if self.recovers_since.is_some() || self.evidence_of_loss().is_some() => {
                Err(format!("the first set {IS_RECOVERING}"))
            }
            None => Ok(self.start.term()),
        }
    }

    /// Checks a change that began in this term, before it is answered.
    ///
    /// # Errors
    /// If the first set has found meanwhile that it had lost data. Its recovery may undo the change.
    pub fn check_lasted(&self, term: u64) -> Result<(), String> {
        let undone = || "the first set has recovered from a loss of data during the request; repeat it".to_owned();
        (self.check_change()? == term).then_some(()).ok_or_else(undone)
    }

    /// Whether every set is known to have these declarations, so that repeating them needs no other set.
    pub fn has_declared(&self, declarations: &[AdminCommand]) -> bool {
        self.catalog
            .as_ref()
            .is_some_and(|catalog| catalog.configuration.has_topology(declarations, |it| catalog.state.is_settled(it)))
    }

    /// The command that must precede declarations in these spread virtual hosts, with no round in between (rule 14). They may be
    /// answered once [`Self::sets_without`] lists no set for the next catalog.
    ///
    /// # Errors
    /// If a set is unreachable: repeated declarations would wait for it too, once one had begun. Also during a removal (rule 15).
    pub fn begin_declarations<'a>(
        &self,
        state: &GroupState,
        vhosts: impl Iterator<Item = &'a str>,
    ) -> Result<AdminCommand, String> {
        let error = |set| self.contacts.get(set)?.peer.as_ref()?.error.as_ref();
        match self.confirming_sets().find_map(error).filter(|_| !GroupVariant::AnswerWithoutUnreachable.is_enabled()) {
            Some(error) => Err(format!("a declaration in a spread vhost needs every set: {error}")),
            None if state.has_removals() => Err("not every set has completed a deletion in a spread vhost".to_owned()),
            None => Ok(state.with_unsettled(vhosts).store()),
        }
    }

    /// The sets that could confirm a message of a spread virtual host, and may lack this catalog. A set that awaits its review
    /// gets a later one before it serves.
    pub fn sets_without(&self, stamp: Stamp) -> impl Iterator<Item = &str> {
        self.confirming_sets().filter(move |set| {
            let Some(contact) = self.contacts.get(*set) else { return true };
            let is_skipped = GroupVariant::AnswerWithoutUnreachable.is_enabled() && !contact.is_reachable();
            !is_skipped
                && contact.peer.as_ref().is_none_or(|peer| peer.report.applied.is_none_or(|applied| applied < stamp))
        })
    }

    /// Lets every recovery continue without the sets that are unreachable now, which it returns. If a set has a catalog that
    /// the first set lacks, the command makes this first set recover from it.
    pub fn force_recovery(&mut self, local: &Local) -> (Vec<String>, Option<AdminCommand>) {
        self.read_state(local);
        self.trusts_spec = true;
        let is_needed = self.recovers_since.is_some() || self.contacts.values().any(|it| it.awaits_review());
        let unreachable =
            self.contacts.iter_mut().filter(|(_, it)| is_needed && it.peer.is_some() && !it.is_reachable());
        let mut waived = Vec::new();
        for (set, contact) in unreachable {
            contact.is_waived = true;
            waived.push(set.clone());
        }
        (waived, self.superseding_set().map(|(set, standing)| self.state_after_loss(set, standing).store()))
    }

    /// The change with which `set` makes its copy of a virtual host the one that is served. `None` if it is the only owner.
    ///
    /// # Errors
    /// If another set's messages could be lost.
    pub fn keep(&self, local: &Local, vhost: &str, set: &str) -> Result<Option<PlacementChange>, String> {
        let own = self.state.own_set();
        let hint =
            local.vhost(vhost).and_then(|held| held.hint(own)).filter(|hint| matches!(hint.target, Target::Set(_)));
        let hint = hint.ok_or_else(|| format!("vhost '{vhost}' is spread, not placed yet, or being deleted"))?;
        let reports =
            self.contacts.iter().filter_map(|(set, contact)| Some((set.as_str(), &contact.peer.as_ref()?.report)));
        let copies =
            reports.filter_map(|(set, report)| Some((set, report.vhosts.iter().find(|held| held.name == vhost)?)));
        let (mut newest, mut is_only_owner) = (hint.generation, hint.is_at(set));
        for (holder, held) in copies {
            if let (Role::Sealed(to), false) = (&held.role, holder == set) {
                return Err(format!(
                    "set '{holder}' is handing vhost '{vhost}' to set '{to}'; wait, or keep its copy first"
                ));
            }
            is_only_owner &=
                if holder == set { !matches!(held.role, Role::Sealed(_)) } else { held.claim(holder).is_none() };
            newest = newest.max(held.generation);
        }
        // A new incarnation also outranks a set that is unreachable, or that keeps raising its generation.
        Ok((!is_only_owner).then_some(PlacementChange::Keep { generation: (newest | MOVES).saturating_add(2) }))
    }

    /// Until a new first set has heard from all sets, any of them may be serving a group that it has lost.
    pub(super) fn confirming_sets(&self) -> impl Iterator<Item = &str> {
        let may_serve = |set: &str| self.state.is_admitted(set) || self.state.is_provisional();
        let sets = self.state.sets().filter(move |(set, state)| may_serve(set) && *state != SetState::Drained);
        sets.map(|(set, _)| set)
    }
}
