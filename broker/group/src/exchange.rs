//! One exchange between the first set and a set. [`Directions`] and [`Standing`] travel as JSON, so fields may be added but not
//! changed.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::uses::Uses;
use crate::{Catalog, Configuration, GroupState, History, Report, Stamp};

#[derive(Clone, Debug)]
pub struct Request {
    /// Absent if the set has it already, or must not get it yet.
    pub catalog: Option<Arc<Catalog>>,
    pub directions: Directions,
    /// Orders the requests of one coordinator.
    pub(crate) sequence: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Directions {
    /// The history in which the set has last answered. A delayed catalog must not reach a set that has lost data since.
    pub(crate) history: Option<History>,
    /// The catalog accounts for what the set has reported in that history, so the set may apply it and serve again (rule 12).
    pub(crate) is_reviewed: bool,
    /// The catalog has taken what it can of the set's topology in spread virtual hosts (rule 14).
    pub(crate) has_topology: bool,
    /// The first set recovers. The reply is to have the set's group state, and the placement of every virtual host.
    pub(crate) wants_state: bool,
    /// The reply is to have the set's copy of the catalog: its configuration, and the placement of every virtual host.
    pub(crate) wants_copy: bool,
}

#[derive(Clone, Debug)]
pub struct Reply {
    pub report: Report,
    /// `None` from the first set.
    pub standing: Option<Standing>,
    /// That of a set with something that the catalog lacks, or the copy that was asked for.
    pub configuration: Option<Configuration>,
}

/// How far a set's report can be trusted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Standing {
    pub(crate) history: History,
    /// See [`GroupState::has_origin_of`]. `None` if the set has no group state.
    pub(crate) origin: Option<String>,
    pub(crate) is_stale: bool,
    /// According to its own catalog. It may have been removed since.
    pub(crate) is_drained: bool,
    /// Of the latest catalog that it has begun to apply.
    pub(crate) stamp: Stamp,
    /// Of the latest that it has applied in full.
    pub(crate) completed: Option<Stamp>,
    pub(crate) state: Option<GroupState>,
    pub(crate) uses: Uses,
}

impl Directions {
    /// Whether the reply must have the set's configuration, with the topology of its spread virtual hosts.
    pub fn wants_copy(&self) -> bool {
        self.wants_copy
    }
}

impl Reply {
    pub fn new(report: Report, standing: Option<Standing>, configuration: Option<Configuration>) -> Self {
        Self { report, standing, configuration }
    }
}
