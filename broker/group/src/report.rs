//! What a set tells the first set about itself. Sets exchange it as JSON, so fields may be added but not changed.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use understudy_core::{Holding, MovePhase, MoveStatus};
use understudy_record::VhostRole;

use crate::{Hint, Hints, MoveProgress, Phase, Stamp, Target};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    pub primary: String,
    pub epoch: u64,
    /// The catalog that this primary has applied.
    pub applied: Option<Stamp>,
    /// It is joining, has nothing that the catalog lacks, and waits to be admitted.
    pub is_ready: bool,
    /// See [`Held::is_reported`].
    pub vhosts: Vec<Held>,
    /// The virtual host that it is sending.
    pub moving: Option<(String, MoveProgress)>,
    pub problems: Vec<String>,
    /// Why nothing more may be added to the catalog, which it has to store.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lack_of_room: Option<String>,
}

/// One virtual host in one set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Held {
    pub name: String,
    /// 0 if it is unplaced.
    pub generation: u64,
    pub role: Role,
    /// It has no queues, and only the built-in exchanges.
    pub is_empty: bool,
    pub queues: u64,
    pub messages: u64,
    pub bytes: u64,
    pub connections: u64,
}

/// A [`VhostRole`], with the name of the other set where it has one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    #[default]
    Unplaced,
    Owned,
    Sending(String),
    Sealed(String),
    Receiving(String),
    Received(String),
    Elsewhere(String),
    Spread,
    Draining(String),
    Deleting,
}

/// The first set's knowledge of one set.
#[derive(Clone, Debug, Default)]
pub struct Peer {
    /// The latest one. Empty if there has been none.
    pub report: Arc<Report>,
    /// Why the latest call failed.
    pub error: Option<String>,
    /// Why the latest import from it or move of its drain was refused, or a problem that only the first set can see.
    pub refusal: Option<String>,
}

/// By name, including the first set. A set is absent until the first call to it has ended.
pub type Peers = BTreeMap<String, Peer>;

impl Report {
    pub fn progress(status: MoveStatus) -> (String, MoveProgress) {
        let MoveStatus { vhost, to, phase, bytes_copied, bytes_left, attempts, problem } = status;
        let phase = match phase {
            MovePhase::Copying => Phase::Copying,
            MovePhase::Paused => Phase::Paused,
            MovePhase::Sealed => Phase::Sealed,
        };
        let to = to.to_string();
        (vhost.to_text().into_owned(), MoveProgress { to, phase, bytes_copied, bytes_left, attempts, problem })
    }

    /// The sets to which it is sending a virtual host.
    pub fn destinations(&self) -> impl Iterator<Item = &str> {
        self.vhosts.iter().filter_map(|held| match &held.role {
            Role::Sending(to) | Role::Sealed(to) => Some(to.as_str()),
            _ => None,
        })
    }

    pub fn total(&self, figure: impl Fn(&Held) -> u64) -> u64 {
        self.vhosts.iter().map(figure).fold(0, u64::saturating_add)
    }

    /// Whether it has no message, and no virtual host that could receive one from a client.
    pub fn holds_nothing(&self) -> bool {
        let is_idle = |role: &Role| matches!(role, Role::Elsewhere(_) | Role::Draining(_) | Role::Unplaced);
        self.vhosts.iter().all(|held| held.messages == 0 && is_idle(&held.role))
    }
}

impl Held {
    /// The placement that this virtual host proves, if it is in `set`.
    pub fn claim(&self, set: &str) -> Option<Hint> {
        let target = match self.role {
            Role::Owned | Role::Sending(_) | Role::Sealed(_) => Target::Set(set.to_owned()),
            Role::Spread | Role::Draining(_) => Target::Spread,
            _ => return None,
        };
        Some(Hint { generation: self.generation, target })
    }

    /// The placement as far as `set` knows it.
    pub fn hint(&self, set: &str) -> Option<Hint> {
        let (generation, target) = match &self.role {
            Role::Elsewhere(other) | Role::Receiving(other) | Role::Received(other) => {
                (self.generation, Target::Set(other.clone()))
            }
            Role::Deleting => (self.generation, Target::Deleting),
            _ => return self.claim(set),
        };
        Some(Hint { generation, target })
    }

    /// Whether this set could serve the virtual host from what it has.
    pub(crate) fn has_whole_copy(&self) -> bool {
        match self.role {
            Role::Owned | Role::Sending(_) | Role::Sealed(_) | Role::Received(_) => true,
            Role::Elsewhere(_) => !self.is_empty,
            _ => false,
        }
    }

    /// Every set has an empty stub of every virtual host that it does not own. A report omits those that the catalog explains.
    pub fn is_reported(&self, applied: &Hints) -> bool {
        let is_known = applied.get(&self.name).is_some_and(|hint| hint.generation >= self.generation);
        !(is_known && self.is_empty && matches!(self.role, Role::Elsewhere(_)))
    }
}

impl From<Holding> for Held {
    fn from(Holding { name, placement, is_empty, queues, messages, bytes, connections }: Holding) -> Self {
        let generation = placement.as_ref().map_or(0, |placement| placement.generation);
        let role = placement.map_or(Role::Unplaced, |placement| (&placement.role).into());
        Self { name: name.to_text().into_owned(), generation, role, is_empty, queues, messages, bytes, connections }
    }
}

impl From<&VhostRole> for Role {
    fn from(role: &VhostRole) -> Self {
        match role {
            VhostRole::Owned => Self::Owned,
            VhostRole::Sending { to } => Self::Sending(to.to_string()),
            VhostRole::Sealed { to } => Self::Sealed(to.to_string()),
            VhostRole::Receiving { from } => Self::Receiving(from.to_string()),
            VhostRole::Received { from } => Self::Received(from.to_string()),
            VhostRole::Elsewhere { set } => Self::Elsewhere(set.to_string()),
            VhostRole::Spread => Self::Spread,
            VhostRole::Draining { set } => Self::Draining(set.to_string()),
            VhostRole::Deleting => Self::Deleting,
        }
    }
}

impl Peer {
    /// Whether the set is reachable, and its report shows the effects of this catalog.
    pub fn has_applied(&self, stamp: Stamp) -> bool {
        self.error.is_none() && self.report.applied == Some(stamp)
    }

    pub fn problem(&self) -> Option<String> {
        let problems = self.report.problems.iter().chain(&self.refusal).map(String::as_str);
        self.error.clone().or_else(|| Some(Vec::from_iter(problems).join("; ")).filter(|text| !text.is_empty()))
    }
}
