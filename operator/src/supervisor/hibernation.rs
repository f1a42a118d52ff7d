//! Hibernation keeps the in-sync set, so that the cluster wakes with several logs to choose from (rule 9).
//!
//! Before the pods are removed, every broker is told to stop without leaving the set. An election would drop the members that
//! are not running, so the operator holds none while pods stop, and waits for all members when they start.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::sync::watch;
use understudy_election::Contact;
use understudy_record::ReplicaName;

use super::context::Context;
use super::observe::Observer;
use super::observe::peer::Command;
use super::observe::peers::Peers;

/// Pods are removed after this time even if a broker has not answered.
const ANSWERS_WITHIN: Duration = Duration::from_secs(5);

/// A broker that still answers after this time is not being stopped: twice the time that a stop takes at most.
const STOPS_WITHIN: Duration = Duration::from_secs(20);

#[derive(Default)]
enum Phase {
    #[default]
    Off,
    Notifying(Notice),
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

#[derive(Default)]
struct Notice {
    since: Duration,
    sent: BTreeSet<ReplicaName>,
    answered: BTreeSet<ReplicaName>,
}

pub(crate) struct Hibernation {
    phase: Phase,
    /// Tells reconciliation that the pods may be removed.
    may_stop: watch::Sender<bool>,
}

impl Hibernation {
    pub(crate) fn new(may_stop: watch::Sender<bool>) -> Self {
        Self { phase: Phase::Off, may_stop }
    }

    pub(crate) fn suspends_elections(&self) -> bool {
        matches!(self.phase, Phase::On { .. } | Phase::Waking { .. })
    }

    /// A forced election would pass over members that are about to answer. It is needed only if none comes back.
    pub(crate) fn suspends_forced_elections(&self) -> bool {
        matches!(self.phase, Phase::On { .. } | Phase::Waking { since: Some(_) })
    }

    pub(crate) fn handle_reply(&mut self, name: ReplicaName) {
        if let Phase::Notifying(notice) = &mut self.phase {
            notice.answered.insert(name);
        }
    }

    pub(crate) fn step(&mut self, cx: &Context, observer: &Observer, peers: &Peers) {
        let (now, orders) = (cx.now(), &cx.cluster().orders);
        let is_requested = orders.hibernated && !orders.paused;
        let is_running = observer.state().replicas().values().any(|replica| replica.live_status(now).is_some());
        self.phase = match (std::mem::take(&mut self.phase), is_requested) {
            (Phase::Off | Phase::Waking { .. }, true) => {
                notify(now, observer, peers, Notice { since: now, ..Notice::default() })
            }
            (Phase::Notifying(notice), true) => notify(now, observer, peers, notice),
            (Phase::On { since }, true) if is_running && now >= since + STOPS_WITHIN => Phase::Overdue,
            (Phase::Overdue, true) if !is_running => Phase::On { since: now },
            (unchanged @ (Phase::On { .. } | Phase::Overdue), true) => unchanged,
            (Phase::On { .. }, false) => wake(now, observer, None),
            (Phase::Waking { since }, false) => wake(now, observer, since),
            (Phase::Off | Phase::Notifying(_) | Phase::Overdue, false) => Phase::Off,
        };
        let may_stop = matches!(self.phase, Phase::On { .. } | Phase::Overdue);
        if self.may_stop.send_replace(may_stop) != may_stop && may_stop {
            // If the queue is full, the periodic reconciliation removes the pods later.
            cx.request_reconcile();
        }
    }
}

fn notify(now: Duration, observer: &Observer, peers: &Peers, mut notice: Notice) -> Phase {
    for (name, replica) in observer.state().replicas() {
        let is_due = replica.live_status(now).is_some() && !notice.sent.contains(name);
        if is_due && peers.send(name, Command::PrepareHibernation) {
            notice.sent.insert(name.clone());
        }
    }
    let have_all_answered = observer.pods_listed() && observer.pods().keys().all(|name| notice.answered.contains(name));
    if have_all_answered || now >= notice.since + ANSWERS_WITHIN {
        return Phase::On { since: now };
    }
    Phase::Notifying(notice)
}

/// Waits no longer than the Lease's duration: by then the first member stands for election itself.
fn wake(now: Duration, observer: &Observer, since: Option<Duration>) -> Phase {
    let Some(lease) = observer.lease() else { return Phase::Off };
    let members = lease.in_sync().iter().filter_map(|member| Some(observer.state().replica(&member.name)?.view(now)));
    let back = members.filter(|member| member.contact == Contact::Reachable && member.report.is_some()).count();
    let since = since.or((back > 0).then_some(now));
    if back == lease.in_sync().len() || since.is_some_and(|since| now >= since + lease.duration()) {
        return Phase::Off;
    }
    Phase::Waking { since }
}
