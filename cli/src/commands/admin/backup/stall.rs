//! Ends a backup that cannot be completed, because its cluster holds confirms. A snapshot is complete only once it is confirmed.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::anyhow;
use understudy_proto::BackupPart;

use super::download::Failure;
use crate::commands::admin::client::Primary;
use crate::output;

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Long enough for a failed replica to restart. Meanwhile the backup grows with the logs of the other sets.
const MAX_STALLED_CHECKS: u32 = 12;

/// How many bytes of one snapshot have been copied, or `u64::MAX` once it is complete.
#[derive(Default)]
pub(super) struct Stall(AtomicU64);

impl Stall {
    pub(super) fn note(&self, part: &BackupPart, is_complete: bool) {
        let copied: u64 = if is_complete { u64::MAX } else { part.progress.map_or(0, |report| report.bytes_done) };
        self.0.fetch_max(copied, Ordering::Relaxed);
    }

    /// Returns the result of `copy`, unless that stalls. `subject` names the cluster or set in the warning.
    pub(super) async fn guard<T>(
        &self,
        subject: &str,
        primary: &Primary,
        copy: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        tokio::select! {
            result = copy => result,
            reason = self.watch(subject, async || Some(primary.status().await.ok()?.confirms_held)) => {
                Err(Failure::Permanent(anyhow!(
                    "the backup cannot be completed while confirms are held: {reason}; bring the missing replicas back, or \
                     lower minInSync"
                )))
            }
        }
    }

    /// `held` returns why confirms are held, which is empty if they are not. The transfer itself reports a lost primary.
    async fn watch(&self, subject: &str, held: impl AsyncFn() -> Option<String>) -> String {
        let (mut copied, mut checks): (u64, u32) = (0, 0);
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let before: u64 = std::mem::replace(&mut copied, self.0.load(Ordering::Relaxed));
            let reason: Option<String> = if copied == before && copied < u64::MAX { held().await } else { None };
            let Some(reason) = reason.filter(|reason| !reason.is_empty()) else {
                checks = 0;
                continue;
            };
            checks += 1;
            if checks == 1 {
                output::warn(&format!("waiting up to a minute for {subject}, which holds confirms: {reason}"));
            } else if checks == MAX_STALLED_CHECKS {
                return reason;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_snapshot_that_stands_still_while_confirms_are_held_is_given_up() {
        for (reason, step, is_complete, ends) in
            [("1 of 2", 0, false, true), ("", 0, false, false), ("1 of 2", 1, false, false), ("1 of 2", 0, true, false)]
        {
            let stall = Stall::default();
            stall.note(&BackupPart::default(), is_complete);
            let copy = async {
                for _ in 0..61 {
                    stall.0.fetch_add(step, Ordering::Relaxed);
                    tokio::time::sleep(Duration::from_secs(1)).await;
                }
            };
            let has_ended = tokio::select! {
                () = copy => false,
                found = stall.watch("set a", async || Some(reason.to_owned())) => found == reason,
            };
            assert_eq!(has_ended, ends, "{reason:?} {step} {is_complete}");
        }
    }
}
