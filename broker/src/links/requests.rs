//! Sends a few AMQP methods to a broker, on a dedicated connection.

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use understudy_definitions::links::Uri;
use understudy_link::{Batch, RequestFailure};
use understudy_protocol::Method;
use understudy_record::ShortStr;

use super::Host;
use super::dial;

/// The timeout for the AMQP handshake and all methods, each of which may wait for a commit.
const TIMEOUT: Duration = Duration::from_secs(10);

/// `vhost` is the link's virtual host, which is the default for a local URI.
pub(crate) async fn send(host: &Host, uri: &Uri, vhost: &ShortStr, methods: Vec<Method>) -> Result<(), RequestFailure> {
    let (mut socket, config) =
        dial(host, uri, &vhost.to_text(), "maintenance of a link").await.map_err(RequestFailure::Failed)?;
    let mut batch = Batch::new(Duration::ZERO, config, methods);
    let run = poll_fn(|context| {
        while socket.transfer(context, Duration::ZERO, batch.connection(), true) {
            if let Some(outcome) = batch.advance(Duration::ZERO) {
                return Poll::Ready(outcome);
            }
        }
        Poll::Pending
    });
    tokio::time::timeout(TIMEOUT, run)
        .await
        .unwrap_or_else(|_| Err(RequestFailure::Failed(format!("no answer within {TIMEOUT:?}"))))
}
