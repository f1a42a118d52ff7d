//! Waits for state that another task changes. Polling keeps wake-ups out of the per-message path.

use std::time::{Duration, Instant};

/// Evaluates `condition` every `interval` until it holds. Returns `false` on timeout.
pub(crate) async fn until(timeout: Duration, interval: Duration, mut condition: impl FnMut() -> bool) -> bool {
    let deadline = Instant::now() + timeout;
    while !condition() {
        if Instant::now() >= deadline {
            return false;
        }
        tokio::time::sleep(interval).await;
    }
    true
}
