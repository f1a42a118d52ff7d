//! The replicas' use of the Lease: a primary's requests and their responses, taking the role, and losing it.

use std::sync::Arc;

use understudy_election::{Lease, Version};
use understudy_record::Record;
use understudy_record::version::ClusterVersion;
use understudy_replication::{KeeperOutput, LeaseAnswer, LeaseRequest, OwnLog, SwapOutcome};

use crate::lease_store::Request;
use crate::replica::{LATER, LEASE, NOW, Replica, Role};
use crate::rules::Broken;
use crate::transitions::Step;

impl Step<'_> {
    pub(crate) fn ask_lease(&mut self, number: usize) -> bool {
        let cluster = self.cluster;
        let Some(leader) = self.leader(number) else { return false };
        let blank = leader.keeper.blank().cloned();
        let Some(hears_all) = cluster.hears_all(leader) else {
            leader.proof = Some((blank, leader.primary.last().index.next()));
            let members = leader.primary.in_force().iter().cloned().collect();
            self.write(number, Record::InSyncSet { members });
            return true;
        };
        if !leader.keeper.is_deleted() {
            leader.proof = None;
        }
        let mut keeper = leader.keeper.clone();
        let Ok(Some(request)) = keeper.poll_request(LATER, true, hears_all) else { return false };
        leader.keeper = keeper;
        let (me, store) = (self.state.replicas[number].identity(), &self.state.store);
        let as_it_was = || store.in_force().and_then(|lease| lease.as_it_was(&me, LEASE).ok());
        let content = cluster.is_broken(Broken::CreatesWithContent) && request == LeaseRequest::Create;
        let content = content.then(as_it_was).flatten();
        self.state.requests.push(Request { replica: number, request, answer: None, timed_out: false, content });
        true
    }

    pub(crate) fn serve(&mut self, place: usize) {
        let mut request = self.state.requests.remove(place);
        let before = self.state.set_of().cloned().unwrap_or_default();
        if self.cluster.is_broken(Broken::RecreatesWithoutGap) {
            request.forget_given();
        }
        let was_blank = self.state.store.current.blank().is_some();
        let answer = self.state.store.serve(&request);
        let ledger = &mut self.state.ledger;
        if let (Some(lease), Some(newest)) = (self.state.store.current.lease(), ledger.committers.keys().next_back()) {
            ledger.epoch_lowered |= lease.epoch() < *newest;
        }
        if matches!(answer, LeaseAnswer::Written(_)) {
            self.state.ledger.joined |= self.state.set_of().is_some_and(|set| !set.is_subset(&before));
            self.state.ledger.recreated |= was_blank;
        }
        if !request.timed_out && self.cluster.bounds.slow_answers {
            request.answer = Some(answer);
            self.state.requests.push(request);
        } else if !request.timed_out {
            self.keeper(request.replica, answer);
        }
    }

    pub(crate) fn answer(&mut self, place: usize) {
        let request = self.state.requests.remove(place);
        if let Some(answer) = request.answer {
            self.keeper(request.replica, answer);
        }
    }

    /// The request times out. A write that was not served yet stays in flight.
    pub(crate) fn lose_answer(&mut self, place: usize) {
        self.state.used.lost_answers += 1;
        let mut request = self.state.requests.remove(place);
        let number = request.replica;
        let is_write = !matches!(request.request, LeaseRequest::Read);
        let old_version = is_write && self.state.store.would_apply(&request.request);
        if request.answer.is_none() && is_write {
            request.timed_out = true;
            self.state.requests.push(request);
        }
        self.keeper(number, LeaseAnswer::Unknown(String::new()));
        if old_version && self.cluster.is_broken(Broken::ReadsSettle) {
            self.primary(number, |it, out| it.handle_outcome(NOW, SwapOutcome::Refused, out));
        }
        if is_write && self.cluster.is_broken(Broken::TakesSilenceForSuccess) {
            self.primary(number, |it, out| it.handle_outcome(NOW, SwapOutcome::Applied, out));
        }
    }

    fn keeper(&mut self, number: usize, answer: LeaseAnswer) {
        let Some(leader) = self.leader(number) else { return };
        for output in leader.keeper.handle_answer(NOW, answer) {
            match output {
                KeeperOutput::Outcome(outcome) => self.primary(number, |it, out| it.handle_outcome(NOW, outcome, out)),
                KeeperOutput::Held => self.primary(number, |it, out| it.handle_lease_held(NOW, out)),
                KeeperOutput::Demoted { .. } => return self.demote(number),
                KeeperOutput::Trouble(_) => {}
            }
        }
    }

    pub(crate) fn see_deposed(&mut self, number: usize) -> bool {
        let elected: Vec<Lease> = self.state.store.elected.iter().map(|(lease, _)| lease.clone()).collect();
        let Some(leader) = self.leader(number) else { return false };
        let deposed = elected.iter().any(|lease| !leader.keeper.handle_seen(Some(lease)).is_empty());
        if deposed {
            self.demote(number);
        }
        deposed
    }

    /// A watch, however delayed, shows the replica that it was elected.
    pub(crate) fn take_role(&mut self, number: usize, elected: usize) -> bool {
        let (lease, written) = self.state.store.elected[elected].clone();
        let in_memory = self.cluster.names_processes();
        let replica = self.replica(number);
        let me = replica.identity();
        let Role::Backup(backup, _) = &mut replica.role else { return false };
        if !lease.in_sync().contains(&me.member(in_memory)) {
            return false;
        }
        let mut out = Vec::new();
        let Ok(log) = backup.handle_elected(lease.epoch(), ClusterVersion::OLDEST, &mut out) else {
            return false;
        };
        self.execute_backup(number, out);
        self.hang_up(number);
        let of_this_epoch = |it: &Arc<Replica>| it.received().iter().any(|frame| frame.position.epoch == lease.epoch());
        self.state.ledger.epoch_lowered |= self.state.replicas.iter().any(of_this_epoch);
        self.begin(number, log, lease, written);
        true
    }

    fn begin(&mut self, number: usize, log: OwnLog, lease: Lease, written: Version) {
        let in_memory = self.cluster.names_processes();
        let in_sync = lease.in_sync().iter().cloned().collect();
        let replica = self.replica(number);
        replica.lead(log, lease, written, in_memory);
        let primary = replica.identity();
        self.write(number, Record::EpochStart { primary, in_sync });
        if self.cluster.is_broken(Broken::CommitsBeforeOwnWrite) {
            self.primary(number, |it, out| it.handle_lease_held(NOW, out));
        }
    }

    /// Breaks rule 8: a restarted process resumes as the primary.
    pub(crate) fn resume(&mut self, number: usize, elected: usize) {
        let (lease, written) = self.state.store.elected[elected].clone();
        self.hang_up(number);
        let Some(backup) = self.state.replicas[number].backup() else { return };
        let log = OwnLog { history: backup.history().clone(), first: backup.first(), durable: backup.durable() };
        self.begin(number, log, lease, written);
    }
}
