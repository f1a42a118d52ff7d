//! Everything that only a primary has. It is created at promotion and is never replicated.
//!
//! The components in `connections`, `sessions`, `consumers` and `features` own their state, including what they keep per
//! queue, and receive the components that they use as arguments. The work that spans components is in `flows`, `methods`,
//! `resume`, `group` and `admin`.

pub(crate) mod admin;
pub(crate) mod connections;
pub(crate) mod consumers;
pub(crate) mod features;
pub(crate) mod flows;
pub(crate) mod group;
pub(crate) mod growth;
pub(crate) mod methods;
pub(crate) mod records;
pub(crate) mod resume;
pub(crate) mod sessions;

use hashbrown::HashMap;
use understudy_record::{Index, QueueId};

use crate::context::Context;
use crate::inspection::{Activity, FragmentDemand, RemovalEntry, TrafficCounter};
use crate::primary::connections::admission::Admission;
use crate::primary::connections::closes::Closes;
use crate::primary::connections::direct_replies::DirectReplies;
use crate::primary::connections::table::Connections;
use crate::primary::connections::transactions::Transactions;
use crate::primary::connections::unacked_limits::UnackedLimits;
use crate::primary::connections::uploads::Uploads;
use crate::primary::consumers::dispatch::Consumers;
use crate::primary::consumers::marks::Marks;
use crate::primary::features::ack_timeouts::AckTimeouts;
use crate::primary::features::dead_letters::DeadLetters;
use crate::primary::features::deferrals::Deferrals;
use crate::primary::features::expiry::Expiries;
use crate::primary::features::fragments::Fragments;
use crate::primary::features::length_limits::LengthLimits;
use crate::primary::features::link_ends::LinkEnds;
use crate::primary::features::loads::Loads;
use crate::primary::features::long_waits::LongWaits;
use crate::primary::features::moves::Moves;
use crate::primary::features::outstanding::Outstanding;
use crate::primary::features::removals::Removals;
use crate::primary::features::retries::Retries;
use crate::primary::features::router::Router;
use crate::primary::features::scheduled::Scheduled;
use crate::primary::features::settlements::Settlements;
use crate::primary::features::shares::Shares;
use crate::primary::features::streams::batch::PublishBatch;
use crate::primary::features::streams::offsets::StoredOffsets;
use crate::primary::features::streams::packing::Packing;
use crate::primary::features::streams::retention::Retention;
use crate::primary::features::streams::successors::Successors;
use crate::primary::features::transfers::Transfers;
use crate::primary::features::unused::Unused;
use crate::primary::features::warnings::Warnings;
use crate::primary::flows::announcement::Membership;
use crate::primary::flows::releases::Releases;
use crate::primary::sessions::passports::Passports;
use crate::primary::sessions::presence::Sessions;
use crate::queue::Queue;
use crate::state::State;

#[derive(Debug)]
pub(crate) struct Primary {
    state: State,
    cx: Context,
    connections: Connections,
    sessions: Sessions,
    passports: Passports,
    admission: Admission,
    closes: Closes,
    releases: Releases,
    direct_replies: DirectReplies,
    uploads: Uploads,
    transactions: Transactions,
    consumers: Consumers,
    unacked_limits: UnackedLimits,
    marks: Marks,
    settlements: Settlements,
    ack_timeouts: AckTimeouts,
    scheduled: Scheduled,
    long_waits: LongWaits,
    loads: Loads,
    dead_letters: DeadLetters,
    moves: Moves,
    transfers: Transfers,
    retries: Retries,
    deferrals: Deferrals,
    expiries: Expiries,
    length_limits: LengthLimits,
    shares: Shares,
    outstanding: Outstanding,
    unused: Unused,
    link_ends: LinkEnds,
    fragments: Fragments,
    batch: PublishBatch,
    packing: Packing,
    retention: Retention,
    offsets: StoredOffsets,
    successors: Successors,
    warnings: Warnings,
    removals: Removals,
    traffic: TrafficCounter,
    activity: Activity,
    /// What `amq.failover` announced last.
    membership: Option<Membership>,
    /// The end of the log after each queue's last purge.
    last_purges: HashMap<QueueId, Index>,
    /// The end of the log at the promotion.
    inherited_up_to: Index,
    /// The last record whose commit lets a message follow its predecessor with the same ordering key.
    awaited_commit: Index,
    /// The last message that a `basic.get` has had to read from the log for its ordering key.
    scan_gate: Index,
    /// Counts the events, other than those of sessions, after which a waiting command may continue.
    continuations: u64,
    /// Sessions of an earlier primary may still resume with their JMS client IDs.
    awaits_client_ids: bool,
}

impl Primary {
    /// Takes over a replica's state. [`Self::start`] must follow.
    pub(crate) fn new(mut state: State, cx: Context) -> Self {
        // An internal queue hands nothing out, and sorting its deadlines again would prolong the failover.
        state.queues_mut().values_mut().filter(|queue| !queue.is_internal()).for_each(Queue::hand_out_from_start);
        state.queues_mut().values_mut().for_each(Queue::open_ledger);
        Self {
            connections: Connections::default(),
            sessions: Sessions::default(),
            passports: Passports::default(),
            admission: Admission::new(state.last_index()),
            closes: Closes::default(),
            releases: Releases::default(),
            direct_replies: DirectReplies::default(),
            uploads: Uploads::default(),
            transactions: Transactions::default(),
            consumers: Consumers::default(),
            unacked_limits: UnackedLimits::default(),
            marks: Marks::inherit(&mut state, &cx),
            settlements: Settlements::default(),
            ack_timeouts: AckTimeouts::default(),
            scheduled: Scheduled::default(),
            long_waits: LongWaits::default(),
            loads: Loads::default(),
            dead_letters: DeadLetters::default(),
            moves: Moves::default(),
            transfers: Transfers::default(),
            retries: Retries::default(),
            deferrals: Deferrals::default(),
            expiries: Expiries::default(),
            length_limits: LengthLimits::default(),
            shares: Shares::default(),
            outstanding: Outstanding::default(),
            unused: Unused::default(),
            link_ends: LinkEnds::default(),
            fragments: Fragments::default(),
            batch: PublishBatch::default(),
            packing: Packing::new(state.last_index()),
            retention: Retention::default(),
            offsets: StoredOffsets::default(),
            successors: Successors::default(),
            warnings: Warnings::default(),
            removals: Removals::default(),
            traffic: TrafficCounter::default(),
            activity: Activity::default(),
            membership: None,
            last_purges: HashMap::new(),
            inherited_up_to: state.last_index(),
            awaited_commit: Index(0),
            scan_gate: Index(0),
            continuations: 0,
            awaits_client_ids: false,
            state,
            cx,
        }
    }

    /// What a primary has in common with any other replica.
    pub(crate) fn shared(&self) -> (&State, &Context) {
        (&self.state, &self.cx)
    }

    pub(crate) fn shared_mut(&mut self) -> (&mut State, &mut Context) {
        (&mut self.state, &mut self.cx)
    }

    pub(crate) fn connections(&self) -> &Connections {
        &self.connections
    }

    pub(crate) fn sessions(&self) -> &Sessions {
        &self.sessions
    }

    pub(crate) fn continuations(&self) -> u64 {
        self.continuations
    }

    pub(crate) fn letters_waiting_for(&self, target: QueueId) -> usize {
        self.retries.waiting_for(target)
    }

    pub(crate) fn consumers(&self) -> &Consumers {
        &self.consumers
    }

    pub(crate) fn shares(&self) -> &Shares {
        &self.shares
    }

    pub(crate) fn retention(&self) -> &Retention {
        &self.retention
    }

    pub(crate) fn transactions(&self) -> &Transactions {
        &self.transactions
    }

    pub(crate) fn activity(&self) -> Activity {
        let (confirms_requested, confirmed) = self.connections.confirm_counts();
        let direct_replies_dropped: u64 =
            self.activity.direct_replies_dropped + self.direct_replies.dropped() + self.state.dropped_replies();
        Activity { confirms_requested, confirmed, direct_replies_dropped, ..self.activity }
    }

    pub(crate) fn traffic(&self) -> &TrafficCounter {
        &self.traffic
    }

    pub(crate) fn fragment_demands(&self) -> Vec<FragmentDemand> {
        self.fragments.demands(&self.state, &self.consumers, &self.connections, &self.cx)
    }

    pub(crate) fn take_warnings(&mut self) -> Vec<String> {
        self.warnings.take()
    }

    pub(crate) fn take_removals(&mut self) -> Vec<RemovalEntry> {
        self.removals.take()
    }

    fn router(&self) -> Router<'_> {
        Router::new(&self.state, &self.cx, &self.connections, &self.consumers, &self.settlements, &self.dead_letters)
    }
}
