//! What administrators see of distributed transactions, and how they decide one by hand.

use understudy_record::branch::{Decision, Xid};
use understudy_record::{LogId, ParameterSpec, ShortStr};

use crate::admin_command::AdminCommand;

/// Marks the command of [`AdminCommand::resolve_branch`]. No parameter of this component is stored.
const RESOLVE_BRANCH: &str = "understudy.resolve-branch";

#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BranchDescription {
    pub vhost: ShortStr,
    pub xid: Xid,
    pub user: ShortStr,
    /// In Unix milliseconds.
    pub prepared_ms: u64,
    /// `None` while it is in doubt. A decided branch is empty.
    pub heuristic: Option<Decision>,
    pub publishes: usize,
    pub settlements: usize,
    pub bytes: u64,
    /// The first few queues that it publishes to or settles in.
    pub queues: Vec<ShortStr>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BranchFigures {
    pub in_doubt: usize,
    pub heuristic: usize,
    pub memory_bytes: u64,
    /// The parts of large messages, which are only on disk.
    pub part_bytes: u64,
    /// Of the branches in doubt, in Unix milliseconds.
    pub oldest_prepared_ms: Option<u64>,
}

pub(crate) struct Resolution {
    pub(crate) vhost: ShortStr,
    pub(crate) xid: Xid,
    pub(crate) decision: Option<Decision>,
    pub(crate) user: ShortStr,
}

impl AdminCommand {
    /// Decides a prepared branch of `user` heuristically or, without a decision, forgets such a decision.
    pub fn resolve_branch(vhost: ShortStr, user: ShortStr, xid: &Xid, decision: Option<Decision>) -> Self {
        let (component, value) = (ShortStr::from_static(RESOLVE_BRANCH), format!("{} {xid}", verb(decision)));
        Self::SetParameter {
            vhost,
            parameter: ParameterSpec { component, name: user, value, owner: LogId(0), origin: LogId(0) },
        }
    }

    /// Whether [`Self::resolve_branch`] has made it. It concerns only the set that serves the virtual host.
    pub fn resolves_branch(&self) -> bool {
        Resolution::of(self).is_some()
    }
}

impl Resolution {
    pub(crate) fn of(command: &AdminCommand) -> Option<Self> {
        let AdminCommand::SetParameter { vhost, parameter } = command else { return None };
        let is_marked = parameter.component.as_bytes() == RESOLVE_BRANCH.as_bytes();
        let (wanted, xid) = parameter.value.split_once(' ').filter(|_| is_marked)?;
        let decision =
            [Some(Decision::Commit), Some(Decision::Rollback), None].into_iter().find(|it| verb(*it) == wanted)?;
        Some(Self { vhost: vhost.clone(), xid: Xid::parse(xid)?, decision, user: parameter.name.clone() })
    }
}

fn verb(decision: Option<Decision>) -> &'static str {
    match decision {
        Some(Decision::Commit) => "commit",
        Some(Decision::Rollback) => "rollback",
        None => "forget",
    }
}
