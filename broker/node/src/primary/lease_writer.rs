//! Connects the replication's [`LeaseKeeper`], which decides what to write, with the Lease store and the log.

use std::time::Duration;

use understudy_core::{Core, Outputs};
use understudy_election::{Cause, Incarnation, Lease, Version};
use understudy_record::variant::{Variant, is_broken};
use understudy_record::version::ClusterVersion;
use understudy_record::{Epoch, Identity, Index, Record};
use understudy_replication::{KeeperOutput, LeaseAnswer, LeaseKeeper, LeaseRequest, Primary, PrimaryOutput};

use crate::context::Context;

/// Evidence that this primary's term is over (rule 5).
pub(crate) struct Demotion {
    pub(super) epoch: Epoch,
    pub(super) holder: Option<Identity>,
}

pub(super) struct LeaseWriter {
    pub(super) keeper: LeaseKeeper,
    /// The last error since a successful write. It is logged once, not at each retry.
    last_error: Option<String>,
    /// The record that every member must acknowledge before this blank Lease is restored.
    proof: Option<(Incarnation, Index)>,
    /// The cause and the start of the last switchover that was submitted.
    switchover: Option<(Cause, Duration)>,
}

impl LeaseWriter {
    pub(super) fn new(lease: Lease, version: Version, cluster_version: ClusterVersion, cx: &Context) -> Self {
        let holder = lease.holder().filter(|_| is_broken(Variant::ResumeOldRole)).unwrap_or(&cx.me).clone();
        let mut keeper = LeaseKeeper::new(cx.now, holder, lease, version, cx.config.lease_duration);
        keeper.raise(cluster_version);
        Self { keeper, last_error: None, proof: None, switchover: None }
    }

    pub(super) fn note_switchover(&mut self, cause: Cause, begun: Duration) {
        self.switchover = Some((cause, begun));
    }

    pub(super) fn last_error(&self) -> Option<&str> {
        self.last_error.as_deref()
    }

    pub(super) fn handle_answer(&mut self, now: Duration, answer: LeaseAnswer) -> Vec<KeeperOutput> {
        if matches!(answer, LeaseAnswer::Written(_)) {
            self.last_error = None;
        }
        self.keeper.handle_answer(now, answer)
    }

    /// Sends the next request to the Lease store, if one is due.
    pub(super) fn poll(&mut self, replication: &Primary, out: &mut Outputs, cx: &mut Context) {
        let (is_stalled, reaches_all) = (cx.is_journal_stalled(), self.reaches_all(replication, &mut cx.core, out));
        let history = replication.history();
        self.keeper.set_log(history.log_id(), history.position_at(replication.committed()));
        match self.keeper.poll_request(cx.now, !is_stalled, reaches_all) {
            Ok(None) => {}
            Ok(Some(request)) => {
                cx.shared.set_lease_error(self.last_error());
                cx.io.request_lease(replication.epoch(), self.with_cause(request, replication.epoch(), cx.now));
            }
            Err(error) => self.report(error.to_string()),
        }
    }

    /// Only a switchover writes a later epoch than this primary's own.
    fn with_cause(&self, request: LeaseRequest, own: Epoch, now: Duration) -> LeaseRequest {
        match (request, self.switchover) {
            (LeaseRequest::Swap { expected, lease }, Some((cause, begun))) if lease.epoch() > own => {
                let paused_ms: u16 = now.saturating_sub(begun).as_millis().try_into().unwrap_or(u16::MAX);
                LeaseRequest::Swap { expected, lease: lease.with_cause(Some(cause.with_paused_ms(paused_ms))) }
            }
            (request, _) => request,
        }
    }

    /// Rule 7: a blank Lease is restored only after every member has acknowledged a record of this epoch that was written after
    /// that very Lease was observed. Creating a blank Lease needs no such proof.
    fn reaches_all(&mut self, replication: &Primary, core: &mut Core, out: &mut Outputs) -> bool {
        let Some(blank) = self.keeper.blank() else {
            self.proof = None;
            return self.keeper.is_deleted() && replication.hears_all();
        };
        if let Some((of, proof)) = &self.proof
            && of == blank
        {
            return replication.hears_all() && replication.held_by_all() >= *proof;
        }
        let members = replication.in_force().iter().cloned().collect();
        self.proof = Some((blank.clone(), core.append(Record::InSyncSet { members }, out)));
        false
    }

    /// Passes the results of an observation or answer on to the replication, up to a demotion.
    pub(super) fn carry_out(
        &mut self,
        now: Duration,
        results: Vec<KeeperOutput>,
        replication: &mut Primary,
        outputs: &mut Vec<PrimaryOutput>,
    ) -> Option<Demotion> {
        for result in results {
            match result {
                KeeperOutput::Outcome(outcome) => replication.handle_outcome(now, outcome, outputs),
                KeeperOutput::Held => replication.handle_lease_held(now, outputs),
                KeeperOutput::Demoted { .. } if is_broken(Variant::IgnoreDemotion) => {}
                KeeperOutput::Demoted { epoch, holder } => return Some(Demotion { epoch, holder }),
                KeeperOutput::Trouble(error) => self.report(error),
            }
        }
        None
    }

    fn report(&mut self, error: String) {
        if self.last_error.as_ref() != Some(&error) {
            tracing::warn!("{error}");
            self.last_error = Some(error);
        }
    }
}
