//! Completes joins, drains and deletions on the first set, once the reports prove that this is safe.

use understudy_core::AdminCommand;

use crate::{Catalog, Peers, SetState, Target, short};

/// `catalog` must reflect the first set's current state.
pub fn advance(catalog: &Catalog, peers: &Peers) -> Vec<AdminCommand> {
    let mut next = catalog.state.clone();
    for (set, state) in catalog.state.sets() {
        let Some(peer) = peers.get(set).filter(|peer| peer.error.is_none()) else { continue };
        match state {
            SetState::Joining if !catalog.state.is_admitted(set) && peer.report.is_ready => next.admit(set),
            SetState::Joining if catalog.state.is_admitted(set) && peer.report.applied.is_some() => {
                next.set_joined(set)
            }
            SetState::Draining if is_drained(catalog, set, peers) => next.set_drained(set, true),
            SetState::Drained if !peer.report.holds_nothing() => next.set_drained(set, false),
            _ => {}
        }
    }
    let mut deletions = Vec::new();
    for (vhost, hint) in catalog.hints.iter().filter(|(_, hint)| hint.target == Target::Deleting) {
        if is_gone(catalog, vhost, peers) {
            next.retire(hint.generation);
            deletions.push(AdminCommand::DeleteVhost { name: short(vhost) });
        }
    }
    (next != catalog.state).then(|| next.store()).into_iter().chain(deletions).collect()
}

/// Every set that could send it a virtual host must know that it drains, and so refuses to begin.
fn is_drained(catalog: &Catalog, set: &str, peers: &Peers) -> bool {
    let current = |set: &str| peers.get(set).filter(|peer| peer.has_applied(catalog.stamp)).map(|peer| &peer.report);
    let mut senders = catalog.state.sets().filter(|(_, state)| matches!(state, SetState::Active | SetState::Draining));
    current(set).is_some_and(|report| report.holds_nothing())
        && !catalog.hints.names(set)
        && senders.all(|(other, _)| current(other).is_some_and(|report| report.destinations().all(|to| to != set)))
}

/// An older report would not do: the set might not have created the virtual host yet.
fn is_gone(catalog: &Catalog, vhost: &str, peers: &Peers) -> bool {
    let state = &catalog.state;
    let mut others = state.sets().filter(|(set, _)| state.is_admitted(set) && *set != state.own_set());
    others.all(|(set, _)| {
        let current = peers.get(set).filter(|peer| peer.has_applied(catalog.stamp));
        current.is_some_and(|peer| peer.report.vhosts.iter().all(|held| held.name != vhost))
    })
}
