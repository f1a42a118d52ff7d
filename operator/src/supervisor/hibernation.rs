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

/// A broker that still answers after this time is not being stopped: twice the time that a stop takes at most.
const STOPS_WITHIN: Duration = Duration::from_secs(20);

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
    On {
        since: Duration,
    },
    /// The pods may be removed but keep running, for example because the StatefulSet cannot be updated. They need failovers.
    Overdue,
    Waking {
        /// When the first member of the set had read its log.
        since: Option<Duration>,
    },
}

impl Hibernation {
    pub(super) fn suspends_elections(&self) -> bool {
        matches!(self, Self::On { .. } | Self::Waking { .. })
    }

    /// A forced election would pass over members that are about to answer. It is needed only if none comes back.
    pub(super) fn suspends_forced_elections(&self) -> bool {
        matches!(self, Self::On { .. } | Self::Waking { since: Some(_) })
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
        let is_running = self.sight.replicas().values().any(|seen| seen.heard(now).is_some());
        self.hibernation = match (std::mem::take(&mut self.hibernation), is_ordered) {
            (Hibernation::Off | Hibernation::Waking { .. }, true) => self.notify(now, BTreeSet::new(), BTreeSet::new()),
            (Hibernation::Notifying { since, told, answered }, true) => self.notify(since, told, answered),
            (Hibernation::On { since }, true) if is_running && now >= since + STOPS_WITHIN => Hibernation::Overdue,
            (Hibernation::Overdue, true) if !is_running => Hibernation::On { since: now },
            (unchanged @ (Hibernation::On { .. } | Hibernation::Overdue), true) => unchanged,
            (Hibernation::On { .. }, false) => self.wake(None),
            (Hibernation::Waking { since }, false) => self.wake(since),
            (Hibernation::Off | Hibernation::Notifying { .. } | Hibernation::Overdue, false) => Hibernation::Off,
        };
        let may_stop = matches!(self.hibernation, Hibernation::On { .. } | Hibernation::Overdue);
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
            return Hibernation::On { since: now };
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
