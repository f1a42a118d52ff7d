//! Declares and discharges transactions (AMQP 1.0, part 4).

use fe2o3_amqp_types::definitions::{AmqpError, Role};
use fe2o3_amqp_types::messaging::DeliveryState;
use fe2o3_amqp_types::transaction::{Declared, TransactionError};
use understudy_protocol::xa::XaCode;
use understudy_protocol::{MethodId, basic, tx};

use super::settlements::{Commit, Verdict};
use super::{Context, Session, Then, xa};
use crate::codec::code::NULL;
use crate::codec::value::Value;
use crate::error::{Error, description, error, invalid, malformed, unsupported};
use crate::job::Step;

impl Session {
    /// An error rejects the request.
    pub(super) fn coordinate(
        &mut self,
        handle: u32,
        delivery: Option<u32>,
        request: Value<'_>,
        cx: &mut Context,
    ) -> Result<(), Error> {
        let not_a_request = || malformed("a coordinator takes only unsettled declare and discharge messages");
        let (descriptor, list) =
            request.described().filter(|_| request.is_valid() && delivery.is_some()).ok_or_else(not_a_request)?;
        let is = |number, name| descriptor.as_unsigned() == Some(number) || descriptor.as_text() == Some(name);
        let [id, fails] = list.fields();
        if is(0x31, "amqp:declare:list") {
            if id.code != NULL {
                return Err(unsupported("global transaction IDs"));
            }
            let txn_id = self.transactions.declare(cx.serial(), handle)?.into();
            self.answer(delivery, &DeliveryState::Declared(Declared { txn_id }), cx);
            return Ok(());
        }
        let id = id.as_binary().filter(|_| is(0x32, "amqp:discharge:list")).ok_or_else(not_a_request)?;
        if fails.code == NULL || !fails.as_bool().ok_or_else(not_a_request)? {
            // The commit checks them again, but its failure closes the shared channel.
            let checks: Vec<_> = self.transactions.find(id)?.targets_to_check().map(Step::require_target).collect();
            self.start_job(checks, Then::Commit(id.to_vec(), delivery), cx);
        } else {
            self.transactions.take(id)?.roll_back(&mut self.settlements);
            self.answer(delivery, &Verdict::Accept.state(), cx);
        }
        Ok(())
    }

    pub(super) fn commit(&mut self, id: &[u8], delivery: Option<u32>, failure: Option<Error>, cx: &mut Context) {
        let Ok(transaction) = self.transactions.take(id) else { return };
        let lacks_xid: bool = self.uses_xa && transaction.is_local();
        let failure = failure
            .or(transaction.failure())
            .or_else(|| lacks_xid.then(|| invalid("it has no XID, and its session uses XA")));
        match failure.map_or_else(|| self.settlements.open(self.window.channel(), &mut cx.broker), Err) {
            Ok(channel) => transaction.commit(channel, delivery, &mut self.settlements, &mut cx.broker),
            Err(cause) => {
                transaction.roll_back(&mut self.settlements);
                self.reject(delivery, self.rolled_back(&cause), cx);
            }
        }
    }

    pub(super) fn handle_committed(&mut self, cx: &mut Context) {
        let Some(Commit { discharge, receipts, .. }) = self.settlements.pop_commit() else { return };
        self.send_receipts(&receipts, cx);
        self.answer(discharge, &Verdict::Accept.state(), cx);
    }

    pub(super) fn send_receipts(&self, receipts: &[(u32, Verdict)], cx: &mut Context) {
        for run in receipts.chunk_by(|(_, one), (_, next)| one == next) {
            self.window.settle(Role::Sender, run.iter().map(|(id, _)| *id), &run[0].1.state(), &mut cx.frames);
        }
    }

    /// The shared channel has failed. Only its first commit was sent, and that may have succeeded unless it caused the
    /// failure. AMQP 1.0 has no outcome for this doubt, so the error closes the connection.
    pub(super) fn abandon_commits(&mut self, method: MethodId, cause: &Error, cx: &mut Context) -> Result<(), Error> {
        let commits = self.settlements.close(&mut cx.broker);
        self.transactions.forget_deliveries(cause);
        if commits.front().is_some_and(|first| first.discharge.is_some())
            && ![basic::Publish::ID, tx::Commit::ID].contains(&method)
        {
            let text = format!("the outcome of a transaction is unknown: {}", description(cause));
            return Err(error(AmqpError::InternalError, text));
        }
        for commit in commits {
            // A prepared branch outlives the channel.
            let refusal: Error = if commit.request.is_some() { cause.clone() } else { self.rolled_back(cause) };
            self.reject(commit.discharge, refusal, cx);
        }
        Ok(())
    }

    fn rolled_back(&self, cause: &Error) -> Error {
        let condition =
            if self.uses_xa { xa::condition(XaCode::RolledBack) } else { TransactionError::Rollback.into() };
        error(condition, format!("the transaction was rolled back: {}", description(cause)))
    }
}
