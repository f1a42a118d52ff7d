//! What runs contained, for the line at the end.

use std::fmt;
use std::ops::AddAssign;

use crate::extra::Extra;
use crate::scenario::Scenario;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Runs: a seed counts once for each of its scenarios.
    pub seeds: u64,
    pub events: u64,
    pub elections: u64,
    pub hand_overs: u64,
    pub shrinks: u64,
    pub grows: u64,
    pub catch_ups: u64,
    pub resumes: u64,
    pub tails_cut: u64,
    pub checkpoints: u64,
    pub crashes: u64,
    pub power_losses: u64,
    pub disks_lost: u64,
    pub volumes_replaced: u64,
    pub leases_deleted: u64,
    pub leases_recreated: u64,
    pub published: u64,
    pub confirmed: u64,
    pub delivered: u64,
    pub redelivered: u64,
    pub settled: u64,
    pub died: u64,
    pub expired: u64,
    pub sent_again: u64,
    /// Runs that ended with no member of the set left: a person's to judge.
    pub given_up: u64,
    pub clients: ClientCounts,
    pub situations: Situations,
}

impl Counts {
    /// What never occurred, although runs of `scenarios` must produce it.
    pub fn missing(&self, scenarios: &[Scenario]) -> Vec<&'static str> {
        let always = [
            (self.confirmed, "confirms"),
            (self.elections, "elections"),
            (self.hand_overs, "switchovers"),
            (self.catch_ups, "snapshots"),
            (self.checkpoints, "checkpoints"),
        ];
        let situations = SITUATIONS.iter().filter(|(_, scenario, _)| scenarios.contains(scenario));
        let situations = situations.map(|(situation, _, name)| (self.situations.0[*situation as usize], *name));
        let missing = always.into_iter().chain(situations).filter(|(count, _)| *count == 0).map(|(_, name)| name);
        let clients = scenarios.contains(&Scenario::Standard).then(|| self.clients.missing());
        missing.chain(clients.into_iter().flatten()).collect()
    }

    /// The same for runs of `scenarios` with an extra workload.
    pub fn missing_with(&self, extra: Extra, scenarios: &[Scenario]) -> Vec<&'static str> {
        let all: &[_] = match extra {
            Extra::Streams => &STREAM_SITUATIONS,
            Extra::Xa => &XA_SITUATIONS,
            Extra::Memory => &MEMORY_SITUATIONS,
            Extra::BitRot => &ROT_SITUATIONS,
            Extra::SmallVolumes => &VOLUME_SITUATIONS,
            Extra::SlowReplicas => &SLOW_SITUATIONS,
            Extra::Ordering => &ORDERING_SITUATIONS,
        };
        let required = all.iter().filter(|(_, scenario, _)| scenarios.contains(scenario));
        required.filter(|(it, ..)| self.situations.0[*it as usize] == 0).map(|(.., name)| *name).collect()
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Situation {
    SnapshotQueued,
    SnapshotResumed,
    ElectionAgainstPrimary,
    Misrouted,
    HalfOpen,
    RollingRestart,
    Rollback,
    MixedConfirm,
    MixedElection,
    VersionRaised,
    PartialUpgrade,
    OutdatedReplica,
    StoreRefused,
    SessionOpened,
    ResumedElsewhere,
    ResumedInPlace,
    ResumedWithExactFlags,
    SessionClosed,
    SessionExpired,
    SessionLostQueue,
    GatewayKilled,
    LinkCut,
    LinkHalfOpen,
    StaleAttach,
    FailoverDuringResume,
    TornBatch,
    SessionReturn,
    SessionRefusal,
    SessionCommit,
    SessionReply,
    SessionCount,
    SessionChannelClosed,
    SessionChannelFailed,
    TranslatedDelivery,
    LinkDrained,
    MoveCompleted,
    MoveContinued,
    MoveRepeated,
    MoveSkipped,
    TornMove,
    Withheld,
    UnreplicatedLost,
    ConfirmedBeforeSync,
    MemoryConfirmLost,
    StandbySnapshot,
    StandbySnapshotResumed,
    StandbyResumed,
    StandbyStalled,
    StandbyForked,
    StandbyFiltered,
    DonorChunk,
    DonorFailed,
    Sealed,
    LinkForwarded,
    LinkRefused,
    LinkReturned,
    LinkDuplicate,
    LinkUndisturbed,
    LinkRestarted,
    FragmentPulled,
    StoreMoved,
    StoreAwaited,
    VhostCopied,
    VhostMoved,
    MoveAttemptFailed,
    ActivationRepeated,
    SessionMoved,
    StaleMap,
    SetRestored,
    SetWiped,
    FirstSetRestored,
    FirstSetWiped,
    SetReturned,
    CopyDiscarded,
    SealResolved,
    SpreadDeclared,
    ExclusiveEnded,
    StreamDelivery,
    LargeStreamDelivery,
    ChunkPacked,
    StreamTrimmed,
    ReaderOvertaken,
    OffsetStored,
    ReaderResumed,
    ReaderMoved,
    EmptyStreamMoved,
    BranchPrepared,
    BranchDecided,
    OnePhaseCommit,
    HeuristicDecision,
    BranchTimedOut,
    BranchRecovered,
    BranchResumed,
    BranchInherited,
    LargeBranchDelivery,
    ExpiryBesideBranch,
    PurgeBesideBranch,
    BranchMoved,
    PrepareRefusedInMove,
    AllowanceRaised,
    PublishAbandoned,
    CopyDamaged,
    AllCopiesDamaged,
    StartedWithDamage,
    SlowPrimaryReplaced,
    PrimaryLostAfterRemoval,
    LastCopyLeft,
    RepairedFromPeer,
    DiskAlarm,
    OldLogReleased,
    RetryDelivered,
    RetriedNow,
    RetriesExhausted,
    RetryInherited,
    KeyHolderResumed,
    RetryMoved,
    KeyHolderMoved,
}

/// Each situation, the scenario that must produce it, and its name in the report.
const SITUATIONS: [(Situation, Scenario, &str); 77] = [
    (Situation::SnapshotQueued, Scenario::Elections, "waits for another backup's snapshot"),
    (Situation::SnapshotResumed, Scenario::Elections, "snapshots resumed"),
    (Situation::ElectionAgainstPrimary, Scenario::Elections, "elections requested against a running primary"),
    (Situation::Misrouted, Scenario::Elections, "connections to the wrong primary"),
    (Situation::HalfOpen, Scenario::Elections, "half-open connections"),
    (Situation::RollingRestart, Scenario::Upgrade, "rolling restarts"),
    (Situation::Rollback, Scenario::Upgrade, "rollbacks"),
    (Situation::MixedConfirm, Scenario::Upgrade, "confirms with mixed builds"),
    (Situation::MixedElection, Scenario::Upgrade, "elections with mixed builds"),
    (Situation::VersionRaised, Scenario::Upgrade, "cluster versions raised"),
    (Situation::PartialUpgrade, Scenario::Upgrade, "runs that ended with mixed builds"),
    (Situation::OutdatedReplica, Scenario::Upgrade, "observations of a replica too old for its cluster"),
    (Situation::StoreRefused, Scenario::Upgrade, "stores refused by an old build"),
    (Situation::SessionOpened, Scenario::Sessions, "sessions opened"),
    (Situation::ResumedElsewhere, Scenario::Sessions, "resumes on a new primary"),
    (Situation::ResumedInPlace, Scenario::Sessions, "resumes on the same primary"),
    (Situation::ResumedWithExactFlags, Scenario::Sessions, "resumes with exact redelivered flags"),
    (Situation::SessionClosed, Scenario::Sessions, "sessions closed"),
    (Situation::SessionExpired, Scenario::Sessions, "sessions refused after their end"),
    (Situation::SessionLostQueue, Scenario::Sessions, "sessions refused after losing a queue"),
    (Situation::GatewayKilled, Scenario::Sessions, "gateways killed"),
    (Situation::LinkCut, Scenario::Sessions, "client links cut"),
    (Situation::LinkHalfOpen, Scenario::Sessions, "client links left half-open"),
    (Situation::StaleAttach, Scenario::Sessions, "attaches delayed"),
    (Situation::FailoverDuringResume, Scenario::Sessions, "primaries killed during a resume"),
    (Situation::TornBatch, Scenario::Sessions, "primaries killed amid a batch"),
    (Situation::SessionReturn, Scenario::Sessions, "returns to sessions"),
    (Situation::SessionRefusal, Scenario::Sessions, "publishes of sessions refused"),
    (Situation::SessionCommit, Scenario::Sessions, "commits in sessions"),
    (Situation::SessionReply, Scenario::Sessions, "direct replies to sessions"),
    (Situation::SessionCount, Scenario::Sessions, "exact counts answered"),
    (Situation::SessionChannelClosed, Scenario::Sessions, "channels of sessions closed"),
    (Situation::SessionChannelFailed, Scenario::Sessions, "channel errors in sessions"),
    (Situation::TranslatedDelivery, Scenario::Sessions, "AMQP 1.0 deliveries"),
    (Situation::LinkDrained, Scenario::Sessions, "AMQP 1.0 links drained"),
    (Situation::MoveCompleted, Scenario::Moves, "moves completed"),
    (Situation::MoveContinued, Scenario::Moves, "batches moved by a later primary"),
    (Situation::MoveRepeated, Scenario::Moves, "cursors repeated"),
    (Situation::MoveSkipped, Scenario::Moves, "messages skipped by moves"),
    (Situation::TornMove, Scenario::Moves, "primaries killed amid a move"),
    (Situation::Withheld, Scenario::Transient, "messages not replicated"),
    (Situation::UnreplicatedLost, Scenario::Transient, "of those lost with their primary"),
    (Situation::ConfirmedBeforeSync, Scenario::Transient, "confirms before any sync"),
    (Situation::MemoryConfirmLost, Scenario::Transient, "confirms from memory lost to a restarted primary"),
    (Situation::StandbySnapshot, Scenario::Standby, "snapshots completed by a standby"),
    (Situation::StandbySnapshotResumed, Scenario::Standby, "snapshots resumed by a standby"),
    (Situation::StandbyResumed, Scenario::Standby, "logs resumed by a standby"),
    (Situation::StandbyStalled, Scenario::Standby, "recoveries of a cluster with a stalled standby"),
    (Situation::StandbyForked, Scenario::Standby, "copies of a standby promoted"),
    (Situation::StandbyFiltered, Scenario::Standby, "standbys of chosen queues compared"),
    (Situation::DonorChunk, Scenario::Standby, "snapshot chunks read by a backup"),
    (Situation::DonorFailed, Scenario::Standby, "snapshot chunks that a backup failed to read"),
    (Situation::Sealed, Scenario::Standby, "seals"),
    (Situation::LinkForwarded, Scenario::Links, "messages forwarded by links"),
    (Situation::LinkRefused, Scenario::Links, "waits of a link for a full queue"),
    (Situation::LinkReturned, Scenario::Links, "waits of a link for a binding"),
    (Situation::LinkDuplicate, Scenario::Links, "duplicates after a link's connection failed"),
    (Situation::LinkUndisturbed, Scenario::Links, "runs in which no link's connection failed"),
    (Situation::LinkRestarted, Scenario::Links, "shovels with sessions that lost their memory"),
    (Situation::FragmentPulled, Scenario::Links, "messages pulled from another fragment"),
    (Situation::StoreMoved, Scenario::SharedStore, "moves of a store to another machine"),
    (Situation::StoreAwaited, Scenario::SharedStore, "waits for the store of a frozen writer"),
    (Situation::VhostCopied, Scenario::Group, "complete copies of a virtual host"),
    (Situation::VhostMoved, Scenario::Group, "moves of a virtual host"),
    (Situation::MoveAttemptFailed, Scenario::Group, "failed attempts to move one"),
    (Situation::ActivationRepeated, Scenario::Group, "activations repeated"),
    (Situation::SessionMoved, Scenario::Group, "sessions resumed in another set"),
    (Situation::StaleMap, Scenario::Group, "stale cluster maps sent"),
    (Situation::SetRestored, Scenario::Group, "sets restored"),
    (Situation::SetWiped, Scenario::Group, "sets wiped"),
    (Situation::FirstSetRestored, Scenario::Group, "first sets restored"),
    (Situation::FirstSetWiped, Scenario::Group, "first sets wiped"),
    (Situation::SetReturned, Scenario::Group, "removed sets added again"),
    (Situation::CopyDiscarded, Scenario::Group, "unused copies discarded"),
    (Situation::SealResolved, Scenario::Group, "seals resolved by an administrator"),
    (Situation::SpreadDeclared, Scenario::Group, "declarations in a spread virtual host"),
    (Situation::ExclusiveEnded, Scenario::Group, "exclusive queues ended in a spread virtual host"),
];

/// The same for runs with streams.
const STREAM_SITUATIONS: [(Situation, Scenario, &str); 9] = [
    (Situation::StreamDelivery, Scenario::Standard, "deliveries from streams"),
    (Situation::LargeStreamDelivery, Scenario::Standard, "large deliveries from streams"),
    (Situation::ChunkPacked, Scenario::Standard, "chunks packed"),
    (Situation::StreamTrimmed, Scenario::Standard, "removals by retention"),
    (Situation::ReaderOvertaken, Scenario::Standard, "readers overtaken"),
    (Situation::OffsetStored, Scenario::Standard, "offsets stored"),
    (Situation::ReaderResumed, Scenario::Standard, "readers resumed"),
    (Situation::ReaderMoved, Scenario::Group, "readers resumed in another set"),
    (Situation::EmptyStreamMoved, Scenario::Group, "emptied streams moved"),
];

/// The same for runs with XA.
const XA_SITUATIONS: [(Situation, Scenario, &str); 13] = [
    (Situation::BranchPrepared, Scenario::Standard, "branches prepared"),
    (Situation::BranchDecided, Scenario::Standard, "branches decided"),
    (Situation::OnePhaseCommit, Scenario::Standard, "one-phase commits"),
    (Situation::HeuristicDecision, Scenario::Standard, "heuristic decisions"),
    (Situation::BranchTimedOut, Scenario::Standard, "branches timed out"),
    (Situation::BranchRecovered, Scenario::Standard, "branches recovered"),
    (Situation::BranchResumed, Scenario::Standard, "open branches resumed"),
    (Situation::BranchInherited, Scenario::Standard, "primaries that inherited branches"),
    (Situation::LargeBranchDelivery, Scenario::Standard, "large deliveries from branches"),
    (Situation::ExpiryBesideBranch, Scenario::Standard, "messages expired beside a withheld one"),
    (Situation::PurgeBesideBranch, Scenario::Standard, "messages purged beside a withheld one"),
    (Situation::BranchMoved, Scenario::Group, "open branches resumed in another set"),
    (Situation::PrepareRefusedInMove, Scenario::Group, "prepares refused during a move"),
];

/// The same for runs with a memory limit.
const MEMORY_SITUATIONS: [(Situation, Scenario, &str); 2] = [
    (Situation::AllowanceRaised, Scenario::Standard, "full memory allowances raised"),
    (Situation::PublishAbandoned, Scenario::Standard, "publishers disconnected while memory was full"),
];

const ROT_SITUATIONS: [(Situation, Scenario, &str); 5] = [
    (Situation::CopyDamaged, Scenario::Standard, "messages damaged on one replica"),
    (Situation::LastCopyLeft, Scenario::Standard, "messages damaged on all replicas but one"),
    (Situation::AllCopiesDamaged, Scenario::Standard, "messages damaged on all replicas"),
    (Situation::StartedWithDamage, Scenario::Standard, "starts that passed damaged records"),
    (Situation::RepairedFromPeer, Scenario::Standard, "runs with a repair from a peer"),
];

const SLOW_SITUATIONS: [(Situation, Scenario, &str); 2] = [
    (Situation::SlowPrimaryReplaced, Scenario::Standard, "switchovers from a slow disk"),
    (Situation::PrimaryLostAfterRemoval, Scenario::Standard, "primaries lost just after they removed an outlier"),
];

const VOLUME_SITUATIONS: [(Situation, Scenario, &str); 2] = [
    (Situation::DiskAlarm, Scenario::Standard, "disk alarms"),
    (Situation::OldLogReleased, Scenario::Standard, "old logs released"),
];

const ORDERING_SITUATIONS: [(Situation, Scenario, &str); 7] = [
    (Situation::RetryDelivered, Scenario::Standard, "delayed retries delivered"),
    (Situation::RetriedNow, Scenario::Standard, "delays ended by an administrator"),
    (Situation::RetriesExhausted, Scenario::Standard, "messages dropped after their last retry"),
    (Situation::RetryInherited, Scenario::Standard, "primaries that inherited waiting retries"),
    (Situation::KeyHolderResumed, Scenario::Standard, "holders of keys resumed"),
    (Situation::RetryMoved, Scenario::Group, "moves with deferrals"),
    (Situation::KeyHolderMoved, Scenario::Group, "holders of keys resumed in another set"),
];

const SITUATION_COUNT: usize = SITUATIONS.len()
    + STREAM_SITUATIONS.len()
    + XA_SITUATIONS.len()
    + MEMORY_SITUATIONS.len()
    + ROT_SITUATIONS.len()
    + SLOW_SITUATIONS.len()
    + VOLUME_SITUATIONS.len()
    + ORDERING_SITUATIONS.len();

/// How often the situations of the additional scenarios occurred.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Situations([u64; SITUATION_COUNT]);

impl Default for Situations {
    fn default() -> Self {
        Self([0; SITUATION_COUNT])
    }
}

impl Situations {
    pub(crate) fn note(&mut self, situation: Situation) {
        self.0[situation as usize] += 1;
    }
}

/// How often the situations of the optional workloads occurred.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientCounts {
    /// Transactions that got `commit-ok`.
    pub committed: u64,
    pub rolled_back: u64,
    /// Transactions whose commit was not answered and took effect.
    pub in_doubt_kept: u64,
    /// Transactions whose commit was not answered and had no effect.
    pub in_doubt_undone: u64,
    /// Rejections that a transaction logged ahead of their dead letters.
    pub rejections_logged: u64,
    /// Primaries that died while sending a transaction.
    pub torn_sends: u64,
    pub large_delivered: u64,
    /// Large messages whose channel ended before their last part.
    pub uploads_cut_off: u64,
    /// Connections with several working channels.
    pub shared_connections: u64,
    pub channels_closed: u64,
    /// Messages that the `drop-head` queue dropped.
    pub dropped: u64,
    /// Publishes that the `reject-publish` queue refused.
    pub refused: u64,
    /// Changes of primary that left the `drop-head` queue over its limit.
    pub inherited_over_limit: u64,
    /// Dead letters that waited for their target.
    pub letters_retained: u64,
    pub delayed_delivered: u64,
}

impl ClientCounts {
    /// The situations that never occurred.
    pub fn missing(&self) -> Vec<&'static str> {
        self.clone().named().into_iter().filter(|(count, _)| **count == 0).map(|(_, name)| name).collect()
    }

    fn named(&mut self) -> [(&mut u64, &'static str); 15] {
        [
            (&mut self.committed, "transactions committed"),
            (&mut self.rolled_back, "rolled back"),
            (&mut self.in_doubt_kept, "unanswered commits kept"),
            (&mut self.in_doubt_undone, "unanswered commits undone"),
            (&mut self.rejections_logged, "rejections logged"),
            (&mut self.torn_sends, "primaries killed amid a transaction"),
            (&mut self.large_delivered, "large messages delivered"),
            (&mut self.uploads_cut_off, "uploads cut off"),
            (&mut self.shared_connections, "connections with several channels"),
            (&mut self.channels_closed, "channels closed"),
            (&mut self.dropped, "messages dropped at a limit"),
            (&mut self.refused, "publishes refused at a limit"),
            (&mut self.inherited_over_limit, "queues inherited over their limit"),
            (&mut self.letters_retained, "dead letters retained"),
            (&mut self.delayed_delivered, "delayed messages delivered"),
        ]
    }
}

impl AddAssign<&Self> for ClientCounts {
    fn add_assign(&mut self, other: &Self) {
        self.named().into_iter().zip(other.clone().named()).for_each(|((sum, _), (count, _))| *sum += *count);
    }
}

impl fmt::Display for ClientCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.clone().named().map(|(count, name)| format!("{count} {name}")).join(", "))
    }
}

impl AddAssign<&Self> for Counts {
    fn add_assign(&mut self, other: &Self) {
        let Self { seeds, events, elections, hand_overs, shrinks, grows, catch_ups, resumes, tails_cut, .. } = other;
        let Self { checkpoints, crashes, power_losses, disks_lost, leases_deleted, leases_recreated, .. } = other;
        let Self { published, confirmed, delivered, redelivered, settled, died, expired, sent_again, given_up, .. } =
            other;
        self.seeds += seeds;
        self.events += events;
        self.elections += elections;
        self.hand_overs += hand_overs;
        self.shrinks += shrinks;
        self.grows += grows;
        self.catch_ups += catch_ups;
        self.resumes += resumes;
        self.tails_cut += tails_cut;
        self.checkpoints += checkpoints;
        self.crashes += crashes;
        self.power_losses += power_losses;
        self.disks_lost += disks_lost;
        self.volumes_replaced += other.volumes_replaced;
        self.leases_deleted += leases_deleted;
        self.leases_recreated += leases_recreated;
        self.published += published;
        self.confirmed += confirmed;
        self.delivered += delivered;
        self.redelivered += redelivered;
        self.settled += settled;
        self.died += died;
        self.expired += expired;
        self.sent_again += sent_again;
        self.given_up += given_up;
        self.clients += &other.clients;
        self.situations.0.iter_mut().zip(other.situations.0).for_each(|(sum, count)| *sum += count);
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seeds, events, elections, hand_overs, shrinks, grows, catch_ups, resumes, tails_cut, .. } = self;
        let Self { checkpoints, crashes, power_losses, disks_lost, leases_deleted, leases_recreated, .. } = self;
        let Self { published, confirmed, delivered, redelivered, settled, died, expired, sent_again, given_up, .. } =
            self;
        let volumes_replaced = self.volumes_replaced;
        write!(
            f,
            "{seeds} runs: {events} events; {elections} elections and {hand_overs} hand-overs, {shrinks} shrinks, \
             {grows} grows, {catch_ups} catch-ups, {resumes} resumes, {tails_cut} tails cut, {checkpoints} checkpoints; \
             {crashes} crashes, {power_losses} power losses, {disks_lost} disks lost, {volumes_replaced} volumes replaced, {leases_deleted} Leases deleted \
             and {leases_recreated} made anew; {published} messages published, {confirmed} confirmed, {delivered} \
             delivered ({redelivered} again), {settled} settled for good, {died} rejected and {expired} expired and dead-lettered, {sent_again} sent again by key; {given_up} left to a person"
        )?;
        let situations = SITUATIONS
            .into_iter()
            .chain(STREAM_SITUATIONS)
            .chain(XA_SITUATIONS)
            .chain(MEMORY_SITUATIONS)
            .chain(ROT_SITUATIONS)
            .chain(SLOW_SITUATIONS)
            .chain(VOLUME_SITUATIONS)
            .chain(ORDERING_SITUATIONS);
        let situations: Vec<_> =
            situations.map(|(it, _, name)| format!("{} {name}", self.situations.0[it as usize])).collect();
        write!(f, "; {}; {}", self.clients, situations.join(", "))
    }
}
