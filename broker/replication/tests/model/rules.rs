//! The bounds of an exploration, and ways to break the safety rules of `docs/replication.md`.

/// How often each event may happen, and what a crash loses.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    /// How many of the three replicas start in the set. The others start empty.
    pub(crate) in_sync: usize,
    /// How many replicas outside the set follow the primary and join.
    pub(crate) newcomers: usize,
    pub(crate) publishes: u8,
    pub(crate) elections: u8,
    /// A primary times out its disconnected members.
    pub(crate) silences: u8,
    /// Connections per backup process. Sessions are numbered, so this keeps the state space finite.
    pub(crate) connects: u8,
    /// A backup's connection breaks spontaneously.
    pub(crate) breaks: u8,
    pub(crate) crashes: u8,
    pub(crate) lost_disks: u8,
    /// The response to a Lease request is lost. A write has taken effect, does so later, or never does.
    pub(crate) lost_answers: u8,
    pub(crate) deletions: u8,
    /// An elector finds a blank Lease, asks every replica, and recovers it.
    pub(crate) recoveries: u8,
    /// That elector may also have seen the Lease before its deletion, which makes it stricter.
    pub(crate) knowing_electors: bool,
    /// Serving a Lease request and delivering its response are separate actions.
    pub(crate) slow_answers: bool,
    /// Journal completions are separate actions. Otherwise an append is durable at once.
    pub(crate) slow_journals: bool,
    /// `durability: Replicated`: a crash loses the log, and the set names processes.
    pub(crate) in_memory: bool,
}

/// A deliberate violation of a safety rule. Each comment starts with the rule's number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Broken {
    /// 1: any running replica can be elected.
    ElectsOutsiders,
    /// 1 and 8: a new store has the identity of the old one.
    NewStoreIsOldStore,
    /// 2: a backup accepts records from a stale epoch.
    TakesLowerEpochs,
    /// 2: a backup acknowledges what is not on its disk.
    AcknowledgesBeforeDurable,
    /// 3: while a change of the set is outstanding, only the old set counts.
    CountsOldSetOnly,
    /// 3 and 6: an unanswered change of the set counts as applied.
    TakesSilenceForSuccess,
    /// 3: an unanswered change counts as refused if the Lease still has the old version.
    ReadsSettle,
    /// 3: an acknowledgement counts for any store with the sender's name.
    AcknowledgementsByName,
    /// 3: the set omits processes although a crash loses the log.
    ProcessesNotInSet,
    /// 4: commits stop waiting for a lost member before the Lease is updated.
    ShrinksBeforeSwap,
    /// 4: a backup joins when the missing records have been sent, not acknowledged.
    AdmitsTooEarly,
    /// 5: a backup, such as a demoted primary, keeps the records that diverge from the primary's log.
    KeepsItsTail,
    /// 7: a primary commits before it has written the Lease itself.
    CommitsBeforeOwnWrite,
    /// 7: a restored Lease leaves no gap in the epochs.
    RecreatesWithoutGap,
    /// 7: the primary restores the Lease without having heard from every member.
    RecreatesWithoutProof,
    /// 7: a request to create the Lease includes its content.
    CreatesWithContent,
    /// 7: a replica takes a role from a Lease although it has seen a later blank one.
    TakesRoleFromDeletedLease,
    /// 7: recovery trusts reports from before the blank Lease existed.
    RecoversFromOldReports,
    /// 7: recovery counts records that a replica has only in memory.
    RecoversByMemory,
    /// 8: a restarted process resumes as the primary it was.
    ResumesAfterRestart,
}

/// Three in-sync replicas, one publish, one election and no faults.
pub(crate) const CALM: Bounds = Bounds {
    in_sync: 3,
    newcomers: 0,
    publishes: 1,
    elections: 1,
    silences: 0,
    connects: 1,
    breaks: 0,
    crashes: 0,
    lost_disks: 0,
    lost_answers: 0,
    deletions: 0,
    recoveries: 0,
    knowing_electors: false,
    slow_answers: false,
    slow_journals: false,
    in_memory: false,
};

/// Two replicas are in sync, and the third does not follow.
pub(crate) const PAIR: Bounds = Bounds { in_sync: 2, ..CALM };

/// Two are in sync, and the third follows and joins.
pub(crate) const JOINING: Bounds = Bounds { newcomers: 1, elections: 0, ..PAIR };

/// One replica is in sync and another follows, with slow journals. The Lease is deleted and a process crashes.
pub(crate) const LAGGING: Bounds =
    Bounds { in_sync: 1, deletions: 1, recoveries: 1, crashes: 1, slow_journals: true, ..JOINING };

impl Broken {
    /// Each violation, with its rule and bounds that are wide enough to detect it.
    pub(crate) const ALL: [(u8, Self, Bounds); 20] = [
        (1, Self::ElectsOutsiders, PAIR),
        (1, Self::NewStoreIsOldStore, Bounds { elections: 0, lost_disks: 1, ..CALM }),
        (2, Self::TakesLowerEpochs, Bounds { connects: 2, ..CALM }),
        (2, Self::AcknowledgesBeforeDurable, Bounds { elections: 0, crashes: 1, slow_journals: true, ..CALM }),
        (3, Self::CountsOldSetOnly, JOINING),
        (3, Self::ReadsSettle, Bounds { breaks: 1, lost_answers: 1, ..JOINING }),
        (3, Self::AcknowledgementsByName, Bounds { lost_disks: 1, ..JOINING }),
        (3, Self::ProcessesNotInSet, Bounds { elections: 0, crashes: 1, in_memory: true, ..CALM }),
        (4, Self::ShrinksBeforeSwap, Bounds { elections: 0, silences: 1, breaks: 1, ..CALM }),
        (4, Self::AdmitsTooEarly, JOINING),
        (5, Self::KeepsItsTail, CALM),
        (6, Self::TakesSilenceForSuccess, Bounds { publishes: 0, silences: 1, breaks: 1, lost_answers: 1, ..CALM }),
        (7, Self::CommitsBeforeOwnWrite, Bounds { publishes: 0, deletions: 1, recoveries: 1, ..CALM }),
        (7, Self::RecreatesWithoutProof, Bounds { deletions: 1, ..CALM }),
        (7, Self::RecreatesWithoutGap, Bounds { publishes: 0, elections: 2, deletions: 1, ..PAIR }),
        (7, Self::CreatesWithContent, Bounds { publishes: 0, deletions: 2, recoveries: 1, ..PAIR }),
        (7, Self::TakesRoleFromDeletedLease, Bounds { publishes: 0, deletions: 2, recoveries: 2, ..PAIR }),
        (7, Self::RecoversFromOldReports, Bounds { publishes: 0, deletions: 1, recoveries: 1, ..CALM }),
        (7, Self::RecoversByMemory, LAGGING),
        (8, Self::ResumesAfterRestart, Bounds { crashes: 1, ..JOINING }),
    ];
}

impl Bounds {
    /// Applies settings such as `elections=2,silences=1`. Flags are 0 or 1.
    pub(crate) fn with(mut self, text: &str) -> Self {
        for setting in text.split(',').filter(|setting| !setting.is_empty()) {
            let (name, value) = setting.split_once('=').expect("a setting reads name=number");
            let value: u8 = value.parse().expect("a setting's value is a small number");
            match name {
                "in_sync" => self.in_sync = value.into(),
                "newcomers" => self.newcomers = value.into(),
                "publishes" => self.publishes = value,
                "elections" => self.elections = value,
                "silences" => self.silences = value,
                "connects" => self.connects = value,
                "breaks" => self.breaks = value,
                "crashes" => self.crashes = value,
                "lost_disks" => self.lost_disks = value,
                "lost_answers" => self.lost_answers = value,
                "deletions" => self.deletions = value,
                "recoveries" => self.recoveries = value,
                "knowing_electors" => self.knowing_electors = value > 0,
                "slow_answers" => self.slow_answers = value > 0,
                "slow_journals" => self.slow_journals = value > 0,
                "in_memory" => self.in_memory = value > 0,
                _ => panic!("no bound is called {name}"),
            }
        }
        self
    }
}
