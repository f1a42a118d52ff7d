//! What the workers and the administrator have asked for, and what the committed log has made of it. It learns of a commit no
//! later than any client, so every answer and delivery is checked when it arrives.

use std::collections::{BTreeMap, BTreeSet};

use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use understudy_protocol::xa::{XaCode, XaRequest};
use understudy_record::branch::{Decision, SettlementKind, Xid};

use super::watch::Table;
use super::{Entry, Queue};
use crate::ledger::MessageId;
use crate::report::Situation;

/// Apart from the IDs of the other applications' messages.
const FIRST_ID: MessageId = 8_000_000_000_000;

#[derive(Default)]
pub(super) struct Ledger {
    branches: BTreeMap<Xid, Branch>,
    publishers: BTreeMap<MessageId, Xid>,
    /// As of the last committed record, like `table`.
    entries: BTreeSet<Entry>,
    table: Table,
    /// Settled by a branch that is in doubt.
    withheld: BTreeMap<Entry, Xid>,
    /// By committed branches. The dead letter of a large message follows later.
    rejected: BTreeSet<Entry>,
    situations: Vec<Situation>,
}

#[derive(Debug, Default)]
struct Branch {
    publishes: Vec<Entry>,
    settlements: Vec<(Entry, SettlementKind)>,
    /// What its worker has sent, without a refused prepare or one-phase commit. It is also the transaction manager's log.
    requests: Vec<XaRequest>,
    /// What the administrator has sent.
    resolution: Option<Decision>,
    stage: Stage,
}

/// In the committed log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Absent,
    InDoubt,
    Decided(Decision),
    /// Also once it is forgotten.
    Heuristic(Decision),
}

/// The effects of a record that have no known cause yet.
struct Change {
    added: BTreeSet<Entry>,
    removed: BTreeSet<Entry>,
}

impl Branch {
    fn decision(&self) -> Option<Decision> {
        self.requests.iter().find_map(|request| match request {
            XaRequest::Commit(_) => Some(Decision::Commit),
            XaRequest::Rollback(_) => Some(Decision::Rollback),
            _ => None,
        })
    }
}

impl Ledger {
    pub(super) fn new_message(&mut self, xid: &Xid, targets: &[Queue]) -> MessageId {
        let id = FIRST_ID + self.publishers.len() as u64;
        self.publishers.insert(id, xid.clone());
        self.branch(xid).publishes.extend(targets.iter().map(|queue| (id, *queue)));
        id
    }

    pub(super) fn note_settled(&mut self, xid: &Xid, entry: Entry, kind: SettlementKind) {
        self.branch(xid).settlements.push((entry, kind));
    }

    pub(super) fn note_request(&mut self, xid: &Xid, request: XaRequest) {
        self.branch(xid).requests.push(request);
    }

    /// The decision that the worker has sent before, if any.
    pub(super) fn decision(&self, xid: &Xid) -> Option<Decision> {
        self.branches.get(xid)?.decision()
    }

    pub(super) fn listed(&self) -> impl Iterator<Item = &Xid> {
        self.table.keys()
    }

    pub(super) fn choose_heuristic(&mut self, rng: &mut StdRng) -> Option<(Xid, Decision)> {
        let xid = self.listed().choose(rng)?.clone();
        let any = if rng.random() { Decision::Commit } else { Decision::Rollback };
        let decision = *self.branch(&xid).resolution.get_or_insert(any);
        Some((xid, decision))
    }

    pub(super) fn take_situations(&mut self) -> Vec<Situation> {
        std::mem::take(&mut self.situations)
    }

    /// In the end, the workers must have finished every branch and consumed every message.
    pub(super) fn awaited(&self) -> Option<String> {
        let branch = self.listed().next().map(|xid| format!("branch {xid} is not finished"));
        branch.or_else(|| self.entries.first().map(|entry| format!("{entry:?} is not consumed")))
    }

    /// A deposed primary cannot know who has settled a message since.
    pub(super) fn check_delivery(&self, entry: Entry, is_from_primary: bool) -> Result<(), String> {
        let stage = self.publishers.get(&entry.0).map(|xid| self.branches[xid].stage);
        if !matches!(stage, Some(Stage::Decided(Decision::Commit) | Stage::Heuristic(Decision::Commit))) {
            Err(format!("{entry:?} is delivered, but the branch that publishes it is {stage:?}"))
        } else if !is_from_primary {
            Ok(())
        } else if let Some(xid) = self.withheld.get(&entry) {
            Err(format!("{entry:?} is delivered, but the prepared branch {xid} settles it"))
        } else if !self.entries.contains(&entry) || self.rejected.contains(&entry) {
            Err(format!("{entry:?} is delivered after its removal"))
        } else {
            Ok(())
        }
    }

    pub(super) fn check_answer(&mut self, xid: &Xid, request: &XaRequest, code: XaCode) -> Result<(), String> {
        use XaRequest::{Abort, Commit, CommitOnePhase, Forget, Prepare, Rollback};
        let is_listed = self.table.contains_key(xid);
        let branch = self.branch(xid);
        let (stage, is_empty) = (branch.stage, branch.publishes.is_empty() && branch.settlements.is_empty());
        let is_true = match (request, code) {
            (Prepare, XaCode::Ok) => is_listed,
            (Prepare, XaCode::ReadOnly) => is_empty && stage == Stage::Absent,
            (Prepare | CommitOnePhase, XaCode::RolledBack | XaCode::TimedOut) | (Abort, XaCode::Ok) => {
                branch.requests.clear();
                stage == Stage::Absent
            }
            (Commit(_) | CommitOnePhase, XaCode::Ok) => stage == Stage::Decided(Decision::Commit),
            (Rollback(_), XaCode::Ok) => stage == Stage::Decided(Decision::Rollback),
            (Commit(_) | Rollback(_), XaCode::HeuristicCommit) => stage == Stage::Heuristic(Decision::Commit),
            (Commit(_) | Rollback(_), XaCode::HeuristicRollback) => stage == Stage::Heuristic(Decision::Rollback),
            (Forget(_), XaCode::Ok) => !is_listed,
            // A resume repeats nothing, so only the request of a lost session can have ended the branch.
            (_, XaCode::UnknownXid) => !is_listed && branch.requests.iter().filter(|it| *it == request).count() > 1,
            _ => false,
        };
        if is_true { Ok(()) } else { Err(format!("branch {xid} gets {code:?} for {request:?}, but is {branch:?}")) }
    }

    /// `before` were listed at the time of the request.
    pub(super) fn check_recovered(&mut self, before: &[Xid], recovered: &[Xid]) -> Result<(), String> {
        if let Some(xid) = before.iter().find(|xid| self.table.contains_key(xid) && !recovered.contains(xid)) {
            return Err(format!("recovery omits branch {xid}"));
        }
        let absent = recovered.iter().find(|xid| self.branch(xid).stage == Stage::Absent);
        absent.map_or(Ok(()), |xid| Err(format!("recovery lists branch {xid}, whose prepare is not committed")))
    }

    pub(super) fn check_resolved(&mut self, xid: &Xid) -> Result<(), String> {
        match self.branch(xid).stage {
            Stage::Heuristic(_) => Ok(()),
            stage => Err(format!("the administrator's decision is answered, but branch {xid} is {stage:?}")),
        }
    }

    /// A set begins to serve the queues. It may have to repeat the dead-lettering that the source did after its last batch.
    pub(super) fn note_activated(&mut self, entries: BTreeSet<Entry>, table: &Table) -> Result<(), String> {
        let ids = |entries: &BTreeSet<Entry>| Vec::from_iter(entries.iter().map(|(id, _)| *id));
        if *table != self.table {
            return Err(format!("a move has changed the branches from {:?} to {table:?}", self.table));
        } else if ids(&entries) != ids(&self.entries) {
            return Err(format!("a move has lost or added {:?}", &entries ^ &self.entries));
        }
        self.entries = entries;
        Ok(())
    }

    /// One committed record of the set that serves the queues has led to this state.
    pub(super) fn note_committed(&mut self, entries: BTreeSet<Entry>, table: Table) -> Result<(), String> {
        if entries == self.entries && table == self.table {
            return Ok(());
        }
        let mut change = Change { added: &entries - &self.entries, removed: &self.entries - &entries };
        let before = std::mem::replace(&mut self.table, table);
        let changed = before.keys().chain(self.table.keys()).filter(|xid| before.get(xid) != self.table.get(xid));
        let published = change.added.iter().filter(|(_, queue)| *queue != Queue::Dead);
        for xid in BTreeSet::from_iter(changed.chain(published.map(|(id, _)| &self.publishers[id])).cloned()) {
            self.advance(&xid, &mut change).map_err(|why| format!("branch {xid} {why}: {:?}", self.branches[&xid]))?;
        }
        for entry @ (id, queue) in change.removed {
            let may_die = queue == Queue::Expiring || self.rejected.contains(&entry);
            if let Some(xid) = self.withheld.get(&entry) {
                return Err(format!("{entry:?} is removed, but the prepared branch {xid} settles it"));
            } else if queue != Queue::Purged && !(may_die && change.added.remove(&(id, Queue::Dead))) {
                return Err(format!("{entry:?} is removed without a cause"));
            } else if !self.rejected.contains(&entry) && self.withheld.keys().any(|(_, other)| *other == queue) {
                self.situations.push(if may_die {
                    Situation::ExpiryBesideBranch
                } else {
                    Situation::PurgeBesideBranch
                });
            }
        }
        self.entries = entries;
        change.added.first().map_or(Ok(()), |entry| Err(format!("{entry:?} is added without a cause")))
    }

    /// The record has changed the branch's row in the table, or has published one of its messages.
    fn advance(&mut self, xid: &Xid, change: &mut Change) -> Result<(), String> {
        let row = self.table.get(xid).map(|(heuristic, ..)| *heuristic);
        let branch = self.branches.entry(xid.clone()).or_default();
        let has_sent = |request: XaRequest| branch.requests.contains(&request);
        let (stage, situation) = match (branch.stage, row, branch.decision()) {
            (Stage::Absent, Some(None), _) if has_sent(XaRequest::Prepare) => {
                (Stage::InDoubt, Situation::BranchPrepared)
            }
            (Stage::Absent, None, _) if has_sent(XaRequest::CommitOnePhase) => {
                (Stage::Decided(Decision::Commit), Situation::OnePhaseCommit)
            }
            (Stage::InDoubt, None, Some(decision)) => (Stage::Decided(decision), Situation::BranchDecided),
            (Stage::InDoubt, Some(Some(decision)), _) if branch.resolution == Some(decision) => {
                (Stage::Heuristic(decision), Situation::HeuristicDecision)
            }
            (Stage::Heuristic(_), None, _) if has_sent(XaRequest::Forget(xid.clone())) => return Ok(()),
            _ => return Err("changes without a request".to_owned()),
        };
        self.situations.push(situation);
        if std::mem::replace(&mut branch.stage, stage) == Stage::Absent {
            for (entry, _) in &branch.settlements {
                let is_gone = !self.entries.contains(entry) || self.rejected.contains(entry);
                if is_gone || self.withheld.insert(*entry, xid.clone()).is_some() {
                    return Err(format!("is accepted, although it has lost {entry:?}"));
                }
            }
        }
        let (Stage::Decided(decision) | Stage::Heuristic(decision)) = stage else { return Ok(()) };
        let commits = decision == Decision::Commit;
        let mut wrong = Vec::from_iter(branch.publishes.iter().filter(|entry| change.added.remove(entry) != commits));
        for (entry, kind) in &branch.settlements {
            self.withheld.remove(entry);
            if commits && *kind == SettlementKind::Reject {
                self.rejected.insert(*entry);
            } else if change.removed.remove(entry) != (commits && *kind == SettlementKind::Acknowledge) {
                wrong.push(entry);
            }
        }
        if wrong.is_empty() { Ok(()) } else { Err(format!("ends with the wrong effect on {wrong:?}")) }
    }

    fn branch(&mut self, xid: &Xid) -> &mut Branch {
        self.branches.entry(xid.clone()).or_default()
    }
}
