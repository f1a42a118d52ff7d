//! Jobs are API requests that run in the background, so that a slow one never delays an election.

use std::error::Error;
use std::time::Duration;

use understudy_lease::api_error_text;

/// Timeout of one API request: longer than a busy server takes, shorter than the Lease duration.
pub(crate) const API_TIMEOUT: Duration = Duration::from_secs(2);
/// The usual delay after a failed job.
pub(crate) const RETRY_AFTER: Duration = Duration::from_millis(500);

/// Allows one attempt of a job at a time, and delays the next one on request.
#[derive(Debug, Default)]
pub(crate) struct RetryingJob {
    in_flight: bool,
    retry_at: Duration,
}

impl RetryingJob {
    /// Starts an attempt, unless one is in flight or the retry time has not come.
    pub(crate) fn try_start(&mut self, now: Duration) -> bool {
        let starts = !self.in_flight && now >= self.retry_at;
        self.in_flight |= starts;
        starts
    }

    pub(crate) fn is_in_flight(&self) -> bool {
        self.in_flight
    }

    pub(crate) fn finish(&mut self) {
        self.in_flight = false;
    }

    pub(crate) fn retry_at(&self) -> Duration {
        self.retry_at
    }

    pub(crate) fn set_retry_at(&mut self, at: Duration) {
        self.retry_at = at;
    }
}

/// Runs `request` for at most `limit`, and turns any failure into a message.
pub(crate) async fn with_timeout<T, E: Into<Box<dyn Error>>>(
    limit: Duration,
    request: impl Future<Output = Result<T, E>>,
) -> Result<T, String> {
    match tokio::time::timeout(limit, request).await {
        Ok(result) => result.map_err(|error| api_error_text(&*error.into())),
        Err(_) => Err("the API server did not answer in time".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attempts_do_not_overlap_or_start_before_the_retry_time() {
        let (mut job, secs) = (RetryingJob::default(), Duration::from_secs);
        assert!(job.try_start(secs(0)));
        job.set_retry_at(Duration::ZERO);
        assert!(!job.try_start(secs(1)), "the first attempt is in flight");
        job.finish();
        job.set_retry_at(secs(3));
        assert!(!job.try_start(secs(2)));
        assert!(job.try_start(secs(3)));
    }
}
