//! Publishes and settles in one branch after another, and decides the prepared ones meanwhile. It recovers the branches of its
//! lost sessions and channels, and rolls back those for which it has no decision.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::Rng;
use understudy_core::DEFAULT_VHOST;
use understudy_protocol::extension::{Answer, Extension};
use understudy_protocol::xa::{XaAnswer, XaCode, XaRequest};
use understudy_protocol::{BasicProperties, Delivery, DeliveryTag, FieldTable, Method, Publish, basic, queue, tx};
use understudy_record::ShortStr;
use understudy_record::branch::{Decision, SettlementKind, Xid};
use understudy_session::{Request, SessionEvent};

use super::ledger::Ledger;
use super::{Context, Entry, ID_HEADER, Queue, Settings};
use crate::bodies::Label;
use crate::extra::{Application, Phase, Source};
use crate::report::Situation;
use crate::sessions::WHOLE_BODY_BYTES;

const EXCHANGE: &str = "xa";
const BOUND: [Queue; 2] = [Queue::Plain, Queue::Purged];

/// Shorter than many branches.
const TTL_MS: i32 = 100;

/// A timeout of one second lasts this long on the fastest clock.
const SHORTEST_TIMEOUT: Duration = Duration::from_millis(900);

pub(super) struct Worker {
    /// The qualifier of its XIDs.
    qualifier: [u8; 1],
    call: Option<Call>,
    open: Option<OpenBranch>,
    /// When each prepared branch is decided, and how.
    in_doubt: BTreeMap<Xid, (Duration, Decision)>,
    unsettled: Vec<(DeliveryTag, Entry)>,
}

/// What it waits for.
#[derive(Debug)]
enum Call {
    Select,
    Close,
    Branch(Xid, XaRequest),
    /// With the branches that were listed at the time.
    Recover(Vec<Xid>),
}

struct OpenBranch {
    xid: Xid,
    ends_at: Duration,
    may_time_out_at: Duration,
}

impl Application for Worker {
    type Role = u8;
    type Settings = Settings;
    type Ledger = Ledger;

    const NAME: &'static str = "XA";
    const SESSION_TIMEOUT: Duration = Duration::from_secs(3);

    fn declare(cx: &mut Context) {
        for queue in Queue::ALL {
            let dead_letters = FieldTable::new()
                .with("x-dead-letter-exchange", "")
                .with("x-dead-letter-routing-key", Queue::Dead.name());
            let arguments = match queue {
                Queue::Plain => dead_letters,
                Queue::Expiring => dead_letters.with("x-message-ttl", TTL_MS),
                Queue::Purged | Queue::Dead => FieldTable::new(),
            };
            cx.declare_queue(queue.short(), arguments);
        }
        cx.declare_fanout(EXCHANGE, BOUND.map(Queue::short));
    }

    fn start(number: u8, cx: &mut Context) -> Self {
        let prefetch_count = cx.rng.random_range(1..4);
        cx.send(basic::Qos { prefetch_count, ..Default::default() });
        for queue in Queue::ALL {
            cx.send(basic::Consume { queue: queue.short(), consumer_tag: queue.short(), ..Default::default() });
        }
        cx.send(tx::Select {});
        Self {
            qualifier: [number],
            call: Some(Call::Select),
            open: None,
            in_doubt: BTreeMap::new(),
            unsettled: Vec::new(),
        }
    }

    fn act(&mut self, cx: &mut Context) {
        if self.call.is_some() {
            return;
        }
        let is_working = cx.phase == Phase::Working;
        if let Some((xid, (_, decision))) = self.in_doubt.iter().find(|(_, (at, _))| *at <= cx.now) {
            let request = if *decision == Decision::Commit { XaRequest::Commit } else { XaRequest::Rollback };
            self.ask(xid.clone(), request(xid.clone()), cx);
        } else if cx.ledger.listed().any(|xid| self.has_lost(xid)) || is_working && cx.rng.random_bool(0.005) {
            cx.send(Extension::Xa(XaRequest::Recover { after: None }));
            self.call = Some(Call::Recover(cx.ledger.listed().cloned().collect()));
        } else if is_working && cx.rng.random_bool(0.02) {
            cx.send(queue::Purge { queue: Queue::Purged.short(), no_wait: false });
        } else if let Some(open) = &self.open {
            if open.ends_at <= cx.now {
                self.end(open.xid.clone(), cx);
            }
        } else if is_working || !self.unsettled.is_empty() {
            self.begin(cx);
        }
    }

    fn handle(&mut self, event: SessionEvent, source: Source, cx: &mut Context) -> Result<(), String> {
        match event {
            SessionEvent::Method(_, Method::TxSelectOk(_)) => self.call = None,
            SessionEvent::ChannelClosed(_) => cx.requests.push(Request::OpenChannel),
            SessionEvent::Delivery(_, delivery) => self.receive(&delivery, source, cx)?,
            SessionEvent::Return(_, carrier) => match (Answer::decode(&carrier), self.call.take()) {
                (Some(Answer::Xa(answer)), Some(Call::Branch(xid, request))) => {
                    self.proceed(xid, &request, &answer, cx)?
                }
                (Some(Answer::Xa(answer)), Some(Call::Recover(before))) => {
                    cx.ledger.check_recovered(&before, &answer.recovered)?;
                    answer.recovered.into_iter().for_each(|xid| self.recover(xid, cx));
                }
                (answer, call) => return Err(format!("it gets {answer:?} while it awaits {call:?}")),
            },
            _ => {}
        }
        Ok(())
    }

    fn awaited(&self, _: &Context) -> Option<String> {
        let call = self.call.as_ref().map(|call| format!("the answer to {call:?}"));
        call.or_else(|| self.open.as_ref().map(|open| format!("the end of branch {}", open.xid)))
    }

    fn resumed(&self, has_moved: bool) -> Option<Situation> {
        self.open.as_ref().map(|_| if has_moved { Situation::BranchMoved } else { Situation::BranchResumed })
    }

    fn crashes(&self, cx: &mut Context) -> bool {
        matches!(self.call, Some(Call::Branch(..))) && cx.rng.random_bool(cx.settings.crash)
    }
}

impl Worker {
    fn begin(&mut self, cx: &mut Context) {
        let Some(xid) = Xid::new(1, &cx.new_number().to_be_bytes()[6..], &self.qualifier) else { return };
        let (has_timeout, adopts) = (cx.rng.random_bool(0.7), cx.rng.random_bool(0.2));
        if adopts {
            self.fill(&xid, cx);
        }
        cx.send(Extension::Xa(XaRequest::Start { xid: xid.clone(), timeout_s: has_timeout.into() }));
        if !adopts {
            self.fill(&xid, cx);
        }
        let may_time_out_at = if has_timeout { cx.now + SHORTEST_TIMEOUT } else { Duration::MAX };
        self.open = Some(OpenBranch { xid, ends_at: later(cx), may_time_out_at });
    }

    fn fill(&mut self, xid: &Xid, cx: &mut Context) {
        let is_working = cx.phase == Phase::Working;
        while is_working && cx.rng.random_bool(0.55) {
            publish(xid, cx);
        }
        while !self.unsettled.is_empty() && (!is_working || cx.rng.random_bool(0.75)) {
            let (delivery_tag, entry) = self.unsettled.swap_remove(cx.rng.random_range(0..self.unsettled.len()));
            let (kind, method): (_, Method) = match cx.rng.random_range(0..8) {
                0 if is_working => (SettlementKind::Requeue, basic::Reject { delivery_tag, requeue: true }.into()),
                1 | 2 if entry.1.dead_letters() => {
                    (SettlementKind::Reject, basic::Reject { delivery_tag, requeue: false }.into())
                }
                _ => (SettlementKind::Acknowledge, basic::Ack { delivery_tag, multiple: false }.into()),
            };
            cx.send(method);
            cx.ledger.note_settled(xid, entry, kind);
        }
    }

    fn end(&mut self, xid: Xid, cx: &mut Context) {
        if cx.rng.random_bool(0.4) {
            self.fill(&xid, cx);
        }
        let request = match (cx.phase, cx.rng.random_range(0..50)) {
            (Phase::Working, 0) => {
                self.call = Some(Call::Close);
                return cx.requests.push(Request::CloseChannel);
            }
            (Phase::Working, 1..5) => XaRequest::Abort,
            (Phase::Working, 5..15) => {
                // The log has no XID for such a commit, so the ledger recognises it by a message.
                publish(&xid, cx);
                XaRequest::CommitOnePhase
            }
            _ => XaRequest::Prepare,
        };
        self.ask(xid, request, cx);
    }

    fn ask(&mut self, xid: Xid, request: XaRequest, cx: &mut Context) {
        cx.ledger.note_request(&xid, request.clone());
        cx.send(Extension::Xa(request.clone()));
        self.in_doubt.remove(&xid);
        self.call = Some(Call::Branch(xid, request));
    }

    fn proceed(&mut self, xid: Xid, request: &XaRequest, answer: &XaAnswer, cx: &mut Context) -> Result<(), String> {
        cx.ledger.check_answer(&xid, request, answer.code)?;
        let is_late = self.open.take_if(|_| request.ends_transaction()).is_some_and(|it| it.may_time_out_at <= cx.now);
        // Only a group's virtual host moves, and a resume loses the text.
        let may_move = *request == XaRequest::Prepare
            && cx.vhost() != ShortStr::from_static(DEFAULT_VHOST)
            && (answer.text.contains("about to move") || answer.text.contains("explanation was lost"));
        match answer.code {
            XaCode::Ok if *request == XaRequest::Prepare => {
                let commits = cx.phase != Phase::Working || cx.rng.random_bool(0.8);
                self.in_doubt.insert(xid, (later(cx), if commits { Decision::Commit } else { Decision::Rollback }));
            }
            XaCode::HeuristicCommit | XaCode::HeuristicRollback => self.ask(xid.clone(), XaRequest::Forget(xid), cx),
            XaCode::RolledBack if may_move => cx.situations.push(Situation::PrepareRefusedInMove),
            XaCode::RolledBack | XaCode::TimedOut if is_late => cx.situations.push(Situation::BranchTimedOut),
            XaCode::RolledBack | XaCode::TimedOut => {
                return Err(format!("branch {xid} fails without a cause: {answer:?}"));
            }
            _ => {}
        }
        Ok(())
    }

    fn has_lost(&self, xid: &Xid) -> bool {
        xid.qualifier() == self.qualifier && !self.in_doubt.contains_key(xid)
    }

    fn recover(&mut self, xid: Xid, cx: &mut Context) {
        if self.has_lost(&xid) {
            let decision = cx.ledger.decision(&xid).unwrap_or(Decision::Rollback);
            self.in_doubt.insert(xid, (cx.now, decision));
            cx.situations.push(Situation::BranchRecovered);
        }
    }

    fn receive(&mut self, delivery: &Delivery, source: Source, cx: &mut Context) -> Result<(), String> {
        let queue = Queue::ALL.into_iter().find(|queue| queue.short() == delivery.consumer_tag);
        let entry = (Label::verify(&[], &delivery.body)?.id, queue.ok_or("a delivery has an unknown consumer tag")?);
        self.unsettled.push((delivery.delivery_tag, entry));
        cx.situations.extend((delivery.body.len() > WHOLE_BODY_BYTES.into()).then_some(Situation::LargeBranchDelivery));
        cx.ledger.check_delivery(entry, source.is_primary)
    }
}

/// When a branch takes its next step. A slow one passes its timeout, and some pass the age at which they block a move.
fn later(cx: &mut Context) -> Duration {
    let is_slow = cx.phase == Phase::Working && cx.rng.random_bool(cx.settings.slow);
    cx.now + Duration::from_millis(cx.rng.random_range(if is_slow { 900..2300 } else { 0..80 }))
}

fn publish(xid: &Xid, cx: &mut Context) {
    let choices: [(&str, &[Queue]); 3] = [("", &[Queue::Plain]), ("", &[Queue::Expiring]), (EXCHANGE, &BOUND)];
    let (exchange, targets) = choices[cx.rng.random_range(0..choices.len())];
    let id = cx.ledger.new_message(xid, targets);
    let headers = Some(FieldTable::new().with(ID_HEADER, id.cast_signed()));
    let filler = if cx.rng.random_bool(cx.settings.large) { 400..1500 } else { 0..80 };
    cx.requests.push(Request::Publish(Publish {
        exchange: ShortStr::from_static(exchange),
        routing_key: targets[0].short(),
        mandatory: false,
        immediate: false,
        properties: BasicProperties { delivery_mode: Some(2), headers, ..Default::default() }.encode(),
        body: Label { id, attempt: 0 }.chunk(0, cx.rng.random_range(filler)),
    }));
}
