//! The `group` server property, in which a set lists the members of its group.

use understudy_protocol::{FieldTable, FieldValue};

use super::{MAX_SETS, Set};

pub(super) struct Membership {
    /// The set that sent the property.
    sender: String,
    /// The sets that are active or draining.
    sets: Vec<String>,
    active: Vec<String>,
}

impl Membership {
    /// `None` if the broker is in no group.
    pub(super) fn parse(server_properties: &FieldTable) -> Option<Self> {
        let group = server_properties.get("group")?.as_table()?;
        let names = |field| {
            let names = group.get(field)?.as_array()?.iter().filter_map(FieldValue::as_str);
            Some(Vec::from_iter(names.take(MAX_SETS).map(str::to_owned)))
        };
        Some(Self { sender: group.get("set")?.as_str()?.to_owned(), sets: names("sets")?, active: names("active")? })
    }

    pub(super) fn sender(&self) -> &str {
        &self.sender
    }

    pub(super) fn sets(&self) -> &[String] {
        &self.sets
    }

    pub(super) fn active(&self) -> &[String] {
        &self.active
    }

    /// Whether the sender is active.
    pub(super) fn is_active(&self) -> bool {
        self.active.contains(&self.sender)
    }

    /// Whether the sender is the set that was dialed. The first set may have any name.
    pub(super) fn is_from(&self, set: &Set) -> bool {
        set.name.as_ref().is_none_or(|name| *name == self.sender)
    }

    pub(super) fn remove(&mut self, set: &str) {
        self.sets.retain(|name| name != set);
        self.active.retain(|name| name != set);
    }
}
