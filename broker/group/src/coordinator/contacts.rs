//! The coordinator's exchanges with the sets, and what it has learnt from them.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Coordinator;
use crate::apply::unused_copy;
use crate::placement::{disputes, stranded};
use crate::{
    Configuration, Directions, Held, History, Peer, Peers, Reply, Report, Request, SetState, Standing, next_move,
};

/// What the coordinator knows of one set.
#[derive(Default)]
pub(super) struct Contact {
    /// `None` until the first exchange has ended. While the set is stale, its report here has no virtual hosts, so that only a
    /// review can act on them.
    pub(super) peer: Option<Peer>,
    /// `None` before the first reply, and for the first set.
    pub(super) standing: Option<Standing>,
    /// The sequence of the latest request that it has answered, or 0.
    pub(super) answered: u64,
    pub(super) review: Option<Review>,
    /// Its first reply showed a catalog that the first set's log lacks.
    pub(super) is_ahead: bool,
    pub(super) wants_copy: bool,
    /// From the latest reply, if that was asked for a copy.
    pub(super) copy: Option<Configuration>,
    /// The configuration of a set with something that the catalog lacks.
    pub(super) description: Option<Configuration>,
    pub(super) topology: Topology,
    /// Whether it has answered a catalog, and so would have described itself.
    pub(super) has_seen_catalog: bool,
    /// No review waits for it while it is unreachable.
    pub(super) is_waived: bool,
}

/// How far the import of a member's topology has come.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Topology {
    #[default]
    Unknown,
    Imported,
    Published,
}

/// Exists while a set is stale.
pub(super) struct Review {
    pub(super) history: History,
    /// The sequence at which the loss became known. Only replies to later requests count.
    pub(super) since: u64,
    pub(super) vhosts: Vec<Held>,
    /// The catalog accounts for these virtual hosts.
    pub(super) is_done: bool,
}

/// What follows from a reply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct News {
    /// A round may decide something now.
    pub allows_decisions: bool,
    /// The set needs the catalog, so another exchange is due at once.
    pub needs_catalog: bool,
}

impl Contact {
    pub(super) fn forget_recovery(&mut self) {
        (self.is_ahead, self.wants_copy, self.copy, self.topology) = (false, false, None, Topology::Unknown);
    }

    pub(super) fn is_reachable(&self) -> bool {
        self.peer.as_ref().is_some_and(|peer| peer.error.is_none())
    }

    /// Whether it has a group state, as far as it says.
    pub(super) fn has_state(&self) -> bool {
        self.standing.as_ref().is_some_and(|standing| standing.origin.is_some())
    }

    pub(super) fn awaits_review(&self) -> bool {
        self.review.as_ref().is_some_and(|review| !review.is_done)
    }
}

impl Coordinator {
    /// The next request for a set. The first set answers its own with [`Applied::of_first_set`](crate::Applied::of_first_set).
    pub fn request(&mut self, set: &str) -> Request {
        self.sequence += 1;
        let is_own = set == self.state.own_set();
        let catalog = self.catalog.clone().filter(|_| is_own || self.needs_catalog(set));
        let contact = self.contacts.get(set).filter(|_| !is_own);
        let review = contact.and_then(|contact| contact.review.as_ref());
        let directions = Directions {
            history: contact.and_then(|contact| Some(contact.standing.as_ref()?.history.clone())),
            is_reviewed: review.is_some_and(|review| review.is_done),
            has_topology: contact.is_some_and(|contact| contact.topology == Topology::Published),
            wants_state: self.recovers_since.is_some(),
            wants_copy: contact.is_some_and(|contact| contact.wants_copy),
        };
        Request { catalog, directions, sequence: self.sequence }
    }

    pub fn handle_failure(&mut self, set: &str, error: String) {
        if let Some(contact) = self.contacts.get_mut(set) {
            contact.peer.get_or_insert_default().error = Some(error);
        }
    }

    pub fn handle_reply(&mut self, set: &str, request: &Request, reply: Reply) -> News {
        let Reply { mut report, standing, configuration } = reply;
        let standing = standing.filter(|_| set != self.state.own_set());
        let is_stale = standing.as_ref().is_some_and(|standing| self.is_stale(set, standing));
        let is_ahead = standing.as_ref().is_some_and(|standing| self.is_ahead(standing));
        let Some(contact) = self.contacts.get_mut(set) else { return News::default() };
        let (copy, description) =
            if request.directions.wants_copy { (configuration, None) } else { (None, configuration) };
        match standing.as_ref().filter(|_| is_stale) {
            Some(Standing { history, origin, .. }) => {
                let known = contact.review.take().filter(|review| review.history == *history);
                if known.is_none() {
                    (contact.topology, self.demand) = (Topology::Unknown, self.demand + 1);
                }
                let (since, is_done) = known.map_or((self.sequence, false), |review| (review.since, review.is_done));
                // A set without a group state claims nothing, and an import needs its virtual hosts.
                let vhosts = if origin.is_some() { std::mem::take(&mut report.vhosts) } else { Vec::new() };
                report.moving = None;
                contact.review = Some(Review { history: history.clone(), since, vhosts, is_done });
            }
            None => contact.review = None,
        }
        let peer = contact.peer.get_or_insert_default();
        let has_other_uses = contact.standing.as_ref().map(|it| &it.uses) != standing.as_ref().map(|it| &it.uses);
        let is_news =
            has_other_uses || description.is_some() || contact.answered == 0 || allows_decisions(peer, &report);
        (peer.report, peer.error) = (Arc::new(report), None);
        contact.is_ahead |= is_ahead && contact.answered == 0;
        contact.has_seen_catalog |= request.catalog.is_some();
        (contact.standing, contact.answered, contact.is_waived) = (standing, request.sequence, false);
        (contact.copy, contact.description) = (copy, description);
        let is_reviewing = self.recovers_since.is_some() || self.contacts.values().any(Contact::awaits_review);
        News {
            allows_decisions: is_news || is_reviewing,
            needs_catalog: request.catalog.is_none() && self.needs_catalog(set),
        }
    }

    /// The latest report of each set, with the problems that only the coordinator can see.
    pub fn peers(&self) -> Peers {
        let known = self.contacts.iter().filter_map(|(set, contact)| Some((set.clone(), contact.peer.clone()?)));
        let mut peers: Peers = known.collect();
        // A set reports only the unused copies that it had before it applied the catalog.
        let unreported = |(set, peer): (&String, &Peer)| {
            let mut copies = peer.report.vhosts.iter().filter_map(|held| unused_copy(held, set));
            Some((set.clone(), copies.find(|problem| !peer.report.problems.contains(problem))?))
        };
        let stranded = self.catalog.as_deref().and_then(stranded).map(|text| (self.state.own_set().to_owned(), text));
        let mut remarks: Vec<_> = stranded.into_iter().chain(peers.iter().filter_map(unreported)).collect();
        remarks.extend(self.recovery_problems());
        remarks.extend(self.catalog.iter().flat_map(|catalog| disputes(&catalog.hints, &peers)));
        for (set, remark) in remarks {
            peers.get_mut(&set).into_iter().for_each(|peer| peer.refusal = Some(remark.clone()));
        }
        peers
    }

    /// The sets that take part in a move, and should be asked more often.
    pub fn moving_sets(&self) -> BTreeSet<String> {
        let reports =
            self.contacts.iter().filter_map(|(set, contact)| Some((set.as_str(), &contact.peer.as_ref()?.report)));
        reports
            .flat_map(|(set, report)| report.destinations().flat_map(move |to| [set, to]))
            .map(str::to_owned)
            .collect()
    }

    /// The virtual host that a draining set is to move next, and its destination. The caller passes the set's refusal, or `None`
    /// if there is no move, to [`Self::handle_drain`].
    pub fn next_move(&self, set: &str) -> Option<(String, String)> {
        let catalog = self.catalog.as_ref().filter(|it| it.state.state_of(set) == Some(SetState::Draining))?;
        next_move(catalog, set, &self.peers())
    }

    pub fn handle_drain(&mut self, set: &str, refusal: Option<String>) {
        let contact = self.contacts.get_mut(set).filter(|contact| contact.description.is_none());
        contact.and_then(|contact| contact.peer.as_mut()).into_iter().for_each(|peer| peer.refusal = refusal.clone());
    }

    /// A set gets no catalog before its first reply, which may show that the first set has lost data (rule 13). A set with
    /// problems gets the catalog again, because applying it shows whether they are resolved.
    fn needs_catalog(&self, set: &str) -> bool {
        let (Some(catalog), Some(contact)) = (&self.catalog, self.contacts.get(set)) else { return false };
        // A set that has lost its group state needs a catalog to learn that it is stale.
        let must_wait = contact.answered == 0 || (contact.awaits_review() && contact.has_state());
        let Some(peer) = contact.peer.as_ref().filter(|_| !must_wait) else {
            return false;
        };
        !self.shows_loss(set, contact) && (!peer.has_applied(catalog.stamp) || !peer.report.problems.is_empty())
    }

    /// A set that has joined and has no group state has lost all its data.
    fn is_stale(&self, set: &str, standing: &Standing) -> bool {
        let has_joined = self.state.state_of(set).is_some_and(|state| state != SetState::Joining);
        standing.is_stale || (standing.origin.is_none() && has_joined)
    }

    /// A set that is added again may have one of this coordinator's own catalogs.
    fn is_ahead(&self, standing: &Standing) -> bool {
        let stamp = standing.stamp;
        let is_own = stamp.epoch == self.start.epoch && stamp <= self.state.stamp();
        self.is_member(standing) && stamp.term() == self.start.term() && stamp.index > self.start.index && !is_own
    }

    pub(super) fn is_member(&self, standing: &Standing) -> bool {
        standing.origin.as_deref() == Some(self.state.origin())
    }
}

/// Whether the set was unreachable, or its report has changed in more than its statistics.
fn allows_decisions(known: &Peer, report: &Report) -> bool {
    let placements = |report: &Report| {
        report.vhosts.iter().map(|held| (held.name.clone(), held.generation, held.role.clone())).collect::<Vec<_>>()
    };
    known.error.is_some()
        || known.report.is_ready != report.is_ready
        || (known.report.applied, known.report.holds_nothing()) != (report.applied, report.holds_nothing())
        || placements(&known.report) != placements(report)
}
