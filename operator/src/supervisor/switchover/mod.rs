//! Switchovers: asks the primary to hand its role to another replica, and reports the result in the status and as an
//! event. [`planner`] decides when. Switchovers for a rollout also go through here, so that only one runs at a time.

pub(crate) mod annotation;
pub(crate) mod planner;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use understudy_crds::{BrokerClusterStatus, LastSwitchover, SwitchoverOutcome};
use understudy_proto as wire;
use understudy_record::{Epoch, ReplicaName};

use self::annotation::{Cleanup, Removed, request};
use self::planner::{Answer, ClusterView, Leaving, Planner, Reason, Request, RequestKind, Step};
use super::context::{Context, timestamp};
use super::election::changes::{ExpectedChange, PrimaryChanges};
use super::observe::Observer;
use super::observe::peer::Command;
use super::observe::peers::Peers;
use crate::model::rollout::{RolloutHold, RolloutStep};

/// How long an unanswered `HandOver` call blocks the next one. Longer than the call's own timeout.
const REPLY_WITHIN: Duration = Duration::from_secs(40);
/// How long a reply blocks the next switchover, unless the Lease shows a new primary first.
const COOLDOWN: Duration = Duration::from_secs(10);
/// The shorter cooldown after a failed switchover that an administrator is waiting for.
const REQUEST_COOLDOWN: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct Switchover {
    planner: Planner,
    /// No other switchover starts before this time.
    busy_until: Option<Duration>,
    /// Reason and target of the switchover in progress. A rollout sets neither.
    reason: Option<Reason>,
    target: Option<ReplicaName>,
    last: Option<LastSwitchover>,
    /// The request found at startup, which an earlier operator may have answered. Cleared when the request or the
    /// primary changes.
    inherited: Option<Request>,
    cleanup: Cleanup,
}

impl Switchover {
    pub(crate) fn new(cx: &Context) -> Self {
        let last = cx.assignment.status.as_ref().and_then(|status| status.last_switchover.clone());
        Self { last, inherited: request(cx.cluster()), ..Self::default() }
    }

    pub(crate) fn last(&self) -> Option<&LastSwitchover> {
        self.last.as_ref()
    }

    /// The replica that the election must choose even if it is not in sync.
    pub(crate) fn forced(&self, cx: &Context, observer: &Observer, rollout: &RolloutStep) -> Option<ReplicaName> {
        self.planner.forced(&self.view(cx, observer, rollout)).cloned()
    }

    /// The replica that an unanswered request names.
    pub(crate) fn named(&self) -> Option<ReplicaName> {
        self.planner.named().cloned()
    }

    /// Whether a switchover to `pod` is in progress.
    pub(crate) fn is_target(&self, now: Duration, pod: &ReplicaName) -> bool {
        self.target.as_ref() == Some(pod) && self.is_busy(now)
    }

    pub(crate) fn deadlines(&self) -> impl Iterator<Item = Duration> {
        [self.busy_until, self.planner.wakes_at(), Some(self.cleanup.wakes_at())].into_iter().flatten()
    }

    pub(crate) fn view(&self, cx: &Context, observer: &Observer, rollout: &RolloutStep) -> ClusterView {
        let (cluster, now) = (cx.cluster(), cx.now());
        let role_of = |name: &ReplicaName| Some(observer.state().replica(name)?.live_status(now)?.role());
        ClusterView {
            pods: cx.replicas().collect(),
            holder: observer.holder().cloned(),
            serves: observer.serving(now).is_some(),
            in_sync: cx.replicas().filter(|name| observer.is_active_member(name, now)).collect(),
            following: cx.replicas().filter(|name| role_of(name) == Some(wire::Role::Backup)).collect(),
            preferred: cluster
                .preferred_primary
                .as_deref()
                .map(ReplicaName::new)
                .filter(|_| !observer.follows_slow_disk()),
            leaving: leaving(cx, observer),
            is_quiet: *rollout == RolloutStep::Done
                && !cx.workload().is_behind
                && !cluster.orders.maintenance
                && !cluster.orders.paused,
            is_handing_over: self.is_busy(now),
        }
    }

    /// Reads the current request from the annotations.
    pub(crate) fn note_request(&mut self, cx: &Context) {
        let request = request(cx.cluster());
        if self.inherited != request {
            self.inherited = None;
        }
        self.planner.note_request(cx.now(), request);
    }

    pub(crate) fn step(
        &mut self,
        cx: &Context,
        observer: &Observer,
        peers: &Peers,
        changes: &mut PrimaryChanges,
        rollout: &RolloutStep,
        epoch: u64,
    ) {
        let (now, view) = (cx.now(), self.view(cx, observer, rollout));
        match self.planner.step(now, &view) {
            Step::Nothing => {}
            Step::HandOver { from, to, why } => {
                let goes_away = is_replaced_next(rollout, &from) || view.leaving.contains_key(&from);
                let request = wire::HandOverRequest { epoch, to: to.to_string(), goes_away };
                if peers.send(&from, Command::HandOver(request)) {
                    self.note_started(why, to.clone(), now + REPLY_WITHIN);
                    self.planner.note_asked(now);
                    let epoch = Epoch(epoch.saturating_add(1));
                    changes.expect_switchover(ExpectedChange { epoch, reason: why.reason(), why: why.to_string() });
                    cx.events.normal("HandOver", "Switchover", format!("switching over from {from} to {to}: {why}"));
                }
            }
            Step::Answer(answer) => self.answer(cx, answer),
        }
    }

    /// Asks an outdated primary to hand over to a backup of its choice.
    pub(crate) fn start_for_rollout(&mut self, cx: &Context, observer: &Observer, peers: &Peers, from: &ReplicaName) {
        if self.is_busy(cx.now()) {
            return;
        }
        let epoch = observer.lease().map_or(0, |lease| lease.epoch().0);
        let request = wire::HandOverRequest { epoch, to: String::new(), goes_away: true };
        if peers.send(from, Command::HandOver(request)) {
            self.busy_until = Some(cx.now() + REPLY_WITHIN);
            cx.events.normal("HandOver", "Roll", format!("switching over from {from} for a rolling update"));
        }
    }

    pub(crate) fn note_started(&mut self, reason: Reason, target: ReplicaName, busy_until: Duration) {
        (self.reason, self.target, self.busy_until) = (Some(reason), Some(target), Some(busy_until));
    }

    pub(crate) fn handle_reply(
        &mut self,
        cx: &Context,
        changes: &mut PrimaryChanges,
        name: &ReplicaName,
        result: Result<wire::HandOverReply, String>,
    ) {
        self.busy_until = Some(cx.now() + COOLDOWN);
        let reason = self.reason.take();
        if let Some(reason) = reason {
            let outcome = if result.is_ok() { "done" } else { "failed" };
            crate::metrics::SWITCHOVERS.with_label_values(&[reason.label(), outcome]).inc();
            if let Err(error) = &result {
                self.target = None;
                changes.abandon_switchover(reason.reason());
                self.planner.note_failed(error.clone());
            }
        }
        match result {
            Ok(reply) => {
                tracing::info!(cluster = %cx.cluster().name, primary = reply.primary, epoch = reply.epoch,
                    "switchover completed")
            }
            // A request is retried, and its failure is reported once, in the answer.
            Err(why) if reason == Some(Reason::Requested) => {
                self.busy_until = Some(cx.now() + REQUEST_COOLDOWN);
                tracing::info!(cluster = %cx.cluster().name, %name, why, "the requested switchover failed");
            }
            Err(why) => {
                cx.events.warning("HandOverFailed", "HandOver", format!("switchover from {name} failed: {why}"))
            }
        }
    }

    /// Returns whether a switchover was in progress. `is_in_status`: an earlier operator has recorded this term.
    pub(crate) fn handle_new_term(&mut self, now: Duration, is_in_status: bool) -> bool {
        self.target = None;
        self.planner.note_moved(now);
        if !is_in_status {
            self.inherited = None;
        }
        self.busy_until.take().is_some_and(|until| now < until)
    }

    /// Returns a job that removes an answered annotation, once the `written` status contains the answer.
    pub(crate) fn remove_annotation(
        &mut self,
        cx: &Context,
        written: Option<&BrokerClusterStatus>,
    ) -> Option<impl Future<Output = Removed> + use<>> {
        let is_in_status = written.and_then(|status| status.last_switchover.as_ref()) == self.last.as_ref();
        self.cleanup.step(cx, is_in_status)
    }

    pub(crate) fn handle_annotation_removed(&mut self, cx: &Context, removed: Removed) {
        if self.cleanup.handle_removed(cx, removed) {
            // The next turn then treats the repeated request as new.
            self.inherited = None;
            self.planner.note_request(cx.now(), None);
        }
    }

    fn is_busy(&self, now: Duration) -> bool {
        self.busy_until.is_some_and(|until| now < until)
    }

    fn answer(&mut self, cx: &Context, answer: Answer) {
        let Answer { request, done, message, gap } = answer;
        let to = request.to.to_string();
        let outcome = if done { SwitchoverOutcome::Done } else { SwitchoverOutcome::Refused };
        self.cleanup.schedule(request.clone());
        // An earlier operator gave this answer and stopped before it removed the annotation.
        let is_same = |last: &LastSwitchover| last.to == to && last.outcome == outcome;
        if self.inherited.as_ref() == Some(&request) && self.last.as_ref().is_some_and(is_same) {
            return;
        }
        match (done, request.kind) {
            (true, _) => cx.events.normal("SwitchoverDone", "Switchover", message.clone()),
            (false, RequestKind::Switchover) => cx.events.warning("SwitchoverRefused", "Switchover", message.clone()),
            (false, RequestKind::Force) => cx.events.warning("ForceRefused", "Elect", message.clone()),
        }
        let gap_ms = gap.and_then(|gap| i64::try_from(gap.as_millis()).ok());
        self.last = Some(LastSwitchover { to, outcome, message, gap_ms, at: timestamp() });
    }
}

/// The replicas that should not be primary, and why.
pub(crate) fn leaving(cx: &Context, observer: &Observer) -> BTreeMap<ReplicaName, Leaving> {
    let in_spec: BTreeSet<ReplicaName> = cx.replicas().collect();
    let pods = observer.pods().iter().filter_map(|(name, pod)| {
        let scaled_away = (!in_spec.contains(name)).then_some(Leaving::ScaledAway);
        let why = scaled_away.or(observer.is_on_cordoned_node(pod).then_some(Leaving::NodeCordoned))?;
        Some((name.clone(), why))
    });
    pods.chain(cx.fenced().map(|name| (name, Leaving::Fenced))).collect()
}

/// Whether the rollout deletes `pod` as soon as it is no longer primary.
fn is_replaced_next(rollout: &RolloutStep, pod: &ReplicaName) -> bool {
    match rollout {
        RolloutStep::Switchover { from: primary } | RolloutStep::Hold(RolloutHold::AwaitsSwitchover { primary }) => {
            primary == pod
        }
        _ => false,
    }
}
