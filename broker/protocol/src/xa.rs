//! The session commands for distributed transactions. They are [extensions](crate::extension).

pub use understudy_record::branch::Xid;

use crate::{FieldTable, FieldValue};

/// The XIDs in one answer to [`XaRequest::Recover`].
pub const RECOVERED_PER_ANSWER: usize = 256;

/// Each but `Start` gets an [`XaAnswer`], which promises as much as a publisher confirm.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum XaRequest {
    /// Makes the channel's open transaction a branch. A timeout of 0 selects the default.
    Start {
        xid: Xid,
        timeout_s: u32,
    },
    /// Prepares the channel's branch. If that is refused, the branch is rolled back.
    Prepare,
    /// The same, but commits it.
    CommitOnePhase,
    /// Rolls back the channel's branch, and requeues the deliveries that it has settled.
    Abort,
    /// Commits a prepared branch. Like the remaining requests, it works on any of the user's channels.
    Commit(Xid),
    Rollback(Xid),
    /// Removes a heuristic decision.
    Forget(Xid),
    /// Lists the user's prepared and heuristically decided branches in order. A full answer may have a continuation.
    Recover {
        after: Option<Xid>,
    },
}

/// The values are XA's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum XaCode {
    Ok = 0,
    /// The branch was empty, and needs no decision.
    ReadOnly = 3,
    HeuristicRollback = 6,
    HeuristicCommit = 7,
    RolledBack = 100,
    TimedOut = 106,
    UnknownXid = -4,
    /// The request does not fit the branch's state.
    WrongState = -6,
    /// Another user has prepared the branch. For XA this is a passing failure, so a transaction manager keeps its decision.
    Denied = -7,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct XaAnswer {
    pub code: XaCode,
    /// The cause and remedy of a refusal. A resume can leave it empty.
    pub text: String,
    pub recovered: Vec<Xid>,
}

impl XaRequest {
    /// Whether it ends the channel's transaction, whatever the answer.
    pub fn ends_transaction(&self) -> bool {
        matches!(self, Self::Prepare | Self::CommitOnePhase | Self::Abort)
    }

    pub(crate) fn add_to(self, table: FieldTable) -> FieldTable {
        let (operation, xid, table) = match self {
            Self::Start { xid, timeout_s } => ("start", Some(xid), table.with("timeout", timeout_s)),
            Self::Prepare => ("prepare", None, table),
            Self::CommitOnePhase => ("commit-one-phase", None, table),
            Self::Abort => ("abort", None, table),
            Self::Commit(xid) => ("commit", Some(xid), table),
            Self::Rollback(xid) => ("rollback", Some(xid), table),
            Self::Forget(xid) => ("forget", Some(xid), table),
            Self::Recover { after } => ("recover", after, table),
        };
        table.with("operation", operation).with("xid", xid.as_ref().map_or(FieldValue::Void, encode_xid))
    }

    pub(crate) fn decode(table: &FieldTable) -> Option<Self> {
        let xid = table.get("xid").and_then(decode_xid);
        Some(match table.get("operation")?.as_str()? {
            "start" => Self::Start { xid: xid?, timeout_s: table.get("timeout")?.as_int()?.try_into().ok()? },
            "prepare" => Self::Prepare,
            "commit-one-phase" => Self::CommitOnePhase,
            "abort" => Self::Abort,
            "commit" => Self::Commit(xid?),
            "rollback" => Self::Rollback(xid?),
            "forget" => Self::Forget(xid?),
            "recover" => Self::Recover { after: xid },
            _ => return None,
        })
    }
}

impl XaCode {
    pub fn from_number(number: i32) -> Option<Self> {
        let all = [
            Self::Ok,
            Self::ReadOnly,
            Self::HeuristicRollback,
            Self::HeuristicCommit,
            Self::RolledBack,
            Self::TimedOut,
            Self::UnknownXid,
            Self::WrongState,
            Self::Denied,
        ];
        all.into_iter().find(|code| code.number() == number)
    }

    pub fn number(self) -> i32 {
        self as i32
    }
}

impl XaAnswer {
    pub fn new(code: XaCode, text: impl Into<String>) -> Self {
        Self { code, text: text.into(), recovered: Vec::new() }
    }

    pub(crate) fn add_to(self, table: FieldTable) -> FieldTable {
        let recovered = Vec::from_iter(self.recovered.iter().map(encode_xid));
        table.with("code", self.code.number()).with("text", self.text.as_str()).with("recovered", recovered)
    }

    pub(crate) fn decode(table: &FieldTable) -> Option<Self> {
        Some(Self {
            code: XaCode::from_number(table.get("code")?.as_int()?.try_into().ok()?)?,
            text: table.get("text")?.as_str()?.to_owned(),
            recovered: table.get("recovered")?.as_array()?.iter().map(decode_xid).collect::<Option<_>>()?,
        })
    }
}

fn encode_xid(xid: &Xid) -> FieldValue {
    xid.to_string().as_str().into()
}

fn decode_xid(value: &FieldValue) -> Option<Xid> {
    Xid::parse(value.as_str()?)
}
