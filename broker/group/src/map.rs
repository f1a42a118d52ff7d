//! Builds the cluster map from the reports.

use std::collections::BTreeMap;

use crate::placement::rival;
use crate::state::MOVES;
use crate::{GroupState, GroupStatus, Held, Hints, Peer, Peers, SetState, SetStatus, Target, VhostStatus};

impl GroupStatus {
    /// `state` and `vhosts` are the first set's.
    pub fn new(state: &GroupState, vhosts: &[Held], peers: &Peers) -> Self {
        let joined = state.sets().filter(|(_, it)| *it != SetState::Joining);
        let reports: Vec<_> = joined.filter_map(|(set, _)| Some((set, &peers.get(set)?.report))).collect();
        // The source of a move may report its end before the destination does, so redirections count too.
        let mut hints = Hints::of(state.own_set(), vhosts);
        for (set, report) in &reports {
            for held in &report.vhosts {
                if let Some(hint) = held.hint(set).filter(|_| rival(set, held, &hints, peers).is_none()) {
                    hints.learn(&held.name, hint);
                }
            }
        }
        let mut listed: BTreeMap<_, _> = vhosts.iter().map(|held| (&held.name, placed(&held.name, &hints))).collect();
        for (set, report) in &reports {
            for held in &report.vhosts {
                let Some(vhost) = listed.get_mut(&held.name) else { continue };
                if vhost.spread || vhost.set.as_deref() == Some(set) {
                    vhost.messages = vhost.messages.saturating_add(held.messages);
                    vhost.bytes = vhost.bytes.saturating_add(held.bytes);
                    vhost.connections = vhost.connections.saturating_add(held.connections);
                }
                if let Some((_, progress)) = report.moving.as_ref().filter(|(name, _)| *name == held.name) {
                    vhost.moving = Some(progress.clone());
                }
            }
        }
        let mut owned = BTreeMap::<_, u64>::new();
        listed.values().filter_map(|vhost| vhost.set.as_deref()).for_each(|set| *owned.entry(set).or_default() += 1);
        let set = |(name, state)| set_status(name, state, owned.get(name).copied().unwrap_or(0), peers.get(name));
        Self {
            name: state.spec().name.clone(),
            catalog: state.own_set().to_owned(),
            sets: state.sets().map(set).collect(),
            vhosts: listed.into_values().collect(),
        }
    }
}

fn placed(name: &str, hints: &Hints) -> VhostStatus {
    let unplaced = VhostStatus { name: name.to_owned(), ..VhostStatus::default() };
    match hints.get(name).map(|hint| (&hint.target, hint.generation & MOVES)) {
        Some((Target::Set(set), generation)) => VhostStatus { set: Some(set.clone()), generation, ..unplaced },
        Some((Target::Spread, generation)) => VhostStatus { spread: true, generation, ..unplaced },
        Some((Target::Deleting, _)) | None => unplaced,
    }
}

fn set_status(name: &str, state: SetState, vhosts: u64, peer: Option<&Peer>) -> SetStatus {
    let unknown = SetStatus { name: name.to_owned(), state, vhosts, ..SetStatus::default() };
    let Some(peer @ Peer { report, error, .. }) = peer else { return unknown };
    SetStatus {
        reachable: error.is_none(),
        primary: error.is_none().then(|| report.primary.clone()),
        epoch: report.epoch,
        queues: report.total(|held| held.queues),
        messages: report.total(|held| held.messages),
        bytes: report.total(|held| held.bytes),
        connections: report.total(|held| held.connections),
        problem: peer.problem(),
        ..unknown
    }
}
