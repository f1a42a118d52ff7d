//! The crate's public interface: a replica's state in one of two roles. This file has the role, the settings and the log;
//! the modules below have the other methods.

mod accounting;
mod branches;
pub(crate) mod consumption;
pub(crate) mod delayed;
pub(crate) mod disk;
mod group;
pub(crate) mod inspect;
mod line_endings;
mod links;
mod memory;
pub(crate) mod message_tools;
mod patterns;
pub(crate) mod policy_preview;
pub(crate) mod queue_filter;
pub(crate) mod serving;
pub(crate) mod snapshots;
pub(crate) mod stats;

use std::time::Duration;

use rand::SeedableRng;
use rand::rngs::StdRng;
use understudy_record::{Index, Record, Replicate};

use crate::context::{AutoDeleteGrace, Context, Time};
use crate::effect::Outputs;
use crate::primary::Primary;
use crate::primary::growth::Room;
use crate::state::State;
use crate::state::divergence::Difference;
use crate::state::error::ApplyError;
use crate::state::incoming::Residency;
use crate::state::scrub::ScrubPass;

/// See the crate's documentation.
#[derive(Debug)]
pub struct Core {
    role: Role,
}

#[derive(Debug)]
enum Role {
    Replica(Box<(State, Context)>),
    Primary(Box<Primary>),
}

impl Core {
    /// An empty replica. The built-in exchanges exist without records.
    pub fn new(seed: u64) -> Self {
        Self { role: Role::Replica(Box::new((State::default(), Context::new(seed)))) }
    }

    /// Becomes the primary. Every message is ready, and is flagged as redelivered if a delivery mark covers it.
    ///
    /// The queues of sessions are held until these resume. Other exclusive queues are deleted with their owners gone. Auto-delete queues stay for a
    /// [grace period](AutoDeleteGrace). Unreplicated queues are emptied or deleted, unless the last primary had this store too.
    pub fn promote(&mut self, out: &mut Outputs) {
        debug_assert!(self.primary().is_none(), "a primary is rebuilt before it is promoted again");
        debug_assert!(self.base_complete(), "an incomplete snapshot cannot be served");
        let (state, cx) = self.shared_mut();
        let mut primary = Primary::new(std::mem::take(state), std::mem::replace(cx, Context::new(0)));
        primary.start(out);
        self.role = Role::Primary(Box::new(primary));
    }

    // ---- the log

    /// The index of the last record applied, or the snapshot position.
    pub fn last_index(&self) -> Index {
        self.state().last_index()
    }

    /// The index of the next record.
    pub fn next_index(&self) -> Index {
        self.last_index().next()
    }

    /// On a replica: applies the record at `position`, which follows [`Self::last_index`]. Messages are not kept in memory.
    /// On an error nothing has changed, and the replica has diverged from its primary.
    pub fn apply(&mut self, position: Index, record: &Record) -> Result<(), ApplyError> {
        debug_assert!(self.primary().is_none(), "a primary writes its own records");
        self.state_mut().apply(position, record, Residency::Stored)
    }

    /// Writes a record of the caller's own, such as the start of an epoch, and returns its index. A primary's queues
    /// must be deleted by commands instead, which also release their consumers and timers.
    pub fn append(&mut self, record: Record, out: &mut Outputs) -> Index {
        self.state_mut().write_growth(Room::Included, record, out)
    }

    /// Returns a record that no backup has been sent yet, and writes one without effect if there is none. Its commit proves
    /// that every member has followed this primary until now (rule 5).
    pub fn write_barrier(&mut self, out: &mut Outputs) -> Index {
        self.state_mut().write_barrier(out)
    }

    /// The log is committed up to `committed`, and confirms may be sent up to `confirmable`, which is not beyond it. Both
    /// only grow. Releases the replies and confirms that waited; deliveries follow with [`Self::deliver`].
    pub fn handle_committed(&mut self, committed: Index, confirmable: Index, out: &mut Outputs) {
        match &mut self.role {
            Role::Replica(replica) => replica.1.advance_commit(committed, confirmable),
            Role::Primary(primary) => primary.handle_committed(committed, confirmable, out),
        }
    }

    /// On a primary: transient messages may be [confirmed from memory](Self::set_confirm_from_memory) up to `received`. It only
    /// grows. Nothing else is released before the commit.
    pub fn handle_received(&mut self, received: Index, out: &mut Outputs) {
        self.on_primary(|primary| primary.handle_received(received, out));
    }

    /// The index up to which publishes may be confirmed.
    pub fn confirmable(&self) -> Index {
        self.shared().1.confirmable
    }

    /// Whether the last record is inside a transaction, or between a message and its keys or its stamp. No snapshot may be
    /// taken then. The next records end this.
    pub fn is_amid_transaction(&self) -> bool {
        self.state().is_amid_transaction()
    }

    /// Whether the log has an [`Admin::Seal`](understudy_record::Admin::Seal) in force. The caller then refuses clients.
    pub fn is_sealed(&self) -> bool {
        self.state().is_sealed()
    }

    /// The store of the standby that may have been promoted from the seal.
    pub fn seal_claimant(&self) -> Option<understudy_record::StoreId> {
        self.state().seal_claimant()
    }

    /// Starts a scrub of the whole state, oldest queue first.
    pub fn begin_scrub(&self) -> ScrubPass {
        self.state().begin_scrub()
    }

    /// On a primary: logs the digests of the next slice, of `max_messages` and [`SCRUB_QUEUES`](crate::SCRUB_QUEUES) queues at
    /// most, and returns the record's index. `None`: the pass is done.
    pub fn scrub(&mut self, pass: &mut ScrubPass, max_messages: usize, out: &mut Outputs) -> Option<Index> {
        let digests = self.state().next_slice(pass, max_messages);
        (!digests.is_empty()).then(|| self.append(Record::Scrub { digests }, out))
    }

    /// On a replica: the first divergence that a scrub has found since the last call.
    pub fn take_difference(&mut self) -> Option<Difference> {
        self.state_mut().take_divergence()
    }

    // ---- settings

    /// Call it at least every few milliseconds.
    pub fn set_time(&mut self, time: Time) {
        self.cx_mut().time = time;
    }

    /// Replaces the seed of generated names. A replica that becomes the primary again needs a new one, or its names repeat.
    pub fn seed_names(&mut self, seed: [u8; 32]) {
        self.cx_mut().rng = StdRng::from_seed(seed);
    }

    /// For new queues and exchanges that have no such argument or policy.
    pub fn set_default_replication(&mut self, replicate: Replicate) {
        self.cx_mut().default_replication = replicate;
    }

    /// With `false`, a transient message is replicated only if its header or its queue asks for that. Default: `true`.
    pub fn set_replicate_transient(&mut self, replicate: bool) {
        self.cx_mut().replicates_transient = replicate;
    }

    /// With `false`, deliveries from a classic queue without a delivery limit report a count of 0, as in RabbitMQ. Default: `true`.
    pub fn set_report_all_delivery_counts(&mut self, report: bool) {
        self.cx_mut().reports_all_counts = report;
    }

    /// With `true`, [`Self::handle_received`] releases the confirms of transient messages. Default: `false`.
    pub fn set_confirm_from_memory(&mut self, enabled: bool) {
        self.cx_mut().confirms_from_memory = enabled;
    }

    /// How long a channel may leave a delivery unacknowledged. `None`: without limit.
    pub fn set_consumer_timeout(&mut self, timeout: Option<Duration>) {
        self.cx_mut().consumer_timeout = timeout;
    }

    /// Call it before [`Self::promote`].
    pub fn set_auto_delete_grace(&mut self, grace: AutoDeleteGrace) {
        self.cx_mut().auto_delete_grace = grace;
    }

    /// Call it before [`Self::promote`]. The log may have lost committed records before `index`, as in a forced promotion.
    /// Unless a primary has restarted the marks since then, all messages are flagged as redelivered.
    pub fn trust_delivery_marks_from(&mut self, index: Index) {
        self.cx_mut().marks_trusted_from = index;
    }

    /// During a switchover no delivery mark is raised, and the next [`Self::deliver`] withdraws the look-ahead.
    pub fn set_switchover(&mut self, under_way: bool) {
        self.cx_mut().in_switchover = under_way;
    }

    /// No queue is deleted for being unused while clients cannot use it. The timers restart when they can again.
    pub fn set_serving(&mut self, serving: bool) {
        if !std::mem::replace(&mut self.cx_mut().is_serving, serving) && serving {
            self.on_primary(Primary::restart_unused_timers);
        }
    }

    fn shared(&self) -> (&State, &Context) {
        match &self.role {
            Role::Replica(replica) => (&replica.0, &replica.1),
            Role::Primary(primary) => primary.shared(),
        }
    }

    fn shared_mut(&mut self) -> (&mut State, &mut Context) {
        match &mut self.role {
            Role::Replica(replica) => (&mut replica.0, &mut replica.1),
            Role::Primary(primary) => primary.shared_mut(),
        }
    }

    fn state(&self) -> &State {
        self.shared().0
    }

    fn state_mut(&mut self) -> &mut State {
        self.shared_mut().0
    }

    fn cx_mut(&mut self) -> &mut Context {
        self.shared_mut().1
    }

    fn primary(&self) -> Option<&Primary> {
        if let Role::Primary(primary) = &self.role { Some(primary) } else { None }
    }

    /// On a replica this does nothing and returns the default.
    fn on_primary<T: Default>(&mut self, action: impl FnOnce(&mut Primary) -> T) -> T {
        debug_assert!(!self.primary().is_some_and(Primary::has_batch), "a batch of publishes must be written first");
        if let Role::Primary(primary) = &mut self.role { action(primary) } else { T::default() }
    }
}
