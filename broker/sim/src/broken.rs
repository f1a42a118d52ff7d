//! Can the simulator fail? Each rule is broken in turn, and within so many seeds a checker has to say so.

use std::process::ExitCode;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use understudy_group::GroupVariant;
use understudy_record::variant::{Variant, break_rule};
use understudy_sim::{Extra, Failure, Outcome, Scenario, run_scenario, run_with};

/// A deliberate bug of any kind.
#[derive(Clone, Copy)]
pub(crate) enum Bug {
    Cluster(Variant),
    Group(GroupVariant),
}

impl Bug {
    fn all() -> impl Iterator<Item = Self> {
        let group = GroupVariant::ALL.iter().copied().map(Self::Group);
        Variant::ALL.iter().copied().map(Self::Cluster).chain(group)
    }

    fn name(self) -> String {
        match self {
            Self::Cluster(variant) => format!("{variant:?}"),
            Self::Group(variant) => format!("{variant:?}"),
        }
    }

    /// Enables it on this thread.
    pub(crate) fn enable(self) {
        match self {
            Self::Cluster(variant) => break_rule(Some(variant)),
            Self::Group(variant) => variant.enable(),
        }
    }

    fn run(self, seed: u64) -> Outcome {
        match self.extra_run() {
            Some((scenario, extra)) => run_with(scenario, Some(extra), seed, false),
            None => run_scenario(self.scenario(), seed, false),
        }
    }

    /// The run that must catch a bug in the subject of an extra workload.
    fn extra_run(self) -> Option<(Scenario, Extra)> {
        match self {
            Self::Cluster(Variant::MoveWithoutNextOffset) => Some((Scenario::Group, Extra::Streams)),
            Self::Cluster(
                Variant::SnapshotWithoutNextOffset
                | Variant::SplitPacking
                | Variant::StampStartOfBatch
                | Variant::ReadUncommittedChunk
                | Variant::RetainTooLittle
                | Variant::ReaderRestarts
                | Variant::ReaderResolvesAgain
                | Variant::StoreDeliveredOffset
                | Variant::TakeOverFromAbsent,
            ) => Some((Scenario::Elections, Extra::Streams)),
            Self::Cluster(Variant::MoveWithoutBranches) => Some((Scenario::Group, Extra::Xa)),
            Self::Cluster(
                Variant::SnapshotWithoutBranches
                | Variant::PrepareOkAtOnce
                | Variant::DeliverPrepared
                | Variant::SplitDecision
                | Variant::PrepareLostDeliveries,
            ) => Some((Scenario::Elections, Extra::Xa)),
            Self::Cluster(Variant::PublishWithoutMemory | Variant::RunAfterAbandonedPublish) => {
                Some((Scenario::Standard, Extra::Memory))
            }
            Self::Cluster(
                Variant::RepairFromOnePeer
                | Variant::DropUnrepairedSegment
                | Variant::RepairOnlyFromIntactCopy
                | Variant::SkipDamagedMessage,
            ) => Some((Scenario::Standard, Extra::BitRot)),
            Self::Cluster(
                Variant::RemoveNeededOutlier
                | Variant::PassSlowRoleOn
                | Variant::KeepLogForOutlier
                | Variant::KeepUselessRemoval
                | Variant::RemoveLastElsewhere,
            ) => Some((Scenario::Standard, Extra::SlowReplicas)),
            Self::Cluster(Variant::PublishWithoutDisk | Variant::ReleaseNeededLog | Variant::StallWithoutResync) => {
                Some((Scenario::Standard, Extra::SmallVolumes))
            }
            Self::Cluster(
                Variant::ForgetDeferrals
                | Variant::RestartDelays
                | Variant::SnapshotWithoutDeferrals
                | Variant::FreeKeyBeforeCommit
                | Variant::DeliverBeforeScan
                | Variant::OvertakeDeferred
                | Variant::IgnoreKeyHolder
                | Variant::OwnersWithoutTickets
                | Variant::StopAtBlockedKey,
            ) => Some((Scenario::Elections, Extra::Ordering)),
            _ => None,
        }
    }

    /// The scenario that must catch any other bug.
    fn scenario(self) -> Scenario {
        match self {
            Self::Cluster(variant) => scenario_for(variant),
            Self::Group(_) => Scenario::Group,
        }
    }
}

pub(crate) fn variant(name: &str) -> Option<Bug> {
    Bug::all().find(|bug| bug.name() == name)
}

/// Breaks each rule, and runs the seeds until one fails.
pub(crate) fn run_all(from: u64, to: u64, only: Option<Extra>) -> ExitCode {
    let bugs = || Bug::all().filter(|bug| only.is_none() || bug.extra_run().map(|(_, extra)| extra) == only);
    let mut caught = 0;
    for bug in bugs() {
        let variant = bug.name();
        match first_failure(bug, from, to) {
            Some(Failure { seed, reason, .. }) => {
                caught += 1;
                let reason: String = reason.lines().next().unwrap_or_default().chars().take(200).collect();
                println!("{variant}: caught within {} seeds (seed {seed}): {reason}", seed - from + 1);
            }
            None => println!("{variant}: NOT caught by the seeds {from}..{to}"),
        }
    }
    let all = bugs().count();
    println!("sim: {caught} of {all} broken variants caught");
    if caught == all { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn scenario_for(variant: Variant) -> Scenario {
    match variant {
        Variant::ForgetDisplaced
        | Variant::ReferToEarlierSnapshot
        | Variant::CompleteSnapshotEarly
        | Variant::TruncateIntoSnapshot
        | Variant::SnapshotAheadOfLog => Scenario::Elections,
        Variant::RaiseVersionEarly
        | Variant::MigrateBesideOlderBuild
        | Variant::LowerVersion
        | Variant::ForgetVersion
        | Variant::AcceptUnknownVersion => Scenario::Upgrade,
        Variant::DropEnvelope
        | Variant::ForgetUsedCredit
        | Variant::ForgetDrain
        | Variant::CreditBeforeRequeue
        | Variant::DrainEarly
        | Variant::SelectorIgnoresRequeues
        | Variant::BrowserRestarts
        | Variant::UnloggedAnnotations
        | Variant::NoHold
        | Variant::NoRequeueGate
        | Variant::NoOutcomes
        | Variant::NoGeneration
        | Variant::NoStamps
        | Variant::ResumeAfterLoss
        | Variant::UntrackedConsumer => Scenario::Sessions,
        Variant::UncountedDeadLetters | Variant::SplitMove | Variant::MoveOkAtOnce => Scenario::Moves,
        Variant::KeepUnreplicated
        | Variant::ForgetUnreplicated
        | Variant::ForgetWriter
        | Variant::MergePersistentConfirm
        | Variant::ConfirmAtFirstReceipt => Scenario::Transient,
        Variant::ObserveUnconfirmable
        | Variant::ObserveEarlySnapshot
        | Variant::ObserveAsBackup
        | Variant::WaitForObserver
        | Variant::ForkKeepsLogId
        | Variant::ServeSealed
        | Variant::WithholdSharedMessages
        | Variant::LaggingDonor => Scenario::Standby,
        Variant::IgnoreReceipts
        | Variant::ReceiptBeforeMessage
        | Variant::ShovelIgnoresReceipts
        | Variant::AckBeforeConfirm
        | Variant::AckAfterNack
        | Variant::AckAfterReturn
        | Variant::RepeatConfirmed
        | Variant::PullForLinks
        | Variant::ForwardInCycle => Scenario::Links,
        Variant::CarryWithoutStamp
        | Variant::ArriveWithoutHold
        | Variant::ClaimSourceIds
        | Variant::MoveWithoutDeadlines
        | Variant::MoveWithoutKeys
        | Variant::ShareAcrossDeadlines
        | Variant::ServeMovedVhost
        | Variant::ActivateBeforeSeal
        | Variant::TrustStaleMap
        | Variant::MoveWithoutPause => Scenario::Group,
        Variant::SecondWriter => Scenario::SharedStore,
        _ => Scenario::Standard,
    }
}

fn first_failure(bug: Bug, from: u64, to: u64) -> Option<Failure> {
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let next = AtomicU64::new(from);
    let first = Mutex::new(None::<Failure>);
    std::thread::scope(|scope| {
        for _ in 0..cores {
            scope.spawn(|| {
                bug.enable();
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    // Those below one that failed are finished, so that the answer is the same each time.
                    let known = first.lock().ok().and_then(|first| first.as_ref().map(|failure| failure.seed));
                    if seed >= known.unwrap_or(to) {
                        break;
                    }
                    if let Some(failure) = bug.run(seed).failure
                        && let Ok(mut first) = first.lock()
                        && first.as_ref().is_none_or(|first| failure.seed < first.seed)
                    {
                        *first = Some(failure);
                    }
                }
            });
        }
    });
    first.into_inner().ok().flatten()
}
