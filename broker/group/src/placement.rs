//! Chooses the set for a new virtual host, and for one that leaves a draining set.
//!
//! The least loaded set is the one that owns the fewest virtual hosts, then the fewest message bytes, then the fewest
//! connections, then the first in the spec. The count comes first because it rises with each choice, while the other figures
//! lag: a burst of new virtual hosts would otherwise go to one set.

use std::cell::OnceCell;
use std::collections::BTreeMap;

use regex::Regex;
use understudy_core::AdminCommand;

use crate::{Catalog, GroupState, Held, Hint, Hints, Peer, Peers, Role, Rule, SetState, Target};

/// The commands with which the first set takes over newer hints from the reports, and places its unplaced `vhosts`.
pub fn place(state: &GroupState, vhosts: &[Held], peers: &Peers) -> Vec<AdminCommand> {
    let own = state.own_set();
    let mut hints = Hints::of(own, vhosts);
    for (set, _) in state.sets().filter(|(set, it)| *it != SetState::Joining && *set != own) {
        for held in peers.get(set).iter().flat_map(|peer| &peer.report.vhosts) {
            if let Some(hint) = held.claim(set).filter(|_| rival(set, held, &hints, peers).is_none()) {
                hints.learn(&held.name, hint);
            }
        }
    }
    end_abandoned_moves(&mut hints, own, vhosts, peers);
    let mut chooser = Chooser::new(state, &hints, peers);
    let first = |target| Hint { generation: state.first_generation(), target };
    let mut assign = |held: &Held| {
        let hint = match (hints.get(&held.name), state.claims().get(&held.name)) {
            // A set has kept a deleted virtual host of this name. The new generation makes it offer its topology (rule 14).
            (Some(hint), _) if held.role == Role::Unplaced && hint.target == Target::Spread => {
                Hint { generation: hint.generation.saturating_add(1), target: Target::Spread }
            }
            (Some(hint), _) => hint.clone(),
            (None, _) if !held.is_empty => first(Target::Set(own.to_owned())),
            (None, Some(set)) => first(Target::Set(set.clone())),
            (None, None) => first(chooser.for_new(&held.name)?),
        };
        hint.assignment(held, state)
    };
    let mut commands: Vec<_> = vhosts.iter().filter_map(&mut assign).collect();
    if !state.claims().is_empty() {
        commands.push(state.with_claims(BTreeMap::new()).store());
    }
    commands
}

/// Raises the generation of a virtual host whose owner is not sending the copy that another set is receiving, so that the copy is
/// discarded. Only a loss of data leaves both in one generation. A move that the owner has begun since is not affected, because
/// it is in that next generation already.
fn end_abandoned_moves(hints: &mut Hints, own: &str, vhosts: &[Held], peers: &Peers) {
    let others = peers.iter().filter(|(set, _)| *set != own).flat_map(|(_, peer)| &peer.report.vhosts);
    for copy in others.chain(vhosts) {
        let (Role::Receiving(source) | Role::Received(source)) = &copy.role else { continue };
        let at_source =
            if source == own { Some(vhosts) } else { peers.get(source).map(|peer| &peer.report.vhosts[..]) };
        let is_idle =
            |held: &Held| (&held.name, held.generation, &held.role) == (&copy.name, copy.generation, &Role::Owned);
        if at_source.is_some_and(|vhosts| vhosts.iter().any(is_idle)) {
            hints.learn(
                &copy.name,
                Hint { generation: copy.generation.saturating_add(1), target: Target::Set(source.clone()) },
            );
        }
    }
}

/// The owner in the catalog that `set` must not displace by sending a virtual host, because it may still be serving it.
///
/// Every attempt to move raises the generation. A source that has lost records without knowing it, for example through a volume
/// snapshot, would in time outrank the real owner.
pub(crate) fn rival<'a>(set: &str, held: &Held, hints: &'a Hints, peers: &Peers) -> Option<&'a str> {
    let Some(Target::Set(owner)) = hints.target(&held.name).filter(|_| matches!(held.role, Role::Sending(_))) else {
        return None;
    };
    let has_yielded = |peer: &Peer| peer.error.is_none() && !serves(peer, &held.name);
    (owner != set && !peers.get(owner).is_some_and(has_yielded)).then_some(owner)
}

/// The sets that claim a virtual host which its owner serves too, each with the text of its problem.
pub(crate) fn disputes(hints: &Hints, peers: &Peers) -> Vec<(String, String)> {
    let held = peers.iter().flat_map(|(set, peer)| peer.report.vhosts.iter().map(move |held| (set, held)));
    let dispute = |(set, held): (&String, &Held)| {
        let (owner, name) = (rival(set, held, hints, peers)?, &held.name);
        // A report from before the end of a move. A real rival's attempts raise its generation.
        hints.get(name).filter(|hint| held.generation >= hint.generation)?;
        let text = format!(
            "it serves vhost '{name}', which set '{owner}' owns; choose the copy to serve with `understudy group resolve \
             {name} --keep SET`"
        );
        peers.get(owner).is_some_and(|peer| peer.error.is_none()).then(|| (set.clone(), text))
    };
    held.filter_map(dispute).collect()
}

/// The problem of a virtual host whose owner is not in the group, as after restores from before that set was removed. It is not
/// placed again automatically, because that set may have its messages.
pub(crate) fn stranded(catalog: &Catalog) -> Option<String> {
    catalog.hints.iter().find_map(|(name, hint)| match &hint.target {
        Target::Set(owner) if catalog.state.state_of(owner).is_none() => Some(format!(
            "nobody serves vhost '{name}', whose set '{owner}' is not in the group; add that set again, or serve it without \
             that set's data with `understudy group resolve {name} --keep SET`"
        )),
        _ => None,
    })
}

fn serves(peer: &Peer, vhost: &str) -> bool {
    peer.report.vhosts.iter().any(|held| held.name == vhost && matches!(held.role, Role::Owned | Role::Sending(_)))
}

/// The virtual host that a draining `set` is to move next, and its destination. The smallest goes first.
pub fn next_move(catalog: &Catalog, set: &str, peers: &Peers) -> Option<(String, String)> {
    let is_current = |set: &str| peers.get(set).is_some_and(|peer| peer.has_applied(catalog.stamp));
    let report = &peers.get(set)?.report;
    if catalog.state.state_of(set)? != SetState::Draining || !is_current(set) || report.destinations().next().is_some()
    {
        return None;
    }
    let is_listed = |held: &&Held| catalog.hints.get(&held.name).is_some();
    let owned = report.vhosts.iter().filter(|held| held.role == Role::Owned).filter(is_listed);
    let vhost = &owned.min_by_key(|held| (held.bytes, &held.name))?.name;
    let to = Chooser::new(&catalog.state, &catalog.hints, peers).for_move(vhost)?;
    is_current(&to).then(|| (vhost.clone(), to))
}

struct Chooser<'a> {
    state: &'a GroupState,
    /// Of the active sets, in the order of the spec.
    loads: Vec<(&'a str, Load)>,
    /// Compiled when they are first needed.
    rules: OnceCell<Vec<(Regex, &'a Rule)>>,
}

/// The order of the fields is the order of comparison.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Load {
    is_unreachable: bool,
    vhosts: usize,
    bytes: u64,
    connections: u64,
}

impl<'a> Chooser<'a> {
    fn new(state: &'a GroupState, hints: &Hints, peers: &Peers) -> Self {
        let mut counts = BTreeMap::<_, usize>::new();
        let owners = hints.iter().filter_map(|(_, hint)| match &hint.target {
            Target::Set(set) => Some(set.as_str()),
            Target::Spread | Target::Deleting => None,
        });
        let arriving = peers.values().flat_map(|peer| peer.report.destinations());
        owners.chain(arriving).for_each(|set| *counts.entry(set).or_default() += 1);
        let load = |set: &'a str| {
            let peer = peers.get(set).cloned().unwrap_or_default();
            let (bytes, connections) = (peer.report.total(|it| it.bytes), peer.report.total(|it| it.connections));
            let vhosts = counts.get(set).copied().unwrap_or_default();
            (set, Load { is_unreachable: peer.error.is_some(), vhosts, bytes, connections })
        };
        Self { state, loads: state.sets_in(SetState::Active).map(load).collect(), rules: OnceCell::new() }
    }

    /// `None` while the set that a rule names is joining, or no set is active.
    fn for_new(&mut self, vhost: &str) -> Option<Target> {
        let rule = self.rule(vhost);
        let named = rule.and_then(|rule| rule.set.as_deref());
        if rule.is_some_and(|rule| rule.spread) {
            Some(Target::Spread)
        } else if named.is_some_and(|set| self.state.state_of(set) == Some(SetState::Joining)) {
            None
        } else {
            self.take(named).map(Target::Set)
        }
    }

    fn for_move(&mut self, vhost: &str) -> Option<String> {
        self.take(self.rule(vhost).and_then(|rule| rule.set.as_deref()))
    }

    /// Adds a virtual host to the `named` set if that is active, and otherwise to the least loaded one.
    fn take(&mut self, named: Option<&str>) -> Option<String> {
        let (set, load) = self.loads.iter_mut().min_by_key(|(set, load)| (Some(*set) != named, *load))?;
        load.vhosts += 1;
        Some((*set).to_owned())
    }

    fn rule(&self, vhost: &str) -> Option<&'a Rule> {
        let compile = || self.state.spec().rules.iter().filter_map(|rule| Some((rule.regex().ok()?, rule))).collect();
        self.rules.get_or_init(compile).iter().find(|(regex, _)| regex.is_match(vhost)).map(|(_, rule)| *rule)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Report;

    #[test]
    fn a_report_from_before_the_end_of_a_move_is_no_dispute() {
        let held = |role, generation| vec![Held { name: "v".into(), role, generation, ..Held::default() }];
        let peer = |vhosts| Peer { report: Report { vhosts, ..Report::default() }.into(), error: None, refusal: None };
        for (generation, expected) in [(2, 0), (3, 1), (9, 1)] {
            let (owner, source) = (held(Role::Owned, 3), held(Role::Sending("a".into()), generation));
            let hints = Hints::of("a", &owner);
            let peers = Peers::from([("a".into(), peer(owner)), ("b".into(), peer(source))]);
            assert_eq!(disputes(&hints, &peers).len(), expected, "{generation}");
        }
    }
}
