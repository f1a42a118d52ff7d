//! The node as a backup: which primary to follow, and how its records and snapshots reach the journal and the state.

use std::time::Duration;

use understudy_core::Core;
use understudy_election::Lease;
use understudy_journal::Flaw;
use understudy_record::variant::{Variant, is_broken};
use understudy_record::version::UnknownVersion;
use understudy_record::{Epoch, Frame, Identity, Index, ReplicaName};
use understudy_replication::{Backup, BackupConfig, BackupOutput, FollowError, LeaseRequest, PrimaryMessage};

use super::Node;
use crate::context::Failure;
use crate::donor::check_plans;
use crate::frames::unknown_kind;
use crate::intake::{fits, fits_in_new_log};
use crate::role::Role;
use crate::standby::Standby;
use crate::upstream::Upstream;
use crate::{BacklogSender, ChunkToSend, Inconsistency, JournalCommand, Recovered, ToPrimary, UpstreamEvent, Writer};

impl Node {
    pub(super) fn become_backup(&mut self, recovered: Recovered) {
        if self.cx.shutdown.is_requested() {
            return self.cx.shutdown.end();
        }
        if self.standby.as_ref().is_some_and(Standby::is_promoted) {
            return;
        }
        let config = BackupConfig {
            me: self.cx.me.clone(),
            replicated_only: self.cx.config.replicated_only,
            backup_timeout: self.cx.config.backup_timeout,
            knows: self.cx.io.supported_versions(),
        };
        let Recovered { core, log, recorded_sets, inconsistency } = recovered;
        tracing::info!(last = %log.history.last(), applied = %log.applied, epoch = %log.known_epoch, "recovered the local log");
        let mut backup = Backup::new(self.cx.now, config, log);
        if self.cx.transient.confirm_from_memory {
            backup.enable_confirms_from_memory();
        }
        self.cx.core = core;
        if let Some(divergence) = inconsistency {
            tracing::error!("the state has diverged from the primary's, so a full resync follows: {}", divergence.text);
            self.divergences.note_own(divergence);
        }
        self.recorded_sets = recorded_sets;
        self.role = Role::Backup(Box::new(backup), Upstream::default());
        self.begin_observing();
        self.follow_lease();
        self.publish_status();
    }

    /// Follows the holder of the Lease, or becomes the primary if the holder is this process.
    pub(super) fn follow_lease(&mut self) {
        let cx = &mut self.cx;
        let Role::Backup(backup, upstream) = &mut self.role else { return };
        let Some((lease, version)) = self.lease.held() else { return };
        // The store's version is the higher one if an administrator has restored an old Lease.
        if let Err(why) = cx.io.supported_versions().check(lease.cluster_version().max(backup.cluster_version())) {
            return self.suspend_for_upgrade(why);
        }
        self.needs_upgrade = None;
        let Some(holder) = lease.holder() else { return };
        let resumes = is_broken(Variant::ResumeOldRole) && holder.store == cx.me.store;
        // Rule 8: the process counts, not its name. An earlier process's role is vacant until an election.
        if *holder == cx.me || resumes {
            let (lease, version) = (lease.clone(), version.clone());
            // A stopping backup that was elected before it left the set takes the role, and then switches over.
            let is_fit = !cx.shutdown.is_requested() || backup.is_clean();
            if is_fit && (lease.epoch() > backup.history().last().epoch || resumes) {
                if self.lease.is_current(&version) {
                    self.become_primary(lease, version);
                } else if self.lease.begin_read(cx.now, lease.epoch()) {
                    cx.io.request_lease(lease.epoch(), LeaseRequest::Read);
                }
            }
            return;
        }
        if !upstream.set_target((holder.name != cx.me.name).then(|| (lease.epoch(), holder.name.clone()))) {
            return;
        }
        upstream.reset_backoff(cx.now);
        if upstream.link().is_some() {
            self.disconnect(true);
        }
        self.tick_backup();
    }

    /// Without a Lease, follows a replica that claims to be the primary. It restores the Lease once it reaches every member
    /// (rule 7). If its epoch is over, the hello tells it so (rule 5); no election is possible while it claims the role.
    pub(super) fn follow_without_lease(&mut self, epoch: Epoch, primary: ReplicaName) {
        let Role::Backup(_, upstream) = &mut self.role else { return };
        if self.standby.is_some()
            || self.lease.lease().is_some()
            || upstream.link().is_some()
            || primary == self.cx.me.name
        {
            return;
        }
        upstream.set_target(Some((epoch, primary)));
        self.tick_backup();
    }

    pub(super) fn tick_backup(&mut self) {
        if self.lease.is_read_due(self.cx.now) {
            self.follow_lease();
        }
        self.step_backup(|backup, now, out| {
            backup.handle_timeout(now, out);
            Ok(())
        });
        if let Role::Backup(_, upstream) = &mut self.role
            && !self.cx.shutdown.is_requested()
            && !self.intake.is_paused(self.cx.now)
        {
            upstream.dial_if_due(self.cx.now, &mut *self.cx.io);
        }
    }

    pub(super) fn handle_upstream(&mut self, link: u64, event: UpstreamEvent) {
        if !matches!(&self.role, Role::Backup(_, upstream) if upstream.link() == Some(link)) {
            return; // from an earlier connection
        }
        if !self.make_room(&event) {
            return self.disconnect(true);
        }
        let Role::Backup(backup, upstream) = &mut self.role else { return };
        if let Some(reason) = unknown_kind(&event) {
            return self.leave_for_upgrade(reason);
        }
        if backup.primary().is_some() && !matches!(event, UpstreamEvent::Closed { reset: false, .. }) {
            self.terms.note_contact(self.cx.now);
        }
        match event {
            UpstreamEvent::Connected(sender) => {
                upstream.handle_connected(sender);
                let mut hello = backup.handle_connected(self.cx.now);
                self.intake.adjust(&mut hello, self.cx.now);
                upstream.send(ToPrimary::Hello(Box::new(hello), self.divergences.own().map(|own| own.at)));
            }
            UpstreamEvent::Message(message) => {
                if let PrimaryMessage::Welcome(welcome) = &message {
                    upstream.handle_welcome(self.cx.now);
                    tracing::info!(primary = %welcome.primary, epoch = %welcome.epoch, resume = ?welcome.resume, "following the primary");
                }
                match (&mut self.standby, &message) {
                    (Some(standby), PrimaryMessage::Welcome(_)) => standby.note_welcome(),
                    (Some(standby), PrimaryMessage::Refusal(refusal)) => standby.note_refusal(&refusal.reason),
                    (Some(standby), PrimaryMessage::Lag(lag)) => standby.note_lag(self.cx.now, *lag),
                    (None, PrimaryMessage::Refusal(refusal)) => {
                        tracing::debug!(epoch = %refusal.epoch, "refused: {}", refusal.reason);
                    }
                    _ => {}
                }
                self.step_backup(|backup, now, out| backup.handle_message(now, message, out));
            }
            UpstreamEvent::Backlog(backlog, taken) => {
                self.step_backup(|backup, now, out| backup.handle_backlog(now, backlog, out));
                _ = taken.send(());
            }
            UpstreamEvent::Closed { reset, reason } => {
                self.standby.iter_mut().for_each(|standby| standby.note_closed(&reason));
                upstream.report_closed(backup.primary().is_some(), reason);
                self.disconnect(reset);
                self.publish_status(); // the elector waits for this witness
            }
        }
    }

    /// Returns whether the volume has room for what has arrived.
    fn make_room(&mut self, event: &UpstreamEvent) -> bool {
        let frames: &[Frame] = match event {
            UpstreamEvent::Message(PrimaryMessage::Records(records)) => &records.frames,
            UpstreamEvent::Backlog(backlog, _) => &backlog.frames,
            UpstreamEvent::Message(PrimaryMessage::Base(base)) => {
                return self.intake.admits(base, self.standby.is_some(), &self.cx);
            }
            _ => return true,
        };
        let is_listed = |lease: &Lease| lease.in_sync().iter().any(|member| member.store == self.cx.me.store);
        let is_member = || self.standby.is_none() && self.lease.lease().is_none_or(is_listed);
        let mut has_room: bool = fits(frames, is_member, &self.cx);
        let is_short: bool = !has_room || self.cx.alarms.disk.is_some() || !fits_in_new_log(frames, &self.cx);
        if let (Role::Backup(backup, _), true) = (&self.role, is_short) {
            let resync = backup.catch_up(self.cx.now).filter(|progress| progress.place == 0);
            if resync.is_some() {
                has_room =
                    has_room && fits_in_new_log(frames, &self.cx) || self.intake.fits_in_reserve(frames, &self.cx);
            }
            if resync.is_some() && self.standby.is_none() {
                self.intake.release_if_allowed(self.recorded_sets.latest(), &mut self.cx);
            }
            match resync {
                _ if has_room => {}
                Some(resync) => self.intake.pause_resync(resync.bytes.saturating_sub(resync.bytes_done), &self.cx),
                None => {
                    let last: Index = backup.history().last().index;
                    let in_sync = self.lease.lease().filter(|_| self.standby.is_none()).map(Lease::in_sync);
                    self.intake.pause_log(last, in_sync, self.checkpoints.is_running(), &self.cx);
                }
            }
        }
        has_room
    }

    /// Runs one step of the replication and carries out its outputs. An error is the primary's, and closes the connection.
    pub(super) fn step_backup(
        &mut self,
        step: impl FnOnce(&mut Backup, Duration, &mut Vec<BackupOutput>) -> Result<(), FollowError>,
    ) {
        let Role::Backup(backup, _) = &mut self.role else { return };
        let mut outputs = Vec::new();
        let outcome = step(backup, self.cx.now, &mut outputs);
        self.standby.iter_mut().for_each(|standby| standby.note_log(backup));
        self.carry_out_backup(outputs);
        if let Some(divergence) = self.cx.core.take_difference()
            && !self.divergences.is_abandoned()
        {
            self.abandon_state(Inconsistency { at: divergence.index, text: divergence.to_string() });
        }
        let Err(error) = outcome else { return };
        match &mut self.role {
            Role::Backup(_, upstream) if matches!(error, FollowError::ForeignLog { .. }) => {
                upstream.report_foreign_log(&error);
            }
            _ => tracing::warn!("cannot follow the primary: {error}"),
        }
        self.disconnect(true);
    }

    pub(super) fn carry_out_backup(&mut self, outputs: Vec<BackupOutput>) {
        for output in outputs {
            let cx = &mut self.cx;
            let Role::Backup(_, upstream) = &mut self.role else { return };
            match output {
                BackupOutput::PersistEpoch(epoch) => cx.io.order(JournalCommand::PersistEpoch(epoch)),
                BackupOutput::PersistVersion(version) => cx.io.order(JournalCommand::PersistVersion(version)),
                BackupOutput::PersistLogId(log_id) => cx.io.order(JournalCommand::PersistLogId(log_id)),
                BackupOutput::Truncate(after) => {
                    tracing::info!(%after, "truncating records that the primary does not have");
                    self.recorded_sets.cut_after(after);
                    cx.io.order(JournalCommand::Truncate(after));
                }
                BackupOutput::Append(session, frames) => {
                    self.note_appended(&frames, frames.iter().map(Frame::len).sum());
                    self.cx.io.order(JournalCommand::Append(Writer::Backup(session), frames));
                }
                BackupOutput::Barrier(session) => cx.io.order(JournalCommand::Barrier(Writer::Backup(session))),
                BackupOutput::BeginBase => {
                    self.checkpoints.cancel(cx);
                    cx.core = Core::new(cx.config.seed);
                    cx.io.order(JournalCommand::BeginBase);
                    self.intake.begin_resync(cx);
                }
                BackupOutput::CompleteBase(session) => cx.io.order(JournalCommand::CompleteBase(session)),
                BackupOutput::Apply(frames) => self.apply(&frames),
                BackupOutput::ApplyBase(frames) => {
                    let applied = frames.into_iter().try_for_each(|frame| {
                        let piece = frame.decode_base().map_err(|error| error.to_string())?;
                        cx.core.apply_base(piece).map_err(|error| error.to_string())
                    });
                    if let Err(reason) = applied {
                        return self
                            .fail(Failure::Fatal(format!("the primary's snapshot cannot be applied: {reason}")));
                    }
                }
                BackupOutput::Acknowledge(ack) => _ = upstream.send(ToPrimary::Acknowledge(ack, cx.alarms)),
                BackupOutput::CaughtUp(floor) => {
                    tracing::info!(%floor, "caught up");
                    self.divergences.resolve_own();
                    upstream.send(ToPrimary::CaughtUp(floor));
                }
                BackupOutput::Fetch { epoch, sync_id, queues } => {
                    upstream.send(ToPrimary::Fetch { epoch, sync_id, queues });
                }
                BackupOutput::Close(reason) => {
                    tracing::warn!("closing the connection to the primary: {reason}");
                    upstream.close(&mut *cx.io);
                }
                BackupOutput::Recover => return self.recover(),
            }
        }
    }

    /// Serves part of another replica's snapshot.
    pub(super) fn read_planned(
        &mut self,
        donor: &Identity,
        mut chunks: Vec<(ChunkToSend, BacklogSender)>,
    ) -> Result<(), String> {
        let (Role::Backup(backup, _), true) = (&self.role, *donor == self.cx.me) else {
            return Err(format!("this process is not the backup {donor}"));
        };
        check_plans(chunks.iter_mut().map(|(chunk, _)| chunk), backup)?;
        self.cx.io.read_backlogs(chunks);
        Ok(())
    }

    fn disconnect(&mut self, reset: bool) {
        let Role::Backup(backup, upstream) = &mut self.role else { return self.cx.io.hang_up() };
        upstream.close(&mut *self.cx.io);
        let mut outputs = Vec::new();
        backup.handle_disconnected(self.cx.now, reset, &mut outputs);
        self.carry_out_backup(outputs);
    }

    /// Applies committed records.
    fn apply(&mut self, frames: &[Frame]) {
        for frame in frames {
            if self.has_ended() || self.divergences.is_abandoned() {
                return;
            }
            let at = frame.position.index;
            match frame.decode_record() {
                // Not a divergence: the bytes are the primary's, and this build cannot decode them.
                Err(error) => self.fail(Failure::Fatal(format!("committed record {at} cannot be read: {error}"))),
                Ok(record) => {
                    if let Err(error) = self.cx.core.apply(at, &record) {
                        let text = format!("committed record {at} cannot be applied: {error}");
                        self.abandon_state(Inconsistency { at, text });
                    }
                }
            }
        }
    }

    /// Marks the store as diverged, leaves the in-sync set and stops.
    fn abandon_state(&mut self, divergence: Inconsistency) {
        let reason = format!("the state has diverged from the primary's: {}", divergence.text);
        let Role::Backup(backup, upstream) = &mut self.role else { return };
        if !backup.is_clean() {
            // The fault is in an incomplete snapshot, so the store that it was to replace is not marked.
            return self.fail(Failure::Fatal(reason));
        }
        tracing::error!("{reason}; stopping for a full resync");
        let cx = &mut self.cx;
        backup.handle_inconsistent();
        let is_sent = upstream.send(ToPrimary::Leaving(reason.clone(), Some(divergence.at)));
        cx.shared.set_failure(reason);
        cx.io.mark_flawed(Flaw::Inconsistent(divergence.at));
        self.checkpoints.cancel(cx);
        self.divergences.abandon_state(divergence);
        cx.shutdown.request(cx.now);
        if !is_sent {
            cx.shutdown.end(); // there is no primary to wait for
        }
    }

    /// This build cannot serve at the Lease's cluster version. It does not follow until an election or an upgrade changes that.
    fn suspend_for_upgrade(&mut self, why: UnknownVersion) {
        let reason = format!("this build {why}");
        if self.needs_upgrade.as_ref() != Some(&reason) {
            tracing::error!("{reason}");
            self.needs_upgrade = Some(reason);
        }
        let Role::Backup(_, upstream) = &mut self.role else { return };
        upstream.set_target(None);
        if upstream.link().is_some() {
            self.disconnect(true);
        }
        self.publish_status();
    }

    /// This build cannot read the primary's next record, and leaves the in-sync set. Its log stays valid for a newer build. The
    /// process keeps running, because a restart would not help.
    fn leave_for_upgrade(&mut self, reason: String) {
        let Role::Backup(_, upstream) = &self.role else { return };
        tracing::error!("{reason}");
        upstream.send(ToPrimary::Leaving(reason.clone(), None));
        self.needs_upgrade = Some(reason);
        self.checkpoints.cancel(&mut self.cx);
        self.cx.core = Core::new(self.cx.config.seed);
        // The primary ends the stream once it has read that message. Whatever arrives until then is ignored.
        self.role = Role::Recovering;
        self.publish_status();
    }
}
