//! What a primary remembers of the moves of virtual hosts in which it takes part. None of it is replicated, so a change of either
//! primary ends the attempt.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use understudy_protocol::DeliveryId;
use understudy_record::{Index, PartRef, QueueId, SessionId, VhostId};

use crate::primary::features::export::Export;
use crate::primary::features::move_pace::MovePace;
use crate::primary::sessions::keys::UserTag;
use crate::transfer::TransferTicket;

#[derive(Debug, Default)]
pub(crate) struct Transfers {
    attempt: Option<Box<Attempt>>,
    /// The step whose answer is awaited.
    outstanding: Option<TransferTicket>,
    steps: u64,
    attempts: u64,
    problem: Option<String>,
    imports: BTreeMap<VhostId, Import>,
    /// See [`GroupRepair::Suspend`](crate::GroupRepair::Suspend).
    is_suspended: bool,
}

/// The source's side of one attempt.
#[derive(Debug)]
pub(crate) struct Attempt {
    pub(crate) vhost: VhostId,
    pub(crate) export: Export,
    pub(crate) pace: MovePace,
    pub(crate) next: NextStep,
    /// When the clients were closed.
    pub(crate) paused_at: Option<Duration>,
    /// Only prepared branches delay the pause, so no new ones are accepted.
    pub(crate) awaits_branches: bool,
}

/// What follows once the target has accepted the outstanding step.
#[derive(Debug)]
pub(crate) enum NextStep {
    Copy,
    Pause,
    Finish(Vec<(QueueId, u64)>),
    Seal,
}

/// The target's IDs by those of the source.
#[derive(Debug, Default)]
pub(crate) struct Import {
    pub(crate) queues: BTreeMap<QueueId, ImportedQueue>,
    /// Parts whose message has not arrived yet.
    pub(crate) parts: BTreeMap<Index, PartRef>,
    /// The next message, if its queue's cache has its key, and when the key expires (0: never).
    pub(crate) next_key: Option<(Index, u64)>,
    pub(crate) sessions: Vec<SessionId>,
    /// The session whose records are incomplete.
    pub(crate) arriving: Option<SessionId>,
    /// Its deliveries so far, with their IDs at the source and here.
    pub(crate) relocated: Vec<(DeliveryId, DeliveryId)>,
    /// Sessions whose outcomes did not fit.
    pub(crate) overweight: BTreeSet<SessionId>,
    /// Users whose sessions an administrator has revoked during this import.
    pub(crate) revoked: BTreeSet<UserTag>,
}

#[derive(Debug)]
pub(crate) struct ImportedQueue {
    pub(crate) id: QueueId,
    pub(crate) messages: BTreeMap<Index, Index>,
}

impl Transfers {
    pub(crate) fn is_suspended(&self) -> bool {
        self.is_suspended
    }

    pub(crate) fn set_suspended(&mut self, is_suspended: bool) {
        self.is_suspended = is_suspended;
    }

    /// Whether this virtual host's clients are closed for its move.
    pub(crate) fn is_paused(&self, vhost: VhostId) -> bool {
        self.attempt.as_ref().is_some_and(|attempt| attempt.vhost == vhost && attempt.paused_at.is_some())
    }

    pub(crate) fn attempt(&self) -> Option<&Attempt> {
        self.attempt.as_deref()
    }

    pub(crate) fn begin_attempt(&mut self, vhost: VhostId) {
        self.attempts += 1;
        self.put_attempt(Box::new(Attempt {
            vhost,
            export: Export::new(vhost),
            pace: MovePace::default(),
            next: NextStep::Copy,
            paused_at: None,
            awaits_branches: false,
        }));
    }

    pub(crate) fn put_attempt(&mut self, attempt: Box<Attempt>) {
        self.attempt = Some(attempt);
    }

    /// An answer to the outstanding step no longer counts.
    pub(crate) fn take_attempt(&mut self) -> Option<Box<Attempt>> {
        self.outstanding = None;
        self.attempt.take()
    }

    pub(crate) fn issue_ticket(&mut self, generation: u64) -> TransferTicket {
        self.steps += 1;
        *self.outstanding.insert(TransferTicket { generation, step: self.steps })
    }

    pub(crate) fn take_outstanding(&mut self) -> Option<TransferTicket> {
        self.outstanding.take()
    }

    pub(crate) fn note_problem(&mut self, problem: String) {
        self.problem = Some(problem);
    }

    /// The number of attempts of the current move, and why the last one failed.
    pub(crate) fn history(&self) -> (u64, Option<&str>) {
        (self.attempts, self.problem.as_deref())
    }

    pub(crate) fn forget_history(&mut self) {
        (self.attempts, self.problem) = (0, None);
    }

    pub(crate) fn note_revoked(&mut self, user: UserTag) {
        self.imports.values_mut().for_each(|import| _ = import.revoked.insert(user));
    }

    pub(crate) fn put_import(&mut self, vhost: VhostId, import: Import) {
        self.imports.insert(vhost, import);
    }

    pub(crate) fn import(&self, vhost: VhostId) -> Option<&Import> {
        self.imports.get(&vhost)
    }

    pub(crate) fn take_import(&mut self, vhost: VhostId) -> Option<Import> {
        self.imports.remove(&vhost)
    }

    pub(crate) fn imported_parts(&self) -> impl Iterator<Item = &PartRef> {
        self.imports.values().flat_map(|import| import.parts.values())
    }
}
