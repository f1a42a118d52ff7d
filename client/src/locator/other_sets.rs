//! Tells the sets of a group apart when a locator's addresses lead to several of them. Only a primary announces its set's name.

use std::collections::BTreeMap;

use understudy_protocol::discovery::Announcement;

/// The sets other than the locator's own that answer at its addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct OtherSets {
    /// `HOST:PORT` of each set's brokers, by the set's name.
    pub(crate) addresses: BTreeMap<String, Vec<String>>,
    /// Some address has not told its set yet.
    pub(crate) is_incomplete: bool,
}

/// The name of the broker's set, if it is the primary of one.
pub(super) fn set_of(report: &Announcement) -> Option<&str> {
    report.server_properties.get("group")?.as_table()?.get("set")?.as_str()
}
