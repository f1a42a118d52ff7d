//! Distributed transactions (XA). The application, or its transaction manager, makes and stores the decisions.

use std::time::Duration;

use understudy_protocol::extension::Extension;
use understudy_protocol::xa::{RECOVERED_PER_ANSWER, XaAnswer, XaCode, XaRequest, Xid};

use super::Channel;
use crate::error::{Error, Result};
use crate::state::Reply;

/// The broker's part of a distributed transaction, until it is prepared. It takes all publishes, acknowledgements and
/// rejections of its channel, including those of the channel's clones.
///
/// Dropping it rolls it back. Every rollback requeues the deliveries that the branch has settled.
///
/// ```no_run
/// # async fn example(channel: understudy_client::Channel) -> understudy_client::Result<()> {
/// use understudy_client::{Message, Vote, Xid};
///
/// let xid = Xid::new(1, b"order-7", b"broker").expect("both IDs have at most 64 bytes");
/// let branch = channel.xa_start(&xid).await?;
/// channel.publish("", "invoices", Message::new("invoice 7").persistent()).await?;
/// if branch.prepare().await? == Vote::Prepared {
///     // Prepare the other resources and store the decision first.
///     channel.xa_commit(&xid).await?;
/// }
/// # Ok(()) }
/// ```
#[derive(Debug)]
#[must_use = "dropping a branch rolls it back"]
pub struct Branch {
    channel: Channel,
    xid: Xid,
    /// Its last request is queued, so the channel may have another branch.
    is_finished: bool,
}

/// The result of [`Branch::prepare`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "a prepared branch holds its messages until it is committed or rolled back"]
#[non_exhaustive]
pub enum Vote {
    /// The branch is as safe as a confirmed message. It waits for [`Channel::xa_commit`] or [`Channel::xa_rollback`],
    /// without a timeout.
    Prepared,
    /// The branch was empty. It has ended, and takes no decision.
    ReadOnly,
}

impl Channel {
    /// Starts a [`Branch`], which must be prepared within 300 seconds. The channel becomes and stays
    /// [transactional](Self::tx_select).
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if the channel has a branch, uncommitted work, confirms or an `auto_ack` consumer.
    pub async fn xa_start(&self, xid: &Xid) -> Result<Branch> {
        self.start_branch(xid, 0).await
    }

    /// The same with another timeout, which is rounded up to whole seconds. A resumed session restarts it.
    pub async fn xa_start_with_timeout(&self, xid: &Xid, timeout: Duration) -> Result<Branch> {
        if timeout.is_zero() {
            return Err(Error::invalid("the branch's timeout is 0; use xa_start for the default"));
        }
        self.start_branch(xid, timeout.as_nanos().div_ceil(1_000_000_000).try_into().unwrap_or(u32::MAX)).await
    }

    /// Commits a branch that this user has prepared, on any connection to this virtual host. The channel's own
    /// transaction is not affected.
    ///
    /// # Errors
    /// [`Error::Xa`] is the broker's answer. Repeat the call after any other error, or if it was cancelled;
    /// [`XaCode::UnknownXid`] then means that the first call took effect.
    pub async fn xa_commit(&self, xid: &Xid) -> Result<()> {
        self.call_xa(XaRequest::Commit(xid.clone())).await.map(drop)
    }

    /// Rolls back a prepared branch, with the same rules as [`xa_commit`](Self::xa_commit).
    pub async fn xa_rollback(&self, xid: &Xid) -> Result<()> {
        self.call_xa(XaRequest::Rollback(xid.clone())).await.map(drop)
    }

    /// Removes an administrator's decision, after [`XaCode::HeuristicCommit`] or [`XaCode::HeuristicRollback`].
    pub async fn xa_forget(&self, xid: &Xid) -> Result<()> {
        self.call_xa(XaRequest::Forget(xid.clone())).await.map(drop)
    }

    /// Lists this user's prepared and heuristically decided branches, in ascending order. The list is read in pages, so
    /// it may or may not have the branches that are prepared or decided during the call.
    pub async fn xa_recover(&self) -> Result<Vec<Xid>> {
        let mut all: Vec<Xid> = Vec::new();
        loop {
            let page = self.call_xa(XaRequest::Recover { after: all.last().cloned() }).await?.recovered;
            if !page.is_empty() && page.last() <= all.last() {
                return Err(Error::Protocol("the list of XA branches is out of order".to_owned()));
            }
            let is_last = page.len() < RECOVERED_PER_ANSWER;
            all.extend(page);
            if is_last {
                return Ok(all);
            }
        }
    }

    /// Does not wait once the request is queued, so a cancelled call leaves no branch without a handle.
    async fn start_branch(&self, xid: &Xid, timeout_s: u32) -> Result<Branch> {
        self.when_ready(|state| {
            let (channel, out) = state.channel(self.0.id);
            channel.start_branch(xid.clone(), timeout_s, out)
        })
        .await?;
        Ok(Branch { channel: self.clone(), xid: xid.clone(), is_finished: false })
    }

    async fn call_xa(&self, request: XaRequest) -> Result<XaAnswer> {
        check_answer(self.call(Extension::Xa(request)).await?)
    }
}

impl Branch {
    /// The identifier that it was started with.
    pub fn xid(&self) -> &Xid {
        &self.xid
    }

    /// Ends the branch's work. Until it is prepared, committed or rolled back, publishing and settling on its channel
    /// fail with [`Error::InvalidArgument`]. The call is optional.
    pub fn end(&self) {
        self.channel.update(|channel, _| channel.end_branch());
    }

    /// Prepares the branch. Whatever the result, the channel is free for the next one.
    ///
    /// # Errors
    /// [`Error::Xa`] if the branch was rolled back. After any other error, or if the call is cancelled, it may be
    /// prepared: call [`Channel::xa_rollback`] on the same channel, or find it with [`Channel::xa_recover`].
    pub async fn prepare(self) -> Result<Vote> {
        let answer = self.finish(XaRequest::Prepare).await?;
        Ok(if answer.code == XaCode::ReadOnly { Vote::ReadOnly } else { Vote::Prepared })
    }

    /// Commits without a prepare, for a transaction that has no other resource.
    ///
    /// # Errors
    /// [`Error::Xa`] if the branch was rolled back. After any other error, or if the call is cancelled, it is
    /// either committed or rolled back.
    pub async fn commit_one_phase(self) -> Result<()> {
        self.finish(XaRequest::CommitOnePhase).await.map(drop)
    }

    /// Rolls the branch back like a drop, and waits for the broker.
    pub async fn rollback(self) -> Result<()> {
        match self.finish(XaRequest::Abort).await {
            Ok(_) | Err(Error::Xa { code: XaCode::RolledBack, .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    async fn finish(mut self, request: XaRequest) -> Result<XaAnswer> {
        let is_finished = &mut self.is_finished;
        let reply = self.channel.request(|channel, out| {
            *is_finished = true;
            channel.finish_branch(request, out)
        });
        check_answer(reply.await?)
    }
}

impl Drop for Branch {
    fn drop(&mut self) {
        if !self.is_finished {
            // If the channel has closed, that has rolled the branch back.
            let _ = self.channel.update_open(|channel, out| channel.finish_branch(XaRequest::Abort, out));
        }
    }
}

fn check_answer(reply: Reply) -> Result<XaAnswer> {
    match reply {
        Reply::Xa(answer) if matches!(answer.code, XaCode::Ok | XaCode::ReadOnly) => Ok(answer),
        Reply::Xa(XaAnswer { code, text, .. }) => Err(Error::Xa { code, text }),
        _ => Err(Error::unexpected_reply("an XA request")),
    }
}
