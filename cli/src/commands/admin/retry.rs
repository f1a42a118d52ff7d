//! Retries a request across a change of primary, but a change only while it is certain that no primary has applied it.

use std::time::Duration;

use anyhow::anyhow;
use tokio::time::{Instant, timeout, timeout_at};
use tonic::Code;

use crate::progress::Progress;

/// A change is answered once every in-sync replica has it.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
/// The total time allowed for finding a primary. It covers a concurrent switchover or a failover, which takes at most
/// the Lease duration of 10 s.
const PRIMARY_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub(super) struct RequestError {
    pub(super) error: anyhow::Error,
    /// A primary may have received the request.
    pub(super) may_be_applied: bool,
}

#[derive(Debug)]
pub(super) enum ConnectError {
    /// A retry may succeed, for example after a failover.
    Transient(anyhow::Error),
    /// A retry would fail too, for example because of a wrong name, a missing permission or a missing kubectl.
    Permanent(anyhow::Error),
}

/// Connects to the primary and calls it. While there is no primary, retries for up to [`PRIMARY_TIMEOUT`].
pub(super) async fn with_primary<P, T, L>(
    connect: impl Fn() -> L,
    call: impl AsyncFn(P) -> Result<T, tonic::Status>,
) -> Result<T, RequestError>
where
    L: Future<Output = Result<P, ConnectError>>,
{
    let progress: Progress = Progress::on_terminal("waiting for the primary");
    let deadline = Instant::now() + PRIMARY_TIMEOUT;
    let mut last_error = anyhow!("the connection attempt timed out");
    while Instant::now() < deadline {
        match timeout_at(deadline, connect()).await {
            Ok(Ok(primary)) => match timeout(RESPONSE_TIMEOUT, call(primary)).await {
                Ok(Ok(reply)) => return Ok(reply),
                // Nothing was applied: the broker is no longer the primary or is stepping down.
                Ok(Err(status)) if status.code() == Code::FailedPrecondition => {
                    last_error = anyhow!("{}", status.message());
                }
                Ok(Err(status)) => return Err(RequestError::maybe_applied(anyhow!("{}", status.message()))),
                Err(_) => {
                    return Err(RequestError::maybe_applied(anyhow!(
                        "no response from the primary within {} s; a change may still be applied once enough \
                         replicas are in sync. Check `understudy status`",
                        RESPONSE_TIMEOUT.as_secs()
                    )));
                }
            },
            Ok(Err(ConnectError::Transient(error))) => last_error = error,
            Ok(Err(ConnectError::Permanent(error))) => return Err(RequestError::not_sent(error)),
            Err(_) => break,
        }
        progress.describe(&format!("waiting for the primary: {last_error}"));
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let tried = format!("cannot reach the primary within {} s", PRIMARY_TIMEOUT.as_secs());
    Err(RequestError::not_sent(last_error.context(tried)))
}

/// Like [`with_primary`], for a call that changes nothing. It is also repeated if its connection fails.
pub(super) async fn read_from_primary<P, T, L>(
    connect: impl Fn() -> L,
    call: impl AsyncFn(P) -> Result<T, tonic::Status>,
) -> anyhow::Result<T>
where
    L: Future<Output = Result<P, ConnectError>>,
{
    let repeatable = async |primary| {
        call(primary).await.map_err(|status| match status.code() {
            // tonic reports a broken connection with any of these.
            Code::Unknown | Code::Unavailable | Code::Cancelled | Code::Internal => {
                tonic::Status::failed_precondition(status.message())
            }
            _ => status,
        })
    };
    with_primary(connect, repeatable).await.map_err(|failure| failure.error)
}

impl RequestError {
    pub(super) fn not_sent(error: anyhow::Error) -> Self {
        Self { error, may_be_applied: false }
    }

    pub(super) fn maybe_applied(error: anyhow::Error) -> Self {
        Self { error, may_be_applied: true }
    }
}

impl From<anyhow::Error> for ConnectError {
    fn from(error: anyhow::Error) -> Self {
        Self::Permanent(error)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::sync::Mutex;

    use super::*;

    /// Scripted results of connection attempts, and the number of attempts made.
    struct Attempts(Mutex<(VecDeque<Result<&'static str, ConnectError>>, usize)>);

    impl Attempts {
        fn new(found: impl IntoIterator<Item = Result<&'static str, ConnectError>>) -> Self {
            Self(Mutex::new((found.into_iter().collect(), 0)))
        }

        /// Hangs once the script is used up.
        async fn next(&self) -> Result<&'static str, ConnectError> {
            let found = {
                let mut attempts = self.0.lock().unwrap();
                attempts.1 += 1;
                attempts.0.pop_front()
            };
            match found {
                Some(found) => found,
                None => std::future::pending().await,
            }
        }

        fn count(&self) -> usize {
            self.0.lock().unwrap().1
        }
    }

    fn transient(text: &'static str) -> Result<&'static str, ConnectError> {
        Err(ConnectError::Transient(anyhow!(text)))
    }

    fn described(failure: &RequestError) -> String {
        format!("{:#}", failure.error)
    }

    async fn attempt(
        attempts: &Attempts,
        answer: impl Fn(&str) -> Result<u8, tonic::Status>,
    ) -> Result<u8, RequestError> {
        with_primary(|| attempts.next(), async |primary: &'static str| answer(primary)).await
    }

    #[tokio::test(start_paused = true)]
    async fn only_transient_errors_are_retried() {
        let attempts = Attempts::new([transient("none"), Ok("old"), Ok("new")]);
        let answer = |primary: &str| match primary {
            "old" => Err(tonic::Status::failed_precondition("not the primary")),
            _ => Ok(7),
        };
        assert_eq!(attempt(&attempts, answer).await.unwrap(), 7);

        let attempts = Attempts::new([Err(ConnectError::Permanent(anyhow!("forbidden"))), Ok("never")]);
        let refused = attempt(&attempts, |_| Ok(7)).await.unwrap_err();
        assert_eq!((described(&refused).as_str(), refused.may_be_applied, attempts.count()), ("forbidden", false, 1));

        let attempts = Attempts::new([Ok("primary"), Ok("never")]);
        let refused = attempt(&attempts, |_| Err(tonic::Status::invalid_argument("no such kind"))).await.unwrap_err();
        assert_eq!((described(&refused).as_str(), refused.may_be_applied, attempts.count()), ("no such kind", true, 1));
    }

    #[tokio::test(start_paused = true)]
    async fn a_broken_connection_repeats_a_read_but_not_a_change() {
        let answer = |primary: &str| match primary {
            "killed" => Err(tonic::Status::unknown("transport error")),
            _ => Ok(7),
        };
        let attempts = Attempts::new([Ok("killed"), Ok("new")]);
        let read = read_from_primary(|| attempts.next(), async |primary: &'static str| answer(primary));
        assert_eq!(read.await.unwrap(), 7);
        let attempts = Attempts::new([Ok("killed"), Ok("new")]);
        assert!(attempt(&attempts, answer).await.unwrap_err().may_be_applied);
    }

    #[tokio::test(start_paused = true)]
    async fn one_deadline_covers_all_attempts() {
        let began = Instant::now();
        let attempts = Attempts::new((0..10_000).map(|_| transient("the cluster has no primary")));
        let refused = attempt(&attempts, |_| Ok(7)).await.unwrap_err();
        assert_eq!(described(&refused), "cannot reach the primary within 20 s: the cluster has no primary");
        assert!(began.elapsed() < PRIMARY_TIMEOUT + POLL_INTERVAL, "{:?}", began.elapsed());

        // The API server hangs.
        let began = Instant::now();
        let attempts = Attempts::new([transient("none")]);
        let refused = attempt(&attempts, |_| Ok(7)).await.unwrap_err();
        assert_eq!((described(&refused).as_str(), attempts.count()), ("cannot reach the primary within 20 s: none", 2));
        assert!(began.elapsed() < PRIMARY_TIMEOUT + POLL_INTERVAL, "{:?}", began.elapsed());

        // The primary hangs after receiving the request.
        let attempts = Attempts::new([Ok("primary")]);
        let failure =
            with_primary(|| attempts.next(), async |_: &str| std::future::pending::<Result<u8, _>>().await).await;
        let failure = failure.unwrap_err();
        assert!(failure.may_be_applied && described(&failure).starts_with("no response from the primary within 15 s"));
    }
}
