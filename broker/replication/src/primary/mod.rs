//! The primary's side: followers and what each is sent, who is in the set, how far clients may be told.
//!
//! It does not talk to the Lease: it proposes a set and is told the outcome. It does not know the state behind the
//! records: where a follower needs a base, the caller makes one.

mod continuity;
mod followers;
mod hold;
mod lag;
mod membership;
mod observers;
mod pace;
mod receipts;
mod streams;
mod syncs;
mod versions;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use understudy_election::Continuity;
use understudy_record::variant::{Variant, is_broken};
use understudy_record::version::{ClusterVersion, VersionRange};
use understudy_record::{Epoch, Frame, Identity, Index, Member, Position};

use crate::commit::{Commit, InSyncSet, SwapOutcome};
use crate::history::{History, OwnLog};
use crate::message::{Acknowledge, Hello, PrimaryMessage, Resume, SyncId};
use crate::recent::Recent;

pub use hold::Hold;
pub use observers::{OBSERVER_TIMEOUTS, ObserverStatus, is_temporary_refusal};
pub use streams::LogReadError;
pub use syncs::FollowerCatchUp;
pub(crate) use syncs::KEPT_TIMEOUTS;

/// One message of records, in bytes: large enough that its overhead is nothing, small enough to leave at once.
const BATCH_BYTES: usize = 512 << 10;

/// What a follower may have in flight, in bytes, before it has made it durable. Bounds the memory of both ends; what
/// comes after waits in the journal.
const WINDOW_BYTES: usize = 16 << 20;

/// A newcomer further behind than this, in bytes, is not awaited yet: commits would wait for it too long.
const JOIN_LAG_BYTES: usize = 1 << 20;

/// A member that has made nothing durable for so long, though it has what to, holds confirms up. Less is a disk's everyday flush.
const SLOW_AFTER: Duration = Duration::from_secs(1);

/// One connection of a follower, numbered by the caller, never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StreamId(pub u64);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PrimaryConfig {
    pub me: Identity,
    pub min_in_sync: usize,
    /// `durability: Replicated`: a member is a process, and what it has received counts.
    pub replicated_only: bool,
    /// Silence after which a member is taken out of the set.
    pub backup_timeout: Duration,
    /// A member that makes nothing durable for so long, though it has been sent something, is taken out of the set.
    pub stall_timeout: Duration,
    /// How long an isolated primary keeps its clients (rule 6).
    pub lease_duration: Duration,
    /// Who can take over does so by itself when this primary ends. Where a person has to say so, it serves as long as it can.
    pub automatic_promotion: bool,
    /// A resume of more records than this, and of more than twice the live messages, is dearer than a base.
    pub resume_records: u64,
    /// The cluster's versions that this build knows.
    pub knows: VersionRange,
    /// The cluster's, by the Lease that elected it, or by its own store if that has heard of a higher one.
    pub version: ClusterVersion,
    /// Followers that fill a base at the same time, at most; one that goes on after a break does not wait. At least 1.
    pub max_catch_ups: usize,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PrimaryOutput {
    Send(StreamId, PrimaryMessage),
    /// End the stream; the follower may come again.
    Close(StreamId, String),
    /// Read the journal from this index for the follower; [`Primary::handle_log_read`] takes the answer.
    ReadLog(StreamId, Index),
    /// Take the topology as it is at this very moment and answer with [`Primary::send_base`], or first with [`Primary::begin_base`].
    TakeBase(StreamId, SyncId),
    /// Nothing more of this catch-up's backlog will be fetched: what was kept for it may go.
    EndSync(SyncId),
    /// Write this set to the Lease; [`Primary::handle_outcome`] takes the outcome, once it is known.
    ProposeSet(InSyncSet),
    /// A new set is in force: record it in the log (rule 7).
    SetInForce(InSyncSet),
    /// Committed up to the first; publishers may be told up to the second.
    Committed {
        committed: Index,
        confirmable: Index,
    },
    /// Transient messages may be confirmed up to this index. Only after [`Primary::enable_confirms_from_memory`].
    Received(Index),
    /// Another primary of a higher epoch exists (rule 5).
    Demote {
        epoch: Epoch,
    },
    /// A follower has a better log: it holds committed records that this primary lacks or cannot read. This process must end,
    /// with its store marked as damaged.
    GiveWay(String),
    /// A new primary may exist by now: no client may go on here (rule 6).
    CloseClients(String),
    ServeClients,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FollowerStatus {
    pub identity: Identity,
    pub durable: Index,
    /// Whatever becomes of a change of the set that is on its way.
    pub in_sync: bool,
    /// Its log is not whole yet.
    pub catching_up: bool,
    /// From a sync point.
    pub catch_up: Option<FollowerCatchUp>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Follower {
    identity: Identity,
    member: Member,
    knows: VersionRange,
    /// The next record to send.
    next: Index,
    /// A read of the journal is under way.
    reading: bool,
    /// Its base has not been sent: no record goes to it before.
    awaits_base: bool,
    /// The log's end when it came: up to there it lacks what has accumulated, from there on it follows live traffic.
    backlog_to: Index,
    /// How far it must have come to join; unknown while its base is not whole.
    floor: Option<Index>,
    last_heard: Duration,
    /// When it last made something durable, or had nothing to.
    last_progress: Duration,
    last_sent: Duration,
    /// On this stream: its journal has answered since it came.
    has_acknowledged: bool,
    /// The last record that it has acknowledged as received on this stream, with a complete log.
    received: Index,
    /// Sent and not yet durable there: last index and bytes of each message.
    in_flight: VecDeque<(Index, usize)>,
    in_flight_bytes: usize,
}

impl Follower {
    /// `common`: the last record that both logs share. `last`: the end of the primary's log.
    fn new(now: Duration, hello: &Hello, member: Member, resume: Resume, common: Index, last: Index) -> Self {
        Self {
            identity: hello.follower.clone(),
            member,
            knows: hello.knows,
            next: common.next(),
            reading: false,
            awaits_base: resume == Resume::Base,
            backlog_to: last,
            floor: matches!(resume, Resume::After(_)).then_some(hello.floor),
            last_heard: now,
            last_progress: now,
            last_sent: now,
            has_acknowledged: false,
            received: Index(0),
            in_flight: VecDeque::new(),
            in_flight_bytes: 0,
        }
    }

    /// Frees the window up to the durable record. Fails if the acknowledgement covers a record that was not sent.
    fn note_acknowledged(&mut self, now: Duration, ack: Acknowledge) -> Result<(), String> {
        if ack.durable >= self.next || ack.received >= self.next {
            return Err(format!("the backup acknowledged record {} before it was sent", ack.durable.max(ack.received)));
        }
        self.last_heard = now;
        self.has_acknowledged = true;
        while let Some((_, bytes)) = self.in_flight.pop_front_if(|(last, _)| *last <= ack.durable) {
            self.last_progress = now;
            self.in_flight_bytes -= bytes;
        }
        Ok(())
    }

    /// How long it has made nothing durable, though it has been sent something.
    fn still_for(&self, now: Duration) -> Duration {
        if self.in_flight.is_empty() { Duration::ZERO } else { now.saturating_sub(self.last_progress) }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Lost {
    since: Duration,
    /// What it is given to come back.
    grace: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Primary {
    config: PrimaryConfig,
    epoch: Epoch,
    member: Member,
    commit: Commit,
    confirmable: Index,
    /// How far transient messages may have been confirmed from memory. `None`: that is disabled.
    received: Option<Index>,
    history: History,
    /// From the Lease that elected this primary. Without it, followers are not checked against earlier epochs.
    continuity: Option<Continuity>,
    /// First index the own journal holds as records.
    log_first: Index,
    /// The last record found that the own journal holds and does not give back: who lacks it needs a base.
    unreadable: Index,
    own_durable: Index,
    /// When the own journal last made something durable, or had nothing to.
    own_progress: Duration,
    recent: Recent,
    uncommitted_bytes: usize,
    /// Appended, and not on the own disk yet.
    undurable_bytes: usize,
    followers: BTreeMap<StreamId, Follower>,
    /// Kept apart from `followers`, so that no rule about backups can count an observer.
    observers: observers::Observers,
    /// The own journal has reported under this epoch, so that it will be known here after any crash (rule 2).
    epoch_is_durable: bool,
    /// Who came before that.
    early: BTreeMap<StreamId, (Hello, u64)>,
    /// Members without a live stream.
    lost: BTreeMap<Member, Lost>,
    syncs: syncs::Syncs,
    paces: pace::Paces,
    awaiting_since: Duration,
    /// A member should have left the set since then, and the Lease has not been changed.
    isolated_since: Option<Duration>,
    serving: bool,
    /// On its way out: the set stays as it is, or nobody would be left to elect.
    leaving: bool,
    /// A change of the set can be expected to come into force soon.
    lease_answers: bool,
    /// The cluster's.
    version: ClusterVersion,
}

impl Primary {
    /// `log` ends before this epoch's first record, which is the next one appended. `in_force`: the set that elected it.
    pub fn new(now: Duration, config: PrimaryConfig, epoch: Epoch, log: OwnLog, in_force: InSyncSet) -> Self {
        let OwnLog { history, first: log_first, durable: own_durable } = log;
        let member = config.me.member(config.replicated_only);
        let start = history.last().index.next();
        let lost = in_force.iter().filter(|other| **other != member);
        let grace = config.backup_timeout;
        let lost = lost.map(|other| (other.clone(), Lost { since: now, grace })).collect();
        Self {
            commit: Commit::new(epoch, member.clone(), start, in_force),
            recent: Recent::starting_at(start),
            version: config.version,
            config,
            epoch,
            member,
            confirmable: Index(0),
            received: None,
            history,
            continuity: None,
            log_first,
            unreadable: Index(0),
            own_durable,
            own_progress: now,
            uncommitted_bytes: 0,
            undurable_bytes: 0,
            followers: BTreeMap::new(),
            observers: observers::Observers::default(),
            epoch_is_durable: false,
            early: BTreeMap::new(),
            lost,
            syncs: syncs::Syncs::default(),
            paces: pace::Paces::default(),
            awaiting_since: now,
            isolated_since: None,
            serving: true,
            leaving: false,
            lease_answers: true,
        }
    }

    // Getters.

    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    pub fn committed(&self) -> Index {
        self.commit.committed()
    }

    pub fn last(&self) -> Position {
        self.history.last()
    }

    pub fn in_force(&self) -> &InSyncSet {
        self.commit.in_force()
    }

    /// What is confirmable stays so; for what is not yet, the new number counts.
    pub fn set_min_in_sync(&mut self, now: Duration, min_in_sync: usize, out: &mut Vec<PrimaryOutput>) {
        self.config.min_in_sync = min_in_sync;
        self.advance(now, out);
    }

    pub fn is_below_min_in_sync(&self) -> bool {
        self.in_force().len() < self.config.min_in_sync
    }

    /// First index the own journal holds as records.
    pub fn log_first(&self) -> Index {
        self.log_first
    }

    /// The first record that a follower that is here may still ask the log for; `absent`: or one that is away for a moment, or an
    /// observer.
    pub fn retain_from(&self, absent: bool) -> Index {
        let streams = self.followers.values().filter(|follower| !follower.awaits_base).map(|follower| follower.next);
        let replaced = |member: &Member| {
            let mut streams = self.followers.values();
            streams.any(|other| other.member.name == member.name && other.member != *member)
        };
        let known = self.commit.known().filter(|(member, _)| absent && **member != self.member && !replaced(member));
        let catch_ups =
            self.syncs.missing_from(absent).into_iter().chain(self.observers.missing_from().filter(|_| absent));
        streams.chain(known.map(|(_, durable)| durable.next())).chain(catch_ups).min().unwrap_or(Index(u64::MAX))
    }

    /// A checkpoint has come into force: the own journal begins with `first` now.
    pub fn handle_log_start(&mut self, first: Index) {
        self.log_first = first;
    }

    pub fn own_durable(&self) -> Index {
        self.own_durable
    }

    pub fn history(&self) -> &History {
        &self.history
    }

    /// Every member of every set that may be in force is connected (rule 7).
    pub fn hears_all(&self) -> bool {
        !self.commit.counted().any(|member| self.lost.contains_key(member))
    }

    /// What every member of every set that may be in force has made durable. The proof of rule 7: a member that has
    /// acknowledged a record was this primary's when it did.
    pub fn held_by_all(&self) -> Index {
        self.commit.held_by_all()
    }

    /// Bytes of records that are not committed, or not on the own disk: what publishers are slowed down by.
    pub fn unsettled_bytes(&self) -> usize {
        self.uncommitted_bytes.max(self.undurable_bytes)
    }

    /// Why confirms are held, if they are.
    pub fn hold(&self, now: Duration) -> Option<Hold> {
        if self.is_below_min_in_sync() {
            return Some(Hold::BelowMinInSync { have: self.in_force().len(), need: self.config.min_in_sync });
        }
        if self.commit.committed() == self.last().index {
            return None;
        }
        if !self.commit.is_lease_held() && self.commit.held_by_all() >= self.commit.epoch_start() {
            return Some(Hold::LeaseNotWritten);
        }
        let lost = self.commit.counted().find(|member| self.lost.contains_key(*member));
        if let Some(member) = lost {
            return Some(Hold::WaitingFor { member: member.clone(), lost: true });
        }
        if self.commit.committed() < self.commit.epoch_start() {
            return Some(Hold::EpochStart);
        }
        // Under load there are always records on their way to some disk.
        let slowest = self.commit.counted().min_by_key(|member| self.commit.durable_on(member))?;
        let still_for = match self.followers.values().find(|follower| follower.member == *slowest) {
            Some(follower) => follower.still_for(now),
            None => now.saturating_sub(self.own_progress),
        };
        (still_for >= SLOW_AFTER).then(|| match self.slow_member().filter(|slow| slow == slowest) {
            Some(member) => Hold::Slow { member },
            None => Hold::WaitingFor { member: slowest.clone(), lost: false },
        })
    }

    /// What the follower is about to read from the log is what it lacked when it came, and nobody's confirm waits for it: the
    /// bandwidth of catch-ups is what it may take.
    pub fn reads_backlog(&self, stream: StreamId) -> bool {
        self.followers.get(&stream).is_some_and(|follower| {
            follower.next <= follower.backlog_to && !self.commit.counted().any(|member| *member == follower.member)
        })
    }

    pub fn followers(&self) -> impl Iterator<Item = FollowerStatus> + '_ {
        self.followers.iter().map(|(stream, follower)| FollowerStatus {
            identity: follower.identity.clone(),
            durable: self.commit.durable_on(&follower.member),
            in_sync: self.commit.is_settled(&follower.member),
            catching_up: follower.floor.is_none(),
            catch_up: self.syncs.status(*stream),
        })
    }

    /// The follower's journal has answered on its present stream, and does not stand still.
    pub fn writes(&self, now: Duration, follower: &Identity) -> bool {
        let timeout = self.config.backup_timeout;
        let mut streams = self.followers.values().filter(|other| other.identity == *follower);
        streams.any(|other| other.has_acknowledged && other.still_for(now) < timeout)
    }

    // Inputs.

    /// Frames this primary has just made, in order, the epoch's first record before all others. They go to the
    /// followers at once, beside the own journal.
    pub fn handle_appended(&mut self, now: Duration, frames: &[Frame], out: &mut Vec<PrimaryOutput>) {
        if self.own_durable == self.last().index {
            self.own_progress = now;
        }
        for frame in frames {
            assert_eq!(frame.position.epoch, self.epoch, "a primary writes under its own epoch");
            self.history.extend(frame.position);
            self.recent.push(frame);
            self.uncommitted_bytes += frame.len();
            self.undurable_bytes += frame.len();
        }
        if self.config.replicated_only
            && let Some(frame) = frames.last()
        {
            self.commit.handle_durable(self.epoch, &self.member, frame.position.index);
        }
        self.pump_all(now, out);
        self.advance(now, out);
    }

    /// The own journal has made everything up to `index` durable.
    pub fn handle_durable(&mut self, now: Duration, epoch: Epoch, index: Index, out: &mut Vec<PrimaryOutput>) {
        if epoch != self.epoch {
            return;
        }
        if !self.epoch_is_durable || self.own_journal_hangs(now) {
            self.epoch_is_durable = true;
            self.prolong_grace(now);
        }
        for (stream, (hello, live_messages)) in std::mem::take(&mut self.early) {
            self.handle_hello(now, stream, &hello, live_messages, out);
        }
        let index = index.max(self.own_durable);
        let after = self.own_durable.max(self.commit.epoch_start().previous());
        self.undurable_bytes = self.undurable_bytes.saturating_sub(self.recent.bytes_between(after, index));
        self.own_durable = index;
        self.own_progress = now;
        self.commit.handle_durable(epoch, &self.member, index);
        self.advance(now, out);
    }

    /// A write of this primary's own to the Lease has taken effect (rule 7): from here on it may commit.
    pub fn handle_lease_held(&mut self, now: Duration, out: &mut Vec<PrimaryOutput>) {
        self.commit.handle_lease_held();
        self.advance(now, out);
    }

    /// The outcome of the last proposed set has become known (rule 3).
    pub fn handle_outcome(&mut self, now: Duration, outcome: SwapOutcome, out: &mut Vec<PrimaryOutput>) {
        if !self.commit.handle_outcome(outcome) {
            return;
        }
        if outcome == SwapOutcome::Applied {
            out.push(PrimaryOutput::SetInForce(self.commit.in_force().clone()));
            let (commit, followers) = (&self.commit, &self.followers);
            let relevant = |member: &Member| commit.counted().any(|counted| counted == member);
            self.lost.retain(|member, _| relevant(member));
            let grace = self.config.backup_timeout / 4;
            for member in commit.in_force() {
                let has_stream = followers.values().any(|follower| follower.member == *member);
                if *member != self.member && !has_stream {
                    self.lost.entry(member.clone()).or_insert(Lost { since: now, grace });
                }
            }
        }
        self.handle_timeout(now, out);
    }

    /// This process is on its way out: from here on the set does not shrink.
    pub fn handle_own_leaving(&mut self) {
        self.leaving = true;
    }

    /// The hand-over came to nothing, and this process stays.
    pub fn handle_staying(&mut self) {
        self.leaving = false;
    }

    /// Whether the Lease's store answers ([`LeaseKeeper::answers`](crate::LeaseKeeper::answers)). While it does not, nobody joins:
    /// a swap whose outcome is unknown makes commits wait for the newcomer until it is known (rule 3).
    pub fn handle_lease_contact(&mut self, answers: bool) {
        self.lease_answers = answers;
    }

    /// To be called every few milliseconds: heartbeats, silence, members that should leave the set.
    pub fn handle_timeout(&mut self, now: Duration, out: &mut Vec<PrimaryOutput>) {
        self.close_silent(now, out);
        self.watch_observers(now, out);
        self.watch_syncs(now, out);
        self.pump_all(now, out);
        self.send_heartbeats(now, out);
        self.shrink(now, out);
        self.advance(now, out);
    }

    /// Whatever may have become possible: the commit moves, a newcomer joins. In this order: what the set has made durable waits
    /// for nobody who is not in it.
    fn advance(&mut self, now: Duration, out: &mut Vec<PrimaryOutput>) {
        let before = self.commit.committed();
        if let Some(committed) = self.commit.poll_committed() {
            let after = before.max(self.commit.epoch_start().previous());
            let settled = self.recent.bytes_between(after, committed);
            self.uncommitted_bytes = self.uncommitted_bytes.saturating_sub(settled);
            self.observers.note_committed(settled);
        }
        // What is not committed stays: it is counted back by its length, and a follower lacks it.
        self.recent.trim(self.own_durable.min(self.commit.committed()));
        let committed = self.commit.committed();
        let mut confirmable = if self.is_below_min_in_sync() { self.confirmable } else { committed };
        if is_broken(Variant::WaitForObserver) && self.observers.is_any_behind(self.confirmable) {
            confirmable = self.confirmable;
        }
        if committed > before || confirmable > self.confirmable {
            self.confirmable = confirmable;
            out.push(PrimaryOutput::Committed { committed, confirmable });
            self.advance_observers(now, out);
        }
        self.advance_received(out);
        self.admit(now, out);
    }
}
