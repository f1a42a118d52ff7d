//! A timer for hand-written `poll` functions whose deadline changes on almost every call.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Instant;

use tokio::time::Sleep;

/// Touches the runtime's timer wheel only when the deadline moves closer, so a busy connection pays nothing per read.
#[derive(Default)]
pub struct Timer(Option<(Instant, Pin<Box<Sleep>>)>);

impl Timer {
    /// Ready at `deadline`, or at an earlier one that a previous call gave: the caller must check what is due.
    pub fn poll_until(&mut self, context: &mut Context<'_>, deadline: Option<Instant>) -> Poll<()> {
        let Some(deadline) = deadline else { return Poll::Pending };
        let (armed, sleep) =
            self.0.get_or_insert_with(|| (deadline, Box::pin(tokio::time::sleep_until(deadline.into()))));
        if deadline < *armed {
            *armed = deadline;
            sleep.as_mut().reset(deadline.into());
        }
        sleep.as_mut().poll(context).map(|()| self.0 = None)
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn follows_a_deadline_that_moves_closer() {
        let mut timer = Timer::default();
        let far = Instant::now() + Duration::from_secs(3600);
        assert!(poll_fn(|context| Poll::Ready(timer.poll_until(context, Some(far)))).await.is_pending());
        let near = Instant::now() + Duration::from_millis(5);
        let fired = poll_fn(|context| timer.poll_until(context, Some(near)));
        tokio::time::timeout(Duration::from_secs(30), fired).await.unwrap();
        assert!(Instant::now() >= near);
    }
}
