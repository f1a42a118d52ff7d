//! The fast path: one task a cluster that watches every broker, the Lease and the pods, elects a new primary the moment the
//! old one is known to be gone, and leads clients to it. Also rolls outdated pods and writes the status, because it alone
//! sees the brokers.
//!
//! Who may be elected is not decided here: `understudy-election` decides, on what `sight` has gathered, and the swap of the
//! Lease alone makes it so. Two operators at once are safe: one of two swaps is refused.

mod actions;
mod adopt;
mod announce;
mod catch_ups;
mod definitions;
mod elect;
mod endpoint;
mod fencing;
mod gauges;
mod hibernation;
mod history;
mod hold;
mod moves;
mod news;
mod nodes;
mod peer;
mod peers;
pub(crate) mod pods;
mod replace;
pub(crate) mod roll;
pub(crate) mod settings;
pub(crate) mod sight;
mod standing;
mod switchover;
mod task;

#[cfg(test)]
mod behind_tests;
#[cfg(test)]
pub(crate) mod scene;
#[cfg(test)]
mod sight_tests;

use std::collections::{BTreeSet, HashMap};
use std::sync::{Mutex, PoisonError};

use announce::{Announcer, reference};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Client;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use understudy_crds::BrokerClusterStatus;

pub use definitions::GivenDefinitions;
pub(crate) use hold::{HeldFor, replicas_for_now, room_for};

use crate::apply::Applied;
use crate::status::Problem;
use crate::validate::Target;

/// What the reconciliation gives to a cluster's task.
#[derive(Clone, Debug, PartialEq)]
pub struct Assignment {
    pub target: Target,
    pub applied: Applied,
    /// The newest spec or some of its objects could not be brought about: for the status alone.
    pub problem: Option<Problem>,
    /// As last read: where the task starts from.
    pub status: Option<BrokerClusterStatus>,
}

/// Namespace and name.
pub type ClusterKey = (String, String);

/// Clusters whose pods may go, or must come, before the reconciliation has heard of the first: more than change their size at
/// once. One that finds no room tries again.
const MAX_RELEASED: usize = 256;

struct Entry {
    uid: String,
    /// How many pods there must be.
    hold: watch::Receiver<u8>,
    may_stop: watch::Receiver<bool>,
    assignments: watch::Sender<Assignment>,
    task: JoinHandle<()>,
}

/// The tasks of all clusters.
pub struct Failovers {
    client: Client,
    /// Nodes that take no pods.
    cordoned: watch::Receiver<BTreeSet<String>>,
    released: mpsc::Sender<ClusterKey>,
    entries: Mutex<HashMap<ClusterKey, Entry>>,
}

impl Failovers {
    /// `namespace`: the only one that this operator looks after, if there is one. Beside the tasks: which clusters must be
    /// reconciled, since they must keep another number of pods ([`Failovers::pods_to_keep`]).
    pub fn new(client: Client, namespace: Option<&str>) -> (Self, mpsc::Receiver<ClusterKey>) {
        let cordoned = match namespace {
            None => nodes::watch_cordoned(client.clone()),
            Some(_) => nodes::unwatched(),
        };
        let (released, changed) = mpsc::channel(MAX_RELEASED);
        (Self { client, cordoned, released, entries: Mutex::default() }, changed)
    }

    /// How many pods the cluster must keep for now, whatever its spec says: the role and the data move off those that go first.
    /// `None`: nobody knows yet.
    pub fn pods_to_keep(&self, key: &ClusterKey, uid: &str) -> Option<u8> {
        let entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        let entry = entries.get(key).filter(|entry| entry.uid == uid && !entry.task.is_finished())?;
        Some(*entry.hold.borrow()).filter(|pods| *pods != hold::UNKNOWN)
    }

    /// Whether the brokers have been told of the hibernation, so that their pods may be removed.
    pub(crate) fn may_stop(&self, key: &ClusterKey, uid: &str) -> bool {
        let entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        entries.get(key).is_some_and(|entry| entry.uid == uid && *entry.may_stop.borrow())
    }

    /// Starts the cluster's task, or tells it what has changed. A cluster of another uid under the same name is another one.
    pub fn assign(&self, assignment: Assignment) {
        let cluster = &assignment.target.cluster;
        let (key, uid) = ((cluster.namespace.clone(), cluster.name.to_string()), cluster.uid.clone());
        let mut entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(entry) = entries.get(&key).filter(|entry| entry.uid == uid && !entry.task.is_finished()) {
            entry.assignments.send_if_modified(|current| {
                let same = current.target == assignment.target
                    && current.applied == assignment.applied
                    && current.problem == assignment.problem;
                *current = assignment;
                !same
            });
            return;
        }
        let (assignments, receiver) = watch::channel(assignment);
        let (held, hold) = watch::channel(hold::UNKNOWN);
        let (allows_stop, may_stop) = watch::channel(false);
        let surroundings = task::Surroundings {
            client: self.client.clone(),
            cordoned: self.cordoned.clone(),
            hold: held,
            may_stop: allows_stop,
            released: self.released.clone(),
        };
        let task = tokio::spawn(task::run(surroundings, receiver));
        if let Some(before) = entries.insert(key, Entry { uid, hold, may_stop, assignments, task }) {
            before.task.abort();
        }
        crate::metrics::CLUSTERS.set(i64::try_from(entries.len()).unwrap_or(i64::MAX));
    }

    /// Tells the cluster's task, if there is one, what the spec and its orders say now, though nothing could be made of it: it goes on
    /// with what was applied before, and replaces no pod for its sake.
    pub fn retarget(&self, target: Target, problem: Problem) {
        let key = (target.cluster.namespace.clone(), target.cluster.name.to_string());
        let entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(entry) = entries.get(&key).filter(|entry| entry.uid == target.cluster.uid) else { return };
        entry.assignments.send_if_modified(|current| {
            // What others keep was not read, nor what pods there are.
            let (definitions, pods) = (current.target.definitions.clone(), current.target.pods);
            let target = Target { definitions, pods, ..target };
            let was_behind = std::mem::replace(&mut current.applied.workload.is_behind, true);
            let changed = !was_behind || current.target != target || current.problem.as_ref() != Some(&problem);
            (current.target, current.problem) = (target, Some(problem));
            changed
        });
    }

    /// An event on a cluster that has no task.
    pub fn announce(&self, cluster: &ObjectMeta, problem: &Problem) {
        let announcer = Announcer::new(self.client.clone(), reference(cluster));
        announcer.warning(problem.reason, "Reconcile", problem.message.clone());
    }

    /// What the task of this name, if there is one, was given last.
    pub(crate) fn assigned(&self, key: &ClusterKey) -> Option<Assignment> {
        let entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        entries.get(key).map(|entry| entry.assignments.borrow().clone())
    }

    /// Ends the tasks of clusters that are not among `existing` (key and uid) any more.
    pub fn retain(&self, existing: &[(ClusterKey, String)]) {
        let mut entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        entries.retain(|key, entry| {
            let exists = existing.iter().any(|(other, uid)| other == key && *uid == entry.uid);
            if !exists {
                entry.task.abort();
            }
            exists
        });
        crate::metrics::CLUSTERS.set(i64::try_from(entries.len()).unwrap_or(i64::MAX));
    }
}
