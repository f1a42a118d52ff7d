//! The sets of the group that this cluster belongs to.

use understudy_group::SetState;

#[derive(Clone, Debug)]
pub struct Members {
    /// The group's name.
    pub group: String,
    /// This set's name.
    pub own: String,
    /// The set that holds the catalog.
    pub first: String,
    /// All sets, in the group's order.
    pub sets: Vec<(String, SetState)>,
}

impl Members {
    pub(crate) fn is_first(&self) -> bool {
        self.own == self.first
    }
}
