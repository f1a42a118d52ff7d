//! Sends a few methods to a broker, on a connection of their own.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use understudy_definitions::links::Uri;
use understudy_link::Batch;
use understudy_protocol::Method;
use understudy_record::ShortStr;

use super::dial;
use crate::amqp::Amqp;

/// For the handshake and all methods, each of which may wait for a commit.
const TIMEOUT: Duration = Duration::from_secs(10);

/// `vhost` is that of the link. The error of a method that was refused starts with the reply code.
pub(super) async fn send(amqp: &Arc<Amqp>, uri: &Uri, vhost: &ShortStr, methods: Vec<Method>) -> Result<(), String> {
    let (mut socket, config) = dial(amqp, uri, &vhost.to_text(), "removal of a link").await?;
    let mut batch = Batch::new(Duration::ZERO, config, methods);
    let run = poll_fn(|context| {
        while socket.transfer(context, Duration::ZERO, batch.connection(), true) {
            if let Some(outcome) = batch.advance(Duration::ZERO) {
                return Poll::Ready(outcome);
            }
        }
        Poll::Pending
    });
    tokio::time::timeout(TIMEOUT, run).await.unwrap_or_else(|_| Err(format!("no answer within {TIMEOUT:?}")))
}
