//! A backup's connection to its primary: whom to dial, when to dial again, and what went wrong last.

use std::time::Duration;

use tokio::sync::mpsc;
use understudy_record::{Epoch, ReplicaName};
use understudy_replication::FollowError;

use crate::{NodeIo, Target, ToPrimary};

/// The pause before a failed connection is retried. It doubles up to the longest.
const SHORTEST_PAUSE: Duration = Duration::from_millis(20);
const LONGEST_PAUSE: Duration = Duration::from_millis(500);

/// A connection that ends sooner than this after the primary's welcome counts as failed, because the same cause may end the next
/// one. It includes the pause, so it must exceed the longest.
const STABLE_AFTER: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct Upstream {
    target: Option<(Epoch, ReplicaName)>,
    /// The number of the current connection, from the moment it is dialled.
    link: Option<u64>,
    sender: Option<mpsc::UnboundedSender<ToPrimary>>,
    redial: Redial,
    /// The last connection error, so that it is not logged every half second.
    last_error: String,
    /// Set once a primary has reported another log ID, until a primary accepts this store.
    foreign: Option<String>,
}

impl Upstream {
    pub(crate) fn link(&self) -> Option<u64> {
        self.link
    }

    pub(crate) fn is_connected(&self) -> bool {
        self.sender.is_some()
    }

    /// Why this store is not part of the cluster's log, if it is not (rule 9).
    pub(crate) fn foreign(&self) -> Option<&str> {
        self.foreign.as_deref()
    }

    /// Returns whether the target has changed.
    pub(crate) fn set_target(&mut self, target: Option<(Epoch, ReplicaName)>) -> bool {
        let is_changed = self.target != target;
        self.target = target;
        is_changed
    }

    pub(crate) fn reset_backoff(&mut self, now: Duration) {
        self.redial = Redial::at(now);
    }

    pub(crate) fn dial_if_due(&mut self, now: Duration, io: &mut dyn NodeIo) {
        let Some((epoch, name)) = &self.target else { return };
        if self.link.is_some() || now < self.redial.at {
            return;
        }
        let Some(address) = io.address_of(name) else {
            tracing::error!(%name, "the Lease names a primary that is not a replica of this cluster: check the Lease");
            self.redial = Redial::at(now + LONGEST_PAUSE);
            return;
        };
        self.link = Some(io.dial(Target { epoch: *epoch, name: name.clone(), address }));
        self.redial.begin(now);
    }

    /// Returns `false` if there is no connection.
    pub(crate) fn send(&self, message: ToPrimary) -> bool {
        self.sender.as_ref().is_some_and(|sender| sender.send(message).is_ok())
    }

    pub(crate) fn close(&mut self, io: &mut dyn NodeIo) {
        io.hang_up();
        self.link = None;
        self.sender = None;
    }

    pub(crate) fn handle_connected(&mut self, sender: mpsc::UnboundedSender<ToPrimary>) {
        self.sender = Some(sender);
    }

    pub(crate) fn handle_welcome(&mut self, now: Duration) {
        self.redial.welcomed = Some(now);
        self.last_error.clear();
        self.foreign = None;
    }

    pub(crate) fn report_closed(&mut self, was_following: bool, reason: String) {
        if was_following {
            tracing::warn!("the connection to the primary ended: {reason}");
        } else if self.last_error == reason {
            tracing::debug!("no connection to the primary: {reason}");
        } else {
            tracing::warn!("no connection to the primary: {reason}");
            self.last_error = reason;
        }
    }

    pub(crate) fn report_foreign_log(&mut self, error: &FollowError) {
        if self.foreign.replace(error.to_string()).is_none() {
            tracing::error!("{error}");
        }
    }
}

/// Exponential backoff between connection attempts.
struct Redial {
    at: Duration,
    /// The pause after the next attempt.
    pause: Duration,
    /// When the primary welcomed the last attempt, if it did.
    welcomed: Option<Duration>,
}

impl Default for Redial {
    fn default() -> Self {
        Self::at(Duration::ZERO)
    }
}

impl Redial {
    fn at(at: Duration) -> Self {
        Self { at, pause: SHORTEST_PAUSE, welcomed: None }
    }

    fn begin(&mut self, now: Duration) {
        if self.welcomed.take().is_some_and(|welcomed| now.saturating_sub(welcomed) >= STABLE_AFTER) {
            self.pause = SHORTEST_PAUSE;
        }
        self.at = now + self.pause;
        self.pause = (self.pause * 2).min(LONGEST_PAUSE);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Dials as soon as it may, over connections that end so long after their welcome. Returns the pauses.
    fn pauses(redial: &mut Redial, each_lasts: Duration, dials: usize) -> Vec<u128> {
        let dialled = (0..dials).map(|_| {
            let now = redial.at;
            redial.begin(now);
            let pause = redial.at - now;
            redial.welcomed = Some(now);
            redial.at = redial.at.max(now + each_lasts);
            pause.as_millis()
        });
        dialled.collect()
    }

    #[test]
    fn short_lived_connections_back_off() {
        let mut redial = Redial::at(Duration::ZERO);
        assert_eq!(pauses(&mut redial, Duration::from_millis(5), 8), [20, 40, 80, 160, 320, 500, 500, 500]);
        // A stable connection resets the backoff.
        assert_eq!(pauses(&mut redial, STABLE_AFTER, 3), [500, 20, 20]);
    }
}
