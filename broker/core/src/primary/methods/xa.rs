//! The requests of distributed transactions. Until it is prepared, a branch is a channel's ordinary transaction.
//!
//! Each answer is logged with the request's effects, and waits until that may be confirmed. A resumed session therefore gets the
//! same answer, and a deposed primary cannot deny that a branch exists.

use std::sync::Arc;
use std::time::Duration;

use understudy_protocol::extension::Answer as ExtensionAnswer;
use understudy_protocol::stream::offset_of_index;
use understudy_protocol::xa::{RECOVERED_PER_ANSWER, XaAnswer, XaCode, XaRequest, Xid};
use understudy_record::branch::{BranchSpec, Decision, SettlementKind};
use understudy_record::variant::{Variant, is_broken};
use understudy_record::{Index, OutcomeKind, Record, ShortStr, VhostId};

use super::transaction::full_queue;
use crate::bounds::{
    DEFAULT_BRANCH_TIMEOUT, MAX_BRANCH_MEMORY_BYTES, MAX_BRANCH_PART_BYTES, MAX_BRANCHES, MAX_TRANSACTION_MESSAGES,
};
use crate::effect::{EffectKind, Outputs};
use crate::error::{Failure, precondition_failed};
use crate::memory::is_within_share;
use crate::primary::Primary;
use crate::primary::connections::connection::{HeldPublish, Transaction};
use crate::primary::connections::deliveries::{Settlement, Unacked};
use crate::primary::connections::origin::{Caller, Origin};
use crate::primary::connections::reply::{Answer, Reply};
use crate::state::branches::{Branch, BranchSize};

/// A virtual host may exceed its share of prepared branches by this fraction of the limit, for users that hold at most half
/// as much. It is half of what one full virtual host leaves, so the other virtual hosts keep some room too.
const RESERVE_FRACTION: u64 = 8;

impl Primary {
    pub(super) fn handle_xa(&mut self, caller: Caller, request: XaRequest, out: &mut Outputs) -> Result<(), Failure> {
        let (origin, is_prepare) = (caller.origin, request == XaRequest::Prepare);
        let user = self.connections.get(origin.connection).and_then(|it| it.info.user_name());
        let user = user.filter(|_| origin.connection.rules().processes_messages);
        let user = user.ok_or_else(|| precondition_failed("XA needs a user whose name has at most 255 bytes"))?;
        let answer = match request {
            XaRequest::Start { xid, timeout_s } => {
                let timeout =
                    if timeout_s == 0 { DEFAULT_BRANCH_TIMEOUT } else { Duration::from_secs(timeout_s.into()) };
                let deadline = self.cx.time.steady + timeout;
                return self.transactions.start_branch(self.connections.channel(origin), origin, xid, deadline);
            }
            XaRequest::Commit(xid) => self.complete_branch(caller, &user, &xid, Some(Decision::Commit), out),
            XaRequest::Rollback(xid) => self.complete_branch(caller, &user, &xid, Some(Decision::Rollback), out),
            XaRequest::Forget(xid) => self.complete_branch(caller, &user, &xid, None, out),
            XaRequest::Recover { after } => self.recover_branches(caller.vhost, &user, after.as_ref()),
            request => self.end_branch(caller, user, &request, out)?,
        };
        self.state.write_armed_stamp(out);
        self.dead_letters.assign_rejections(origin);
        let barrier = self.state.write_barrier(out);
        let gate = if is_prepare && is_broken(Variant::PrepareOkAtOnce) { Index(0) } else { barrier };
        let answer = Answer::Known(EffectKind::answer(ExtensionAnswer::Xa(answer)));
        self.push_reply(origin, Reply { confirmable: true, ..Reply::after(gate, answer) }, out);
        Ok(())
    }

    /// Prepares, commits or rolls back the channel's branch.
    fn end_branch(
        &mut self,
        Caller { origin, vhost }: Caller,
        user: ShortStr,
        request: &XaRequest,
        out: &mut Outputs,
    ) -> Result<XaAnswer, Failure> {
        let channel = self.connections.channel(origin);
        let open = channel.transaction().and_then(|it| it.branch.clone());
        let open = open.ok_or_else(|| precondition_failed("the channel has no XA branch; start one first"))?;
        let was_at_limit = channel.is_at_limit();
        let transaction = self.transactions.take(channel)?;
        let branch = branch_of(BranchSpec::new(vhost, open.xid, user, self.cx.time.wall_ms), &transaction);
        let (aborts, prepares) = (*request == XaRequest::Abort, *request == XaRequest::Prepare);
        let obstacle = || {
            self.check_content(vhost, &transaction)
                .err()
                .or_else(|| prepares.then(|| self.check_room(&branch).err())?)
        };
        let answer = if aborts {
            XaAnswer::new(XaCode::Ok, "")
        } else if open.has_timed_out {
            XaAnswer::new(
                XaCode::TimedOut,
                "the branch was not prepared within its timeout; finish sooner, or raise the timeout",
            )
        } else if prepares
            && transaction.published.is_empty()
            && transaction.settled.is_empty()
            && transaction.refusal.is_none()
        {
            XaAnswer::new(XaCode::ReadOnly, "")
        } else if let Some(cause) = obstacle() {
            // Transaction managers often hide the cause.
            let object = format!("XA in vhost '{}'", self.state.vhost(vhost).name());
            self.warnings.warn(&object, &format!("a branch was rolled back: {cause}"), &self.cx);
            XaAnswer::new(XaCode::RolledBack, cause)
        } else {
            XaAnswer::new(XaCode::Ok, "")
        };
        let decision = if aborts || answer.code != XaCode::Ok { Decision::Rollback } else { Decision::Commit };
        // Only a stream's reader notices the kind of settlement, and a branch with one is always rolled back.
        let deliveries = transaction.settled.iter().map(|(_, it, _)| (*it, Settlement::returned_by(origin)));
        self.release_deliveries(origin, was_at_limit, deliveries);
        self.stamp_answer(origin, answer.code);
        if prepares && decision == Decision::Commit {
            for (id, index, _) in &branch.spec.settlements {
                self.state
                    .queue_mut(*id)
                    .filter(|it| it.is_ordered())
                    .into_iter()
                    .for_each(|it| it.note_holder(*index, None));
            }
            Arc::new(branch).records().for_each(|record| _ = self.state.write(Record::Branch(Box::new(record)), out));
        } else {
            self.write_effects(&branch, decision, out);
        }
        Ok(answer)
    }

    /// Without a decision, forgets a heuristic one.
    fn complete_branch(
        &mut self,
        Caller { origin, vhost }: Caller,
        user: &ShortStr,
        xid: &Xid,
        decision: Option<Decision>,
        out: &mut Outputs,
    ) -> XaAnswer {
        let Some(branch) = self.state.branches().get(vhost, xid).cloned() else {
            return XaAnswer::new(XaCode::UnknownXid, "no branch with this XID is prepared in this virtual host");
        };
        let (code, text) = match (branch.spec.heuristic, decision) {
            _ if branch.spec.user != *user => {
                (XaCode::Denied, "another user has prepared the branch; connect as that user")
            }
            (Some(Decision::Commit), Some(_)) => (XaCode::HeuristicCommit, "the branch was committed by hand"),
            (Some(Decision::Rollback), Some(_)) => {
                (XaCode::HeuristicRollback, "the branch was rolled back by hand, or by the deletion of its queue")
            }
            (None, None) => (XaCode::WrongState, "the branch is prepared; commit it or roll it back"),
            (None, Some(_)) | (Some(_), None) => {
                self.stamp_answer(origin, XaCode::Ok);
                self.write_decision(&branch, decision.unwrap_or(Decision::Rollback), None, out);
                (XaCode::Ok, "")
            }
        };
        XaAnswer::new(code, text)
    }

    fn recover_branches(&self, vhost: VhostId, user: &ShortStr, after: Option<&Xid>) -> XaAnswer {
        let all = self.state.branches().of_vhost(vhost, after).inspect(|_| self.state.work().add(1));
        let own = all.filter(|branch| branch.spec.user == *user).take(RECOVERED_PER_ANSWER);
        let mut answer = XaAnswer::new(XaCode::Ok, "");
        answer.recovered.extend(own.map(|branch| branch.spec.xid.clone()));
        answer
    }

    fn stamp_answer(&mut self, origin: Origin, code: XaCode) {
        self.arm_stamp(origin, || vec![OutcomeKind::Applied { count: code.number().cast_unsigned() }]);
    }

    /// Refuses what a later commit could not guarantee. A commit in one phase has the same rules, because the application does
    /// not choose it.
    fn check_content(&self, vhost: VhostId, transaction: &Transaction) -> Result<(), String> {
        if let Some(refusal) = &transaction.refusal {
            return Err(refusal.text());
        } else if self.state.vhost(vhost).is_spread() {
            return Err("a spread virtual host does not support XA; use one that a single set serves".to_owned());
        } else if transaction.settled.len() > MAX_TRANSACTION_MESSAGES {
            return Err(format!("a branch can settle at most {MAX_TRANSACTION_MESSAGES} deliveries; use smaller ones"));
        } else if let Some(queue) = full_queue(transaction, &self.state) {
            return Err(format!("{queue} is full; try again when it has room"));
        }
        self.check_disk_room(transaction, 2)?;
        transaction.published.iter().try_for_each(|held| self.check_branch_publish(held))?;
        transaction.settled.iter().try_for_each(|(_, unacked, _)| self.check_branch_delivery(*unacked))
    }

    fn check_branch_publish(&self, held: &HeldPublish) -> Result<(), String> {
        let (message, targets) = (&held.routed.message, &held.routed.targets);
        let mut queues = targets.iter().filter_map(|id| self.state.queue(*id)).peekable();
        let cause = if held.immediate {
            "is immediate; clear that flag"
        } else if held.reroute_with.is_some() {
            "passes a deduplicating exchange; deduplicate in the queue instead"
        } else if self.direct_replies.recipient(message).is_some() {
            "is a direct reply; reply to a queue instead"
        } else if held.mandatory && queues.peek().is_none() {
            "reaches no queue; declare or bind one"
        } else if let Some(queue) = queues.find(|queue| !queue.is_replicated() && !queue.is_exclusive()) {
            // An exclusive queue can vanish at any time, and one subscriber with such a queue must not stop all publishers.
            &format!("goes to the unreplicated queue '{}'; use a replicated one", queue.spec.name)
        } else {
            return Ok(());
        };
        Err(format!("a message for exchange '{}' with the key '{}' {cause}", message.exchange, message.routing_key))
    }

    fn check_branch_delivery(&self, Unacked { queue, index, .. }: Unacked) -> Result<(), String> {
        match self.state.queue(queue).and_then(|queue| Some((queue, queue.entry(index)?))) {
            _ if offset_of_index(index).is_some() => {
                Err("a rollback cannot return the message of a stream; read streams outside XA".to_owned())
            }
            None if is_broken(Variant::PrepareLostDeliveries) => Ok(()),
            None => Err("one of its deliveries has been requeued or deleted; receive the message again".to_owned()),
            Some((queue, entry)) if !queue.is_replicated() || entry.is_unreplicated() => {
                Err(format!("a message from queue '{}' is unreplicated; consume it without XA", queue.spec.name))
            }
            Some(_) => Ok(()),
        }
    }

    fn check_room(&self, branch: &Branch) -> Result<(), String> {
        let table = self.state.branches();
        let BranchSpec { vhost, user, .. } = &branch.spec;
        let held: [BranchSize; 3] = [table.size_of_user(*vhost, user), table.size_of(*vhost), table.size()];
        let fits = |measure: fn(BranchSize) -> u64, limit: u64| {
            has_room(held.map(|size| measure(size.plus(branch.size()))), limit)
        };
        let limit = if table.get(branch.spec.vhost, &branch.spec.xid).is_some() {
            return Err("a branch with this XID is prepared already; use a new XID".to_owned());
        } else if self.transfers.attempt().is_some_and(|it| it.vhost == branch.spec.vhost && it.awaits_branches) {
            return Err("the virtual host is about to move to another set; try again".to_owned());
        } else if !fits(|size| size.branches as u64, MAX_BRANCHES as u64) {
            format!("{MAX_BRANCHES} branches")
        } else if !fits(|size| size.memory_bytes, MAX_BRANCH_MEMORY_BYTES) {
            format!("{} MiB of memory", MAX_BRANCH_MEMORY_BYTES >> 20)
        } else if !fits(|size| size.part_bytes, MAX_BRANCH_PART_BYTES) {
            format!("{} MiB of large messages", MAX_BRANCH_PART_BYTES >> 20)
        } else {
            return Ok(());
        };
        Err(format!(
            "prepared transactions would exceed this vhost's share of {limit}; decide those in `understudy \
             transaction list`"
        ))
    }
}

/// Whether a user, its virtual host and all virtual hosts may hold these amounts. A virtual host's only user gains nothing
/// from the reserve, because its own amount must be within the share.
fn has_room([user, vhost, all]: [u64; 3], limit: u64) -> bool {
    let reserve: u64 = limit / RESERVE_FRACTION;
    let may_use_reserve: bool = user <= reserve / 2 && is_within_share(user, all, limit);
    let exempt: u64 = if may_use_reserve { reserve.min(vhost) } else { 0 };
    is_within_share(vhost - exempt, all - exempt, limit)
}

fn branch_of(mut spec: BranchSpec, transaction: &Transaction) -> Branch {
    for (_, unacked, settlement) in transaction.settled.iter().filter(|(_, it, _)| offset_of_index(it.index).is_none())
    {
        let kind = match settlement {
            Settlement::Dequeue => SettlementKind::Acknowledge,
            Settlement::Reject => SettlementKind::Reject,
            Settlement::Requeue(_) => SettlementKind::Requeue,
        };
        spec.settlements.push((unacked.queue, unacked.index, kind));
    }
    let messages = transaction.published.iter().map(|held| (held.routed.targets.clone(), held.routed.message.clone()));
    Branch::new(spec, messages.collect())
}
