//! Round robin on two levels, so that a group gets no more turns for having more members.

use std::collections::{BTreeMap, VecDeque};

pub(super) struct Rotation<Group, Member> {
    order: VecDeque<Group>,
    /// No list is empty.
    members: BTreeMap<Group, VecDeque<Member>>,
}

impl<Group, Member> Default for Rotation<Group, Member> {
    fn default() -> Self {
        Self { order: VecDeque::new(), members: BTreeMap::new() }
    }
}

impl<Group: Clone + Ord, Member> Rotation<Group, Member> {
    pub(super) fn is_empty(&self) -> bool {
        self.order.is_empty()
    }

    pub(super) fn push(&mut self, group: Group, member: Member) {
        self.enter(group).push_back(member);
    }

    /// The member is the next of its group. The group keeps its place.
    pub(super) fn push_front(&mut self, group: Group, member: Member) {
        self.enter(group).push_front(member);
    }

    fn enter(&mut self, group: Group) -> &mut VecDeque<Member> {
        let members = self.members.entry(group.clone()).or_default();
        if members.is_empty() {
            self.order.push_back(group);
        }
        members
    }

    pub(super) fn remove(&mut self, group: &Group, member: &Member)
    where
        Member: PartialEq,
    {
        let Some(members) = self.members.get_mut(group) else { return };
        members.retain(|other| other != member);
        if members.is_empty() {
            self.members.remove(group);
            self.order.retain(|other| other != group);
        }
    }

    pub(super) fn pop(&mut self) -> Option<Member> {
        let group = self.order.pop_front()?;
        let members = self.members.get_mut(&group)?;
        let member = members.pop_front();
        if members.is_empty() {
            self.members.remove(&group);
        } else {
            self.order.push_back(group);
        }
        member
    }
}
