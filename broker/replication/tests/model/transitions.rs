//! The effect of each action on the state. Those that involve the Lease are in `lease_actions` and `electors`.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use understudy_record::{Body, Epoch, Index, Message, QueueId, Record, ShortStr};
use understudy_replication::{
    Acknowledge, BackupOutput, FollowError, LeaseRequest, PrimaryMessage, PrimaryOutput, StreamId, SwapOutcome,
};

use crate::cluster::{Action, Cluster, Link, REPLICAS, State};
use crate::lease_store::{Elector, report};
use crate::replica::{Command, LATER, Leader, NOW, Replica, Role, frame};
use crate::rules::Broken;

/// One transition in progress.
pub(crate) struct Step<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) state: State,
}

impl Step<'_> {
    /// Returns `false` if the action has no effect.
    pub(crate) fn take(&mut self, action: Action) -> bool {
        match action {
            Action::Publish { primary } => self.publish(primary),
            Action::JournalCompletes { replica } => self.journal_completes(replica),
            Action::Connect { backup, primary } => self.connect(backup, primary),
            Action::Deliver { link } => self.deliver(link),
            Action::Acknowledge { link } => self.acknowledge(link),
            Action::NoticeEnd { link } => {
                let Link { primary, stream, .. } = self.state.links.remove(link);
                self.primary(primary, |it, out| it.handle_stream_closed(NOW, stream, out));
            }
            Action::Break { link } => {
                self.state.used.breaks += 1;
                self.hang_up(self.state.links[link].backup);
            }
            Action::TimeOutMembers { primary } => {
                self.state.used.silences += 1;
                self.primary(primary, |it, out| it.handle_timeout(LATER, out));
            }
            Action::AskLease { primary } => return self.ask_lease(primary),
            Action::ServeLease { request } => self.serve(request),
            Action::AnswerLease { request } => self.answer(request),
            Action::LoseAnswer { request } => self.lose_answer(request),
            Action::TakeRole { replica, elected } => return self.take_role(replica, elected),
            Action::ReadLease { replica } => {
                let Some(version) = self.state.store.current.version() else { return false };
                let present = version.incarnation().clone();
                self.replica(replica).blanks_seen = vec![present];
            }
            Action::SeeDeposed { primary } => return self.see_deposed(primary),
            Action::SeeDeleted { primary } => {
                let Some(leader) = self.leader(primary) else { return false };
                leader.keeper.handle_seen(None);
            }
            Action::Elect { candidate, reaching } => return self.elect(candidate, reaching),
            Action::Crash { replica } => self.crash(replica),
            Action::Restart { replica } => self.restart(replica),
            Action::LoseDisk { replica } => self.lose_disk(replica),
            Action::DeleteLease => {
                self.state.used.deletions += 1;
                self.state.store.delete();
            }
            Action::CreateLease => {
                self.state.store.create();
            }
            Action::ElectorStartsRecovery { knowing } => {
                self.state.used.recoveries += 1;
                let last = self.state.store.in_force().filter(|_| knowing).cloned();
                self.state.elector = Some(Elector { last, reports: Default::default() });
            }
            Action::ElectorGetsReport { replica } => {
                if let Some(blank) = self.state.store.current.blank().cloned() {
                    self.replica(replica).see_blank(&blank);
                }
                let report = report(&self.state.replicas[replica]);
                if let Some(elector) = &mut self.state.elector {
                    elector.reports[replica] = report;
                }
            }
            Action::ElectorRecovers => return self.recover(),
            Action::Resume { replica, elected } => self.resume(replica, elected),
        }
        true
    }

    /// Completes all journal commands, unless journals are slow, and normalises the state.
    pub(crate) fn finish(mut self) -> State {
        if !self.cluster.bounds.slow_journals {
            while let Some(busy) = (0..REPLICAS).find(|number| !self.state.replicas[*number].commands.is_empty()) {
                self.journal_completes(busy);
            }
        }
        if self.cluster.is_broken(Broken::CountsOldSetOnly) {
            self.fake_newcomer_acks(false);
        }
        self.normalise();
        self.state
    }

    pub(crate) fn replica(&mut self, number: usize) -> &mut Replica {
        Arc::make_mut(&mut self.state.replicas[number])
    }

    pub(crate) fn leader(&mut self, number: usize) -> Option<&mut Leader> {
        match &mut self.replica(number).role {
            Role::Primary(leader) => Some(leader),
            _ => None,
        }
    }

    fn journal_completes(&mut self, number: usize) {
        let replica = self.replica(number);
        replica.sync();
        let last = replica.disk.last();
        match replica.role {
            Role::Down => {}
            Role::Backup(_, session) => self.backup(number, |it, out| {
                it.handle_durable(session, last, out);
                Ok(())
            }),
            Role::Primary(_) => self.primary(number, |it, out| it.handle_durable(NOW, it.epoch(), last, out)),
        }
    }

    // The primary.

    fn publish(&mut self, primary: usize) {
        self.state.used.publishes += 1;
        let message = Message {
            exchange: ShortStr::EMPTY,
            routing_key: ShortStr::EMPTY,
            properties: Bytes::new(),
            persistent: true,
            parts: None,
            body: Body::new(Bytes::copy_from_slice(&[self.state.used.publishes])),
        };
        self.write(primary, Record::Publish { targets: vec![QueueId(Index(1))], message });
    }

    pub(crate) fn write(&mut self, number: usize, record: Record) {
        let Some(leader) = self.leader(number) else { return };
        let frames = vec![frame(leader.primary.epoch(), leader.primary.last().index.next(), &record)];
        self.replica(number).commands.push(Command::Append(frames.clone()));
        self.primary(number, |it, out| it.handle_appended(NOW, &frames, out));
    }

    pub(crate) fn primary(
        &mut self,
        number: usize,
        input: impl FnOnce(&mut understudy_replication::Primary, &mut Vec<PrimaryOutput>),
    ) {
        let Some(leader) = self.leader(number) else { return };
        let mut out = Vec::new();
        input(&mut leader.primary, &mut out);
        self.execute_primary(number, out);
    }

    fn execute_primary(&mut self, number: usize, outputs: Vec<PrimaryOutput>) {
        for output in outputs {
            match output {
                PrimaryOutput::Send(stream, message) => self.send(number, stream, message),
                PrimaryOutput::Close(stream, _) => self.close_stream(number, stream),
                PrimaryOutput::ProposeSet(set) => {
                    let Some(leader) = self.leader(number) else { return };
                    let shrinks = set.len() < leader.primary.in_force().len();
                    leader.keeper.propose(set);
                    if shrinks && self.cluster.is_broken(Broken::ShrinksBeforeSwap) {
                        self.primary(number, |it, out| it.handle_outcome(NOW, SwapOutcome::Applied, out));
                    }
                }
                PrimaryOutput::SetInForce(set) => {
                    self.write(number, Record::InSyncSet { members: set.into_iter().collect() });
                }
                PrimaryOutput::Committed { committed, .. } => self.note_commit(number, committed),
                PrimaryOutput::Demote { .. } => return self.demote(number),
                PrimaryOutput::ReadLog(stream, from) => {
                    let log = self.state.replicas[number].received();
                    let frames = log.into_iter().filter(|frame| frame.position.index >= from).collect();
                    self.primary(number, |it, out| it.handle_log_read(NOW, stream, from, Ok(frames), out));
                }
                PrimaryOutput::TakeBase(..) => unreachable!("no log is cut, so none is needed: {output:?}"),
                PrimaryOutput::GiveWay(_) => unreachable!("no log is damaged: {output:?}"),
                PrimaryOutput::EndSync(_) | PrimaryOutput::CloseClients(_) | PrimaryOutput::ServeClients => {}
                PrimaryOutput::Received(_) => unreachable!("the model does not confirm from memory"),
            }
        }
    }

    fn send(&mut self, primary: usize, stream: StreamId, message: PrimaryMessage) {
        if matches!(&message, PrimaryMessage::Records(records) if records.frames.is_empty()) {
            return; // heartbeats are not modelled
        }
        let mut links = self.state.links.iter_mut();
        if let Some(link) = links.find(|link| link.primary == primary && link.stream == stream && link.open) {
            link.down.push_back(message);
        }
    }

    /// The primary closes a stream. Messages in flight are dropped; other interleavings deliver them first.
    fn close_stream(&mut self, primary: usize, stream: StreamId) {
        let Some(place) = self.state.links.iter().position(|it| it.primary == primary && it.stream == stream) else {
            return;
        };
        let link = self.state.links.remove(place);
        if link.open {
            self.disconnected(link.backup);
        }
    }

    fn note_commit(&mut self, number: usize, committed: Index) {
        let replica = &self.state.replicas[number];
        let Some(leader) = replica.leader() else { return };
        let (epoch, me) = (leader.primary.epoch(), replica.identity());
        let log = replica.received();
        let log = &log[..committed.0 as usize];
        let ledger = &mut self.state.ledger;
        let known = ledger.committers.entry(epoch).or_insert_with(|| me.clone());
        ledger.two_committed |= *known != me;
        ledger.confirmed_after_failover |= epoch > Epoch(1);
        ledger.diverged |= !log.starts_with(&ledger.committed) && !ledger.committed.starts_with(log);
        if log.len() > ledger.committed.len() {
            ledger.committed = log.to_vec();
        }
    }

    /// Closes the primary's streams, and makes it a backup that reads its log again (rule 5).
    pub(crate) fn demote(&mut self, number: usize) {
        let in_memory = self.cluster.names_processes();
        self.end_role(number);
        let replica = self.replica(number);
        replica.sync();
        replica.start(in_memory);
    }

    fn end_role(&mut self, number: usize) {
        let (mine, others) = std::mem::take(&mut self.state.links).into_iter().partition(|it| it.primary == number);
        self.state.links = others;
        let followers: Vec<Link> = mine;
        for link in followers.iter().filter(|link| link.open) {
            self.disconnected(link.backup);
        }
        for request in self.state.requests.iter_mut().filter(|request| request.replica == number) {
            request.timed_out = true;
        }
    }

    // The backup.

    fn backup(
        &mut self,
        number: usize,
        input: impl FnOnce(&mut understudy_replication::Backup, &mut Vec<BackupOutput>) -> Result<(), FollowError>,
    ) {
        let Role::Backup(backup, _) = &mut self.replica(number).role else { return };
        let mut out = Vec::new();
        let result = input(backup, &mut out);
        self.execute_backup(number, out);
        if result.is_err() {
            self.hang_up(number);
        }
    }

    pub(crate) fn execute_backup(&mut self, number: usize, outputs: Vec<BackupOutput>) {
        for output in outputs {
            let replica = self.replica(number);
            let reported = match &mut replica.role {
                Role::Backup(_, session) => session,
                _ => return,
            };
            match output {
                BackupOutput::PersistEpoch(epoch) => replica.commands.push(Command::PersistEpoch(epoch)),
                BackupOutput::Truncate(after) => replica.commands.push(Command::Truncate(after)),
                BackupOutput::Append(session, frames) => {
                    *reported = session;
                    replica.commands.push(Command::Append(frames));
                }
                BackupOutput::Barrier(session) => {
                    *reported = session;
                    replica.commands.push(Command::Barrier);
                }
                BackupOutput::Acknowledge(ack) => {
                    let mut links = self.state.links.iter_mut();
                    if let Some(link) = links.find(|link| link.backup == number && link.open) {
                        link.up = Some(ack);
                    }
                }
                BackupOutput::Close(_) => self.hang_up(number),
                BackupOutput::Apply(_) => {}
                _ => unreachable!("no follower needs a base: {output:?}"),
            }
        }
        if self.cluster.is_broken(Broken::AcknowledgesBeforeDurable) {
            let replica = self.replica(number);
            let received = replica.received().last().map(|frame| frame.position.index).unwrap_or_default();
            if let Role::Backup(backup, session) = &mut replica.role {
                let mut out = Vec::new();
                backup.handle_durable(*session, received, &mut out);
                if let Some(BackupOutput::Acknowledge(ack)) = out.pop() {
                    let mut links = self.state.links.iter_mut();
                    if let Some(link) = links.find(|link| link.backup == number && link.open) {
                        link.up = Some(ack);
                    }
                }
            }
        }
    }

    fn disconnected(&mut self, number: usize) {
        self.backup(number, |it, out| {
            it.handle_disconnected(NOW, true, out);
            Ok(())
        });
    }

    /// The backup closes its connection. An acknowledgement in flight may still arrive.
    pub(crate) fn hang_up(&mut self, number: usize) {
        for link in self.state.links.iter_mut().filter(|link| link.backup == number && link.open) {
            (link.open, link.down) = (false, VecDeque::new());
        }
        self.disconnected(number);
    }

    fn connect(&mut self, number: usize, to: usize) {
        let leads =
            self.state.replicas[to].leader().map(|leader| (leader.primary.epoch(), leader.primary.history().clone()));
        let Some((epoch, history)) = leads else { return };
        if self.state.links.iter().any(|link| link.backup == number && link.open) {
            self.hang_up(number);
        }
        let in_memory = self.cluster.names_processes();
        let takes_lower = self.cluster.is_broken(Broken::TakesLowerEpochs);
        let replica = self.replica(number);
        replica.connects += 1;
        if takes_lower && replica.backup().is_some_and(|backup| backup.known_epoch() > epoch) {
            replica.disk.epoch = epoch;
            replica.start(in_memory);
        }
        let Role::Backup(backup, _) = &mut replica.role else { return };
        let mut hello = backup.handle_connected(NOW);
        if self.cluster.is_broken(Broken::KeepsItsTail) {
            let end = hello.history.last().index;
            hello.history = history;
            hello.history.truncate_after(end);
        }
        let streams = [number, number + REPLICAS].map(|stream| StreamId(stream as u64));
        let older = self.state.links.iter().position(|link| (link.backup, link.primary) == (number, to));
        let older = older.map(|place| self.state.links[place].clone());
        let stream = if older.as_ref().is_some_and(|link| link.stream == streams[0]) { streams[1] } else { streams[0] };
        let by_name = self.cluster.is_broken(Broken::AcknowledgementsByName);
        let up = older.and_then(|link| link.up).filter(|_| by_name);
        self.state.links.push(Link { backup: number, primary: to, stream, open: true, down: VecDeque::new(), up });
        self.primary(to, |it, out| it.handle_hello(NOW, stream, &hello, 0, out));
        if self.cluster.is_broken(Broken::AdmitsTooEarly) {
            self.fake_newcomer_acks(true);
        }
    }

    fn deliver(&mut self, link: usize) {
        let link = &mut self.state.links[link];
        let number = link.backup;
        let Some(message) = link.down.pop_front() else { return };
        match message {
            PrimaryMessage::Welcome(welcome) => self.backup(number, |it, out| it.handle_welcome(NOW, welcome, out)),
            PrimaryMessage::Records(records) => self.backup(number, |it, out| it.handle_records(NOW, records, out)),
            PrimaryMessage::Base(base) => self.backup(number, |it, out| it.handle_base(NOW, base, out)),
            PrimaryMessage::Refusal(_) => self.hang_up(number),
            PrimaryMessage::Waiting(waiting) => self.backup(number, |it, out| it.handle_waiting(NOW, waiting, out)),
            PrimaryMessage::LogId(_) => unreachable!("the model's logs have no ID"),
            PrimaryMessage::Lag(_) => unreachable!("the model has no observers"),
            PrimaryMessage::Version(_) => {} // all replicas run the same build
        }
    }

    fn acknowledge(&mut self, link: usize) {
        let link = &mut self.state.links[link];
        let (primary, stream) = (link.primary, link.stream);
        let Some(ack) = link.up.take() else { return };
        self.primary(primary, |it, out| it.handle_acknowledge(NOW, stream, ack, out));
    }

    /// For broken rules: fakes acknowledgements of the whole log from backups outside the current set. With `at_once`,
    /// this happens even before they are proposed.
    fn fake_newcomer_acks(&mut self, at_once: bool) {
        for link in self.state.links.clone().iter().filter(|link| link.open) {
            let member = self.state.replicas[link.backup].identity().member(self.cluster.names_processes());
            let Some(leader) = self.state.replicas[link.primary].leader() else { continue };
            let (epoch, last) = (leader.primary.epoch(), leader.primary.last().index);
            let known =
                leader.primary.followers().any(|it| it.identity.member(false).name == member.name && it.durable < last);
            let proposed = leader.keeper.proposed().is_some_and(|set| set.contains(&member));
            if !leader.primary.in_force().contains(&member) && known && (at_once || proposed) {
                let ack = Acknowledge { epoch, durable: last, received: last };
                self.primary(link.primary, |it, out| it.handle_acknowledge(NOW, link.stream, ack, out));
            }
        }
    }

    // Failures.

    fn crash(&mut self, number: usize) {
        self.state.used.crashes += 1;
        self.stop_process(number);
        if self.cluster.bounds.in_memory {
            self.replica(number).disk.log.clear();
        }
    }

    fn stop_process(&mut self, number: usize) {
        self.end_role(number);
        for link in self.state.links.iter_mut().filter(|link| link.backup == number && link.open) {
            (link.open, link.down) = (false, VecDeque::new());
        }
        let replica = self.replica(number);
        replica.commands.clear();
        (replica.role, replica.connects) = (Role::Down, 0);
        replica.blanks_seen.clear();
    }

    fn restart(&mut self, number: usize) {
        let (in_memory, resumes) =
            (self.cluster.names_processes(), self.cluster.is_broken(Broken::ResumesAfterRestart));
        let replica = self.replica(number);
        if !resumes {
            replica.process += 1;
        }
        replica.start(in_memory);
    }

    fn lose_disk(&mut self, number: usize) {
        self.state.used.lost_disks += 1;
        self.stop_process(number);
        let (in_memory, same) = (self.cluster.names_processes(), self.cluster.is_broken(Broken::NewStoreIsOldStore));
        let replica = self.replica(number);
        replica.disk = Default::default();
        replica.process += 1;
        if !same {
            replica.store += 1;
        }
        replica.start(in_memory);
    }

    /// Merges states that differ only in what no action reads.
    fn normalise(&mut self) {
        let deletions_left = self.state.used.deletions < self.cluster.bounds.deletions;
        let store = &self.state.store;
        self.state.requests.retain(|request| {
            // A delayed creation of a blank Lease adds nothing, because any process may create one at any time.
            let makes_something = request.request != LeaseRequest::Create || request.content.is_some();
            let would_apply = store.would_apply(&request.request) || (deletions_left && request.content.is_some());
            !request.timed_out || (request.answer.is_none() && would_apply && makes_something)
        });
        self.state.links.sort_by_key(|link| (link.backup, link.primary, link.stream));
        if store.current.lease().is_some() && !self.cluster.is_broken(Broken::RecoversFromOldReports) {
            self.state.elector = None;
        }
    }
}
