//! Decides when to switch over: on request, away from a primary that is leaving, or back to the preferred primary.
//! Pure.
//!
//! Each request gets one answer: the pod is primary, or why it is not. The preferred pod becomes primary only after it
//! has been in sync for a while and not soon after another change, so that a flapping pod causes no switchovers.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use understudy_record::ReplicaName;

/// How long the preferred pod must be in sync before it becomes primary.
const SETTLES_AFTER: Duration = Duration::from_secs(30);
/// The minimum time from a change of primary, or the operator's start, to a switchover to the preferred pod.
const BETWEEN_MOVES: Duration = Duration::from_secs(60);
/// How long a request waits for a failover in progress, or for the named pod to start.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The number of switchover attempts for one request.
const MAX_ATTEMPTS: u32 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestKind {
    Switchover,
    /// The administrator accepts that the pod may lack confirmed messages.
    Force,
}

/// What an annotation asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Request {
    pub(crate) kind: RequestKind,
    pub(crate) to: ReplicaName,
}

/// The planner's input.
#[derive(Clone, Debug)]
pub(crate) struct ClusterView {
    /// The spec's pods.
    pub(crate) pods: BTreeSet<ReplicaName>,
    /// The Lease's holder, whether it serves or not.
    pub(crate) holder: Option<ReplicaName>,
    /// The holder is reachable and serves.
    pub(crate) serves: bool,
    /// The active members of the in-sync set, including the holder.
    pub(crate) in_sync: BTreeSet<ReplicaName>,
    /// The backups that follow the primary without a resync. One outside the set usually returns within seconds.
    pub(crate) following: BTreeSet<ReplicaName>,
    pub(crate) preferred: Option<ReplicaName>,
    /// Replicas that should not be primary if another one can be.
    pub(crate) leaving: BTreeMap<ReplicaName, Leaving>,
    /// No rollout is needed, and the cluster is neither paused nor in maintenance.
    pub(crate) is_quiet: bool,
    /// A switchover is in progress or in its cooldown.
    pub(crate) is_handing_over: bool,
}

/// Why a replica should not be primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Leaving {
    /// Its node is about to be drained.
    NodeCordoned,
    /// An administrator has fenced it.
    Fenced,
    /// It is no longer in the spec.
    ScaledAway,
}

/// The reason for a switchover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reason {
    Requested,
    Preferred,
    Leaving(Leaving),
}

impl Reason {
    /// For the metric.
    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::Requested => "requested",
            Self::Preferred => "preferred",
            Self::Leaving(Leaving::NodeCordoned) => "cordoned",
            Self::Leaving(Leaving::Fenced) => "fenced",
            Self::Leaving(Leaving::ScaledAway) => "scaled-down",
        }
    }

    /// For the status.
    pub(crate) fn reason(self) -> &'static str {
        match self {
            Self::Requested => "Switchover",
            Self::Preferred => "PreferredPrimary",
            Self::Leaving(Leaving::NodeCordoned) => "NodeCordoned",
            Self::Leaving(Leaving::Fenced) => "Fenced",
            Self::Leaving(Leaving::ScaledAway) => "ScaledDown",
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Requested => "requested by an administrator",
            Self::Preferred => "it is the preferred primary",
            Self::Leaving(Leaving::NodeCordoned) => "the old primary's node is cordoned",
            Self::Leaving(Leaving::Fenced) => "the old primary is fenced",
            Self::Leaving(Leaving::ScaledAway) => "a scale-down removes the old primary",
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Nothing,
    HandOver {
        from: ReplicaName,
        to: ReplicaName,
        why: Reason,
    },
    /// The request is answered.
    Answer(Answer),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Answer {
    pub(crate) request: Request,
    pub(crate) done: bool,
    pub(crate) message: String,
    /// The time from the first attempt until the new primary served.
    pub(crate) gap: Option<Duration>,
}

#[derive(Debug, Default)]
pub(crate) struct Planner {
    request: Option<Request>,
    seen_at: Duration,
    /// The request was answered, and its annotation may still be there.
    is_answered: bool,
    attempts: u32,
    asked_at: Option<Duration>,
    /// How the last attempt failed.
    error: Option<String>,
    /// The last change of primary.
    moved_at: Duration,
    settled_since: Option<Duration>,
}

impl ClusterView {
    /// A switchover from a leaving primary to an in-sync replica that stays, if there is one.
    fn move_away(&self) -> Option<Step> {
        let from = self.holder.clone().filter(|_| self.serves && !self.is_handing_over)?;
        let why = Reason::Leaving(*self.leaving.get(&from)?);
        let mut others = self.in_sync.iter().filter(|name| **name != from && !self.leaving.contains_key(*name));
        let preferred = self.preferred.as_ref().filter(|preferred| others.clone().any(|other| other == *preferred));
        let to = preferred.or_else(|| others.next())?.clone();
        Some(Step::HandOver { from, to, why })
    }
}

impl Planner {
    /// Sets the current request. A different request resets the attempts.
    pub(crate) fn note_request(&mut self, now: Duration, request: Option<Request>) {
        if self.request != request {
            let moved_at = self.moved_at;
            let settled_since = self.settled_since;
            *self = Self { request, seen_at: now, moved_at, settled_since, ..Self::default() };
        }
    }

    pub(crate) fn note_moved(&mut self, now: Duration) {
        self.moved_at = now;
    }

    pub(crate) fn note_asked(&mut self, now: Duration) {
        self.asked_at.get_or_insert(now);
        self.attempts += 1;
        self.moved_at = now; // an attempt also delays the next move to the preferred pod
    }

    pub(crate) fn note_failed(&mut self, error: String) {
        self.error = Some(error);
    }

    /// The replica that the election must choose even if it is not in sync.
    pub(crate) fn forced(&self, view: &ClusterView) -> Option<&ReplicaName> {
        let Some(Request { kind: RequestKind::Force, to }) = self.request.as_ref().filter(|_| !self.is_answered) else {
            return None;
        };
        let hands_over = view.serves && view.in_sync.contains(to);
        (view.pods.contains(to) && !hands_over).then_some(to)
    }

    /// The replica that an unanswered request names, for manual promotion.
    pub(crate) fn named(&self) -> Option<&ReplicaName> {
        self.request.as_ref().filter(|_| !self.is_answered).map(|request| &request.to)
    }

    pub(crate) fn step(&mut self, now: Duration, view: &ClusterView) -> Step {
        let settled = view.preferred.as_ref().is_some_and(|preferred| view.in_sync.contains(preferred));
        self.settled_since = settled.then(|| self.settled_since.unwrap_or(now));
        match self.request.clone().filter(|_| !self.is_answered) {
            Some(request) => self.serve(now, view, request),
            None => view.move_away().unwrap_or_else(|| self.move_to_preferred(now, view)),
        }
    }

    /// When to ask again even if nothing changes.
    pub(crate) fn wakes_at(&self) -> Option<Duration> {
        let preferred = self.settled_since.map(|since| (since + SETTLES_AFTER).max(self.moved_at + BETWEEN_MOVES));
        let request = self.request.as_ref().filter(|_| !self.is_answered).map(|_| self.seen_at + REQUEST_TIMEOUT);
        preferred.into_iter().chain(request).min()
    }

    fn serve(&mut self, now: Duration, view: &ClusterView, request: Request) -> Step {
        let to = request.to.clone();
        if !view.pods.contains(&to) {
            return self.answer(request, false, format!("{to} is not a pod of this cluster"), None);
        }
        let holds = view.holder.as_ref() == Some(&to);
        if holds && view.serves {
            let gap = self.asked_at.map(|asked_at| now.saturating_sub(asked_at));
            let message = match gap {
                Some(gap) => format!("{to} is the primary; publishers waited at most {} ms", gap.as_millis()),
                None if request.kind == RequestKind::Force => format!("{to} is the primary"),
                None => format!("{to} is already the primary"),
            };
            return self.answer(request, true, message, gap);
        }
        let is_late = now >= self.seen_at + REQUEST_TIMEOUT;
        if (holds && !is_late) || view.is_handing_over {
            return Step::Nothing;
        }
        if let Some(error) = self.error.clone().filter(|_| self.attempts >= MAX_ATTEMPTS || is_late) {
            return self.answer(request, false, error, None);
        }
        let from = view.holder.clone().filter(|_| view.serves);
        match (from, view.in_sync.contains(&to), request.kind) {
            (Some(from), true, _) => Step::HandOver { from, to, why: Reason::Requested },
            (Some(_), false, RequestKind::Switchover) if is_late || !view.following.contains(&to) => {
                let message = format!(
                    "{to} is not in sync and may lack confirmed messages: wait until it is in sync, or set the \
                     annotation {} to promote it and lose those messages",
                    understudy_crds::FORCE_PRIMARY_ANNOTATION
                );
                self.answer(request, false, message, None)
            }
            (None, _, RequestKind::Switchover) if is_late => {
                self.answer(request, false, "no primary is serving: see the Available condition".into(), None)
            }
            (_, _, RequestKind::Force) if is_late => {
                self.answer(request, false, format!("{to} is not serving: see the Available condition"), None)
            }
            _ => Step::Nothing, // wait for the election
        }
    }

    fn answer(&mut self, request: Request, done: bool, message: String, gap: Option<Duration>) -> Step {
        self.is_answered = true;
        Step::Answer(Answer { request, done, message, gap })
    }

    fn move_to_preferred(&self, now: Duration, view: &ClusterView) -> Step {
        let (Some(since), Some(to)) = (self.settled_since, view.preferred.clone()) else { return Step::Nothing };
        if view.leaving.contains_key(&to) {
            return Step::Nothing;
        }
        let Some(from) = view.holder.clone().filter(|holder| view.serves && *holder != to) else {
            return Step::Nothing;
        };
        let is_due = now >= since + SETTLES_AFTER && now >= self.moved_at + BETWEEN_MOVES;
        if is_due && view.is_quiet && !view.is_handing_over {
            return Step::HandOver { from, to, why: Reason::Preferred };
        }
        Step::Nothing
    }
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};

    use super::*;

    fn name(ordinal: u32) -> ReplicaName {
        ReplicaName::new(&format!("orders-{ordinal}"))
    }

    fn secs(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    /// `orders-0` is the serving primary, and all replicas are in sync.
    fn view() -> ClusterView {
        ClusterView {
            pods: (0..3).map(name).collect(),
            holder: Some(name(0)),
            serves: true,
            in_sync: (0..3).map(name).collect(),
            following: BTreeSet::new(),
            preferred: None,
            leaving: BTreeMap::new(),
            is_quiet: true,
            is_handing_over: false,
        }
    }

    fn asked(kind: RequestKind, to: &str) -> Planner {
        let mut switchover = Planner::default();
        switchover.note_request(secs(100), Some(Request { kind, to: ReplicaName::new(to) }));
        switchover
    }

    fn tell(step: &Step) -> String {
        match step {
            Step::Nothing => "nothing".into(),
            Step::HandOver { from, to, why } => format!("{from} hands over to {to}: {why}"),
            Step::Answer(Answer { done: true, message, .. }) => format!("done: {message}"),
            Step::Answer(Answer { done: false, message, .. }) => format!("refused: {message}"),
        }
    }

    fn check(switchover: &mut Planner, seconds: u64, view: &ClusterView, expected: Expect) {
        expected.assert_eq(&tell(&switchover.step(secs(seconds), view)));
    }

    #[test]
    fn a_request_is_served_and_answered_once() {
        let mut switchover = asked(RequestKind::Switchover, "orders-1");
        let mut view = view();
        check(&mut switchover, 100, &view, expect!["orders-0 hands over to orders-1: requested by an administrator"]);
        switchover.note_asked(secs(100));
        view.is_handing_over = true;
        check(&mut switchover, 101, &view, expect!["nothing"]);
        (view.holder, view.serves, view.is_handing_over) = (Some(name(1)), false, false);
        check(&mut switchover, 101, &view, expect!["nothing"]);
        view.serves = true;
        check(&mut switchover, 102, &view, expect!["done: orders-1 is the primary; publishers waited at most 2000 ms"]);
        check(&mut switchover, 103, &view, expect!["nothing"]);
        // The annotation is removed and then set again.
        switchover.note_request(secs(104), None);
        switchover
            .note_request(secs(105), Some(Request { kind: RequestKind::Switchover, to: ReplicaName::new("orders-1") }));
        check(&mut switchover, 105, &view, expect!["done: orders-1 is already the primary"]);
    }

    #[test]
    fn a_request_waits_for_a_backup_that_has_left_the_set_but_still_follows() {
        let outside = ClusterView { in_sync: [name(0), name(2)].into(), following: [name(1)].into(), ..view() };
        let mut switchover = asked(RequestKind::Switchover, "orders-1");
        check(&mut switchover, 101, &outside, expect!["nothing"]);
        check(&mut switchover, 102, &view(), expect!["orders-0 hands over to orders-1: requested by an administrator"]);
        assert!(tell(&switchover.step(secs(130), &outside)).starts_with("refused: orders-1 is not in sync"));
    }

    #[test]
    fn an_impossible_switchover_is_refused_with_the_reason() {
        let mut without_2 = view();
        without_2.in_sync.remove(&name(2));
        check(
            &mut asked(RequestKind::Switchover, "orders-2"),
            100,
            &without_2,
            expect![
                "refused: orders-2 is not in sync and may lack confirmed messages: wait until it is in sync, or set the annotation understudy.dev/force-primary to promote it and lose those messages"
            ],
        );
        check(
            &mut asked(RequestKind::Switchover, "payments-0"),
            100,
            &view(),
            expect!["refused: payments-0 is not a pod of this cluster"],
        );
        let mut nobody = asked(RequestKind::Switchover, "orders-1");
        let failed_over = ClusterView { serves: false, ..view() };
        check(&mut nobody, 100, &failed_over, expect!["nothing"]);
        check(&mut nobody, 130, &failed_over, expect!["refused: no primary is serving: see the Available condition"]);
    }

    #[test]
    fn a_failed_switchover_is_retried_and_then_refused_with_its_error() {
        let mut switchover = asked(RequestKind::Switchover, "orders-1");
        for second in 0..3 {
            assert!(matches!(switchover.step(secs(100 + second), &view()), Step::HandOver { .. }), "{second}");
            switchover.note_asked(secs(100 + second));
            switchover.note_failed("the Lease could not be changed: forbidden".into());
        }
        check(&mut switchover, 103, &view(), expect!["refused: the Lease could not be changed: forbidden"]);
    }

    /// A forced election is needed only if a switchover, which loses no messages, is impossible.
    #[test]
    fn forcing_an_in_sync_replica_uses_a_switchover() {
        let mut switchover = asked(RequestKind::Force, "orders-2");
        check(&mut switchover, 100, &view(), expect!["orders-0 hands over to orders-2: requested by an administrator"]);
        assert_eq!(switchover.forced(&view()), None);
        let mut stale = view();
        stale.in_sync.remove(&name(2));
        assert_eq!(switchover.forced(&stale), Some(&name(2)));
        check(&mut switchover, 101, &stale, expect!["nothing"]);
        stale.holder = Some(name(2));
        check(&mut switchover, 102, &stale, expect!["done: orders-2 is the primary"]);
        assert_eq!(switchover.forced(&view()), None, "answered");
        let gone = ClusterView { holder: Some(name(2)), serves: false, ..view() };
        let mut switchover = asked(RequestKind::Force, "orders-2");
        check(&mut switchover, 100, &gone, expect!["nothing"]);
        check(&mut switchover, 130, &gone, expect!["refused: orders-2 is not serving: see the Available condition"]);
    }

    #[test]
    fn the_preferred_pod_becomes_primary_once_stable_and_at_most_once_a_minute() {
        let mut switchover = Planner::default();
        let mut view = ClusterView { preferred: Some(name(1)), ..view() };
        view.in_sync.remove(&name(1));
        check(&mut switchover, 70, &view, expect!["nothing"]);
        view.in_sync.insert(name(1));
        check(&mut switchover, 80, &view, expect!["nothing"]);
        assert_eq!(switchover.wakes_at(), Some(secs(110)));
        check(&mut switchover, 109, &view, expect!["nothing"]);
        let rolling = ClusterView { is_quiet: false, ..view.clone() };
        check(&mut switchover, 110, &rolling, expect!["nothing"]);
        check(&mut switchover, 110, &view, expect!["orders-0 hands over to orders-1: it is the preferred primary"]);
        switchover.note_asked(secs(110));
        // The preferred pod crashes and returns immediately. Another pod stays primary for a minute.
        switchover.note_moved(secs(112));
        check(&mut switchover, 171, &view, expect!["nothing"]);
        check(&mut switchover, 172, &view, expect!["orders-0 hands over to orders-1: it is the preferred primary"]);
    }

    #[test]
    fn a_flapping_preferred_pod_causes_no_switchover() {
        let mut switchover = Planner::default();
        let there = ClusterView { preferred: Some(name(1)), ..view() };
        let mut away = there.clone();
        away.in_sync.remove(&name(1));
        for round in 0..10 {
            check(&mut switchover, 100 + 40 * round, &there, expect!["nothing"]);
            check(&mut switchover, 129 + 40 * round, &there, expect!["nothing"]);
            check(&mut switchover, 130 + 40 * round, &away, expect!["nothing"]);
        }
    }

    #[test]
    fn no_switchover_happens_if_the_preferred_pod_is_primary() {
        let mut switchover = Planner::default();
        let view = ClusterView { preferred: Some(name(0)), ..view() };
        check(&mut switchover, 100, &view, expect!["nothing"]);
        check(&mut switchover, 1_000, &view, expect!["nothing"]);
    }

    /// This applies to a primary that is on a cordoned node, fenced or no longer in the spec.
    #[test]
    fn a_leaving_primary_switches_over_at_once_to_a_replica_that_stays() {
        let mut switchover = Planner::default();
        let leaving = |names: &[(u32, Leaving)]| ClusterView {
            leaving: names.iter().map(|(ordinal, why)| (name(*ordinal), *why)).collect(),
            ..view()
        };
        let cordoned = leaving(&[(0, Leaving::NodeCordoned), (1, Leaving::NodeCordoned)]);
        check(
            &mut switchover,
            1,
            &cordoned,
            expect!["orders-0 hands over to orders-2: the old primary's node is cordoned"],
        );
        check(&mut switchover, 1, &ClusterView { is_handing_over: true, ..cordoned.clone() }, expect!["nothing"]);
        check(&mut switchover, 1, &ClusterView { serves: false, ..cordoned }, expect!["nothing"]);
        let backup = leaving(&[(1, Leaving::Fenced)]);
        check(&mut switchover, 1, &backup, expect!["nothing"]);
        let fenced = leaving(&[(0, Leaving::Fenced)]);
        check(
            &mut switchover,
            1,
            &ClusterView { preferred: Some(name(2)), ..fenced },
            expect!["orders-0 hands over to orders-2: the old primary is fenced"],
        );
        let all = leaving(&[(0, Leaving::NodeCordoned), (1, Leaving::Fenced), (2, Leaving::NodeCordoned)]);
        check(&mut switchover, 1, &all, expect!["nothing"]);
    }

    #[test]
    fn a_leaving_preferred_pod_does_not_become_primary() {
        let mut switchover = Planner::default();
        let view =
            ClusterView { preferred: Some(name(1)), leaving: [(name(1), Leaving::NodeCordoned)].into(), ..view() };
        check(&mut switchover, 100, &view, expect!["nothing"]);
        check(&mut switchover, 1_000, &view, expect!["nothing"]);
    }
}
