//! What a set's primary reads from its own core, as the input of every decision.

use serde::{Deserialize, Serialize};
use understudy_core::{AdminCommand, Core, GroupRepair};
use understudy_record::{Epoch, LogId};

use crate::uses::Uses;
use crate::{GroupState, GroupVariant, Held, MoveProgress, Report};

/// Identifies a stretch of a set's log in which no committed record was lost. A restore, a promotion, a forced election and the
/// recovery of a deleted Lease each begin a new one (rule 12).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct History(String);

/// Identifies a primary and its log.
#[derive(Clone, Debug)]
pub struct Tenure {
    set: String,
    epoch: u64,
    log: LogId,
    history: History,
}

/// One set at one position of its log.
#[derive(Clone, Debug)]
pub struct Local {
    pub tenure: Tenure,
    pub index: u64,
    /// `None` until the set has joined a group.
    pub state: Option<GroupState>,
    pub vhosts: Vec<Held>,
    /// The virtual host that it is sending.
    pub moving: Option<(String, MoveProgress)>,
    pub(crate) uses: Uses,
}

impl Tenure {
    /// `continuous_since` is the epoch from which on the log has lost no committed record.
    pub fn new(set: &str, epoch: Epoch, log: LogId, continuous_since: Epoch) -> Self {
        Self { set: set.to_owned(), epoch: epoch.0, log, history: History(format!("{log}/{}", continuous_since.0)) }
    }

    pub fn set(&self) -> &str {
        &self.set
    }

    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    pub fn log(&self) -> LogId {
        self.log
    }

    pub(crate) fn history(&self) -> &History {
        &self.history
    }

    /// Parses the text of [`Core::group`].
    ///
    /// # Errors
    /// If it cannot be read, or is another set's: with a copy of its data, two sets would own the same virtual hosts (rule 11).
    pub fn parse_state(&self, text: Option<&str>) -> Result<Option<GroupState>, String> {
        match text.map(GroupState::parse).transpose()? {
            Some(state) if state.own_set() != self.set => Err(format!(
                "this cluster has the data of set '{}' of group '{}'; correct --group-set, or start it without the group \
                 flags and run `understudy group leave`",
                state.own_set(),
                state.spec().name
            )),
            state => Ok(state),
        }
    }

    /// Whether the set may have lost data since it stored this state, and has not been reviewed since (rule 12).
    pub fn is_stale(&self, state: &GroupState) -> bool {
        state.history().is_some_and(|history| *history != self.history)
    }

    /// The command that suspends a stale set or resumes a current one, if it is needed. A new primary must carry it out before
    /// it admits a client or continues a move. `text` is that of [`Core::group`]. A set with another set's data stays suspended.
    pub fn suspension(&self, text: Option<&str>, is_suspended: bool) -> Option<AdminCommand> {
        let is_stale = self.parse_state(text).map_or(true, |state| state.is_some_and(|state| self.is_stale(&state)));
        let is_stale = is_stale && !GroupVariant::ServeBeforeReview.is_enabled();
        (is_stale != is_suspended).then(|| if is_stale { GroupRepair::Suspend } else { GroupRepair::Resume }.into())
    }
}

impl Local {
    /// Visits all queues and connections.
    ///
    /// # Errors
    /// See [`Tenure::parse_state`].
    pub fn read(core: &Core, tenure: Tenure) -> Result<Self, String> {
        Ok(Self {
            state: tenure.parse_state(core.group())?,
            index: core.last_index().0,
            vhosts: core.holdings().into_iter().map(Held::from).collect(),
            moving: core.move_status().map(Report::progress),
            uses: Uses::read(core),
            tenure,
        })
    }

    /// See [`Tenure::is_stale`].
    pub fn is_stale(&self) -> bool {
        self.state.as_ref().is_some_and(|state| self.tenure.is_stale(state))
    }

    pub fn vhost(&self, name: &str) -> Option<&Held> {
        self.vhosts.iter().find(|held| held.name == name)
    }
}
