//! Streams a large message to a client. Each part is read from the log while the previous one is written to the socket,
//! so a client that does not read holds two parts in memory: one here and one in the output buffer.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinHandle;
use tokio::time::Instant;
use understudy_core::{AdminCommand, ConnectionId, LONG_WAIT};
use understudy_journal::{LogReader, ReadError};
use understudy_node::ClientEvent;
use understudy_protocol::ChannelId;
use understudy_record::{Body, PartRef};

use super::Amqp;

/// The time between attempts to read a part that is not written yet, or whose read failed temporarily.
const PAUSE: Duration = Duration::from_millis(2);

/// A damaged part that no peer supplies is tried this often, a second apart, because a peer may be restarting.
const DAMAGED_ATTEMPTS: u32 = 30;
const DAMAGED_PAUSE: Duration = Duration::from_secs(1);

const REPEAT_WARNING: Duration = Duration::from_secs(60);

pub(super) struct Streaming {
    pub(super) channel: ChannelId,
    /// Checkpoints keep the parts while this list is referenced, even if the message has been removed.
    parts: Arc<[PartRef]>,
    /// The bytes after the last part. `None` once they have been returned.
    last: Option<Body>,
    /// The position in `parts` of the next part to return.
    next: usize,
    reading: Option<JoinHandle<Result<Body, ReadError>>>,
    reader: LogReader,
    /// When to warn that the requested piece has not arrived.
    warn_at: Option<Instant>,
    damaged_attempts: u32,
    retry_at: Option<Instant>,
}

/// A part cannot be read because the log is damaged or the disk has failed.
#[derive(Debug, thiserror::Error)]
#[error("cannot read record {}, a part of a large message: {reason}", part.index)]
pub(super) struct Unreadable {
    part: PartRef,
    reason: String,
    is_damaged: bool,
}

impl Unreadable {
    /// Ends the delivery's connection in the core. A close by the broker does not count against a delivery limit.
    pub(super) async fn report(&self, amqp: &Amqp, id: ConnectionId) {
        let reason: String = self.to_string();
        match self.is_damaged {
            true => _ = amqp.core.administer(vec![AdminCommand::CloseConnection { id, reason }]).await,
            // The log contradicts the state, which only a full resync repairs.
            false => _ = amqp.clients.send(ClientEvent::Unreadable { id, reason }).await,
        }
    }
}

impl Streaming {
    pub(super) fn new(channel: ChannelId, parts: Arc<[PartRef]>, last: Body, reader: LogReader) -> Self {
        Self {
            channel,
            parts,
            last: Some(last),
            next: 0,
            reading: None,
            reader,
            warn_at: None,
            damaged_attempts: 0,
            retry_at: None,
        }
    }

    /// Whether the last piece has been returned.
    pub(super) fn is_over(&self) -> bool {
        self.last.is_none()
    }

    /// Returns the next piece of the body. Cancel-safe.
    pub(super) async fn next_piece(&mut self) -> Result<Body, Unreadable> {
        loop {
            let warn_at = *self.warn_at.get_or_insert_with(|| Instant::now() + LONG_WAIT);
            if let Ok(piece) = tokio::time::timeout_at(warn_at, self.read_piece()).await {
                self.warn_at = None;
                return piece;
            }
            self.warn_at = Some(Instant::now() + REPEAT_WARNING);
            tracing::warn!(
                part = self.parts.get(self.next).map(|part| part.index.0),
                written = self.reader.last().index.0,
                "slow request: a delivery has waited more than {} s for a part of a large message to be read from the log",
                LONG_WAIT.as_secs()
            );
        }
    }

    async fn read_piece(&mut self) -> Result<Body, Unreadable> {
        loop {
            let Some(&part) = self.parts.get(self.next) else { return Ok(self.last.take().unwrap_or_default()) };
            self.read(part).await;
            let Some(reading) = &mut self.reading else { continue };
            let outcome = reading.await;
            self.reading = None;
            let unreadable = |reason| Unreadable { part, reason, is_damaged: false };
            match outcome {
                Ok(Ok(body)) if body.len() == part.bytes as usize => {
                    self.next += 1;
                    if let Some(&part) = self.parts.get(self.next).filter(|part| self.is_written(part)) {
                        self.begin(part); // read ahead
                    }
                    return Ok(body);
                }
                Ok(Ok(body)) => {
                    return Err(unreadable(format!("it has {} bytes instead of {}", body.len(), part.bytes)));
                }
                // A temporary failure, such as too many open files.
                Ok(Err(ReadError::Failed(failure))) if failure.is_passing() => tokio::time::sleep(PAUSE).await,
                // The replica's role is changing, and the connection is about to be closed.
                Ok(Err(ReadError::Changed)) => tokio::time::sleep(PAUSE).await,
                Ok(Err(error)) if error.is_damage() => {
                    self.damaged_attempts += 1;
                    if self.damaged_attempts >= DAMAGED_ATTEMPTS {
                        return Err(Unreadable { part, reason: error.to_string(), is_damaged: true });
                    }
                    self.retry_at = Some(Instant::now() + DAMAGED_PAUSE);
                }
                Ok(Err(error)) => return Err(unreadable(error.to_string())),
                Err(error) => return Err(unreadable(error.to_string())),
            }
        }
    }

    /// Starts reading the part once it is in the local log. A part that has just arrived may not be written yet.
    async fn read(&mut self, part: PartRef) {
        if self.reading.is_none() {
            if let Some(retry_at) = self.retry_at {
                tokio::time::sleep_until(retry_at).await;
            }
            while !self.is_written(&part) {
                tokio::time::sleep(PAUSE).await;
            }
            self.begin(part);
        }
    }

    fn is_written(&self, part: &PartRef) -> bool {
        part.index <= self.reader.last().index
    }

    fn begin(&mut self, part: PartRef) {
        let mut reader = self.reader.clone();
        self.reading = Some(tokio::task::spawn_blocking(move || {
            let frames = reader.messages(&[part.index])?;
            Ok(frames.first().and_then(|frame| frame.part()).cloned().unwrap_or_default())
        }));
    }
}
