//! Forwards the last requests of a client that has gone, and ends its session.

use std::time::Duration;

use tokio::time::timeout;
use understudy_client::upstream::{Upstream, UpstreamEvent};
use understudy_session::SessionEvent;

/// A client that has gone gets this long and the resume timeout for its last requests. If the broker blocks them, they are dropped
/// after this time, as it would not have accepted them from a direct client either.
const LINGER: Duration = Duration::from_secs(5);

/// The time until they are dropped if the client was blocked before it went.
const BLOCKED_LINGER: Duration = Duration::from_millis(500);

/// A session that does not end in time is left to expire on the broker.
pub(super) async fn end_session(upstream: &mut Upstream, is_blocked: bool, resume_timeout: Duration) {
    upstream.size_buffer(true);
    upstream.shrink_to_fit();
    upstream.close();
    if timeout(LINGER + resume_timeout, linger(upstream, is_blocked)).await.is_ok() {
        upstream.finish().await;
    }
}

/// Drives a closing session to its end. A frozen primary looks like a slow one, so only a block makes it give up any request.
async fn linger(upstream: &mut Upstream, mut is_blocked: bool) {
    let patience: Duration = if is_blocked { BLOCKED_LINGER } else { LINGER };
    _ = timeout(patience, drive_until(upstream, &mut is_blocked, Until::Ended)).await;
    drive_until(upstream, &mut is_blocked, Until::EndedOrBlocked).await;
    if !upstream.has_ended() {
        upstream.abort();
        drive_until(upstream, &mut is_blocked, Until::Ended).await;
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Until {
    Ended,
    EndedOrBlocked,
}

/// Discards the session's events, except that `is_blocked` follows them.
async fn drive_until(upstream: &mut Upstream, is_blocked: &mut bool, until: Until) {
    loop {
        while let Some(event) = upstream.poll_event() {
            match event {
                UpstreamEvent::Session(SessionEvent::Blocked { .. }) => *is_blocked = true,
                UpstreamEvent::Session(SessionEvent::Unblocked) => *is_blocked = false,
                _ => {}
            }
        }
        upstream.discard_incomplete_bodies();
        if upstream.has_ended() || (*is_blocked && until == Until::EndedOrBlocked) {
            return;
        }
        upstream.progress(true).await;
    }
}
