//! The primary's end of a backup's replication stream.

use std::time::Duration;

use tokio::sync::mpsc;
use tonic::Status;
use understudy_node::{Event, FollowerEvent};
use understudy_proto as wire;
use understudy_proto::follower_message::Message;
use understudy_record::{Alarms, Index, ReplicaName};
use understudy_replication::{PrimaryMessage, StreamId};

use super::packets::StreamError;
use super::replica::send;
use super::tls::AcceptedStream;
use super::{ReplicaService, base_parts, convert};
use crate::event_loop::EventLoop;
use crate::metrics::ReplicationBytes;

/// How long a backup may take to send its hello. It does so at once, unless it only wanted to identify this replica.
const HELLO_TIMEOUT: Duration = Duration::from_secs(10);

/// Passes one backup's messages to the core thread.
pub(super) struct FromBackup {
    events: mpsc::Sender<Event>,
    stream: StreamId,
    backup: ReplicaName,
    alarms: Alarms,
}

/// The core thread's messages for one backup. It closes the channel to end the stream.
pub(super) struct ToBackup {
    pub(super) messages: mpsc::UnboundedReceiver<PrimaryMessage>,
    pub(super) sent: ReplicationBytes,
    pub(super) reads_parts: bool,
}

impl ReplicaService {
    /// Validates the hello and reports the new stream to the core thread.
    pub(super) async fn open_stream(&self, hello: wire::Hello) -> Result<(FromBackup, ToBackup), Status> {
        let (inconsistent_at, address) = (hello.inconsistent_at, hello.grpc_address.clone());
        let reads_parts: bool = hello.reads_base_parts;
        let hello = convert::hello(hello, &self.cluster)?;
        let (backup, stream, events) = (hello.follower.name.clone(), self.next_stream(), self.core.events().clone());
        self.addresses.report(&backup, &address);
        let (sent, (sender, messages)) = (self.sent_to(backup.as_str()), mpsc::unbounded_channel());
        let from_backup = FromBackup { events, stream, backup, alarms: Alarms::default() };
        from_backup.note_divergence(inconsistent_at, "the backup reconnected for a full resync").await?;
        from_backup.send(FollowerEvent::Hello(Box::new(hello), sender)).await?;
        Ok((from_backup, ToBackup { messages, sent, reads_parts }))
    }
}

impl FromBackup {
    /// An error ends the stream.
    pub(super) async fn pass(&mut self, received: wire::FollowerMessage) -> Result<(), Status> {
        let event = match received.message {
            Some(Message::Acknowledge(ack)) => {
                let alarms = received.alarms.map_or_else(Alarms::default, Alarms::from);
                if std::mem::replace(&mut self.alarms, alarms) != alarms {
                    self.send(FollowerEvent::Alarms(alarms)).await?;
                }
                FollowerEvent::Acknowledge(convert::acknowledge(&ack))
            }
            Some(Message::CaughtUp(caught_up)) => FollowerEvent::CaughtUp(Index(caught_up.floor)),
            Some(Message::Leaving(wire::Leaving { reason, inconsistent_at })) => {
                self.note_divergence(inconsistent_at, &reason).await?;
                FollowerEvent::Leaving(reason)
            }
            Some(Message::Hello(_)) | None => return Err(Status::invalid_argument("unexpected message from a backup")),
        };
        self.send(event).await
    }

    pub(super) async fn close(self) {
        _ = self.send(FollowerEvent::Closed).await;
    }

    /// `at` is 0 if the backup has not diverged.
    async fn note_divergence(&self, at: u64, reason: &str) -> Result<(), Status> {
        if at == 0 {
            return Ok(());
        }
        self.send(FollowerEvent::Inconsistent { follower: self.backup.clone(), at: Index(at), reason: reason.into() })
            .await
    }

    async fn send(&self, event: FollowerEvent) -> Result<(), Status> {
        send(&self.events, self.stream, event).await
    }
}

/// Serves the connections on the gRPC port that have negotiated packets.
#[derive(Clone)]
pub(crate) struct PacketService {
    replica: ReplicaService,
    /// Empty outside Kubernetes.
    namespace: String,
    /// `None` if there are CPUs to spare, to keep the encryption off the core thread.
    event_loop: Option<EventLoop>,
}

impl PacketService {
    pub(crate) fn new(replica: ReplicaService, namespace: String, event_loop: Option<EventLoop>) -> Self {
        Self { replica, namespace, event_loop }
    }

    pub(super) async fn serve(self, mut stream: AcceptedStream) {
        let hello = match tokio::time::timeout(HELLO_TIMEOUT, self.greet(&mut stream)).await {
            Ok(Ok(wire::FollowerMessage { message: Some(Message::Hello(hello)), .. })) => hello,
            // A backup dials several addresses at once, and closes all connections but one.
            Ok(Err(StreamError::Closed | StreamError::Io(_))) | Err(_) => return,
            Ok(Err(error)) => return tracing::warn!("refusing a replication stream: {error}"),
            Ok(Ok(_)) => return tracing::warn!("refusing a replication stream: the first message must be a hello"),
        };
        let (from_backup, to_backup) = match self.replica.open_stream(hello).await {
            Ok(opened) => opened,
            Err(status) => return tracing::warn!("refusing a replication stream: {}", status.message()),
        };
        let Some(event_loop) = &self.event_loop else { return carry(stream, from_backup, to_backup).await };
        let carried = event_loop.run_stream(async move {
            stream.socket().get_mut().0.adopt();
            carry(stream, from_backup, to_backup).await;
        });
        carried.await;
    }

    /// Identifies this replica, and returns the backup's first message.
    async fn greet(&self, stream: &mut AcceptedStream) -> Result<wire::FollowerMessage, StreamError> {
        let identity = Some(wire::wire_identity(&self.replica.core.shared().status.borrow().me));
        let (cluster, namespace) = (self.replica.cluster.clone(), self.namespace.clone());
        stream.queue_control(&wire::Status { cluster, namespace, identity, ..wire::Status::default() })?;
        stream.receive_control().await
    }
}

async fn carry(mut stream: AcceptedStream, mut from_backup: FromBackup, to_backup: ToBackup) {
    let ToBackup { mut messages, sent, reads_parts } = to_backup;
    let outcome = loop {
        tokio::select! {
            biased; // all messages of a turn share one write
            message = messages.recv() => {
                let Some(message) = message else { break Ok(()) };
                sent.count(&message);
                if matches!(message, PrimaryMessage::Base(_)) {
                    stream.queue_lazily(base_parts::split(message, reads_parts).map(|part| convert::control_packet(&part)));
                } else if let Err(error) = stream.queue(convert::primary_message_to_packet(message)) {
                    break Err(error);
                }
            }
            received = stream.receive_control() => match received {
                Ok(received) => if from_backup.pass(received).await.is_err() { break Ok(()) },
                Err(error) => break Err(error),
            },
        }
    };
    if let Err(error @ (StreamError::Packet(_) | StreamError::Control(_) | StreamError::Records)) = &outcome {
        tracing::warn!("closing the stream of backup {}: {error}", from_backup.backup);
    }
    drop(messages);
    from_backup.close().await;
    if outcome.is_ok() {
        stream.close().await;
    }
}
