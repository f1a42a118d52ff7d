//! How far the process is from exiting, and whether the whole cluster is stopping with it.

use std::time::Duration;

use crate::Shared;

/// How long a graceful stop may take before the process exits anyway.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// Hibernation can be cancelled, or the operator can fail before it has removed the pods.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shutdown {
    Running,
    /// A primary switches over; a backup waits to be removed from the in-sync set.
    Stopping {
        since: Duration,
    },
    /// The process exits after this turn, and a stop was requested.
    Stopped {
        since: Duration,
    },
    /// The process exits after this turn, although no stop was requested.
    Aborted,
}

impl Shutdown {
    /// Returns `false` if a stop was requested before.
    pub(crate) fn request(&mut self, now: Duration) -> bool {
        *self = match self {
            Self::Running => Self::Stopping { since: now },
            Self::Aborted => Self::Stopped { since: now },
            Self::Stopping { .. } | Self::Stopped { .. } => return false,
        };
        true
    }

    pub(crate) fn end(&mut self) {
        *self = match *self {
            Self::Running | Self::Aborted => Self::Aborted,
            Self::Stopping { since } | Self::Stopped { since } => Self::Stopped { since },
        };
    }

    pub(crate) fn is_requested(self) -> bool {
        matches!(self, Self::Stopping { .. } | Self::Stopped { .. })
    }

    pub(crate) fn has_ended(self) -> bool {
        matches!(self, Self::Stopped { .. } | Self::Aborted)
    }

    pub(crate) fn end_if_overdue(&mut self, now: Duration) {
        if let Self::Stopping { since } | Self::Stopped { since } = *self
            && now.saturating_sub(since) >= STOP_TIMEOUT
        {
            tracing::warn!("graceful stop timed out after {} s: exiting anyway", STOP_TIMEOUT.as_secs());
            self.end();
        }
    }
}

/// Notice that the whole cluster is about to stop. It keeps the in-sync set, so that the next election has several logs to choose
/// from (rule 9).
///
/// A replica that stops by itself leaves the set, so stopping all of them would leave one member. After a notice the primary
/// stops without a switchover, each backup follows it until then, and no backup stands for election. This changes only the
/// order in which processes end: no safety rule depends on it.
#[derive(Debug, Default)]
pub(crate) struct Hibernation {
    expires: Option<Duration>,
}

impl Hibernation {
    pub(crate) fn announce(&mut self, now: Duration, shared: &Shared) {
        tracing::info!("the cluster is about to hibernate: stopping will not change the in-sync set");
        self.expires = Some(now + NOTICE_TIMEOUT);
        shared.set_hibernating(true);
    }

    pub(crate) fn is_announced(&self) -> bool {
        self.expires.is_some()
    }

    pub(crate) fn expire(&mut self, now: Duration, shared: &Shared) {
        if self.expires.take_if(|expires| now >= *expires).is_some() {
            tracing::warn!("not stopped within {} s of the hibernation notice: ignoring it", NOTICE_TIMEOUT.as_secs());
            shared.set_hibernating(false);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_request_does_not_extend_the_timeout() {
        let mut shutdown = Shutdown::Running;
        assert!(shutdown.request(Duration::ZERO) && !shutdown.request(STOP_TIMEOUT / 2));
        shutdown.end_if_overdue(STOP_TIMEOUT / 2);
        assert!(!shutdown.has_ended());
        shutdown.end_if_overdue(STOP_TIMEOUT);
        assert_eq!(shutdown, Shutdown::Stopped { since: Duration::ZERO });
    }

    #[test]
    fn a_request_does_not_revive_an_aborted_process() {
        let mut shutdown = Shutdown::Running;
        shutdown.end();
        assert!(!shutdown.is_requested());
        assert!(shutdown.request(Duration::ZERO) && shutdown.has_ended());
    }
}
