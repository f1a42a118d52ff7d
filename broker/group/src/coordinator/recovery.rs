//! Recovery from a loss of data: the review of stale sets (rule 12), and the rebuilding of the catalog (rule 13).

use std::collections::BTreeMap;

use understudy_core::AdminCommand;

use super::{Contact, Coordinator};
use crate::apply::corrections;
use crate::configuration::declared_in;
use crate::review::{Witness, review};
use crate::status::IS_STALE;
use crate::{
    Catalog, Configuration, GroupState, GroupVariant, Held, Hints, Local, Role, Stamp, Standing, apply, short,
};

const REMEDY: &str = "if that is lost, start it without data or run `understudy group recover`";

const AWAITS_SPEC: &str = "; it waits for the group's spec, because sets may have joined since its backup; if none has, run \
                           `understudy group recover`";

pub(super) const IS_SUPERSEDED: &str = "has a catalog that the first set lacks; if no other copy of the first set is running, \
                                        `understudy group recover` makes it the group's catalog";

/// For this long after a recovery, a set that it did not know of starts another. Later that would undo too many changes.
const LATE_JOIN_SECONDS: u64 = 600;

impl Coordinator {
    /// The first set's state, marked as stale, if a set has shown that the first set has lost data without knowing it.
    pub(super) fn evidence_of_loss(&self) -> Option<GroupState> {
        let mut showing = self.contacts.iter().filter(|(set, contact)| self.shows_loss(set, contact));
        showing.find_map(|(set, contact)| {
            let standing = contact.standing.as_ref().filter(|standing| !self.is_superseded_by(set, standing))?;
            Some(self.state_after_loss(set, standing))
        })
    }

    pub(super) fn state_after_loss(&self, set: &str, standing: &Standing) -> GroupState {
        match &standing.origin {
            Some(origin) if !self.is_member(standing) => self.state.lost_group(origin),
            _ if self.has_missed_join(set, standing) => self.state.lost_join(),
            _ => self.state.lost_records(),
        }
    }

    pub(super) fn shows_loss(&self, set: &str, contact: &Contact) -> bool {
        contact.standing.as_ref().is_some_and(|standing| {
            let is_of_lost_group =
                self.state.is_provisional() && standing.origin.is_some() && !self.is_member(standing);
            is_of_lost_group
                || contact.is_ahead
                || self.has_missed_join(set, standing)
                || self.is_superseded_by(set, standing)
        })
    }

    /// Whether the set joined after the backup from which the first set has recovered, so that the recovery did not ask it. A
    /// stale set proves nothing: it may have been removed since, and then restored from an abandoned history.
    fn has_missed_join(&self, set: &str, standing: &Standing) -> bool {
        let is_unknown = self.is_member(standing) && !standing.is_drained && !self.state.is_admitted(set);
        is_unknown && !standing.is_stale && self.state.has_abandoned(standing.stamp)
    }

    /// Whether only an administrator may decide to recover from this set's catalog: this primary may have been replaced, another
    /// copy of the first set may be running, or the first set has long continued without the set.
    fn is_superseded_by(&self, set: &str, standing: &Standing) -> bool {
        let is_newer = self.is_member(standing) && !standing.is_stale && standing.stamp.epoch > self.start.epoch;
        let is_late =
            self.has_missed_join(set, standing) && self.start.age_of_term(self.unix_seconds) > LATE_JOIN_SECONDS;
        self.recovers_since.is_none() && (is_newer || is_late)
    }

    pub(super) fn superseding_set(&self) -> Option<(&str, &Standing)> {
        let mut known =
            self.contacts.iter().filter_map(|(set, contact)| Some((set.as_str(), contact.standing.as_ref()?)));
        known.find(|(set, standing)| self.is_superseded_by(set, standing))
    }

    /// Whether every set has answered a new first set. Until then, one of them may have the catalog of a group that it has lost.
    pub(super) fn has_formed(&self) -> bool {
        GroupVariant::FormWithSome.is_enabled() || self.unanswered(0, |_| true).next().is_none()
    }

    /// Brings the catalog up to date with what the stale members and all others have reported.
    pub(super) fn review_members(&mut self, local: &Local) -> Vec<AdminCommand> {
        let Some(since) = self.review_since() else { return Vec::new() };
        if self.unanswered(since, |set| self.state.is_admitted(set)).next().is_some() {
            return Vec::new();
        }
        let stale = self.contacts.iter().filter(|(_, contact)| contact.awaits_review() && !contact.is_waived);
        let stale: Vec<_> =
            stale.filter_map(|(set, it)| Some((set.clone(), it.review.as_ref()?.history.clone()))).collect();
        let hints = review(&self.witnesses(local, since));
        self.reviewed = stale;
        local.vhosts.iter().filter_map(|held| hints.get(&held.name)?.assignment(held, &self.state)).collect()
    }

    pub(super) fn announce_reviews(&mut self) {
        for (set, history) in std::mem::take(&mut self.reviewed) {
            let Some(contact) = self.contacts.get_mut(&set) else { continue };
            contact
                .review
                .iter_mut()
                .filter(|review| review.history == history)
                .for_each(|review| review.is_done = true);
            self.demand += 1;
        }
    }

    /// The first set's own recovery. The last command ends it.
    pub(super) fn recover(&mut self, local: &Local, own: &Configuration) -> Vec<AdminCommand> {
        if let Some(origin) = self.lost_origin().filter(|origin| *origin != self.state.origin()) {
            return vec![self.state.lost_group(origin).store()];
        }
        let states = self.members().filter_map(|(_, standing)| standing.state.as_ref());
        let newest =
            states.max_by_key(|state| state.stamp().rank()).filter(|it| it.stamp().rank() >= self.state.stamp().rank());
        if let Some(state) = newest.map(|newest| self.state.with_sets_of(newest)).filter(|state| *state != self.state) {
            return vec![state.store()];
        }
        let Some(since) = self.review_since().filter(|since| self.unanswered(*since, |_| true).next().is_none()) else {
            return Vec::new();
        };
        if self.awaits_spec() {
            return Vec::new();
        }
        let donor = self.donor().map(str::to_owned);
        if donor.as_ref().is_some_and(|set| !self.has_copy(set)) {
            return Vec::new();
        }
        let copy = donor.as_ref().and_then(|set| self.contacts.get(set)?.copy.as_ref());
        let mut hints = review(&self.witnesses(local, since));
        // The sets that still have such a virtual host are only late.
        for held in local.vhosts.iter().filter(|held| held.role == Role::Deleting) {
            if copy.is_none_or(|copy| !copy.has_vhost(&short(&held.name))) {
                hints.forget(&held.name);
            }
        }
        let (mut commands, mut vhosts) = match copy {
            Some(copy) => self.adopt(copy, local, own),
            None => (Vec::new(), local.vhosts.clone()),
        };
        vhosts.retain(|held| hints.get(&held.name).is_some());
        commands.extend(corrections(&hints, &self.state, &vhosts));
        commands.extend(vhosts.iter().filter_map(|held| hints.get(&held.name)?.assignment(held, &self.state)));
        commands.extend(copy.into_iter().flat_map(Configuration::topology_within_limits));
        let stamps = self.members().map(|(_, standing)| standing.stamp).chain([self.state.stamp()]);
        let newest = stamps.max_by_key(|stamp| stamp.rank()).unwrap_or_default();
        let stamp = match GroupVariant::KeepTerm.is_enabled() {
            true => self.state.stamp(),
            false => newest.next_term(self.unix_seconds),
        };
        // The other sets lack what has been deleted since the backup.
        let revived = copy.map(|copy| copy.missing_topology(own, |vhost| hints.is_spread(vhost))).unwrap_or_default();
        let state = self.state.with_unsettled(declared_in(&revived).iter().map(String::as_str));
        commands.push(state.recovered(stamp, newest, &local.tenure).store());
        commands
    }

    /// What each stale set is waiting for, and which sets contradict the first.
    pub(super) fn recovery_problems(&self) -> Vec<(String, String)> {
        let names = |sets: Vec<&str>| (!sets.is_empty()).then(|| sets.join("', '"));
        let mut problems =
            Vec::from_iter(self.superseding_set().map(|(set, _)| (set.to_owned(), format!("it {IS_SUPERSEDED}"))));
        let is_needed = |set: &str| self.recovers_since.is_some() || self.state.is_admitted(set);
        let missing = self.review_since().into_iter().flat_map(|since| self.unanswered(since, is_needed));
        let missing = names(missing.filter(|set| !self.contacts[*set].is_reachable()).collect());
        let wait = missing.map(|sets| format!("; it waits for set '{sets}'; {REMEDY}"));
        let wait = wait.or(self.awaits_spec().then(|| AWAITS_SPEC.to_owned())).unwrap_or_default();
        let is_stale =
            |contact: &Contact| contact.awaits_review() || contact.standing.as_ref().is_some_and(|it| it.is_stale);
        let members = self.contacts.iter().filter(|(_, contact)| is_stale(contact)).map(|(set, _)| set.as_str());
        let is_own_stale = self.recovers_since.is_some() || self.evidence_of_loss().is_some();
        let stale = members.chain(is_own_stale.then(|| self.state.own_set()));
        problems.extend(stale.map(|set| (set.to_owned(), format!("{IS_STALE}{wait}"))));
        if self.state.is_provisional() && !is_own_stale {
            let missing = self.unanswered(0, |_| true).filter(|set| self.contacts[*set].peer.is_some());
            let text = |sets| {
                format!("no set can join before set '{sets}' has answered; start it, or remove it from the group")
            };
            problems.extend(names(missing.collect()).map(|sets| (self.state.own_set().to_owned(), text(sets))));
        }
        problems
    }

    /// Whether the stale first set may not know all sets: its list is from a backup, and no current set has confirmed it.
    fn awaits_spec(&self) -> bool {
        let is_current = |(set, contact): (&String, &Contact)| {
            let is_member =
                contact.standing.as_ref().is_none_or(|standing| self.is_member(standing) && !standing.is_stale);
            set != self.state.own_set() && contact.answered > 0 && is_member
        };
        self.recovers_since.is_some() && !self.trusts_spec && !self.contacts.iter().any(is_current)
    }

    /// The group that the first set continues. If the sets are of several, a healthy set decides, and then the newest catalog. An
    /// established group gives way only to one that a set of its own has joined since. A set that was still joining counts only
    /// if the group has no healthy member.
    fn lost_origin(&self) -> Option<&str> {
        let known = self.contacts.iter().filter_map(|(set, contact)| Some((set, contact.standing.as_ref()?)));
        let has_healthy_member = self.members().any(|(_, standing)| !standing.is_stale);
        let counts = |(set, standing): &(&String, &Standing)| {
            let is_own = self.state.is_admitted(set) || !(has_healthy_member || standing.is_drained);
            let has_moved_on = is_own && !standing.is_stale;
            standing.origin.is_some() && (self.state.is_provisional() || self.is_member(standing) || has_moved_on)
        };
        let (_, newest) =
            known.filter(counts).max_by_key(|(_, standing)| (!standing.is_stale, standing.stamp.rank()))?;
        newest.origin.as_deref()
    }

    /// The commands that replace the first set's configuration with a set's copy, and the virtual hosts that it has afterwards.
    fn adopt(&self, copy: &Configuration, local: &Local, own: &Configuration) -> (Vec<AdminCommand>, Vec<Held>) {
        let merges = self.state.has_only_additions(&local.tenure);
        let configuration = copy.without_topology(merges.then_some(own));
        let (kept, deleted): (Vec<_>, Vec<_>) = local.vhosts.iter().partition(|held| {
            !held.is_empty || held.role == Role::Deleting || configuration.has_vhost(&short(&held.name))
        });
        let mut vhosts: BTreeMap<_, _> =
            configuration.vhosts().map(|name| (name.clone(), Held { name, ..Held::default() })).collect();
        vhosts.extend(kept.into_iter().map(|held| (held.name.clone(), held.clone())));
        let catalog =
            Catalog { stamp: Stamp::default(), state: self.state.clone(), hints: Hints::default(), configuration };
        let mut commands = apply(&catalog, &self.state, own, &[], local.tenure.log()).commands;
        if !merges {
            commands.extend(copy.revocations(own));
        }
        commands.extend(deleted.into_iter().map(|held| AdminCommand::DeleteVhost { name: short(&held.name) }));
        (commands, vhosts.into_values().collect())
    }

    /// The set with the newest complete catalog, unless the first set's is newer. Of equal ones a current set's is chosen,
    /// because a restored set's links are stopped.
    fn donor(&self) -> Option<&str> {
        let members = self.members().filter(|(set, _)| !self.contacts[*set].is_waived);
        let complete = members.filter_map(|(set, standing)| Some((set, standing.completed?, !standing.is_stale)));
        let (set, stamp, _) = complete.max_by_key(|(_, stamp, is_current)| (stamp.rank(), *is_current))?;
        (stamp.rank() >= self.state.stamp().rank() && !GroupVariant::KeepRestoredCatalog.is_enabled()).then_some(set)
    }

    fn members(&self) -> impl Iterator<Item = (&str, &Standing)> {
        let known = self.contacts.iter().filter_map(|(set, contact)| Some((set.as_str(), contact.standing.as_ref()?)));
        known.filter(|(_, standing)| self.is_member(standing))
    }

    /// Whether the set's latest reply has its copy of the catalog. If not, it is asked for that.
    fn has_copy(&mut self, set: &str) -> bool {
        let Some(contact) = self.contacts.get_mut(set).filter(|contact| contact.copy.is_none()) else { return true };
        self.demand += u64::from(!std::mem::replace(&mut contact.wants_copy, true));
        false
    }

    /// The sequence at which the latest loss became known. `None` if no set awaits a review.
    fn review_since(&self) -> Option<u64> {
        let reviews = self.contacts.values().filter(|it| !it.is_waived).filter_map(|contact| contact.review.as_ref());
        let since =
            reviews.filter(|review| !review.is_done).map(|review| review.since).chain(self.recovers_since).max();
        since.map(|since| if GroupVariant::ReviewOldReports.is_enabled() { 0 } else { since })
    }

    /// The other sets that are needed, and have answered no request after `since`.
    fn unanswered(&self, since: u64, is_needed: impl Fn(&str) -> bool) -> impl Iterator<Item = &str> {
        let is_skipped = |contact: &Contact| {
            contact.is_waived
                || (GroupVariant::ReviewWithSome.is_enabled() && contact.peer.is_some() && !contact.is_reachable())
        };
        let open = self.contacts.iter().filter(move |(_, contact)| contact.answered <= since && !is_skipped(contact));
        open.map(|(set, _)| set.as_str()).filter(move |set| *set != self.state.own_set() && is_needed(set))
    }

    fn witnesses<'a>(&'a self, local: &'a Local, since: u64) -> Vec<Witness<'a>> {
        let answered = self.contacts.iter().filter(|(set, it)| *set != self.state.own_set() && it.answered > since);
        let others = answered.filter(|(set, _)| self.state.is_admitted(set)).filter_map(|(set, contact)| {
            let is_outside = contact.standing.as_ref().is_some_and(|standing| !self.is_member(standing));
            let has_no_state = contact.standing.as_ref().is_some_and(|standing| standing.origin.is_none());
            let term: u64 = contact.standing.as_ref().map_or(0, |standing| standing.stamp.term());
            Some(match &contact.review {
                // The catalog has what this set knew, and it may be serving already.
                Some(review) if review.is_done => Witness { set, is_stale: false, term, vhosts: &[] },
                _ if is_outside => Witness { set, is_stale: has_no_state, term, vhosts: &[] },
                Some(review) => Witness { set, is_stale: true, term, vhosts: &review.vhosts },
                None => Witness { set, is_stale: false, term, vhosts: &contact.peer.as_ref()?.report.vhosts },
            })
        });
        others
            .chain([Witness {
                set: self.state.own_set(),
                is_stale: local.is_stale(),
                term: self.state.stamp().term(),
                vhosts: &local.vhosts,
            }])
            .collect()
    }
}
