//! The retry policy for watches: a few quick attempts, then exponential backoff, separately for each watch.
//!
//! kube's own backoff is not used. It resets on every event, and a watch whose list is refused emits `Init` on each
//! attempt. A controller's watches also share that backoff, so after an API server outage each would wait for the
//! errors of all the others.

use std::time::{Duration, Instant};

use futures::stream::{BoxStream, unfold};
use futures::{Stream, StreamExt};
use kube::runtime::watcher::{self, Event};
use tokio::time::sleep;

/// Allows a few requests per second during a brief API server outage, because fast failovers depend on the pod watch.
const FIRST_PAUSE: Duration = Duration::from_millis(250);
/// The number of attempts that use the first delay. After these, the delay doubles each time.
const FAST_ATTEMPTS: u32 = 4;
/// The backoff limit. It bounds the recovery time after an outage, and sets the request rate of a watch that is always
/// refused.
const LONGEST_PAUSE: Duration = Duration::from_secs(8);
/// The backoff resets after this time without an error, even if the watch has delivered no events.
const WELL_AFTER: Duration = Duration::from_secs(60);

/// A watch is renewed after this many seconds. kube gives up on a silent connection five seconds later, so this limits how
/// long a connection that died without a reset hides changes.
const WATCH_SECONDS: u32 = 60;

/// The configuration that every watch starts from.
pub(crate) fn watch_config() -> watcher::Config {
    watcher::Config::default().timeout(WATCH_SECONDS)
}

#[derive(Debug, Default)]
struct WatchRetry {
    errors: u32,
    last_error: Option<Instant>,
}

impl WatchRetry {
    /// The maximum delay after this event.
    fn pause_after<K>(&mut self, event: &watcher::Result<Event<K>>, now: Instant) -> Option<Duration> {
        match event {
            // `Init` precedes the list request, so it does not indicate success.
            Ok(Event::Init) => None,
            Ok(_) => {
                self.errors = 0;
                None
            }
            Err(_) => {
                let is_well = self.last_error.is_some_and(|at| now.saturating_duration_since(at) >= WELL_AFTER);
                self.errors = if is_well { 1 } else { self.errors.saturating_add(1) };
                self.last_error = Some(now);
                let doublings = self.errors.saturating_sub(FAST_ATTEMPTS).min(16);
                Some(LONGEST_PAUSE.min(FIRST_PAUSE * 2_u32.pow(doublings)))
            }
        }
    }
}

/// Passes the events on, with a delay after each error. The delay is randomly between 50% and 100% of the backoff, so
/// that watches that failed together do not retry together.
pub(crate) fn retried<K: Send + 'static>(
    events: impl Stream<Item = watcher::Result<Event<K>>> + Send + 'static,
) -> BoxStream<'static, watcher::Result<Event<K>>> {
    let begin = (events.boxed(), WatchRetry::default(), None::<Duration>);
    unfold(begin, |(mut events, mut retry, pause)| async move {
        if let Some(pause) = pause {
            sleep(pause.mul_f64(rand::random_range(0.5..1.0))).await;
        }
        let event = events.next().await?;
        let pause = retry.pause_after(&event, Instant::now());
        Some((event, (events, retry, pause)))
    })
    .boxed()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused() -> watcher::Result<Event<()>> {
        Err(watcher::Error::NoResourceVersion)
    }

    #[test]
    fn a_refused_watch_is_retried_with_backoff() {
        let (mut retry, now) = (WatchRetry::default(), Instant::now());
        let mut pause = || {
            assert_eq!(retry.pause_after(&Ok(Event::<()>::Init), now), None);
            retry.pause_after(&refused(), now).unwrap().as_millis()
        };
        let pauses: Vec<_> = (0..12).map(|_| pause()).collect();
        assert_eq!(pauses, [250, 250, 250, 250, 500, 1_000, 2_000, 4_000, 8_000, 8_000, 8_000, 8_000]);
    }

    #[test]
    fn the_backoff_resets_after_a_watch_has_recovered() {
        let (mut retry, begin) = (WatchRetry::default(), Instant::now());
        let fail = |retry: &mut WatchRetry, at| (0..9).fold(None, |_, _| retry.pause_after(&refused(), at));
        assert_eq!(fail(&mut retry, begin), Some(LONGEST_PAUSE));
        assert_eq!(retry.pause_after(&Ok(Event::Apply(())), begin), None);
        assert_eq!(retry.pause_after(&refused(), begin), Some(FIRST_PAUSE));
        assert_eq!(fail(&mut retry, begin), Some(LONGEST_PAUSE));
        // The watch has worked in the meantime, but had no changes to deliver.
        assert_eq!(retry.pause_after(&refused(), begin + WELL_AFTER), Some(FIRST_PAUSE));
    }

    #[tokio::test]
    async fn all_events_come_through_in_order() {
        let events = vec![Ok(Event::Init), refused(), Ok(Event::Init), Ok(Event::InitDone), refused()];
        let told: Vec<_> = retried(futures::stream::iter(events)).map(|event| event.is_ok()).collect().await;
        assert_eq!(told, [true, false, true, true, false]);
    }
}
