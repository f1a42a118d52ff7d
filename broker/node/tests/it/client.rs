//! A client connection of the node under test, with channel 1 open.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};
use understudy_core::{Attach, ChannelId, Command, ConnectionId, ConnectionInfo, DeliveryTag, Publish, SessionCommand};
use understudy_node::{ClientEvent, Outbox, Outgoing, Upload};
use understudy_record::{Body, ShortStr};

use crate::scene::Scene;

pub(crate) struct Client {
    id: ConnectionId,
    outbox: Outbox,
    inbox: mpsc::UnboundedReceiver<Outgoing>,
}

impl Client {
    pub(crate) fn connect(scene: &mut Scene, id: u64) -> Self {
        Self::connect_to(scene, id, "/")
    }

    pub(crate) fn connect_to(scene: &mut Scene, id: u64, vhost: &'static str) -> Self {
        let mut client = Self::open(scene, id, vhost);
        client.send(scene, [Command::ChannelOpen]);
        assert!(matches!(client.inbox.try_recv(), Ok(Outgoing::ChannelOpenOk(_))));
        client
    }

    /// Opens a session with generation 1, and resumes it with a higher one.
    pub(crate) fn attach(scene: &mut Scene, id: u64, generation: u64) -> Self {
        let client = Self::begin_restoring(scene, id, generation);
        client.send(scene, [start(0), Command::ChannelOpen]);
        client
    }

    /// Attaches the session without starting it.
    pub(crate) fn begin_restoring(scene: &mut Scene, id: u64, generation: u64) -> Self {
        let (client, secret) = (Self::open(scene, id, "/"), Bytes::from_static(&[7; 32]));
        let attach = Attach { secret, generation, timeout_ms: 10_000, received: 0, resume: generation > 1 };
        client.send(scene, [Command::Session(SessionCommand::Attach(attach))]);
        client
    }

    fn open(scene: &mut Scene, id: u64, vhost: &'static str) -> Self {
        let (id, (sender, inbox)) = (ConnectionId(id), mpsc::unbounded_channel());
        let upload = Arc::new(Upload::beside(&Arc::default()));
        let outbox = Outbox { sender, pending_bytes: Arc::default(), congested: Arc::default(), upload };
        let info = ConnectionInfo { vhost: ShortStr::from_static(vhost), ..Default::default() };
        let (answer, _) = oneshot::channel();
        scene.node.handle_client(ClientEvent::Opened { id, info, outbox: outbox.clone(), answer });
        Self { id, outbox, inbox }
    }

    /// One step with these commands.
    pub(crate) fn send(&self, scene: &mut Scene, commands: impl IntoIterator<Item = Command>) {
        let channel = |command: &Command| ChannelId((!matches!(command, Command::Session(_))).into());
        let commands: Vec<_> = commands.into_iter().map(|command| (channel(&command), command)).collect();
        for (_, command) in &commands {
            if let Command::PublishPart { body } = command {
                self.outbox.upload.add(body.len());
            }
        }
        scene.node.handle_client(ClientEvent::Commands { id: self.id, commands });
        scene.node.settle();
    }

    /// Closes channel 1 or, for channel 0, the connection.
    pub(crate) fn close(&self, scene: &mut Scene, channel: u16) {
        if channel == 0 {
            scene.node.handle_client(ClientEvent::Closing { id: self.id });
            scene.node.settle();
        } else {
            self.send(scene, [Command::ChannelClose]);
        }
    }

    pub(crate) fn lose_socket(&self, scene: &mut Scene) {
        scene.node.handle_client(ClientEvent::Closed { id: self.id });
        scene.node.settle();
    }

    /// Whether the node keeps the connection, which its virtual host is charged for.
    pub(crate) fn is_kept(&self) -> bool {
        Arc::strong_count(&self.outbox.upload) > 1
    }

    /// Whether the connection's task would stop reading from the socket.
    pub(crate) fn is_paused(&self) -> bool {
        self.outbox.upload.is_full()
    }

    /// The answers to closes since the last call.
    pub(crate) fn close_answers(&mut self) -> Vec<String> {
        let answers = std::iter::from_fn(|| self.inbox.try_recv().ok()).filter_map(|outgoing| match outgoing {
            Outgoing::ChannelCloseOk(channel) => Some(format!("close-ok {channel}")),
            Outgoing::Force(_) => Some("forced".to_owned()),
            Outgoing::Effects(_) | Outgoing::ChannelOpenOk(_) => None,
        });
        answers.collect()
    }
}

/// Declares a queue that dead-letters into a second one, publishes a large message to it and gets that as delivery 1.
pub(crate) fn take_large_message() -> Vec<Command> {
    let declare = |name, arguments| Command::QueueDeclare {
        name,
        passive: false,
        durable: true,
        exclusive: false,
        auto_delete: false,
        no_wait: false,
        arguments: Bytes::from_static(arguments),
    };
    let body = Body::new(Bytes::from_static(b"body"));
    vec![
        declare(queue(), b"\x16x-dead-letter-exchangeS\0\0\0\0\x19x-dead-letter-routing-keyS\0\0\0\x04dead"),
        declare(ShortStr::from_static("dead"), b""),
        Command::PublishPart { body: body.clone() },
        Command::BasicPublish(Publish {
            exchange: ShortStr::EMPTY,
            routing_key: queue(),
            mandatory: false,
            immediate: false,
            properties: Bytes::from_static(&[0, 0]),
            body,
        }),
        Command::BasicGet { queue: queue(), no_ack: false },
    ]
}

pub(crate) fn start(sequence: u64) -> Command {
    Command::Session(SessionCommand::Start { sequence })
}

fn queue() -> ShortStr {
    ShortStr::from_static("q")
}

pub(crate) fn reject() -> Command {
    Command::BasicReject { delivery_tag: DeliveryTag(1), requeue: false }
}
