//! The primary role: all state that begins with a promotion and ends with a demotion, and the order in which its components run.

mod administration;
mod allowance;
mod catch_ups;
mod chosen_queues;
mod clients;
mod consumer_bias;
mod flow;
mod jobs;
mod lease_writer;
mod linger;
mod loads;
mod log_sizes;
mod membership;
mod moves;
mod replicate;
mod rotation;
mod scrubber;
mod seal;
mod slow_replicas;
mod streams;
mod switchover;
mod transfers;

use std::time::Duration;

use bytes::BytesMut;
use understudy_core::{AdminCommand, Core, LONG_WAIT, Outputs, PartLoad};
use understudy_election::{Lease, Version};
use understudy_record::variant::{Variant, is_broken};
use understudy_record::version::ClusterVersion;
use understudy_record::{Admin, Epoch, Frame, Index, Member, Position, QueueId, Record};
use understudy_replication::{
    LeaseAnswer, LogReadError, OwnLog, Primary, PrimaryConfig, PrimaryOutput, StreamId, SyncId,
};

use self::administration::{AdminJob, AdminReplies};
use self::allowance::Allowance;
use self::catch_ups::CatchUps;
use self::clients::Clients;
pub use self::clients::cost;
use self::jobs::{Executor, Job, Jobs};
pub(crate) use self::lease_writer::Demotion;
use self::lease_writer::LeaseWriter;
use self::linger::Linger;
use self::loads::{LoadedMessages, LoadedPart, Loads};
use self::log_sizes::LogSizes;
use self::moves::Moves;
use self::scrubber::Scrubber;
pub use self::seal::SEAL_CLAIMED;
use self::seal::{SEALED, SealReplies};
use self::slow_replicas::SlowDisk;
use self::streams::Streams;
use self::switchover::Switchover;
use self::transfers::TransferReplies;
use crate::context::{Context, Failure};
use crate::divergence::Divergences;
use crate::frames::{ARENA_BYTES, check_writable, reserve_arena};
use crate::{AdminOutcomes, AdminReply, ClientEvent, JournalCommand, Outgoing, RoleStatus, Writer};

/// Turns are 20 ms apart at most. In a longer gap the process did not run, so sessions could not resume.
const MAX_TURN_GAP: Duration = Duration::from_millis(250);

pub(crate) struct PrimaryRole {
    replication: Primary,
    log_sizes: LogSizes,
    /// Outputs of the replication that have not been carried out yet.
    outputs: Vec<PrimaryOutput>,
    /// The same for the core.
    out: Outputs,
    linger: Linger,
    arena: BytesMut,
    lease_writer: LeaseWriter,
    jobs: Jobs,
    clients: Clients,
    admin_replies: AdminReplies,
    seal_replies: SealReplies,
    transfer_replies: TransferReplies,
    moves: Moves,
    streams: Streams,
    catch_ups: CatchUps,
    loads: Loads,
    scrubber: Scrubber,
    allowance: Allowance,
    switchover: Option<Switchover>,
    slow_disk: SlowDisk,
    since: Duration,
    last_turn: Duration,
    /// Clients are refused, because another primary may exist (rule 6).
    is_isolated: bool,
    has_committed: bool,
    /// The version of the users that connections were given last.
    login_version: Option<u64>,
    /// As last published.
    links_index: Option<Option<Index>>,
    /// The count of memory whose blocks the connections were given last.
    published_review: u64,
    /// A member of the in-sync set is low on memory.
    has_memory_alarm: bool,
    more_to_deliver: bool,
    more_to_evict: bool,
}

/// What the node must do after [`PrimaryRole::carry_out`], before the next output.
pub(crate) enum FollowUp {
    PublishStatus,
    /// Write the pending records, then call [`PrimaryRole::begin_snapshot`].
    BeginSnapshot(StreamId, SyncId),
    Demote(Demotion),
    Fail(Failure),
}

impl PrimaryRole {
    /// Begins the term that `lease` grants. The core has applied all of `log`.
    pub(crate) fn start(
        lease: Lease,
        version: Version,
        mut log: OwnLog,
        cluster_version: ClusterVersion,
        cx: &mut Context,
    ) -> Box<Self> {
        let epoch = lease.epoch();
        if log.history.log_id().is_none() {
            let log_id = lease.continuity().log_id.unwrap_or_else(|| version.incarnation().log_id());
            cx.io.order(JournalCommand::PersistLogId(log_id));
            log.history = log.history.with_log_id(Some(log_id));
        }
        cx.shared.set_continuous_since(lease.continuity().since);
        let config = PrimaryConfig {
            me: cx.me.clone(),
            min_in_sync: cx.config.settings.min_in_sync,
            replicated_only: cx.config.replicated_only,
            backup_timeout: cx.config.backup_timeout,
            stall_timeout: cx.config.stall_timeout,
            lease_duration: cx.config.lease_duration,
            automatic_promotion: cx.config.automatic_promotion,
            resume_records: cx.config.resume_records,
            knows: cx.io.supported_versions(),
            version: cluster_version,
            max_catch_ups: cx.config.max_catch_ups,
        };
        let in_sync: Vec<_> = lease.in_sync().iter().cloned().collect();
        // A forced promotion or a recovery without the Lease can pick a log that lacks committed records.
        let first_continuous = log.history.starts().iter().find(|start| start.epoch >= lease.continuity().since);
        let continuous_from = first_continuous.map_or(log.history.last().index.next(), |start| start.index);
        let mut replication = Primary::new(cx.now, config, epoch, log, lease.in_sync().clone());
        replication.set_continuity(lease.continuity());
        if cx.transient.confirm_from_memory {
            replication.enable_confirms_from_memory();
        }
        if cx.shutdown.is_requested() {
            replication.handle_own_leaving();
        }
        let mut role = Box::new(Self {
            log_sizes: LogSizes::new(replication.last().index),
            replication,
            outputs: Vec::new(),
            out: Outputs::default(),
            linger: Linger::default(),
            arena: BytesMut::with_capacity(ARENA_BYTES),
            moves: Moves::new(lease.continuity().since),
            slow_disk: SlowDisk::new(lease.cause(), cx),
            lease_writer: LeaseWriter::new(lease, version, cluster_version, cx),
            jobs: Jobs::default(),
            clients: Clients::default(),
            admin_replies: AdminReplies::default(),
            seal_replies: SealReplies::default(),
            transfer_replies: TransferReplies::default(),
            streams: Streams::default(),
            catch_ups: CatchUps::default(),
            loads: Loads::default(),
            scrubber: Scrubber::default(),
            allowance: Allowance::new(cx.shared.usage.borrow().disk_free_watermark),
            switchover: None,
            since: cx.now,
            last_turn: cx.now,
            is_isolated: false,
            has_committed: false,
            login_version: None,
            links_index: None,
            published_review: 0,
            has_memory_alarm: false,
            more_to_deliver: false,
            more_to_evict: false,
        });
        tracing::info!(%epoch, %cluster_version, set = ?names(&in_sync), "became primary");
        // No two terms share a seed for generated names, even without entropy.
        let mut seed = cx.io.entropy();
        let term = [cx.config.seed, epoch.0, cx.me.process.0].into_iter().flat_map(u64::to_le_bytes);
        seed.iter_mut().zip(term).for_each(|(byte, term)| *byte ^= term);
        cx.core.seed_names(seed);
        cx.core.trust_delivery_marks_from(continuous_from);
        cx.core.append(Record::EpochStart { primary: cx.me.clone(), in_sync }, &mut role.out);
        // Directly after the start of the epoch, which `Node::review_seal_request` relies on.
        if cx.shared.is_seal_requested() {
            tracing::warn!("{SEALED}: clients are refused until it is unsealed");
            cx.core.append(Record::Admin(Admin::Seal { sealed: true }), &mut role.out);
        }
        role.adopt_version(cluster_version, &mut cx.core);
        cx.core.promote(&mut role.out);
        // Before clients are admitted: a refused login is final for a resuming session.
        role.publish_configuration(cx);
        membership::announce(&role.replication, &mut role.out, cx);
        role
    }

    /// Closes the clients, and returns the switchover that this demotion completes.
    pub(crate) fn step_down(&mut self, demotion: &Demotion, core: &mut Core) -> Option<Switchover> {
        let successor = demotion.holder.as_ref().map_or("another replica", |holder| holder.name.as_str());
        tracing::warn!(epoch = %demotion.epoch, %successor, "demoted: closing client connections");
        self.clients.dispatch(core, &mut self.out); // replies that were committed in this batch
        self.close_clients(&format!("{successor} is the primary now"));
        self.switchover.take()
    }

    pub(crate) fn replication(&self) -> &Primary {
        &self.replication
    }

    pub(crate) fn is_isolated(&self) -> bool {
        self.is_isolated
    }

    pub(crate) fn is_overloaded(&self) -> bool {
        self.jobs.is_full()
    }

    pub(crate) fn has_unwritten_records(&self) -> bool {
        !self.out.records.is_empty()
    }

    pub(crate) fn has_work(&self, cx: &Context) -> bool {
        self.more_to_deliver
            || self.more_to_evict
            || self.has_runnable_jobs(cx)
            || self.jobs.may_wake_parked(&cx.core)
            || self.clients.has_closed()
            || self.moves.has_work()
            || self.catch_ups.is_encoding()
    }

    pub(crate) fn status(&self, divergences: &Divergences, cx: &Context) -> RoleStatus {
        let stats = cx.core.stats();
        RoleStatus::Primary {
            since: self.since,
            held: self.replication.hold(cx.now).map(|hold| hold.to_string()),
            blocked: flow::block_reasons(cx),
            isolated: self.is_isolated,
            followers: self.replication.followers().collect(),
            disagreed: divergences.backup_counts().clone(),
            connections: stats.connections as u64,
            queues: stats.queues as u64,
            ready: stats.messages_ready as u64,
            unacknowledged: stats.messages_unacked as u64,
            resident_bytes: stats.resident_bytes,
            remembered_keys: cx.core.remembered_keys(),
        }
    }

    pub(crate) fn begin_turn(&mut self, cx: &mut Context) {
        self.jobs.begin_turn(cx.slice_work, &cx.core);
        self.catch_ups.encode_slice(&mut self.streams, &mut self.replication, &mut self.outputs, cx);
    }

    pub(crate) fn handle_client(&mut self, event: ClientEvent, cx: &mut Context) -> Result<(), Failure> {
        match &event {
            ClientEvent::Commands { commands, .. } => self.linger.note_commands(commands),
            ClientEvent::Writable { .. } => {}
            _ => self.linger.cut_short(),
        }
        let (clients, core, out) = (&mut self.clients, &mut cx.core, &mut self.out);
        let job = match event {
            ClientEvent::Opened { outbox, .. } if self.is_isolated => {
                _ = outbox.sender.send(Outgoing::Force(cx.not_primary()));
                None
            }
            ClientEvent::Opened { outbox, .. } if core.is_sealed() && !is_broken(Variant::ServeSealed) => {
                _ = outbox.sender.send(Outgoing::Force(SEALED.into()));
                None
            }
            ClientEvent::Opened { id, info, outbox, answer } => {
                let vhost = info.vhost.clone();
                let opened = core.connection_opened(id, info);
                if opened.is_ok() {
                    if outbox.meter().is_some_and(|meter| meter.is_forwarder()) {
                        core.mark_forwarder(id);
                    }
                    if outbox.meter().is_some_and(|meter| meter.reports_large_deliveries()) {
                        core.await_large_deliveries(id);
                    }
                    clients.insert(id, vhost, outbox);
                }
                _ = answer.send(opened); // if the connection has gone, its end arrives as another event
                None
            }
            ClientEvent::Commands { id, mut commands } => {
                commands.iter_mut().for_each(|(_, command)| core.strip_line_endings(id, command));
                clients.accept_commands(id, &commands).then(|| Job::Commands(id, commands.into()))
            }
            ClientEvent::ChannelFailed { id, channel } => Some(Job::DropChannel(id, channel)),
            ClientEvent::Unreadable { id, reason } if clients.contains(id) => return Err(Failure::DamagedLog(reason)),
            // The client was closed meanwhile, and the log may have been replaced since.
            ClientEvent::Unreadable { .. } => None,
            ClientEvent::Writable { id } => {
                clients.handle_writable(id, core, out);
                None
            }
            ClientEvent::Closing { id } => clients.begin_end(id, core, out).then(|| Job::End { id, answer: true }),
            ClientEvent::Closed { id } => clients.begin_end(id, core, out).then(|| Job::End { id, answer: false }),
        };
        if let Some(job) = job {
            self.run_jobs(cx, |jobs, executor| jobs.submit(job, executor));
        }
        Ok(())
    }

    /// Runs the commands in order, even if some fail, and answers them together.
    pub(crate) fn administer(
        &mut self,
        commands: Vec<AdminCommand>,
        reply: AdminReply<AdminOutcomes>,
        cx: &mut Context,
    ) {
        match self.change_obstacle().or(cx.core.is_sealed().then_some(SEALED)) {
            Some(obstacle) => _ = reply.send(Err(obstacle.into())),
            None => self
                .run_jobs(cx, |jobs, executor| jobs.submit(Job::Administer(AdminJob::new(commands, reply)), executor)),
        }
    }

    /// Like [`Self::administer`] without commands, but the answer waits for the commit of a new record. A seal allows that.
    pub(crate) fn commit_barrier(&mut self, reply: AdminReply<AdminOutcomes>, cx: &mut Context) {
        match self.change_obstacle() {
            Some(obstacle) => _ = reply.send(Err(obstacle.into())),
            None => {
                self.run_jobs(cx, |jobs, executor| jobs.submit(Job::Administer(AdminJob::barrier(reply)), executor))
            }
        }
    }

    /// Why an administrator's request cannot be carried out now.
    fn change_obstacle(&self) -> Option<&'static str> {
        if self.is_isolated {
            return Some("another primary may exist, so nothing was changed: try again");
        }
        self.is_switching_over().then_some("a switchover is in progress: try again")
    }

    /// Closes every connection, and removes it from the core, which outlives it.
    fn disconnect_clients(&mut self, reason: &str, cx: &mut Context) {
        let closed = self.clients.ids();
        self.close_clients(reason);
        for id in closed {
            if !cx.core.detach(id) {
                cx.core.connection_interrupted(id, &mut self.out);
            }
        }
        cx.core.keep_excess_messages();
    }

    /// Closes every connection. Outstanding requests are not answered.
    pub(crate) fn close_clients(&mut self, reason: &str) {
        self.jobs.forget_clients();
        self.clients.close_all(reason);
    }

    pub(crate) fn handle_lease_seen(&mut self, now: Duration, lease: Option<&Lease>) -> Option<Demotion> {
        let results = self.lease_writer.keeper.handle_seen(lease);
        self.lease_writer.carry_out(now, results, &mut self.replication, &mut self.outputs)
    }

    pub(crate) fn handle_lease_answer(&mut self, epoch: Epoch, answer: LeaseAnswer, cx: &Context) -> Option<Demotion> {
        if self.replication.epoch() != epoch {
            return None;
        }
        let error = match &answer {
            LeaseAnswer::Refused(reason) | LeaseAnswer::Unknown(reason) => Some(reason.clone()),
            LeaseAnswer::Read(_) | LeaseAnswer::Written(_) | LeaseAnswer::Conflict => None,
        };
        let results = self.lease_writer.handle_answer(cx.now, answer);
        let demotion = self.lease_writer.carry_out(cx.now, results, &mut self.replication, &mut self.outputs);
        if let (None, Some(error)) = (&demotion, error) {
            self.handle_lease_error(&error, cx);
        }
        demotion
    }

    pub(crate) fn handle_durable(&mut self, now: Duration, epoch: Epoch, index: Index) {
        self.replication.handle_durable(now, epoch, index, &mut self.outputs);
    }

    pub(crate) fn handle_log_start(&mut self, first: Index) {
        self.replication.handle_log_start(first);
        self.log_sizes.forget_before(first);
    }

    /// The first record that a checkpoint should keep for backups. `is_pressed`: the log's space or its repair is needed, so
    /// an absent backup counts only if it lacks less than `bytes`, and otherwise gets a snapshot later.
    pub(crate) fn retain_from(&self, is_pressed: bool, bytes: u64) -> Index {
        let for_all: Index = self.replication.retain_from(true);
        let lacking: u64 = self.replication.last().index.0.saturating_sub(for_all.0);
        self.replication.retain_from(!is_pressed || lacking < self.log_sizes.records_in(bytes, for_all))
    }

    pub(crate) fn handle_loaded(
        &mut self,
        queue: QueueId,
        read: LoadedMessages,
        core: &mut Core,
    ) -> Result<(), Failure> {
        loads::handle_messages(queue, read, core, &mut self.out)
    }

    pub(crate) fn handle_part_loaded(
        &mut self,
        load: PartLoad,
        read: LoadedPart,
        core: &mut Core,
    ) -> Result<(), Failure> {
        if let Err(LogReadError::Damaged(_)) = read {
            core.note_unreadable_part(load);
            self.loads.postpone(load, self.last_turn);
            return Ok(());
        }
        loads::handle_part(load, read, core, &mut self.out)
    }

    /// A lower value releases waiting confirms at once; a higher one holds those not yet sent.
    pub(crate) fn set_min_in_sync(&mut self, now: Duration, min_in_sync: usize) {
        self.replication.set_min_in_sync(now, min_in_sync, &mut self.outputs);
    }

    pub(crate) fn tick(&mut self, cx: &mut Context) {
        cx.adopt_memory_plan();
        self.allowance.set_watermark(cx.shared.usage.borrow().disk_free_watermark);
        self.limit_unfinished_messages(cx);
        self.loads.retry_due(cx.now, &cx.core, &mut self.out);
        let is_stalled = cx.is_journal_stalled();
        self.replication.handle_lease_contact(self.lease_writer.keeper.answers(cx.now));
        self.replication.handle_timeout(cx.now, &mut self.outputs);
        self.tick_slow_replicas(cx);
        if let Some(obstacle) = self.jobs.poll_long_wait(cx.now, cx.slice_work, &cx.core) {
            tracing::warn!("slow request: requests have waited more than {} s for {obstacle}", LONG_WAIT.as_secs());
        }
        self.tick_version(cx);
        if is_stalled && cx.config.automatic_promotion && !self.is_switching_over() {
            self.switch_over_stalled(cx);
        }
        self.tick_switchover(cx);
        if !self.is_isolated && !cx.shutdown.is_requested() {
            self.scrubber.tick(self.replication.committed(), &mut self.out, cx);
        }
    }

    /// `is_only_progress`: the turn has brought nothing but durable positions, which reach the core through their outputs.
    pub(crate) fn begin_settle(&mut self, is_only_progress: bool, cx: &mut Context) {
        if let Some(stall) = cx.now.checked_sub(std::mem::replace(&mut self.last_turn, cx.now) + MAX_TURN_GAP) {
            cx.core.note_stall(stall);
        }
        cx.core.set_switchover(self.is_giving_up_role(cx));
        cx.core.set_serving(self.has_committed && !self.is_isolated && !cx.core.is_sealed());
        self.jobs.wake_parked(&cx.core, &self.clients);
        let needs_step: bool = !is_only_progress || self.has_work(cx) || self.is_giving_up_role(cx);
        if self.clients.has_closed() {
            self.run_jobs(cx, Jobs::drop_ignored);
        }
        if self.has_runnable_jobs(cx) {
            self.run_jobs(cx, Jobs::resume);
            self.write_batch(&mut cx.core);
        }
        self.drive_moves(cx);
        if needs_step || !self.out.records.is_empty() {
            self.more_to_deliver = cx.core.deliver(&mut self.out);
        }
    }

    /// Call before anything other than a client's commands.
    pub(crate) fn write_batch(&mut self, core: &mut Core) {
        core.write_batch(&mut self.out);
    }

    pub(crate) fn request_loads(&mut self, cx: &mut Context) {
        self.loads.request(&mut self.out, &self.replication, &mut *cx.io);
    }

    /// Whether the core's new records are to wait for more, until [`Self::wakes_at`].
    pub(crate) fn holds_records(&mut self, cx: &Context) -> bool {
        !self.is_giving_up_role(cx)
            && !cx.shutdown.is_requested()
            && !cx.core.is_commit_awaited()
            && self.linger.holds(cx.now, &self.out.records)
    }

    pub(crate) fn wakes_at(&self) -> Option<Duration> {
        self.linger.ends_at()
    }

    /// Encodes the core's new records for the journal and the backups. Returns the frames and their size in bytes.
    pub(crate) fn write_records(&mut self, cx: &mut Context) -> Option<(Vec<Frame>, usize)> {
        self.linger.reset();
        if self.out.records.is_empty() {
            return None;
        }
        let (epoch, committed) = (self.replication.epoch(), self.replication.committed());
        let encode = |(index, record)| {
            reserve_arena(&mut self.arena);
            Frame::record(Position { epoch, index }, committed, &record, &mut self.arena)
        };
        let frames: Vec<Frame> = self.out.records.drain(..).map(encode).collect();
        check_writable(&frames, self.replication.cluster_version());
        let bytes = frames.iter().map(Frame::len).sum();
        self.allowance.note_written(bytes);
        cx.io.order(JournalCommand::Append(Writer::Primary(epoch), frames.clone()));
        self.replication.handle_appended(cx.now, &frames, &mut self.outputs);
        self.log_sizes.note_written(self.replication.last().index, bytes);
        Some((frames, bytes))
    }

    pub(crate) fn has_outputs(&self) -> bool {
        !self.outputs.is_empty()
    }

    pub(crate) fn take_outputs(&mut self) -> Vec<PrimaryOutput> {
        std::mem::take(&mut self.outputs)
    }

    pub(crate) fn begin_snapshot(&mut self, stream: StreamId, sync_id: SyncId, cx: &mut Context) {
        self.catch_ups.begin(stream, sync_id, &mut self.streams, &mut self.replication, &mut self.outputs, cx);
    }

    /// Dispatching comes first, so that congested clients get no further deliveries.
    pub(crate) fn dispatch_and_deliver(&mut self, core: &mut Core) {
        self.clients.dispatch(core, &mut self.out);
        self.more_to_deliver = core.deliver(&mut self.out);
    }

    pub(crate) fn end_settle(&mut self, cx: &mut Context) {
        self.publish_configuration(cx);
        self.drive_switchover(cx);
        self.lease_writer.poll(&self.replication, &mut self.out, cx);
        self.clients.dispatch(&mut cx.core, &mut self.out);
        self.request_loads(cx);
        self.transfer_replies.release(cx.core.confirmable().min(self.replication.own_durable()));
        self.settle_memory(cx);
    }

    /// Passwords are verified, and links are run, outside the core thread.
    fn publish_configuration(&mut self, cx: &Context) {
        let links = cx.core.links_index();
        if self.links_index.replace(links) != Some(links) {
            let log = self.replication.history().log_id();
            cx.shared.set_paused_link_parameters(log.map_or(0, |log| cx.core.foreign_parameters(log)));
            cx.shared.links.send_replace(links);
        }
        if let Some((version, login)) = cx.core.login_since(self.login_version) {
            self.login_version = Some(version);
            cx.shared.login.send_replace(login.into());
        }
    }

    fn has_runnable_jobs(&self, cx: &Context) -> bool {
        self.jobs.is_runnable(cx.slice_work) && !self.switchover.as_ref().is_some_and(|it| it.is_past_draining(cx.now))
    }

    fn run_jobs(&mut self, cx: &mut Context, run: impl FnOnce(&mut Jobs, &mut Executor)) {
        let refuses_changes = self.is_isolated || cx.core.is_sealed();
        let mut executor = Executor {
            core: &mut cx.core,
            out: &mut self.out,
            clients: &mut self.clients,
            admin_replies: &mut self.admin_replies,
            committed: self.replication.committed(),
            refuses_changes,
            slice_work: cx.slice_work,
        };
        run(&mut self.jobs, &mut executor);
    }

    /// Requests the next cluster version once every replica supports it, and adopts it once the Lease has it.
    fn tick_version(&mut self, cx: &mut Context) {
        if let Some(next) = self.replication.next_version(&cx.config.settings.replicas) {
            self.lease_writer.keeper.raise(next);
        }
        let version = self.lease_writer.keeper.cluster_version();
        if version > self.replication.cluster_version() {
            tracing::info!(%version, "raised the cluster version: every replica supports it");
            cx.io.order(JournalCommand::PersistVersion(version));
            self.replication.handle_version(cx.now, version, &mut self.outputs);
            self.adopt_version(version, &mut cx.core);
        }
    }

    /// Records of `version` may be written from here on. The journal has already been told to store the version.
    fn adopt_version(&mut self, version: ClusterVersion, core: &mut Core) {
        if let Some(record) = Record::once_an_epoch(self.replication.epoch(), version) {
            core.append(record, &mut self.out);
        }
    }
}

fn names<'a>(members: impl IntoIterator<Item = &'a Member>) -> Vec<&'a str> {
    members.into_iter().map(|member| member.name.as_str()).collect()
}
