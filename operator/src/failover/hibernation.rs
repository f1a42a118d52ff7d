//! Hibernation keeps the in-sync set, so that the cluster wakes with several logs to choose from (rule 9).
//!
//! Before the pods are removed, every broker is told to stop without leaving the set. An election would drop the members that
//! are not running, so the operator holds none while pods stop, and waits for all members when they start.

use std::collections::BTreeSet;
use std::time::Duration;

use understudy_election::Contact;
use understudy_record::ReplicaName;

use super::peer::Command;
use super::task::Task;

/// Pods are removed after this time even if a broker has not answered.
const ANSWERS_WITHIN: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) enum Hibernation {
    #[default]
    Off,
    Notifying {
        since: Duration,
        told: BTreeSet<ReplicaName>,
        answered: BTreeSet<ReplicaName>,
    },
    /// The pods may be removed, or are gone.
    On,
    Waking {
        /// When the first member of the set had read its log.
        since: Option<Duration>,
    },
}

impl Hibernation {
    pub(super) fn suspends_elections(&self) -> bool {
        matches!(self, Self::On | Self::Waking { .. })
    }

    pub(super) fn note_answer(&mut self, name: ReplicaName) {
        if let Self::Notifying { answered, .. } = self {
            answered.insert(name);
        }
    }
}

impl Task {
    pub(super) fn follow_hibernation(&mut self) {
        let (now, orders) = (self.now(), &self.cluster().orders);
        let is_ordered = orders.hibernated && !orders.paused;
        self.hibernation = match (std::mem::take(&mut self.hibernation), is_ordered) {
            (Hibernation::Off | Hibernation::Waking { .. }, true) => self.notify(now, BTreeSet::new(), BTreeSet::new()),
            (Hibernation::Notifying { since, told, answered }, true) => self.notify(since, told, answered),
            (Hibernation::On, true) => Hibernation::On,
            (Hibernation::On, false) => self.wake(None),
            (Hibernation::Waking { since }, false) => self.wake(since),
            (Hibernation::Off | Hibernation::Notifying { .. }, false) => Hibernation::Off,
        };
        let may_stop = matches!(self.hibernation, Hibernation::On);
        if self.may_stop.send_replace(may_stop) != may_stop && may_stop {
            // If the queue is full, the reconciliation's own timer comes later.
            _ = self.released.try_send((self.cluster().namespace.clone(), self.cluster().name.to_string()));
        }
    }

    fn notify(&self, since: Duration, mut told: BTreeSet<ReplicaName>, answered: BTreeSet<ReplicaName>) -> Hibernation {
        let now = self.now();
        for (name, seen) in self.sight.replicas() {
            if seen.heard(now).is_some() && !told.contains(name) && self.peers.send(name, Command::PrepareHibernation) {
                told.insert(name.clone());
            }
        }
        let have_all_answered = self.pods_listed && self.pods.keys().all(|name| answered.contains(name));
        if have_all_answered || now >= since + ANSWERS_WITHIN {
            return Hibernation::On;
        }
        Hibernation::Notifying { since, told, answered }
    }

    /// Waits no longer than the Lease's duration: by then the first member stands for election itself.
    fn wake(&self, since: Option<Duration>) -> Hibernation {
        let Some(lease) = self.held() else { return Hibernation::Off };
        let now = self.now();
        let view = self.view(now);
        let members = lease.in_sync().iter().filter_map(|member| view.replicas.get(&member.name));
        let back = members.filter(|seen| seen.contact == Contact::Reachable && seen.report.is_some()).count();
        let since = since.or((back > 0).then_some(now));
        if back == lease.in_sync().len() || since.is_some_and(|since| now >= since + lease.duration()) {
            return Hibernation::Off;
        }
        Hibernation::Waking { since }
    }
}
