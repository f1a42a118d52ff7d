//! Shares the core thread between clients and administrators.
//!
//! A request runs at once, for one slice of work at most. What is left becomes a deferred job, and its sender's later requests wait
//! behind it. Each turn resumes one job, so heartbeats and other clients are served in between. Virtual hosts take turns, and so
//! do the senders within each. A session that is being restored goes first in its virtual host, because it expires meanwhile.
//!
//! Backups repeat the primary's work when it is committed, without slicing. Jobs therefore wait while too much expensive work is
//! uncommitted. Only work that can be deferred counts as such, so the wait ends with the next commits.
//!
//! A command for a queue that is held for a session is parked, with its sender's later requests, until a hold is lifted. So is
//! a publish to a virtual host that has no memory left, or while the disks have no room, until some is freed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use understudy_core::{ChannelId, Command, ConnectionId, Core, DiskLevel, LONG_WAIT, Outputs, SessionCommand};
use understudy_record::variant::{Variant, is_broken};
use understudy_record::{Index, ShortStr};

use super::administration::{AdminJob, AdminReplies};
use super::clients::Clients;
use super::consumer_bias::ConsumerBias;
use super::rotation::Rotation;

/// Slices that may be uncommitted before deferred jobs wait.
const UNCOMMITTED_SLICES: usize = 4;

/// What a command costs beyond this is expensive work. The bytes of uncommitted records bound the rest.
const ORDINARY_WORK: usize = 8;

/// The slices of expensive work that a virtual host's requests may get on arrival, and the turns in which it regains one.
/// Further publishes are deferred at once, because thousands of first slices would hold up the shared inbox for seconds.
const BURST_SLICES: usize = 4;
const TURNS_PER_SLICE: usize = 4;

/// Deferred jobs above which no client is served. This is a last resort: a sender is not read while it has any, and its
/// virtual host is charged for them.
const MAX_JOBS: usize = 65_536;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Sender {
    Client(ConnectionId),
    Administrators,
}

impl Sender {
    fn vhost(self, clients: &Clients) -> Option<ShortStr> {
        match self {
            Self::Client(id) => clients.vhost_of(id),
            Self::Administrators => None,
        }
    }

    fn is_restoring(self, core: &Core) -> bool {
        matches!(self, Self::Client(id) if core.is_restoring(id))
    }
}

pub(super) enum Job {
    Commands(ConnectionId, VecDeque<(ChannelId, Command)>),
    /// The connection's task has closed the channel.
    DropChannel(ConnectionId, ChannelId),
    /// The connection ends. `answer`: the client waits for `close-ok`.
    End {
        id: ConnectionId,
        answer: bool,
    },
    Administer(AdminJob),
}

impl Job {
    fn sender(&self) -> Sender {
        match self {
            Self::Commands(id, _) | Self::DropChannel(id, _) | Self::End { id, .. } => Sender::Client(*id),
            Self::Administer(_) => Sender::Administrators,
        }
    }

    /// The sender, if several commands are left and the next is a publish.
    fn publisher(&self) -> Option<ConnectionId> {
        let Self::Commands(id, commands) = self else { return None };
        (commands.len() > 1 && matches!(commands.front(), Some((_, Command::BasicPublish(_))))).then_some(*id)
    }

    /// Removes and returns the commands after `session.start`, if there are any.
    fn split_after_start(&mut self) -> Option<Self> {
        let Self::Commands(id, commands) = self else { return None };
        let is_start = |(_, command): &(_, Command)| matches!(command, Command::Session(SessionCommand::Start { .. }));
        let rest: usize = commands.iter().position(is_start)? + 1;
        (rest < commands.len()).then(|| Self::Commands(*id, commands.split_off(rest)))
    }

    fn must_wait(&self, core: &Core) -> bool {
        let Self::Commands(id, commands) = self else { return false };
        let Some((channel, command)) = commands.front() else { return false };
        core.must_wait(*id, *channel, command)
            || core.waits_for_memory(*id, command) && !is_broken(Variant::PublishWithoutMemory)
            || core.waits_for_disk(*id, *channel, command) && !is_broken(Variant::PublishWithoutDisk)
    }

    /// Whether it waits until memory or disk space is freed, rather than for a commit or a session.
    fn waits_for_room(&self, core: &Core) -> bool {
        let Self::Commands(id, commands) = self else { return false };
        let Some((channel, command)) = commands.front() else { return false };
        core.waits_for_memory(*id, command)
            || core.disk_level() != DiskLevel::Normal && core.waits_for_disk(*id, *channel, command)
    }

    fn waits_for_session(&self, core: &Core) -> bool {
        let Self::Commands(id, commands) = self else { return false };
        commands.front().is_some_and(|(channel, command)| core.must_wait(*id, *channel, command))
    }
}

/// Changes whenever a parked job may be able to continue.
fn wakeups(core: &Core) -> u64 {
    core.lifted_holds() + core.memory_reviews() + core.disk_grants()
}

#[derive(Default)]
pub(super) struct Jobs {
    /// An empty list makes the sender's next request wait for a turn.
    deferred: BTreeMap<Sender, VecDeque<Job>>,
    rotation: Rotation<Option<ShortStr>, Sender>,
    count: usize,
    /// Senders that are out of the rotation, and the number of their jobs.
    parked: BTreeSet<Sender>,
    parked_count: usize,
    wakeups: u64,
    has_resumed_this_turn: bool,
    bias: ConsumerBias,
    /// By virtual host; see [`BURST_SLICES`].
    bursts: BTreeMap<ShortStr, usize>,
    /// The last record and the expensive work of each slice that is not committed.
    uncommitted: VecDeque<(Index, usize)>,
    uncommitted_work: usize,
    /// What jobs wait for, and when to report that. `None` once it is reported.
    obstacle: Option<(Obstacle, Option<Duration>)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    /// Changes whenever a hold is lifted.
    Holds(u64),
    Commit(Index),
}

impl std::fmt::Display for Obstacle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Holds(_) => f.write_str("a session that holds their queue to resume or expire"),
            Self::Commit(index) => write!(f, "the commit of record {index}, which ends earlier expensive work"),
        }
    }
}

/// What running a job borrows from the primary.
pub(super) struct Executor<'a> {
    pub(super) core: &'a mut Core,
    pub(super) out: &'a mut Outputs,
    pub(super) clients: &'a mut Clients,
    pub(super) admin_replies: &'a mut AdminReplies,
    pub(super) committed: Index,
    pub(super) refuses_changes: bool,
    pub(super) slice_work: usize,
}

impl Jobs {
    pub(super) fn are_done(&self) -> bool {
        self.count == 0
    }

    /// Parked jobs do not count, because the claims that they wait for have to be accepted.
    pub(super) fn is_full(&self) -> bool {
        self.count - self.parked_count >= MAX_JOBS
    }

    pub(super) fn may_wake_parked(&self, core: &Core) -> bool {
        !self.parked.is_empty() && self.wakeups != wakeups(core)
    }

    /// Returns the parked senders that can continue to the rotation.
    pub(super) fn wake_parked(&mut self, core: &Core, clients: &Clients) {
        if std::mem::replace(&mut self.wakeups, wakeups(core)) == self.wakeups {
            return;
        }
        self.drop_abandoned(core);
        let jobs_of = |sender: &Sender| self.deferred.get(sender);
        let can_continue =
            |sender: &Sender| !jobs_of(sender).and_then(VecDeque::front).is_some_and(|job| job.must_wait(core));
        for sender in self.parked.extract_if(.., can_continue) {
            self.parked_count -= jobs_of(&sender).map_or(0, VecDeque::len);
            self.rotation.push(sender.vhost(clients), sender);
        }
    }

    /// A client that has gone must not keep its deliveries until there is room for its publishes. Those are not confirmed, and
    /// are dropped with everything after them, as if they had never been read.
    fn drop_abandoned(&mut self, core: &Core) {
        for sender in &self.parked {
            if let Some(jobs) = self.deferred.get_mut(sender)
                && matches!(jobs.back(), Some(Job::End { answer: false, .. }))
                && jobs.front().is_some_and(|job| job.waits_for_room(core))
            {
                if is_broken(Variant::RunAfterAbandonedPublish)
                    && let Some(Job::Commands(_, commands)) = jobs.front_mut()
                {
                    commands.pop_front();
                    continue;
                }
                let dropped: usize = jobs.drain(..jobs.len() - 1).count();
                self.count -= dropped;
                self.parked_count -= dropped;
            }
        }
    }

    /// The core ignores the commands of a connection that it has closed, so they need not wait for their turn. Otherwise a
    /// session that is resumed again and again would leave a connection behind each time.
    pub(super) fn drop_ignored(&mut self, executor: &mut Executor) {
        while let Some(id) = executor.clients.pop_closed() {
            let sender = Sender::Client(id);
            let Some(jobs) = self.deferred.remove(&sender) else { continue };
            self.count -= jobs.len();
            match self.parked.remove(&sender) {
                true => self.parked_count -= jobs.len(),
                false => self.rotation.remove(&sender.vhost(executor.clients), &sender),
            }
            executor.clients.pause_reading(id, false);
            for job in jobs {
                match job {
                    Job::Commands(_, commands) => executor.clients.discard(id, &commands),
                    other => self.submit(other, executor),
                }
            }
        }
    }

    pub(super) fn is_runnable(&self, slice_work: usize) -> bool {
        !self.rotation.is_empty() && !self.is_far_ahead(slice_work)
    }

    /// Returns an obstacle once, when jobs have waited for it for [`LONG_WAIT`].
    pub(super) fn poll_long_wait(&mut self, now: Duration, slice_work: usize, core: &Core) -> Option<Obstacle> {
        let is_throttled = !self.rotation.is_empty() && self.is_far_ahead(slice_work);
        let commit = self.uncommitted.front().filter(|_| is_throttled).map(|(last, _)| Obstacle::Commit(*last));
        // A lack of memory or disk space is logged when it begins.
        let mut parked = self.parked.iter().filter_map(|sender| self.deferred.get(sender)?.front());
        let is_held: bool = parked.any(|job| job.waits_for_session(core));
        let current = commit.or(is_held.then_some(Obstacle::Holds(core.lifted_holds())));
        if current != self.obstacle.map(|(obstacle, _)| obstacle) {
            self.obstacle = current.map(|obstacle| (obstacle, Some(now + LONG_WAIT)));
        }
        let (obstacle, due) = self.obstacle.as_mut()?;
        due.take_if(|due| *due <= now).map(|_| *obstacle)
    }

    pub(super) fn begin_turn(&mut self, slice_work: usize, core: &Core) {
        self.bias.begin_turn(core.limited_deliveries(), slice_work);
        self.bursts.retain(|_, work| {
            *work = work.saturating_sub(slice_work.div_ceil(TURNS_PER_SLICE));
            *work > 0
        });
        self.has_resumed_this_turn = false;
    }

    pub(super) fn handle_committed(&mut self, committed: Index) {
        while let Some((_, work)) = self.uncommitted.pop_front_if(|(last, _)| *last <= committed) {
            self.uncommitted_work -= work;
        }
    }

    /// All clients have been closed.
    pub(super) fn forget_clients(&mut self) {
        self.deferred.retain(|sender, _| *sender == Sender::Administrators);
        self.rotation = Rotation::default();
        self.deferred.keys().for_each(|sender| self.rotation.push(None, *sender));
        (self.parked, self.parked_count) = Default::default();
        self.count = self.deferred.values().map(VecDeque::len).sum();
    }

    pub(super) fn submit(&mut self, mut job: Job, executor: &mut Executor) {
        let sender = job.sender();
        if let Some(waiting) = self.deferred.get_mut(&sender).filter(|_| !is_broken(Variant::OvertakeDeferredJob)) {
            waiting.push_back(job);
            self.parked_count += usize::from(self.parked.contains(&sender));
            self.count += 1;
            return;
        }
        if !self.bursts.is_empty() && self.exceeds_burst(&job, executor) {
            if let Some(rest) = job.split_after_start() {
                self.submit(job, executor);
                return self.submit(rest, executor);
            }
            self.count += 1;
            return self.defer(sender, [job].into(), executor);
        }
        let limit = match &job {
            Job::Commands(_, commands) if self.is_far_ahead(executor.slice_work) => {
                executor.slice_work.min(ORDINARY_WORK * (commands.len() + 1))
            }
            _ => executor.slice_work,
        };
        let limit: usize = limit.min(self.slice_for(&job, executor.slice_work));
        let before: usize = self.uncommitted_work;
        let (is_done, work) = self.run(&mut job, limit, executor);
        if self.uncommitted_work > before
            && let Some(vhost) = sender.vhost(executor.clients)
        {
            let (burst, slice) = (self.bursts.entry(vhost).or_default(), executor.slice_work);
            *burst = (*burst + slice.min(self.uncommitted_work - before)).min((BURST_SLICES + 1) * slice);
        }
        if !is_done || work >= limit && matches!(job, Job::Commands(..)) {
            self.count += usize::from(!is_done);
            self.defer(sender, (!is_done).then_some(job).into_iter().collect(), executor);
        }
    }

    /// Gives the next sender one slice, once per turn.
    pub(super) fn resume(&mut self, executor: &mut Executor) {
        if std::mem::replace(&mut self.has_resumed_this_turn, true) {
            return;
        }
        let Some(sender) = self.rotation.pop() else { return };
        let mut waiting = self.deferred.remove(&sender).unwrap_or_default();
        let mut left: usize = waiting.front().map_or(0, |job| self.slice_for(job, executor.slice_work));
        // A session has gone ahead only to start, so it runs one command at a time until then.
        let is_ahead: bool = sender.is_restoring(executor.core);
        while left > 0
            && (!is_ahead || sender.is_restoring(executor.core))
            && let Some(job) = waiting.front_mut().filter(|job| !job.must_wait(executor.core))
        {
            let (is_done, work) = self.run(job, if is_ahead { 1 } else { left }, executor);
            left = left.saturating_sub(work.max(1));
            if is_done {
                waiting.pop_front();
                self.count -= 1;
            }
        }
        if !waiting.is_empty() {
            self.defer(sender, waiting, executor);
        } else if let Sender::Client(id) = sender {
            executor.clients.pause_reading(id, false);
        }
    }

    fn slice_for(&self, job: &Job, slice_work: usize) -> usize {
        job.publisher().map_or(slice_work, |publisher| self.bias.limit(publisher, slice_work))
    }

    fn exceeds_burst(&self, job: &Job, executor: &Executor) -> bool {
        let Job::Commands(id, commands) = job else { return false };
        let burst = executor.clients.vhost_of(*id).and_then(|vhost| self.bursts.get(&vhost));
        burst.is_some_and(|work| *work > BURST_SLICES * executor.slice_work)
            && commands.iter().any(|(_, command)| matches!(command, Command::BasicPublish(_)))
    }

    fn is_far_ahead(&self, slice_work: usize) -> bool {
        self.uncommitted_work > UNCOMMITTED_SLICES * slice_work
    }

    fn defer(&mut self, sender: Sender, jobs: VecDeque<Job>, executor: &Executor) {
        if !self.deferred.contains_key(&sender) {
            match jobs.front().is_some_and(|job| job.must_wait(executor.core)) {
                true => _ = self.parked.insert(sender),
                false if sender.is_restoring(executor.core) => {
                    self.rotation.push_front(sender.vhost(executor.clients), sender);
                }
                false => self.rotation.push(sender.vhost(executor.clients), sender),
            }
        }
        self.parked_count += if self.parked.contains(&sender) { jobs.len() } else { 0 };
        self.deferred.entry(sender).or_default().extend(jobs);
        if let Sender::Client(id) = sender {
            executor.clients.pause_reading(id, true);
        }
    }

    /// Works on the job until it is done, has to wait or has cost `limit`. Returns whether it is done, and the cost.
    fn run(&mut self, job: &mut Job, limit: usize, executor: &mut Executor) -> (bool, usize) {
        let (core, out, clients) = (&mut *executor.core, &mut *executor.out, &mut *executor.clients);
        if !matches!(job, Job::Commands(..)) {
            core.write_batch(out);
        }
        core.take_work();
        let publisher: Option<ConnectionId> = job.publisher();
        let (before, mut work, mut ordinary) = (core.last_index(), 0, 0);
        let is_done = loop {
            if job.must_wait(core) {
                break false;
            }
            let is_done = match job {
                Job::Commands(id, commands) => clients.run_next_command(*id, commands, executor.committed, core, out),
                Job::DropChannel(id, channel) => {
                    if clients.contains(*id) {
                        core.handle(*id, *channel, Command::ChannelClose, out);
                    }
                    true
                }
                Job::End { id, answer } => clients.continue_end(*id, *answer, core, out),
                // Dropping the reply tells the caller that the request may have been carried out in part.
                Job::Administer(job) if executor.refuses_changes && !job.is_barrier() => true,
                Job::Administer(job) => job.step(executor.admin_replies, core, out),
            };
            work += 1 + core.take_work();
            ordinary += ORDINARY_WORK;
            if is_done || work >= limit {
                break is_done;
            }
        };
        if let Sender::Client(id) = job.sender() {
            clients.note_held_back(id, core);
        }
        publisher.into_iter().for_each(|publisher| self.bias.note_work(publisher, work));
        let last = core.last_index();
        if last > before && work > ordinary {
            self.uncommitted.push_back((last, work - ordinary));
            self.uncommitted_work += work - ordinary;
        }
        (is_done, work)
    }
}
