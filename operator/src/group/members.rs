//! Which sets a group has, and which of them may be removed. Pure.
//!
//! A set is a member while the spec asks for it, the map lists it, or its BrokerCluster names the group. It is removed
//! in three steps, each of which can be repeated:
//!
//! 1. The map shows it as drained, and the status records it as `Removing`.
//! 2. The first set accepts a spec without it.
//! 3. Its BrokerCluster is deleted, or released if the group did not create it.
//!
//! Without step 1, a set that is missing from the map could not be told from one that the first set has never seen, and
//! that may hold messages.

use std::collections::BTreeSet;

use kube::ResourceExt;
use understudy_crds::group::{SetState, SetStatus, ValidatedGroup};
use understudy_crds::{BrokerCluster, BrokerGroupStatus, ClusterName, Condition};
use understudy_group::{self as map, GroupSpec, GroupStatus, Rule, SetSpec};

use crate::model::names::{FORMING_ANNOTATION, GROUP_PORT, Names};

/// What is known about a group at the start of a pass.
pub(super) struct Observed<'a> {
    pub(super) name: &'a str,
    pub(super) catalog: &'a ClusterName,
    /// `None` if the spec is invalid.
    pub(super) spec: Option<&'a ValidatedGroup>,
    pub(super) status: &'a BrokerGroupStatus,
    pub(super) clusters: &'a [BrokerCluster],
    /// `None` if the first set did not answer.
    pub(super) map: Option<&'a GroupStatus>,
}

#[derive(Debug)]
pub(super) struct Member<'a> {
    pub(super) name: ClusterName,
    pub(super) state: SetState,
    /// The group creates this set's BrokerCluster.
    pub(super) is_owned: bool,
    /// The spec asks for it.
    pub(super) is_wanted: bool,
    /// The BrokerCluster of this name, which may not have joined.
    pub(super) cluster: Option<&'a BrokerCluster>,
    /// The BrokerCluster names this group.
    pub(super) is_admitted: bool,
    /// A virtual host is moving from or to this set.
    pub(super) is_moving: bool,
    pub(super) entry: Option<&'a map::SetStatus>,
    pub(super) before: Option<&'a SetStatus>,
}

impl<'a> Observed<'a> {
    /// The first set comes first.
    pub(super) fn members(&self) -> Vec<Member<'a>> {
        let wanted = self.spec.into_iter().flat_map(ValidatedGroup::sets).map(ToString::to_string);
        let listed: Vec<String> = match self.map {
            Some(map) => map.sets.iter().map(|set| set.name.clone()).collect(),
            None => self.status.sets.iter().map(|set| set.name.clone()).collect(),
        };
        let admitted = self.clusters.iter().filter(|cluster| is_in_group(cluster, self.name));
        let others: BTreeSet<String> = admitted.map(ResourceExt::name_any).chain(listed).collect();
        let mut seen = BTreeSet::new();
        let names = std::iter::once(self.catalog.to_string()).chain(wanted).chain(others);
        let names = names.filter(|name| seen.insert(name.clone())).filter_map(|name| ClusterName::parse(&name).ok());
        names.map(|name| self.member(name)).collect()
    }

    fn member(&self, name: ClusterName) -> Member<'a> {
        let cluster = self.clusters.iter().find(|cluster| cluster.name_any() == name.as_str());
        let mut member = Member {
            state: SetState::Pending,
            is_owned: ValidatedGroup::creates(self.name, name.as_str()),
            is_wanted: self.spec.is_none_or(|spec| spec.has_set(name.as_str())),
            cluster,
            is_admitted: cluster.is_some_and(|cluster| is_in_group(cluster, self.name)),
            is_moving: self.map.iter().flat_map(|map| &map.vhosts).any(|vhost| moves_through(vhost, name.as_str())),
            entry: self.map.and_then(|map| map.set(name.as_str())),
            before: self.status.sets.iter().find(|set| set.name == name.as_str()),
            name,
        };
        let before = member.before.map_or(SetState::Pending, |before| before.state);
        member.state = match member.entry {
            _ if self.map.is_none() => before,
            Some(entry) if member.name != *self.catalog && member.may_leave(entry) => SetState::Removing,
            Some(entry) => match entry.state {
                map::SetState::Joining => SetState::Joining,
                map::SetState::Active => SetState::Active,
                map::SetState::Draining => SetState::Draining,
                map::SetState::Drained => SetState::Drained,
            },
            // Even if the spec asks for it again: the first set has already forgotten it.
            None if before == SetState::Removing && member.is_admitted => SetState::Removing,
            None => SetState::Pending,
        };
        member
    }
}

impl Member<'_> {
    /// Whether the first step of the removal is recorded, and the map does not contradict it.
    pub(super) fn is_leaving(&self) -> bool {
        self.state == SetState::Removing && self.before.is_some_and(|before| before.state == SetState::Removing)
    }

    pub(super) fn condition(&self, kind: &str) -> Option<&Condition> {
        self.cluster?.status.as_ref()?.conditions.iter().find(|condition| condition.kind == kind)
    }

    /// The primary's pod and its node.
    pub(super) fn primary(&self) -> Option<(&str, Option<&str>)> {
        let status = self.cluster?.status.as_ref()?;
        let pod = status.primary.as_deref()?;
        Some((pod, status.replica_statuses.iter().find(|it| it.name == pod).and_then(|it| it.node.as_deref())))
    }

    fn may_leave(&self, entry: &map::SetStatus) -> bool {
        let has_served = self.cluster.and_then(|cluster| cluster.status.as_ref()?.epoch).is_some();
        !self.is_wanted
            && match entry.state {
                map::SetState::Drained => true,
                // It has nothing of the group's. A cluster that is only released keeps its own messages.
                map::SetState::Joining => !self.is_owned || !has_served,
                map::SetState::Active | map::SetState::Draining => false,
            }
    }
}

pub(super) fn is_in_group(cluster: &BrokerCluster, group: &str) -> bool {
    cluster.spec.group.as_ref().is_some_and(|membership| membership.name == group)
}

/// Whether the group is new, and some of its sets have yet to join. A cluster that was refused is not waited for.
pub(super) fn is_forming(members: &[Member<'_>]) -> bool {
    let first = members.first().and_then(|first| first.cluster);
    let is_awaited = |it: &Member<'_>| {
        it.is_wanted && (it.is_owned || it.is_admitted) && matches!(it.state, SetState::Pending | SetState::Joining)
    };
    // A restored first set lists its sets as active before they exist.
    let is_missing = |it: &Member<'_>| it.is_owned && it.cluster.is_none() && (it.is_wanted || it.entry.is_some());
    match first {
        None => members.iter().any(is_awaited),
        Some(first) => {
            first.annotations().contains_key(FORMING_ANNOTATION)
                && members.iter().any(|it| is_awaited(it) || is_missing(it))
        }
    }
}

/// Whether a restore of the whole group applies to the member. A set that is added or lost later must not return to the
/// time of that backup.
pub(super) fn is_initial(member: &Member<'_>, members: &[Member<'_>]) -> bool {
    let has_restore = |cluster: &BrokerCluster| cluster.spec.restore.is_some();
    match (member.cluster, members.first().and_then(|first| first.cluster)) {
        (Some(own), _) => has_restore(own),
        (None, Some(first)) => has_restore(first) && first.annotations().contains_key(FORMING_ANNOTATION),
        (None, None) => members.iter().all(|it| !it.is_admitted && it.state == SetState::Pending),
    }
}

/// The sets that a backup reads, starting with the first set. None while the group is forming.
pub(super) fn backed_up(members: &[Member<'_>]) -> Vec<ClusterName> {
    let has_joined = |it: &&Member<'_>| !matches!(it.state, SetState::Pending | SetState::Joining);
    let is_complete = !is_forming(members) && members.first().is_some_and(|first| has_joined(&first));
    members.iter().filter(|it| is_complete && has_joined(it) && !it.is_leaving()).map(|it| it.name.clone()).collect()
}

fn moves_through(vhost: &map::VhostStatus, set: &str) -> bool {
    vhost.moving.as_ref().is_some_and(|moving| moving.to == set || vhost.set.as_deref() == Some(set))
}

/// The body of `PUT /api/understudy/group`.
pub(super) fn group_spec(group: &ValidatedGroup, members: &[Member<'_>]) -> GroupSpec {
    let namespace = &group.shared.namespace;
    let listed = members.iter().filter(|it| (it.is_admitted || it.entry.is_some()) && !it.is_leaving());
    let sets = Vec::from_iter(listed.map(|member| {
        let names = Names::of(&member.name);
        let services = [names.nodes_service(), names.group_service()];
        SetSpec {
            name: member.name.to_string(),
            addresses: services.map(|service| format!("{service}.{namespace}.svc:{GROUP_PORT}")).into(),
            draining: !member.is_wanted || group.drain.contains(member.name.as_str()),
        }
    }));
    // The first set refuses a rule for a set that it does not know.
    let is_listed = |name: &String| sets.iter().any(|set| set.name == *name);
    let rules = group.placement.iter().filter(|rule| rule.set.as_ref().is_none_or(is_listed));
    let rules = rules.map(|it| Rule { pattern: it.pattern.clone(), set: it.set.clone(), spread: it.spread }).collect();
    // The ID is not the UID, so that a group that is created again can use its retained volumes.
    let name = group.shared.name.to_string();
    GroupSpec { id: name.clone(), name, sets, rules }
}
