//! Reconciliation failures: their messages, their retry delays and how often they are logged. Pure, except for the lock
//! in [`Complaints`].

use std::collections::{HashMap, HashSet};
use std::fmt;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use kube::core::error_boundary::InvalidObject;
use understudy_crds::{InvalidCluster, Mistake};

use crate::model::assignment::Problem;
use crate::reconcile::apply::{ApplyError, is_refusal};
use crate::reconcile::build::BuildError;
use crate::reconcile::dereference::{DereferenceError, Missing};

/// The retry delay while any error is transient.
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// The polling interval for user-provided objects that the spec refers to, which are not watched. It is also the
/// initial retry delay for errors that need an administrator.
pub(crate) const GIVEN_AFTER: Duration = Duration::from_secs(30);
/// The longest time between reconciliations. Within it, due certificates are renewed and drift that the watches missed
/// is found.
pub(crate) const RESYNC_AFTER: Duration = Duration::from_secs(600);
/// The number of errors that a message lists. Further errors are only counted.
const MAX_TEXTS: usize = 3;

#[derive(Debug, thiserror::Error)]
pub(crate) enum ReconcileError {
    #[error("{}", read_failure(.0))]
    Dereference(#[from] DereferenceError),
    #[error(transparent)]
    Missing(#[from] Missing),
    #[error(transparent)]
    Invalid(#[from] InvalidCluster),
    #[error("this operator cannot parse the BrokerCluster; correct it or upgrade the operator: {0}")]
    Unreadable(Box<InvalidObject>),
    #[error(transparent)]
    Mistake(#[from] Mistake),
    #[error(transparent)]
    Build(#[from] BuildError),
    #[error(transparent)]
    Apply(#[from] ApplyError),
    #[error(
        "spec.replicaOf is set, but this cluster has its own data, so nothing was changed: remove spec.replicaOf, or \
         create the standby as a new cluster with empty volumes"
    )]
    StandbyHasData,
    #[error(
        "the cluster is at version {0}, which this operator does not support, so nothing was changed: install the operator of \
         release {release} and upgrade the cluster with it first",
        release = understudy_record::version::ClusterVersion::BRIDGE_RELEASE
    )]
    TooOld(i64),
    #[error("the API server did not answer all requests within {} s", .0.as_secs())]
    TimedOut(Duration),
}

fn read_failure(DereferenceError::Read { what, source }: &DereferenceError) -> String {
    format!("cannot read {what}: {}", understudy_lease::api_error_text(&**source))
}

impl ReconcileError {
    pub(crate) fn problem(&self) -> Problem {
        Problem { reason: self.reason(), message: self.to_string() }
    }

    fn reason(&self) -> &'static str {
        match self {
            Self::Invalid(_) | Self::Unreadable(_) | Self::Mistake(Mistake::Preferred { .. }) => "InvalidSpec",
            Self::Mistake(_) => "InvalidAnnotation",
            Self::Dereference(DereferenceError::Read { .. }) => "ReadFailed",
            Self::Missing(Missing::NotIssued { failed: false, .. }) => "CertificatePending",
            Self::Missing(Missing::GatewayAccess | Missing::Access { .. }) => "ApplyFailed",
            Self::Missing(Missing::ExclusiveAccess { .. }) => "VolumeNotExclusive",
            Self::Missing(_) => "ReferenceMissing",
            Self::StandbyHasData => "InvalidSpec",
            Self::TooOld(_) => "UpgradeNeeded",
            Self::Build(_) => "BuildFailed",
            Self::Apply(ApplyError::Earlier { .. }) => "EarlierCluster",
            Self::Apply(error) if error.is_passing() => "ApplyPending",
            Self::Apply(_) => "ApplyFailed",
            Self::TimedOut(_) => "ApplyPending",
        }
    }

    fn is_passing(&self) -> bool {
        match self {
            Self::Dereference(DereferenceError::Read { source, .. }) => !is_refusal(source),
            Self::Missing(Missing::NotIssued { failed: false, .. }) | Self::TimedOut(_) => true,
            Self::Apply(error) => error.is_passing(),
            Self::Missing(_)
            | Self::Invalid(_)
            | Self::Unreadable(_)
            | Self::Mistake(_)
            | Self::Build(_)
            | Self::TooOld(_)
            | Self::StandbyHasData => false,
        }
    }
}

/// All errors of one reconciliation, with the transient ones last.
#[derive(Debug)]
pub(crate) struct Failures {
    errors: Vec<ReconcileError>,
    /// The requeue interval that would apply if nothing had failed.
    again_after: Duration,
}

impl Failures {
    pub(crate) fn of(mut errors: Vec<ReconcileError>, again_after: Duration) -> Self {
        errors.sort_by_key(ReconcileError::is_passing);
        Self { errors, again_after }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.errors.is_empty()
    }

    pub(crate) fn problem(&self) -> Option<Problem> {
        let reason = self.errors.first()?.reason();
        Some(Problem { reason, message: self.to_string() })
    }

    /// Whether the spec is invalid or cannot be decoded.
    pub(crate) fn is_invalid(&self) -> bool {
        self.errors.iter().any(|error| matches!(error, ReconcileError::Invalid(_) | ReconcileError::Unreadable(_)))
    }

    /// The delay before the next attempt, after the same failures have persisted for `lasted`. Errors that need an
    /// administrator back off, because each reconciliation reads every object.
    pub(crate) fn pause(&self, lasted: Duration) -> Duration {
        let pause = if self.errors.iter().any(ReconcileError::is_passing) {
            RETRY_AFTER
        } else if self.errors.iter().any(|error| matches!(error, ReconcileError::Missing(_))) {
            GIVEN_AFTER
        } else {
            lasted.clamp(GIVEN_AFTER, RESYNC_AFTER)
        };
        pause.min(self.again_after)
    }
}

impl<E: Into<ReconcileError>> From<E> for Failures {
    fn from(error: E) -> Self {
        Self::of(vec![error.into()], RESYNC_AFTER)
    }
}

impl fmt::Display for Failures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, error) in self.errors.iter().take(MAX_TEXTS).enumerate() {
            write!(f, "{}{error}", if number == 0 { "" } else { "; " })?;
        }
        match self.errors.len().saturating_sub(MAX_TEXTS) {
            0 => Ok(()),
            more => write!(f, "; and {more} more"),
        }
    }
}

impl std::error::Error for Failures {}

/// For each cluster UID, the failure message of its last reconciliation and the time at which that message first
/// appeared.
#[derive(Debug, Default)]
pub(crate) struct Complaints(Mutex<HashMap<String, (String, Instant)>>);

impl Complaints {
    /// Records the failures. Returns true if they differ from the previous ones.
    pub(crate) fn note(&self, uid: &str, failures: &Failures, now: Instant) -> bool {
        let mut complaints = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let text = failures.to_string();
        if complaints.get(uid).is_some_and(|(before, _)| *before == text) {
            return false;
        }
        complaints.insert(uid.to_owned(), (text, now));
        true
    }

    pub(crate) fn lasted(&self, uid: &str, now: Instant) -> Duration {
        let complaints = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        complaints.get(uid).map_or(Duration::ZERO, |(_, since)| now.saturating_duration_since(*since))
    }

    pub(crate) fn forget(&self, uid: &str) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).remove(uid);
    }

    pub(crate) fn keep_only(&self, uids: &HashSet<&str>) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).retain(|uid, _| uids.contains(uid.as_str()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(code: u16) -> ReconcileError {
        let status = kube::core::Status::failure("no", "No").with_code(code);
        let (kind, name) = ("Service".to_owned(), format!("s-{code}"));
        ApplyError::Api { verb: "apply", kind, name, source: Box::new(kube::Error::Api(Box::new(status))) }.into()
    }

    fn missing() -> ReconcileError {
        Missing::NotThere { field: "spec.definitions", kind: "ConfigMap", name: "topology".into() }.into()
    }

    #[test]
    fn a_refusal_is_quoted_without_a_debug_dump() {
        assert_eq!(refused(403).to_string(), "cannot apply Service s-403: no (HTTP 403)");
        let source = Box::new(kube::Error::Api(Box::new(kube::core::Status::failure("no", "No").with_code(403))));
        let read = ReconcileError::from(DereferenceError::Read { what: "the pods", source });
        assert_eq!(read.to_string(), "cannot read the pods: no (HTTP 403)");
    }

    #[test]
    fn permanent_errors_are_listed_first_and_excess_errors_are_counted() {
        let problem = Failures::of([503, 409, 403, 500].map(refused).into(), RESYNC_AFTER).problem().unwrap();
        assert_eq!(problem.reason, "ApplyFailed");
        assert!(problem.message.starts_with("cannot apply Service s-403: "), "{}", problem.message);
        assert!(problem.message.ends_with("; and 1 more"), "{}", problem.message);
        let earlier = ApplyError::Earlier { kind: "Pod".into(), name: "orders-0".into(), owner: "s".into() };
        let [passing, earlier] = [refused(503), earlier.into()];
        assert_eq!((passing.reason(), earlier.reason()), ("ApplyPending", "EarlierCluster"));
        assert!(passing.is_passing() && earlier.is_passing());
    }

    /// One missing CRD must not make the operator read every object every few seconds indefinitely.
    #[test]
    fn errors_that_need_an_administrator_are_retried_with_backoff() {
        let pause = |errors: Vec<ReconcileError>, lasted, again_after| {
            Failures::of(errors, Duration::from_secs(again_after)).pause(Duration::from_secs(lasted)).as_secs()
        };
        assert_eq!(pause(vec![refused(403)], 0, 600), 30);
        assert_eq!(pause(vec![refused(403)], 100, 600), 100);
        assert_eq!(pause(vec![refused(403)], 86_400, 600), 600);
        assert_eq!(pause(vec![refused(403)], 86_400, 10), 10, "a pod is missing besides");
        assert_eq!(pause(vec![refused(403), missing()], 86_400, 600), 30, "no watch would tell of it");
        assert_eq!(pause(vec![refused(403), refused(503)], 86_400, 600), 5);
    }

    #[test]
    fn a_repeated_failure_does_not_count_as_new() {
        let (complaints, start) = (Complaints::default(), Instant::now());
        let (refusal, other): (Failures, Failures) = (refused(403).into(), missing().into());
        let later = start + Duration::from_secs(60);
        assert!(complaints.note("u-1", &refusal, start));
        assert!(!complaints.note("u-1", &refusal, later));
        assert!(complaints.note("u-2", &refusal, later), "another cluster's");
        assert_eq!(complaints.lasted("u-1", later), Duration::from_secs(60));
        assert!(complaints.note("u-1", &other, later));
        assert_eq!(complaints.lasted("u-1", later), Duration::ZERO);
        complaints.forget("u-1");
        assert!(complaints.note("u-1", &other, later));
        complaints.keep_only(&["u-2"].into());
        assert!(complaints.note("u-1", &other, later) && !complaints.note("u-2", &refusal, later));
    }
}
