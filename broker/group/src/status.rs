//! The cluster map: the body of `GET /api/understudy/group`. Fields may be added but not changed.

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupStatus {
    pub name: String,
    /// The name of the first set.
    pub catalog: String,
    /// In the order of the spec.
    pub sets: Vec<SetStatus>,
    /// Sorted by name.
    pub vhosts: Vec<VhostStatus>,
}

/// The figures of an unreachable set are those of its last report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SetStatus {
    pub name: String,
    pub state: SetState,
    pub reachable: bool,
    pub primary: Option<String>,
    pub epoch: u64,
    /// The virtual hosts that it owns, without the spread ones.
    pub vhosts: u64,
    pub queues: u64,
    pub messages: u64,
    pub bytes: u64,
    pub connections: u64,
    pub problem: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SetState {
    /// It has not applied a catalog yet.
    #[default]
    Joining,
    Active,
    /// Its virtual hosts and messages are being moved to other sets.
    Draining,
    /// It holds nothing, and can be removed.
    Drained,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VhostStatus {
    pub name: String,
    /// The owner. `None` if it is spread, not placed yet, or being deleted.
    pub set: Option<String>,
    pub spread: bool,
    /// Starts at 1, and rises with every attempt to move it. 0 while it is not placed or is being deleted.
    pub generation: u64,
    pub messages: u64,
    pub bytes: u64,
    pub connections: u64,
    #[serde(rename = "move")]
    pub moving: Option<MoveProgress>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MoveProgress {
    pub to: String,
    pub phase: Phase,
    pub bytes_copied: u64,
    pub bytes_left: u64,
    pub attempts: u64,
    pub problem: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Phase {
    /// The source still serves clients.
    #[default]
    Copying,
    Paused,
    /// The move can no longer be cancelled.
    Sealed,
}

impl GroupStatus {
    pub fn set(&self, name: &str) -> Option<&SetStatus> {
        self.sets.iter().find(|set| set.name == name)
    }

    pub fn vhost(&self, name: &str) -> Option<&VhostStatus> {
        self.vhosts.iter().find(|vhost| vhost.name == name)
    }
}

/// Begins the problem of a stale set.
pub(crate) const IS_STALE: &str = "it may have lost data, and refuses clients until every set has reported";

impl SetStatus {
    /// Whether the set refuses clients, because it may have lost data and its review has not ended.
    pub fn is_recovering(&self) -> bool {
        self.problem.as_ref().is_some_and(|problem| problem.contains(IS_STALE))
    }
}

impl SetState {
    pub const ALL: [Self; 4] = [Self::Joining, Self::Active, Self::Draining, Self::Drained];

    pub fn name(self) -> &'static str {
        match self {
            Self::Joining => "joining",
            Self::Active => "active",
            Self::Draining => "draining",
            Self::Drained => "drained",
        }
    }
}

impl Phase {
    pub fn name(self) -> &'static str {
        match self {
            Self::Copying => "copying",
            Self::Paused => "paused",
            Self::Sealed => "sealed",
        }
    }
}
