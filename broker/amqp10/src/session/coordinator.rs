//! Declares and discharges transactions (AMQP 1.0, part 4).

use fe2o3_amqp_types::definitions::{AmqpError, Role};
use fe2o3_amqp_types::messaging::DeliveryState;
use fe2o3_amqp_types::transaction::{Declared, TransactionError};
use understudy_protocol::xa::XaCode;
use understudy_protocol::{MethodId, basic, tx};

use super::publishing::rejected;
use super::settlements::{Commit, Verdict};
use super::transaction::Transaction;
use super::{Context, Session, State, Then, xa};
use crate::codec::code::NULL;
use crate::codec::value::Value;
use crate::error::{Error, description, error, invalid, malformed, unsupported};
use crate::job::Step;

/// The delivery that has ended a transaction or carried an XA request. Another session may have to answer it.
#[derive(Clone, Copy)]
pub(crate) struct Discharge {
    pub(crate) session: u16,
    /// Tells that session from a later one with its number.
    serial: u64,
    delivery: u32,
}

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
            let serial: u64 = cx.serial();
            let txn_id = cx.transactions.declare(serial, (self.window.channel(), handle))?.into();
            self.answer(delivery, &DeliveryState::Declared(Declared { txn_id }), cx);
            return Ok(());
        }
        let id = id.as_binary().filter(|_| is(0x32, "amqp:discharge:list")).ok_or_else(not_a_request)?;
        if fails.code == NULL || !fails.as_bool().ok_or_else(not_a_request)? {
            let transaction: &mut Transaction = cx.transactions.find(id)?;
            if self.uses_xa && transaction.is_local() {
                transaction.fail(&invalid("it has no XID, and its session uses XA"));
            }
            let checks: Vec<_> = transaction.targets_to_check().map(Step::require_target).collect();
            let session: u16 = transaction.receiver().unwrap_or(self.window.channel());
            cx.jobs.add(checks, (session, Then::Commit(id.to_vec(), self.discharge(delivery))));
        } else {
            let transaction: Transaction = cx.transactions.take(id)?;
            self.roll_back(transaction, cx);
            self.answer(delivery, &Verdict::Accept.state(), cx);
        }
        Ok(())
    }

    pub(super) fn discharge(&self, delivery: Option<u32>) -> Option<Discharge> {
        delivery.map(|delivery| Discharge { session: self.window.channel(), serial: self.serial, delivery })
    }

    pub(crate) fn answer_discharge(&self, discharge: Option<Discharge>, state: DeliveryState, cx: &mut Context) {
        match discharge {
            Some(it) if it.session != self.window.channel() => cx.outcomes.push((it, state)),
            Some(it) if it.serial == self.serial && self.state == State::Open => {
                self.answer(Some(it.delivery), &state, cx);
            }
            _ => {}
        }
    }

    pub(super) fn roll_back(&mut self, transaction: Transaction, cx: &mut Context) {
        match transaction.receiver().filter(|session| *session != self.window.channel()) {
            Some(session) => cx.jobs.add([], (session, Then::RollBack(Box::new(transaction)))),
            None => transaction.roll_back(&mut self.settlements),
        }
    }

    pub(super) fn commit(&mut self, id: &[u8], discharge: Option<Discharge>, failure: Option<Error>, cx: &mut Context) {
        let Ok(transaction) = cx.transactions.take(id) else { return };
        let failure: Option<Error> = failure.or(transaction.failure(cx.is_blocked));
        match failure.map_or_else(|| self.settlements.open(self.window.channel(), &mut cx.broker), Err) {
            Ok(channel) => transaction.commit(channel, discharge, &mut self.settlements, &mut cx.broker),
            Err(cause) => {
                transaction.roll_back(&mut self.settlements);
                self.answer_discharge(discharge, rejected(self.rolled_back(&cause, cx)), cx);
            }
        }
    }

    pub(super) fn handle_committed(&mut self, cx: &mut Context) {
        let Some(Commit { discharge, receipts, .. }) = self.settlements.pop_commit() else { return };
        self.send_receipts(&receipts, cx);
        self.answer_discharge(discharge, Verdict::Accept.state(), cx);
    }

    pub(crate) fn handle_rolled_back(&mut self, cause: &Error, cx: &mut Context) {
        let discharge: Option<Discharge> = self.settlements.roll_back_commit();
        self.answer_discharge(discharge, rejected(self.rolled_back(cause, cx)), cx);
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
        cx.transactions.forget_deliveries(self.window.channel(), cause);
        if commits.front().is_some_and(|first| first.discharge.is_some())
            && ![basic::Publish::ID, tx::Commit::ID].contains(&method)
        {
            let text = format!("the outcome of a transaction is unknown: {}", description(cause));
            return Err(error(AmqpError::InternalError, text));
        }
        for commit in commits {
            // A prepared branch outlives the channel.
            let refusal: Error = if commit.request.is_some() { cause.clone() } else { self.rolled_back(cause, cx) };
            self.answer_discharge(commit.discharge, rejected(refusal), cx);
        }
        Ok(())
    }

    fn rolled_back(&self, cause: &Error, cx: &Context) -> Error {
        let condition = match (self.uses_xa, cx.is_qpid_jms) {
            (true, _) => xa::condition(XaCode::RolledBack),
            (false, true) => AmqpError::PreconditionFailed.into(),
            (false, false) => TransactionError::Rollback.into(),
        };
        error(condition, format!("the transaction was rolled back: {}", description(cause)))
    }
}
