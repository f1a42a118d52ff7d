//! One replica's event loop body. It dispatches events to the current role and changes roles. It never blocks. Every batch of
//! events ends in [`Node::settle`], which encodes new records once and passes the same frames to the journal and the backups.

mod backup;
mod primary;
mod standby;
mod status;
mod stop;

use std::sync::Arc;
use std::time::Duration;

use understudy_core::{AutoDeleteGrace, Core, RemovalEntry, Time};
use understudy_election::Stored;
use understudy_record::{Alarms, Epoch, Frame, Identity};
use understudy_replication::LeaseAnswer;

use crate::checkpoint::Checkpoints;
use crate::context::{Context, Failure};
use crate::divergence::{DamagedReads, Divergences};
use crate::intake::Intake;
use crate::lease_view::LeaseView;
use crate::restart::Restart;
use crate::role::Role;
use crate::shutdown::{Hibernation, Shutdown};
use crate::standby::Standby;
use crate::terms::Terms;
use crate::{
    ClientEvent, ControlEvent, Event, FollowerEvent, Inspection, JournalCommand, JournalEvent, LeaseEvent, MemoryPlan,
    NodeConfig, NodeIo, Outgoing, RecordedSets, Recovered, Shared, TransientOptions, Writer,
};

/// Units of [`Core::take_work`] in one slice: about 5 ms, and more than a full read of ordinary publishes takes.
const SLICE_WORK: usize = 8192;

/// The documented target by which log pipelines select audit entries.
const AUDIT_TARGET: &str = "understudy_broker::peers::audit";

pub struct Node {
    role: Role,
    cx: Context,
    lease: LeaseView,
    checkpoints: Checkpoints,
    recorded_sets: RecordedSets,
    divergences: Divergences,
    damaged_reads: DamagedReads,
    intake: Intake,
    hibernation: Hibernation,
    /// Set if this node follows another cluster.
    standby: Option<Standby>,
    /// After a switchover that precedes this replica's removal, clients are refused rather than proxied until then.
    refuses_clients_until: Option<Duration>,
    /// Why this replica is inactive until it gets a newer build.
    needs_upgrade: Option<String>,
    auto_delete_grace: AutoDeleteGrace,
    /// The wall clock at the start of the current turn.
    wall_ms: u64,
    terms: Terms,
    next_memory_report: Duration,
    /// Whether all input since the last settle was replicas' durable positions. `None` if there was no input.
    is_only_progress: Option<bool>,
}

impl Node {
    /// `now` is on the same monotonic clock as every later turn. `log_bytes` is the size of the log at startup.
    pub fn new(
        now: Duration,
        config: NodeConfig,
        me: Identity,
        io: Box<dyn NodeIo>,
        shared: Arc<Shared>,
        recovered: Recovered,
        log_bytes: u64,
    ) -> Self {
        let (core, shutdown, alarms) = (Core::new(0), Shutdown::Running, Alarms::default());
        let (transient, memory) = (TransientOptions::default(), MemoryPlan::unlimited(config.memory_budget));
        let mut node = Self {
            role: Role::Recovering,
            checkpoints: Checkpoints::new(config.checkpoint_bytes, log_bytes),
            cx: Context {
                config,
                transient,
                left_for_slow_disk: None,
                me,
                core,
                io,
                shared,
                shutdown,
                alarms,
                memory,
                slice_work: SLICE_WORK,
                now,
            },
            lease: LeaseView::default(),
            recorded_sets: RecordedSets::default(),
            divergences: Divergences::default(),
            damaged_reads: DamagedReads::default(),
            intake: Intake::default(),
            hibernation: Hibernation::default(),
            standby: None,
            refuses_clients_until: None,
            needs_upgrade: None,
            auto_delete_grace: AutoDeleteGrace::DEFAULT,
            wall_ms: 0,
            terms: Terms::default(),
            next_memory_report: now,
            is_only_progress: None,
        };
        let stopped = node.cx.io.stopped();
        if stopped.is_empty() {
            node.become_backup(recovered);
        } else {
            node.role = Role::Restarting(Box::new(Restart::begin(recovered, stopped, &mut node.cx)));
        }
        node
    }

    /// Takes effect when this replica next becomes the primary.
    pub fn set_auto_delete_grace(&mut self, grace: AutoDeleteGrace) {
        self.auto_delete_grace = grace;
    }

    /// Call it before the first turn.
    pub fn set_transient_options(&mut self, options: TransientOptions) {
        self.cx.transient = options;
        if let (true, Role::Backup(backup, _)) = (options.confirm_from_memory, &mut self.role) {
            backup.enable_confirms_from_memory();
        }
    }

    /// The log begins with a snapshot and has no checkpoint, so one is due.
    pub fn note_snapshot(&mut self) {
        self.checkpoints.note_snapshot();
    }

    /// Replaces the default size of a slice. A simulation uses a small one, so that small workloads are sliced too.
    pub fn set_slice_work(&mut self, units: usize) {
        self.cx.slice_work = units.max(1);
    }

    /// The replicated state, for comparison in tests.
    pub fn core(&self) -> &Core {
        &self.cx.core
    }

    /// The process must exit after this turn.
    pub fn has_ended(&self) -> bool {
        self.cx.shutdown.has_ended()
    }

    /// Another turn would make progress even without an event.
    pub fn has_work(&self) -> bool {
        matches!(&self.role, Role::Primary(role) if role.has_work(&self.cx))
            || self.cx.core.has_deleted()
            || self.checkpoints.wants_slice(&self.cx)
    }

    /// When a turn is due even without an event or a tick.
    pub fn wakes_at(&self) -> Option<Duration> {
        if let Role::Primary(role) = &self.role { role.wakes_at() } else { None }
    }

    /// `false` while so many jobs are deferred that further [`ClientEvent`]s should stay in their inbox.
    pub fn accepts_client_events(&self) -> bool {
        !matches!(&self.role, Role::Primary(role) if role.is_overloaded())
    }

    /// Begins a turn, which ends with [`Node::settle`]. Handle waiting events before calling [`Node::tick`]: otherwise a pause of
    /// this process makes its peers look silent.
    pub fn begin_turn(&mut self, time: Time) {
        (self.cx.now, self.wall_ms) = (time.steady, time.wall_ms);
        self.cx.core.set_time(time);
        self.cx.core.free_deleted();
        if let Role::Primary(role) = &mut self.role {
            role.begin_turn(&mut self.cx);
        }
    }

    pub fn handle_client(&mut self, event: ClientEvent) {
        self.is_only_progress = Some(false);
        if !matches!(event, ClientEvent::Commands { .. }) {
            self.write_batch();
        }
        if let Role::Primary(role) = &mut self.role {
            role.handle_client(event, &mut self.cx).unwrap_or_else(|failure| self.fail(failure));
        } else if let ClientEvent::Opened { outbox, .. } = &event {
            _ = outbox.sender.send(Outgoing::Force(self.cx.not_primary()));
        }
    }

    pub fn handle(&mut self, event: Event) {
        *self.is_only_progress.get_or_insert(true) &= matches!(
            event,
            Event::Journal(JournalEvent::Durable(..)) | Event::Follower(_, FollowerEvent::Acknowledge(_))
        );
        self.write_batch();
        match event {
            Event::Journal(event) => self.handle_journal(event),
            Event::Follower(stream, event) => self.handle_backup_stream(stream, event),
            Event::Upstream(link, event) => self.handle_upstream(link, event),
            Event::Lease(LeaseEvent::Seen(seen)) => self.handle_lease_seen(seen),
            Event::Lease(LeaseEvent::Answer(epoch, answer)) => self.handle_lease_answer(epoch, answer),
            Event::Control(event) => self.handle_control(event),
            // A primary acts on them at the end of this batch; a backup sends them with its next acknowledgement.
            Event::Alarms(alarms) => self.cx.alarms = alarms,
            Event::Settings(settings) => {
                if let Role::Primary(role) = &mut self.role {
                    role.set_min_in_sync(self.cx.now, settings.min_in_sync);
                }
                self.cx.config.settings = settings;
                self.set_consumer_timeout();
            }
            Event::Checkpoint(event) => {
                self.checkpoints.handle(event, &mut self.cx).unwrap_or_else(|failure| self.fail(failure));
            }
            Event::Loaded(epoch, queue, messages) => {
                let Some(role) = self.role.primary_of(epoch) else { return };
                role.handle_loaded(queue, messages, &mut self.cx.core).unwrap_or_else(|failure| self.fail(failure));
            }
            Event::PartLoaded(epoch, load, body) => {
                let Some(role) = self.role.primary_of(epoch) else { return };
                role.handle_part_loaded(load, body, &mut self.cx.core).unwrap_or_else(|failure| self.fail(failure));
            }
            // No peer has supplied the message either, so none would be a better primary. The backup tries again.
            Event::BacklogDamaged(_, reason) => {
                self.damaged_reads.note(&format!("messages that a backup fetches cannot be read back: {reason}"));
            }
        }
    }

    /// Checks timeouts. Call it every few milliseconds.
    pub fn tick(&mut self) {
        self.is_only_progress = Some(false);
        self.write_batch();
        match &mut self.role {
            Role::Restarting(restart) => restart.tick(&mut self.cx),
            Role::Recovering => {}
            Role::Backup(..) => self.tick_backup(),
            Role::Primary(role) => role.tick(&mut self.cx),
        }
        self.checkpoints.observe_damage(self.cx.io.damage());
        self.tick_shutdown();
    }

    /// Carries out the consequences of the batch, until nothing more follows from them.
    pub fn settle(&mut self) {
        self.write_batch();
        let is_only_progress: bool = self.is_only_progress.take() == Some(true);
        match &mut self.role {
            Role::Primary(role) => role.begin_settle(is_only_progress, &mut self.cx),
            _ => self.cx.core.set_switchover(false),
        }
        while let Role::Primary(role) = &mut self.role {
            role.request_loads(&mut self.cx);
            if !role.holds_records(&self.cx) {
                self.write_records();
            }
            if !self.carry_out_primary() {
                break;
            }
        }
        self.cx.core.take_warnings().iter().for_each(|warning| tracing::warn!("{warning}"));
        for RemovalEntry { user, change, messages, .. } in self.cx.core.take_removals() {
            match user {
                Some(user) => tracing::info!(target: AUDIT_TARGET, ?user, ?change, messages, "removal by a user"),
                None => tracing::info!(target: AUDIT_TARGET, ?change, messages, "messages removed"),
            }
        }
        if let Role::Primary(role) = &mut self.role {
            role.end_settle(&mut self.cx);
        }
        self.checkpoints.drive(&self.role, &self.recorded_sets, &mut self.cx);
    }

    fn write_batch(&mut self) {
        if let Role::Primary(role) = &mut self.role {
            role.write_batch(&mut self.cx.core);
        }
    }

    fn handle_control(&mut self, event: ControlEvent) {
        let cx = &mut self.cx;
        match (event, &mut self.role) {
            (ControlEvent::HandOver { epoch, to, goes_away, reply }, Role::Primary(role)) => {
                role.request_switchover(epoch, to, goes_away, reply, cx);
            }
            (ControlEvent::ReadDefinitions { topology, reply }, Role::Primary(_)) => {
                _ = reply.send(Ok(cx.core.definitions(topology)));
            }
            (ControlEvent::Administer(commands, reply), Role::Primary(role)) => role.administer(commands, reply, cx),
            (ControlEvent::Administer(_, reply), _) => _ = reply.send(Err(cx.not_primary())),
            (ControlEvent::Barrier(reply), Role::Primary(role)) => role.commit_barrier(reply, cx),
            (ControlEvent::SetLinkEnds(ends), _) => cx.core.set_link_ends(ends),
            (ControlEvent::Seal(sealed, claim, reply), Role::Primary(role)) => role.seal(sealed, claim, reply, cx),
            (ControlEvent::Seal(.., reply), _) => _ = reply.send(Err(cx.not_primary())),
            (ControlEvent::Inspect(Inspection(read)), Role::Primary(_)) => read(&cx.core),
            (ControlEvent::Inspect(_) | ControlEvent::Barrier(_), _) => {}
            (ControlEvent::HandOver { reply, .. }, _) => _ = reply.send(Err(cx.not_primary())),
            (ControlEvent::ReadDefinitions { reply, .. }, _) => _ = reply.send(Err(cx.not_primary())),
            (ControlEvent::Move(request, reply), Role::Primary(role)) => role.request_move(*request, reply),
            (ControlEvent::Move(_, reply), _) => _ = reply.send(Err(cx.not_primary())),
            (ControlEvent::AdvanceTransfer(answer, reply), Role::Primary(role)) => {
                role.advance_transfer(answer, reply, cx)
            }
            (ControlEvent::AdvanceTransfer(_, reply), _) => _ = reply.send(Err(cx.not_primary())),
            (ControlEvent::ReceiveTransfer(request, reply), Role::Primary(role)) => {
                role.receive_transfer(*request, reply, cx)
            }
            (ControlEvent::ReceiveTransfer(_, reply), _) => _ = reply.send(Err(cx.not_primary())),
            (ControlEvent::PromoteStandby(required, reply), _) => self.promote_standby(required, reply),
            (ControlEvent::Follow(epoch, primary), _) => self.follow_without_lease(epoch, primary),
            (ControlEvent::Shutdown, _) => self.stop(),
            (ControlEvent::PrepareHibernation, _) => self.hibernation.announce(cx.now, &cx.shared),
        }
    }

    fn handle_journal(&mut self, event: JournalEvent) {
        match event {
            JournalEvent::Durable(..) if matches!(self.role, Role::Restarting(_)) => {
                if let Role::Restarting(restart) = std::mem::replace(&mut self.role, Role::Recovering) {
                    self.become_backup(restart.into_recovered());
                }
            }
            JournalEvent::Durable(Writer::Primary(epoch), index) => {
                if let Role::Primary(role) = &mut self.role {
                    role.handle_durable(self.cx.now, epoch, index);
                }
            }
            JournalEvent::Durable(Writer::Backup(session), index) => self.step_backup(|backup, _, out| {
                backup.handle_durable(session, index, out);
                Ok(())
            }),
            JournalEvent::BaseCompleted(session) => {
                self.note_snapshot();
                self.step_backup(|backup, _, out| {
                    backup.handle_base_completed(session, out);
                    Ok(())
                });
            }
            JournalEvent::Rebuilt(recovered) => self.become_backup(*recovered),
            JournalEvent::Installed(installed) => {
                self.checkpoints.handle_installed(*installed, &mut self.role, &mut self.recorded_sets, &mut self.cx);
            }
            JournalEvent::Failed(reason) => self.fail(Failure::Fatal(reason)),
        }
    }

    /// The Lease may promote this process, demote it, or name another primary to follow.
    fn handle_lease_seen(&mut self, seen: Stored) {
        if self.standby.is_some() || !self.lease.observe(seen) {
            return;
        }
        self.note_term();
        self.publish_status();
        match &mut self.role {
            Role::Primary(role) => {
                if let Some(demotion) = role.handle_lease_seen(self.cx.now, self.lease.lease()) {
                    self.demote(&demotion);
                }
            }
            Role::Backup(..) => self.follow_lease(),
            Role::Restarting(_) | Role::Recovering => {}
        }
    }

    fn handle_lease_answer(&mut self, epoch: Epoch, answer: LeaseAnswer) {
        match &mut self.role {
            Role::Primary(role) => {
                if let Some(demotion) = role.handle_lease_answer(epoch, answer, &self.cx) {
                    self.demote(&demotion);
                }
            }
            Role::Backup(..) | Role::Recovering => {
                if let Some(seen) = self.lease.handle_answer(epoch, answer) {
                    self.handle_lease_seen(seen);
                }
            }
            Role::Restarting(restart) => {
                let Some(seen) = restart.handle_answer(answer, &mut self.cx) else { return };
                let log_id = seen.lease().and_then(|lease| lease.continuity().log_id);
                self.handle_lease_seen(seen);
                if let Role::Restarting(restart) = &mut self.role {
                    restart.clear_stop(log_id, &mut self.cx);
                }
            }
        }
    }

    /// Discards the state, which may run ahead of the commit, and reads it from the journal again.
    fn recover(&mut self) {
        self.cx.io.hang_up();
        self.checkpoints.cancel(&mut self.cx);
        self.cx.shared.set_slow_backups(Vec::new());
        self.cx.shared.set_has_slow_disk(false);
        self.role = Role::Recovering;
        self.cx.core = Core::new(0);
        if !self.has_ended() {
            let NodeConfig { seed, accept_differences, .. } = self.cx.config;
            self.cx.io.order(JournalCommand::Rebuild { seed, accept_differences });
        }
        self.publish_status();
    }

    fn note_appended(&mut self, frames: &[Frame], bytes: usize) {
        self.checkpoints.note_written(bytes);
        frames.iter().for_each(|frame| self.recorded_sets.note(frame));
    }

    fn set_consumer_timeout(&mut self) {
        let timeout = self.cx.config.settings.consumer_timeout;
        self.cx.core.set_consumer_timeout((!timeout.is_zero()).then_some(timeout));
    }
}
