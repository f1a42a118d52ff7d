//! Imports the virtual hosts, users and settings of joining sets into the catalog, and after a loss of data the topology that
//! members have in spread virtual hosts.

use std::collections::BTreeSet;

use understudy_core::AdminCommand;
use understudy_record::LogId;

use super::contacts::Topology;
use super::{Contact, Coordinator, Stage};
use crate::configuration::declared_in;
use crate::{Catalog, Hints, Join, SetState, Target};

impl Coordinator {
    /// Makes one attempt for one member, which then applies the catalog even if a declaration was refused.
    pub(super) fn import_topology(&mut self, catalog: &Catalog) -> Option<Vec<AdminCommand>> {
        let is_due = |it: &Contact| it.has_state() && it.topology == Topology::Unknown && it.description.is_some();
        let (set, contact) = self.contacts.iter_mut().find(|(_, contact)| is_due(contact))?;
        let missing =
            catalog.configuration.missing_topology(&contact.description.take()?, |it| catalog.hints.is_spread(it));
        (contact.topology, self.stage) = (Topology::Imported, Stage::Imported(set.clone()));
        let mark = self.state.with_unsettled(declared_in(&missing).iter().map(String::as_str)).store();
        Some([mark].into_iter().chain(missing).collect())
    }

    /// Precedes the publication of these hints. A member may have kept an earlier copy of a newly spread virtual host.
    pub(super) fn reopen_topology(&mut self, hints: &Hints) {
        let is_new = |vhost, hint| self.catalog.as_ref().is_some_and(|catalog| catalog.hints.get(vhost) != Some(hint));
        if hints.iter().any(|(vhost, hint)| hint.target == Target::Spread && is_new(vhost, hint)) {
            self.contacts.values_mut().for_each(|contact| contact.topology = Topology::Unknown);
        }
    }

    /// Follows the publication of a catalog.
    pub(super) fn announce_topology(&mut self) {
        for contact in self.contacts.values_mut().filter(|contact| contact.topology == Topology::Imported) {
            (contact.topology, self.demand) = (Topology::Published, self.demand + 1);
        }
    }

    /// Imports from at most one set, because the next set's check must see what this one has added.
    pub(super) fn import(&mut self, catalog: &Catalog, log: LogId) -> Vec<AdminCommand> {
        let is_joining = |set: &str| self.state.state_of(set) == Some(SetState::Joining);
        // Former sets of one group each have an empty copy of the others' virtual hosts. The set with the queues must get each.
        let is_unknown =
            |contact: &Contact| contact.peer.is_none() || (contact.is_reachable() && !contact.has_seen_catalog);
        if self.contacts.iter().any(|(set, contact)| is_joining(set) && is_unknown(contact)) {
            return Vec::new();
        }
        let joining =
            self.contacts.iter().filter(|(set, _)| is_joining(set)).filter_map(|(_, contact)| contact.peer.as_ref());
        let vhosts = joining.flat_map(|peer| &peer.report.vhosts);
        let used: BTreeSet<_> = vhosts.filter(|held| !held.is_empty).map(|held| held.name.as_str()).collect();
        let found = self.contacts.iter().find_map(|(set, contact)| {
            let (own, vhosts) =
                (contact.description.as_ref().filter(|_| !contact.has_state())?, &contact.peer.as_ref()?.report.vhosts);
            let unused = vhosts.iter().filter(|held| held.is_empty).map(|held| held.name.as_str());
            let reserved = unused.filter(|vhost| used.contains(vhost) && catalog.hints.get(vhost).is_none()).collect();
            match Join::check_without(&reserved, catalog, set, own, vhosts, log) {
                Join::Import(commands) => Some((set.clone(), commands)),
                Join::Ready | Join::Conflicts(_) => None,
            }
        });
        let Some((set, commands)) = found else { return Vec::new() };
        self.contacts.get_mut(&set).into_iter().for_each(|contact| contact.description = None);
        self.stage = Stage::Imported(set);
        commands
    }

    pub(super) fn note_import(&mut self, set: &str, refusal: Option<&String>) {
        if let Some(peer) = self.contacts.get_mut(set).and_then(|contact| contact.peer.as_mut()) {
            peer.refusal = refusal.map(|why| format!("the group cannot import its definitions: {why}"));
        }
    }
}
