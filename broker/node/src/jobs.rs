//! Shares the core thread between clients and administrators.
//!
//! A request runs at once, for one slice of work at most. What is left becomes a deferred job, and its sender's later requests wait
//! behind it. Each turn resumes one job, in rotation, so heartbeats and other clients are served in between.
//!
//! Backups repeat the primary's work when it is committed, without slicing. Jobs therefore wait while too much expensive work is
//! uncommitted. Only work that can be deferred counts as such, so the wait ends with the next commits.

use std::collections::{BTreeMap, VecDeque};

use understudy_core::{ChannelId, Command, ConnectionId};
use understudy_record::Index;
use understudy_record::variant::{Variant, is_broken};

use crate::administration::AdminJob;
use crate::{Node, Role};

/// Units of [`Core::take_work`](understudy_core::Core::take_work) in one slice: about 5 ms, and more than a full read of ordinary
/// publishes takes.
const SLICE_WORK: usize = 8192;

/// The cost of encoding one exchange, queue or binding for a snapshot.
const TOPOLOGY_ITEM_WORK: usize = 8;

/// Slices that may be uncommitted before deferred jobs wait.
const UNCOMMITTED_SLICES: usize = 4;

/// What a command costs beyond this is expensive work. The bytes of uncommitted records bound the rest.
const ORDINARY_WORK: usize = 8;

/// Deferred jobs, each one read of a client at most, above which no further requests are accepted.
const MAX_JOBS: usize = 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Sender {
    Client(ConnectionId),
    Administrators,
}

pub(crate) enum Job {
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
}

pub(crate) struct Jobs {
    slice_work: usize,
    /// An empty list makes the sender's next request wait for a turn.
    deferred: BTreeMap<Sender, VecDeque<Job>>,
    rotation: VecDeque<Sender>,
    count: usize,
    /// No job has been resumed in this turn.
    may_resume: bool,
    /// The last record and the expensive work of each slice that is not committed.
    uncommitted: VecDeque<(Index, usize)>,
    uncommitted_work: usize,
}

impl Default for Jobs {
    fn default() -> Self {
        Self::new(SLICE_WORK)
    }
}

impl Jobs {
    fn new(slice_work: usize) -> Self {
        Self {
            slice_work,
            deferred: BTreeMap::new(),
            rotation: VecDeque::new(),
            count: 0,
            may_resume: false,
            uncommitted: VecDeque::new(),
            uncommitted_work: 0,
        }
    }

    /// The primary's role has ended.
    pub(crate) fn clear(&mut self) {
        *self = Self::new(self.slice_work);
    }

    /// All clients have been closed.
    pub(crate) fn forget_clients(&mut self) {
        self.deferred.retain(|sender, _| *sender == Sender::Administrators);
        self.rotation.retain(|sender| *sender == Sender::Administrators);
        self.count = self.deferred.values().map(VecDeque::len).sum();
    }

    /// How many exchanges, queues and bindings a snapshot reads in one slice.
    pub(crate) fn topology_slice(&self) -> usize {
        self.slice_work.div_ceil(TOPOLOGY_ITEM_WORK)
    }

    pub(crate) fn are_done(&self) -> bool {
        self.count == 0
    }

    pub(crate) fn begin_turn(&mut self) {
        self.may_resume = true;
    }

    pub(crate) fn handle_committed(&mut self, committed: Index) {
        while let Some((_, work)) = self.uncommitted.pop_front_if(|(last, _)| *last <= committed) {
            self.uncommitted_work -= work;
        }
    }

    fn note_uncommitted(&mut self, last: Index, work: usize) {
        self.uncommitted.push_back((last, work));
        self.uncommitted_work += work;
    }

    fn is_far_ahead(&self) -> bool {
        self.uncommitted_work > UNCOMMITTED_SLICES * self.slice_work
    }
}

impl Node {
    /// Replaces the default size of a slice. A simulation uses a small one, so that small workloads are sliced too.
    pub fn set_slice_work(&mut self, units: usize) {
        self.jobs.slice_work = units.max(1);
    }

    /// `false` while so many jobs are deferred that further [`ClientEvent`](crate::ClientEvent)s should stay in their inbox.
    pub fn accepts_client_events(&self) -> bool {
        self.jobs.count < MAX_JOBS
    }

    pub(crate) fn submit(&mut self, mut job: Job) {
        let sender = job.sender();
        let waiting = self.jobs.deferred.get_mut(&sender);
        if let Some(waiting) = waiting.filter(|_| !is_broken(Variant::OvertakeDeferredJob)) {
            waiting.push_back(job);
            self.jobs.count += 1;
            return;
        }
        let limit = match &job {
            Job::Commands(_, commands) if self.jobs.is_far_ahead() => {
                self.jobs.slice_work.min(ORDINARY_WORK * (commands.len() + 1))
            }
            _ => self.jobs.slice_work,
        };
        let (is_done, work) = self.run(&mut job, limit);
        if !is_done || work >= limit && matches!(job, Job::Commands(..)) {
            self.jobs.count += usize::from(!is_done);
            self.defer(sender, (!is_done).then_some(job).into_iter().collect());
        }
    }

    pub(crate) fn has_runnable_jobs(&self) -> bool {
        let Role::Primary(role) = &self.role else { return false };
        let is_handed_over = role.hand_over.as_ref().is_some_and(|hand_over| hand_over.is_past_draining(self.now));
        !self.jobs.rotation.is_empty() && !self.jobs.is_far_ahead() && !is_handed_over
    }

    /// Gives the next sender one slice, once per turn.
    pub(crate) fn resume_job(&mut self) {
        if !self.has_runnable_jobs() || !std::mem::take(&mut self.jobs.may_resume) {
            return;
        }
        let Some(sender) = self.jobs.rotation.pop_front() else { return };
        let mut waiting = self.jobs.deferred.remove(&sender).unwrap_or_default();
        let mut left = self.jobs.slice_work;
        while left > 0
            && let Some(job) = waiting.front_mut()
        {
            let (is_done, work) = self.run(job, left);
            left = left.saturating_sub(work.max(1));
            if is_done {
                waiting.pop_front();
                self.jobs.count -= 1;
            }
        }
        match waiting.is_empty() {
            true => self.pause_reading(sender, false),
            false => self.defer(sender, waiting),
        }
    }

    fn defer(&mut self, sender: Sender, jobs: VecDeque<Job>) {
        if !self.jobs.deferred.contains_key(&sender) {
            self.jobs.rotation.push_back(sender);
        }
        self.jobs.deferred.entry(sender).or_default().extend(jobs);
        self.pause_reading(sender, true);
    }

    /// Works on the job until it is done or has cost `limit`. Returns whether it is done, and the cost.
    fn run(&mut self, job: &mut Job, limit: usize) -> (bool, usize) {
        self.core.take_work();
        let (before, mut work, mut ordinary) = (self.core.last_index(), 0, 0);
        let is_done = loop {
            let is_done = match job {
                Job::Commands(id, commands) => self.run_next_command(*id, commands),
                Job::DropChannel(id, channel) => self.drop_channel(*id, *channel),
                Job::End { id, answer } => self.end_connection(*id, *answer),
                Job::Administer(job) => self.run_next_change(job),
            };
            work += 1 + self.core.take_work();
            ordinary += ORDINARY_WORK;
            if is_done || work >= limit {
                break is_done;
            }
        };
        if let Sender::Client(id) = job.sender() {
            self.note_held_back(id);
        }
        let last = self.core.last_index();
        if last > before && work > ordinary {
            self.jobs.note_uncommitted(last, work - ordinary);
        }
        (is_done, work)
    }
}
