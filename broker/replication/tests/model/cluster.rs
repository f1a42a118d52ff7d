//! The state of a small cluster, and the actions that its brokers, network and Lease store can take in any order.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use understudy_record::{Epoch, Frame, Identity};
use understudy_replication::{Acknowledge, InSyncSet, PrimaryMessage, StreamId};

use crate::lease_store::{Elector, LeaseStore, Request};
use crate::replica::Replica;
use crate::rules::{Bounds, Broken};

pub(crate) const REPLICAS: usize = 3;

#[derive(Clone, Debug)]
pub(crate) struct Cluster {
    pub(crate) bounds: Bounds,
    pub(crate) broken: Option<Broken>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct State {
    pub(crate) replicas: [Arc<Replica>; REPLICAS],
    pub(crate) links: Vec<Link>,
    pub(crate) store: LeaseStore,
    pub(crate) requests: Vec<Request>,
    pub(crate) elector: Option<Elector>,
    pub(crate) ledger: Ledger,
    pub(crate) used: Used,
}

/// A backup's connection to a primary.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Link {
    pub(crate) backup: usize,
    pub(crate) primary: usize,
    pub(crate) stream: StreamId,
    /// The backup has not closed it. The primary may not have noticed a close yet.
    pub(crate) open: bool,
    pub(crate) down: VecDeque<PrimaryMessage>,
    /// The newest acknowledgement in flight. Older ones are covered by the interleavings that deliver them earlier.
    pub(crate) up: Option<Acknowledge>,
}

/// What has happened so far, for checking the properties.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Ledger {
    /// The longest log that a primary has committed, and therefore confirmed.
    pub(crate) committed: Vec<Frame>,
    pub(crate) committers: BTreeMap<Epoch, Identity>,
    pub(crate) two_committed: bool,
    pub(crate) diverged: bool,
    /// An epoch was assigned or taken twice, or is lower than one that a replica knew or committed in.
    pub(crate) epoch_lowered: bool,
    pub(crate) confirmed_after_failover: bool,
    pub(crate) joined: bool,
    pub(crate) recreated: bool,
    pub(crate) recovered: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Used {
    pub(crate) publishes: u8,
    pub(crate) elections: u8,
    pub(crate) silences: u8,
    pub(crate) breaks: u8,
    pub(crate) crashes: u8,
    pub(crate) lost_disks: u8,
    pub(crate) lost_answers: u8,
    pub(crate) deletions: u8,
    pub(crate) recoveries: u8,
}

/// Replicas are identified by number, requests and links by their index in the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Publish {
        primary: usize,
    },
    JournalCompletes {
        replica: usize,
    },
    Connect {
        backup: usize,
        primary: usize,
    },
    Deliver {
        link: usize,
    },
    Acknowledge {
        link: usize,
    },
    NoticeEnd {
        link: usize,
    },
    Break {
        link: usize,
    },
    TimeOutMembers {
        primary: usize,
    },
    AskLease {
        primary: usize,
    },
    ServeLease {
        request: usize,
    },
    AnswerLease {
        request: usize,
    },
    LoseAnswer {
        request: usize,
    },
    TakeRole {
        replica: usize,
        elected: usize,
    },
    /// The backup that the Lease names reads it, to learn whether it is the current Lease.
    ReadLease {
        replica: usize,
    },
    SeeDeposed {
        primary: usize,
    },
    SeeDeleted {
        primary: usize,
    },
    Elect {
        candidate: usize,
        reaching: u8,
    },
    Crash {
        replica: usize,
    },
    Restart {
        replica: usize,
    },
    LoseDisk {
        replica: usize,
    },
    DeleteLease,
    /// Any process creates a blank Lease, possibly with a delayed request.
    CreateLease,
    ElectorStartsRecovery {
        knowing: bool,
    },
    ElectorGetsReport {
        replica: usize,
    },
    ElectorRecovers,
    Resume {
        replica: usize,
        elected: usize,
    },
}

impl Cluster {
    pub(crate) fn is_broken(&self, rule: Broken) -> bool {
        self.broken == Some(rule)
    }

    /// Whether the in-sync set lists processes as well as stores.
    pub(crate) fn names_processes(&self) -> bool {
        self.bounds.in_memory && !self.is_broken(Broken::ProcessesNotInSet)
    }
}

impl State {
    pub(crate) fn set_of(&self) -> Option<&InSyncSet> {
        self.store.in_force().map(|lease| lease.in_sync())
    }

    /// For each member whose store (and process, if memory counts) survives: whether it has all committed records.
    pub(crate) fn living_members(&self, cluster: &Cluster) -> impl Iterator<Item = bool> {
        let set = self.set_of();
        (0..REPLICAS).filter_map(move |number| {
            let identity = self.replicas[number].identity();
            let replica = &self.replicas[number];
            let member = set.is_some_and(|set| set.iter().any(|member| member.is(&identity)));
            if !member || (cluster.bounds.in_memory && !replica.is_up()) {
                return None;
            }
            let committed = &self.ledger.committed;
            Some(if cluster.bounds.in_memory {
                replica.received().starts_with(committed)
            } else {
                replica.disk.log.starts_with(committed)
            })
        })
    }
}
