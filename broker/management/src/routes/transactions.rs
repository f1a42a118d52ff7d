//! The prepared branches of distributed transactions, and heuristic decisions on them.
//!
//! An administrator sees and decides all branches. Other users get their own, in virtual hosts where they have permissions.

use std::borrow::Cow;
use std::cmp::Ordering;

use serde_json::{Value, json};
use understudy_core::{AdminCommand, BranchDescription, Core};
use understudy_record::ShortStr;
use understudy_record::branch::{Decision, Xid};

use crate::error::{ApiError, Result};
use crate::request::call::Call;
use crate::request::list::{self, Row};
use crate::response::{self, Response};
use crate::state::access::User;
use crate::state::clock::unix_millis;
use crate::state::problems::{Problem, Reason};

/// Leaves a restarted transaction manager time to recover. The alert `UnderstudyBranchInDoubt` uses the same age.
const OVERDUE_MINUTES: u64 = 5;

pub(super) async fn list(call: Call) -> Result<Response> {
    let (user, vhost): (User, Option<ShortStr>) = (call.user().clone(), call.optional("vhost"));
    let read = move |core: &Core| {
        core.branches().filter(|it| is_visible(it, &user) && vhost.iter().all(|vhost| it.vhost == *vhost)).collect()
    };
    let branches: Vec<BranchDescription> = call.primary().inspect(read).await?;
    list::respond(&call, branches).await
}

pub(super) async fn get(call: Call) -> Result<Response> {
    Ok(list::respond_with_one(&call, find(&call).await?.to_json()))
}

pub(super) async fn commit(call: Call) -> Result<Response> {
    resolve(&call, Some(Decision::Commit)).await
}

pub(super) async fn roll_back(call: Call) -> Result<Response> {
    resolve(&call, Some(Decision::Rollback)).await
}

pub(super) async fn forget(call: Call) -> Result<Response> {
    resolve(&call, None).await
}

/// The overdue branches that the user may see. The core is asked only if the cluster has any.
pub(super) async fn count_overdue(call: &Call) -> Result<usize> {
    let now_ms: u64 = unix_millis();
    if !call.primary().shared().branches().oldest_prepared_ms.is_some_and(|oldest| is_old(oldest, now_ms)) {
        return Ok(0);
    }
    let user: User = call.user().clone();
    let count = move |core: &Core| core.branches().filter(|it| is_overdue(it, now_ms) && is_visible(it, &user)).count();
    call.primary().inspect(count).await
}

/// An entry for the cluster's `problems`.
pub(super) async fn problem(call: &Call) -> Result<Option<Problem>> {
    let subject: String = match count_overdue(call).await? {
        0 => return Ok(None),
        1 => "1 XA branch has".to_owned(),
        count => format!("{count} XA branches have"),
    };
    let message: String = format!("{subject} been in doubt for more than {OVERDUE_MINUTES} minutes");
    Ok(Some(Reason::BranchInDoubt.with(message).about("transactions", "")))
}

/// The command names the owner, so it cannot decide a branch that another user has since prepared with this XID.
async fn resolve(call: &Call, decision: Option<Decision>) -> Result<Response> {
    let BranchDescription { vhost, user, xid, .. } = find(call).await?;
    let request = AdminCommand::ResolveBranch { vhost, user, xid, decision };
    call.api().host().apply_locally(call.user().name(), call.client_address(), request).await?;
    Ok(response::no_content())
}

/// Another user's branch looks absent.
async fn find(call: &Call) -> Result<BranchDescription> {
    let invalid = || ApiError::bad_request("an XID is FORMAT:GLOBAL:QUALIFIER, with the last two in hexadecimal");
    let (vhost, xid): (ShortStr, Xid) = (call.name("vhost")?, Xid::parse(&call.text("xid")?).ok_or_else(invalid)?);
    let found: Option<BranchDescription> = call.primary().inspect(move |core| core.branch(&vhost, &xid)).await?;
    found.filter(|branch| is_visible(branch, call.user())).ok_or_else(ApiError::not_found)
}

fn is_visible(branch: &BranchDescription, user: &User) -> bool {
    user.is_administrator()
        || (branch.user.as_bytes() == user.principal().person().as_bytes() && user.is_member(branch.vhost.as_bytes()))
}

fn is_overdue(branch: &BranchDescription, now_ms: u64) -> bool {
    branch.heuristic.is_none() && is_old(branch.prepared_ms, now_ms)
}

fn is_old(prepared_ms: u64, now_ms: u64) -> bool {
    now_ms.saturating_sub(prepared_ms) > OVERDUE_MINUTES * 60_000
}

impl Row for BranchDescription {
    fn to_json(&self) -> Value {
        let now_ms: u64 = unix_millis();
        let state: &str = match self.heuristic {
            None => "in-doubt",
            Some(Decision::Commit) => "heuristic-commit",
            Some(Decision::Rollback) => "heuristic-rollback",
        };
        json!({
            "vhost": self.vhost.to_text(), "xid": self.xid.to_string(), "user": self.user.to_text(), "state": state,
            "prepared_ms": self.prepared_ms, "age_seconds": now_ms.saturating_sub(self.prepared_ms) / 1000,
            "overdue": is_overdue(self, now_ms), "publishes": self.publishes, "settlements": self.settlements,
            "bytes": self.bytes, "queues": Vec::from_iter(self.queues.iter().map(ShortStr::to_text)),
        })
    }

    fn name(&self) -> Cow<'_, str> {
        self.xid.to_string().into()
    }

    fn tie_break(&self, other: &Self) -> Ordering {
        self.prepared_ms.cmp(&other.prepared_ms)
    }
}
