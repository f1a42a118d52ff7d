//! Distributed transactions. `docs/amqp-1-0.md` specifies the requests.
//!
//! An answer is the outcome of a delivery. It thus needs no receiver, which JMS would not serve on a stopped connection.

use fe2o3_amqp_types::definitions::ErrorCondition;
use fe2o3_amqp_types::messaging::DeliveryState;
use understudy_protocol::xa::{XaAnswer, XaCode, XaRequest, Xid};

use super::inlet::Incoming;
use super::publishing::rejected;
use super::settlements::{Ending, Verdict};
use super::{Context, Session};
use crate::error::{Error, error, invalid, over_limit};
use crate::limits::MAX_XA_REQUESTS;

/// A broker without XA refuses this address. Without the slash it would declare a queue, and commit branches at once.
pub(super) const ADDRESS: &str = "/$xa";

/// A frame with a rejection, without its description.
const REJECTION_BYTES: usize = 128;

impl Session {
    /// An error rejects the request, and fails its transaction.
    pub(super) fn handle_xa_request(&mut self, incoming: &Incoming, text: &str, cx: &mut Context) -> Result<(), Error> {
        let words: Vec<&str> = text.splitn(4, ' ').collect();
        if let Some(id) = &incoming.transaction {
            let transaction = cx.transactions.find(id)?;
            match words[..] {
                ["abort"] => transaction.fail(&invalid("the client has aborted it")),
                _ => transaction.end_as(parse_branch(&words).ok_or_else(not_a_request)?)?,
            }
            self.accept_within(id, incoming.id, cx);
            return Ok(());
        }
        let request: XaRequest = parse_request(&words).filter(|_| incoming.id.is_some()).ok_or_else(not_a_request)?;
        if self.settlements.unanswered() >= MAX_XA_REQUESTS {
            return Err(over_limit(format!("a session may have {MAX_XA_REQUESTS} unanswered XA requests")));
        }
        let channel = self.settlements.open(self.window.channel(), &mut cx.broker)?;
        self.settlements.ask(channel, request, self.discharge(incoming.id), &mut cx.broker);
        Ok(())
    }

    pub(crate) fn handle_xa_answer(&mut self, answer: XaAnswer, cx: &mut Context) {
        let Some(mut commit) = self.settlements.pop_commit() else { return };
        if matches!(answer.code, XaCode::RolledBack | XaCode::TimedOut) {
            commit.receipts.iter_mut().for_each(|(_, verdict)| *verdict = Verdict::Requeue);
        }
        self.send_receipts(&commit.receipts, cx);
        let state: DeliveryState = match (answer.code, commit.request) {
            (XaCode::Ok, Some(XaRequest::Recover { .. })) => {
                rejected(page(&answer.recovered, cx.frames.max_frame_bytes()))
            }
            (XaCode::Ok, _) => Verdict::Accept.state(),
            (code, _) => rejected(error(condition(code), answer.text)),
        };
        self.answer_discharge(commit.discharge, state, cx);
    }
}

pub(super) fn condition(code: XaCode) -> ErrorCondition {
    ErrorCondition::Custom(format!("understudy:xa:{}", code.number()).into())
}

fn parse_branch(words: &[&str]) -> Option<Ending> {
    let (request, xid, seconds) = match words {
        ["prepare", xid, seconds] => (XaRequest::Prepare, xid, seconds),
        ["commit-one-phase", xid, seconds] => (XaRequest::CommitOnePhase, xid, seconds),
        _ => return None,
    };
    Some(Ending::Branch { xid: Xid::parse(xid)?, timeout_s: seconds.parse().ok()?, request })
}

fn parse_request(words: &[&str]) -> Option<XaRequest> {
    Some(match words {
        ["commit", xid] => XaRequest::Commit(Xid::parse(xid)?),
        ["rollback", xid] => XaRequest::Rollback(Xid::parse(xid)?),
        ["forget", xid] => XaRequest::Forget(Xid::parse(xid)?),
        ["recover", xid] => XaRequest::Recover { after: Some(Xid::parse(xid)?) },
        ["recover"] => XaRequest::Recover { after: None },
        _ => return None,
    })
}

/// Lists as many XIDs as fit into a frame. The longest XID fits into the smallest frame.
fn page(xids: &[Xid], frame_bytes: usize) -> Error {
    let mut text: String = "recovered".to_owned();
    for word in xids.iter().map(|xid| format!(" {xid}")) {
        if REJECTION_BYTES + text.len() + word.len() > frame_bytes {
            break;
        }
        text += &word;
    }
    Error { condition: condition(XaCode::Ok), description: Some(text), info: None }
}

fn not_a_request() -> Error {
    invalid(
        "an XA request is the string 'prepare XID SECONDS', 'commit-one-phase XID SECONDS' or 'abort' in a transaction, or \
         else an unsettled 'commit XID', 'rollback XID', 'forget XID' or 'recover [XID]'",
    )
}
