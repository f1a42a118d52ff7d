//! Grace periods before a rollout treats a pod as inactive. Pure: times are arguments.
//!
//! A healthy replica may be reconnecting, starting, or waiting for an election. Unless the broker or the kubelet
//! reports it as stuck, only time distinguishes these states from a lasting failure.

use std::collections::BTreeMap;
use std::time::Duration;

use understudy_record::ReplicaName;

use crate::model::observed::ReplicaHealth;

/// Covers a process start or a brief network partition.
const DISCONNECTED_FOR: Duration = Duration::from_secs(30);
/// An election takes much less, unless journals are very long or the API server is down. After this time the pod
/// template may be what prevents it.
const LEADERLESS_FOR: Duration = Duration::from_secs(300);
/// The time after an election for the new primary to serve and the backups to find it.
const FOUND_WITHIN: Duration = Duration::from_secs(5);
/// The time for the StatefulSet controller to create a pod.
const MADE_WITHIN: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct GracePeriods {
    /// Each pod's UID and health, and since when it has had both.
    since: BTreeMap<ReplicaName, (String, ReplicaHealth, Duration)>,
    moved_at: Option<Duration>,
}

impl GracePeriods {
    /// Another primary was elected.
    pub(super) fn note_moved(&mut self, now: Duration) {
        self.moved_at = Some(now);
    }

    /// Whether the grace period for this health has expired. Call on every turn, so that changes are timed correctly.
    pub(super) fn is_over(&mut self, now: Duration, name: &ReplicaName, uid: &str, health: ReplicaHealth) -> bool {
        let since = match self.since.get(name) {
            Some((pod, before, since)) if pod == uid && *before == health => *since,
            _ => {
                self.since.insert(name.clone(), (uid.to_owned(), health, now));
                now
            }
        };
        let lasted = |time: Duration| now.saturating_sub(since) >= time;
        let is_found = self.moved_at.is_none_or(|moved_at| now.saturating_sub(moved_at) >= FOUND_WITHIN);
        match health {
            ReplicaHealth::InSync | ReplicaHealth::Busy => false,
            ReplicaHealth::Leaderless => is_found && lasted(LEADERLESS_FOR),
            ReplicaHealth::Disconnected => is_found && lasted(DISCONNECTED_FOR),
            ReplicaHealth::Stuck => true,
            ReplicaHealth::Absent => lasted(MADE_WITHIN),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secs(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn is_over(grace: &mut GracePeriods, seconds: u64, uid: &str, health: ReplicaHealth) -> bool {
        grace.is_over(secs(seconds), &ReplicaName::new("orders-1"), uid, health)
    }

    #[test]
    fn a_grace_period_expires_only_if_the_pod_and_its_health_stay_the_same() {
        let mut grace = GracePeriods::default();
        assert!(is_over(&mut grace, 100, "a", ReplicaHealth::Stuck), "somebody says so");
        assert!(!is_over(&mut grace, 100, "a", ReplicaHealth::Disconnected));
        assert!(!is_over(&mut grace, 129, "a", ReplicaHealth::Disconnected));
        assert!(is_over(&mut grace, 130, "a", ReplicaHealth::Disconnected));
        assert!(!is_over(&mut grace, 131, "b", ReplicaHealth::Disconnected), "another pod");
        assert!(!is_over(&mut grace, 160, "b", ReplicaHealth::Busy));
        assert!(!is_over(&mut grace, 161, "b", ReplicaHealth::Disconnected), "it was getting there meanwhile");
        assert!(!is_over(&mut grace, 190, "", ReplicaHealth::Absent));
        assert!(is_over(&mut grace, 200, "", ReplicaHealth::Absent));
    }

    /// A long API server outage has prevented elections.
    #[test]
    fn a_leaderless_replica_gets_time_to_find_a_newly_elected_primary() {
        let mut grace = GracePeriods::default();
        assert!(!is_over(&mut grace, 100, "a", ReplicaHealth::Leaderless));
        assert!(!is_over(&mut grace, 399, "a", ReplicaHealth::Leaderless));
        grace.note_moved(secs(400));
        assert!(!is_over(&mut grace, 400, "a", ReplicaHealth::Leaderless));
        assert!(is_over(&mut grace, 405, "a", ReplicaHealth::Leaderless), "who was elected does not serve either");
    }
}
