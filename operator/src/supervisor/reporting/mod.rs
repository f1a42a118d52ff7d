//! Reporting: writes the cluster's status at a limited rate, and derives metrics and events from it.

mod catch_ups;
mod gauges;

use std::time::Duration;

use tokio::sync::watch;
use understudy_crds::BrokerClusterStatus;
use understudy_election::Register;

use self::catch_ups::{CatchUpEvent, CatchUps};
use self::gauges::Gauges;
use super::context::{Context, timestamp};
use super::election::changes::PrimaryChanges;
use super::job::{API_TIMEOUT, RetryingJob, with_timeout};
use super::observe::Observer;
use crate::status::{self, CHANGES_EVERY, Snapshot, Turned};

/// A new supervisor waits this long for the brokers before it reports them as unreachable.
pub(crate) const STARTUP_GRACE: Duration = Duration::from_secs(2);

/// The longest wait for each phase of a change of primary. A status write is expensive for the API server, and would
/// compete with the updates of the Lease and the EndpointSlice, for which clients wait.
const FAILOVER_HEAD_START: Duration = Duration::from_millis(500);

/// The time for a written status to come back through the watch.
const ECHO_WITHIN: Duration = Duration::from_secs(5);

pub(crate) struct Written(Box<BrokerClusterStatus>, Result<(), String>);

pub(crate) struct StatusWriter {
    written: Option<BrokerClusterStatus>,
    stored: watch::Receiver<Option<BrokerClusterStatus>>,
    /// The API server may not have `written`: a failed write may have happened, or someone else has written.
    is_in_doubt: bool,
    /// When the last write ended, successfully or not.
    attempted_at: Duration,
    /// When the pending change is due to be written.
    due_at: Duration,
    job: RetryingJob,
    gauges: Gauges,
    catch_ups: CatchUps,
}

impl StatusWriter {
    pub(crate) fn new(cx: &Context, stored: watch::Receiver<Option<BrokerClusterStatus>>) -> Self {
        let cluster = cx.cluster();
        Self {
            written: cx.assignment.status.clone(),
            stored,
            is_in_doubt: false,
            attempted_at: Duration::ZERO,
            due_at: Duration::ZERO,
            job: RetryingJob::default(),
            gauges: Gauges::new(&cluster.namespace, cluster.name.as_str()),
            catch_ups: CatchUps::new(&cluster.namespace, cluster.name.as_str()),
        }
    }

    /// The status of the last successful write.
    pub(crate) fn written(&self) -> Option<&BrokerClusterStatus> {
        self.written.as_ref()
    }

    pub(crate) fn wakes_at(&self) -> Duration {
        self.due_at
    }

    /// False just after startup, when a write would briefly replace an earlier operator's status with an incomplete one.
    pub(crate) fn has_observed_enough(&self, cx: &Context, observer: &Observer) -> bool {
        let now = cx.now();
        let is_read = !matches!(observer.register(), Register::Unread) && observer.pods_listed();
        self.written.is_none()
            || now >= STARTUP_GRACE
            || (is_read && cx.replicas().all(|name| observer.state().knows(&name, now)))
    }

    /// Updates the metrics. Returns a job that writes the status, if it has changed and a write is due.
    pub(crate) fn step(
        &mut self,
        cx: &Context,
        snapshot: &Snapshot<'_>,
        changes: &PrimaryChanges,
    ) -> Option<impl Future<Output = Written> + use<>> {
        let (now, cluster) = (snapshot.now, cx.cluster());
        let status = status::assess(snapshot, self.written.as_ref(), &timestamp());
        self.gauges.observe(&status, snapshot.min_in_sync(), &cx.assignment.applied.certificates_end);
        for event in self.catch_ups.observe(now, &status.replica_statuses) {
            match event {
                CatchUpEvent::Started { message } => cx.events.normal("CatchUpStarted", "CatchUp", message),
                CatchUpEvent::Done { message } => cx.events.normal("CatchUpDone", "CatchUp", message),
            }
        }
        // Each stored value is compared once, because an older CRD or another field manager can keep it different.
        if now >= self.attempted_at + ECHO_WITHIN && self.stored.has_changed().unwrap_or(false) {
            self.is_in_doubt |= *self.stored.borrow_and_update() != self.written;
        }
        let pause = match self.written.as_ref().filter(|_| !self.is_in_doubt) {
            Some(written) => status::pause_before(written, &status)?,
            None => Duration::ZERO,
        };
        let held_until = changes.phase_began().map_or(Duration::ZERO, |began| began + FAILOVER_HEAD_START);
        self.due_at = self.job.retry_at().max(self.attempted_at + pause).max(held_until);
        if now < self.due_at || !self.job.try_start(now) {
            return None;
        }
        let (client, namespace, name) = (cx.client.clone(), cluster.namespace.clone(), cluster.name.to_string());
        Some(async move {
            let result = with_timeout(API_TIMEOUT * 2, status::write(&client, &namespace, &name, &status)).await;
            Written(Box::new(status), result)
        })
    }

    pub(crate) fn handle_written(
        &mut self,
        cx: &Context,
        changes: &mut PrimaryChanges,
        Written(status, result): Written,
    ) {
        self.job.finish();
        self.attempted_at = cx.now();
        self.is_in_doubt = result.is_err();
        if let Err(error) = result {
            tracing::warn!(cluster = %cx.cluster().name, error, "failed to update the cluster's status; retrying");
            self.job.set_retry_at(self.attempted_at + CHANGES_EVERY);
            return;
        }
        changes.publish_events(cx);
        match status::alarms_turned(self.written.as_ref(), &status) {
            None => {}
            Some(Turned::On { reason, message }) => cx.events.warning(reason, "Block", message.to_owned()),
            Some(Turned::Off { message }) => cx.events.normal("AlarmOver", "Unblock", message.to_owned()),
        }
        for warning in status::new_warnings(self.written.as_ref().map_or(&[], |it| &it.conditions), &status.conditions)
        {
            cx.events.warning(&warning.reason, "Report", warning.message.clone());
        }
        self.written = Some(*status);
    }
}
