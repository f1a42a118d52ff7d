//! Waiting for a condition, with a deadline that says what was waited for.

use std::fmt::Display;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};

/// Bounds of the pause between two checks. It grows with a check's duration, so that one that runs `kubectl` does not take
/// the cluster's processors.
const MIN_PAUSE: Duration = Duration::from_millis(100);
const MAX_PAUSE: Duration = Duration::from_secs(2);

/// Polls until `look` succeeds. An error means "not yet", and the last one is included in the timeout error.
///
/// # Errors
/// If that takes longer than `within`.
pub async fn eventually<T>(
    what: impl Display,
    within: Duration,
    mut look: impl AsyncFnMut() -> Result<T>,
) -> Result<T> {
    let deadline = Instant::now() + within;
    let mut last = "it was never looked at".to_owned();
    loop {
        let begun = Instant::now();
        let left = deadline.saturating_duration_since(begun);
        match tokio::time::timeout(left, look()).await {
            Ok(Ok(found)) => return Ok(found),
            Ok(Err(error)) => last = format!("{error:#}"),
            Err(_) => {}
        }
        if Instant::now() >= deadline {
            bail!("waited {} s in vain for {what}; last: {last}", within.as_secs_f32());
        }
        tokio::time::sleep((begun.elapsed() * 4).clamp(MIN_PAUSE, MAX_PAUSE)).await;
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use anyhow::{anyhow, ensure};

    use super::*;

    #[tokio::test]
    async fn it_polls_until_the_condition_holds() {
        let mut looks = 0;
        let found = eventually("three looks", Duration::from_secs(60), async || {
            looks += 1;
            ensure!(looks == 3, "{looks} looks");
            Ok("found")
        });
        assert_eq!(found.await.unwrap(), "found");
    }

    #[tokio::test]
    async fn a_timeout_names_the_condition_and_the_last_error() {
        let never = eventually("the moon", Duration::from_millis(1), async || Err::<(), _>(anyhow!("only clouds")));
        let error = never.await.unwrap_err().to_string();
        assert!(error.contains("in vain for the moon") && error.contains("only clouds"), "{error}");
    }

    #[tokio::test]
    async fn a_hung_check_is_cancelled_at_the_deadline() {
        let hanging = eventually("an answer", Duration::from_millis(1), async || pending::<Result<()>>().await);
        assert!(hanging.await.unwrap_err().to_string().contains("for an answer"));
    }
}
