//! The AMQP client of the `moves` scenario. Each of its short connections declares the queues, publishes a few messages and takes
//! a few without acknowledging them, so that moves meet messages that are not ready.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use rand::Rng;
use tokio::sync::{mpsc, oneshot};
use understudy_core::{ChannelId, Command, ConnectionId, ConnectionInfo, EffectKind, Publish};
use understudy_node::{ClientEvent, Outbox, Outgoing, Upload};
use understudy_protocol::FieldTable;
use understudy_record::ShortStr;

use super::{DEAD, HOME, QUEUES, SPARE, browse};
use crate::bodies::Label;
use crate::ledger::MessageId;
use crate::network::Place;
use crate::world::{ForProcess, World};

/// Far above the IDs of the standard clients.
const FIRST_ID: MessageId = 1 << 48;

/// Few enough that a run has many moves.
const MAX_MESSAGES: u64 = 150;

const SPARE_LIMIT: i32 = 30;

#[derive(Default)]
pub(super) struct Client {
    connection: Option<Connection>,
    published: u64,
    confirmed: BTreeSet<MessageId>,
}

struct Connection {
    id: ConnectionId,
    place: Place,
    outgoing: mpsc::UnboundedReceiver<Outgoing>,
    /// The ID of the message with delivery tag 1.
    first: MessageId,
}

impl Client {
    pub(super) fn confirmed(&self) -> impl Iterator<Item = MessageId> {
        self.confirmed.iter().copied()
    }

    pub(super) fn read_confirms(&mut self) -> Result<(), String> {
        let Some(Connection { outgoing, first, .. }) = &mut self.connection else { return Ok(()) };
        while let Ok(outgoing) = outgoing.try_recv() {
            let Outgoing::Effects(effects) = outgoing else { continue };
            for effect in effects {
                match effect.kind {
                    EffectKind::PublisherAck { delivery_tag, multiple } => {
                        let last = *first + delivery_tag.0 - 1;
                        self.confirmed.extend(if multiple { *first..=last } else { last..=last });
                    }
                    EffectKind::CloseChannel { error } | EffectKind::CloseConnection { error } => {
                        return Err(format!("the mover's client was closed for an error of its own: {error:?}"));
                    }
                    _ => {}
                }
            }
        }
        Ok(())
    }
}

impl World {
    pub(super) fn act_as_mover_client(&mut self, place: Place) -> Result<(), String> {
        let first = FIRST_ID + self.mover.client.published;
        let count = self.rng.random_range(0..4).min(MAX_MESSAGES - self.mover.client.published);
        self.mover.client.published += count;
        let mut commands = Vec::from(QUEUES.map(declare));
        commands.push(Command::ConfirmSelect { no_wait: true });
        for label in (first..first + count).map(|id| Label { id, attempt: 0 }) {
            let parts = if self.rng.random_bool(0.15) { self.rng.random_range(1..4) } else { 0 };
            commands.extend((0..parts).map(|number| Command::PublishPart { body: label.chunk(number, 100) }));
            commands.push(Command::BasicPublish(Publish {
                exchange: ShortStr::EMPTY,
                routing_key: ShortStr::from_static(HOME),
                mandatory: false,
                immediate: false,
                properties: Bytes::from_static(&[0x10, 0x00, 2]), // persistent
                body: label.chunk(parts, 50),
            }));
        }
        for queue in [DEAD, DEAD, SPARE].into_iter().filter(|_| self.rng.random_bool(0.3)) {
            commands.push(Command::BasicGet { queue: ShortStr::from_static(queue), no_ack: false });
        }
        self.reconnect_mover(place, first, commands)
    }

    pub(super) fn delete_mover_queues(&mut self, place: Place) -> Result<(), String> {
        let exists = |queue: &&'static str| {
            self.machines[place.machine].process.as_ref().is_some_and(|it| browse(it.node.core(), queue).is_some())
        };
        let queues = QUEUES.into_iter().filter(exists).map(ShortStr::from_static);
        let commands: Vec<_> = queues
            .map(|queue| Command::QueueDelete { queue, if_unused: false, if_empty: false, no_wait: true })
            .collect();
        if commands.is_empty() { Ok(()) } else { self.reconnect_mover(place, FIRST_ID, commands) }
    }

    /// Closes the last connection, which requeues what it has taken, and sends the commands on a new one.
    fn reconnect_mover(&mut self, place: Place, first: MessageId, commands: Vec<Command>) -> Result<(), String> {
        if let Some(Connection { id, place, .. }) = self.mover.client.connection.take() {
            self.deliver(place, ForProcess::Client(ClientEvent::Closed { id }))?;
        }
        let (id, (sender, outgoing)) = (ConnectionId(self.network.number()), mpsc::unbounded_channel());
        self.mover.client.connection = Some(Connection { id, place, outgoing, first });
        let upload = Arc::new(Upload::beside(&Arc::default()));
        let outbox = Outbox { sender, pending_bytes: Arc::default(), congested: Arc::default(), upload };
        let (info, (answer, _)) = (ConnectionInfo::default(), oneshot::channel());
        self.deliver(place, ForProcess::Client(ClientEvent::Opened { id, info, outbox, answer }))?;
        let commands = std::iter::once(Command::ChannelOpen).chain(commands).map(|it| (ChannelId(1), it)).collect();
        self.deliver(place, ForProcess::Client(ClientEvent::Commands { id, commands }))
    }
}

fn declare(queue: &'static str) -> Command {
    let arguments = match queue {
        HOME => FieldTable::new()
            .with("x-message-ttl", 5)
            .with("x-dead-letter-exchange", "")
            .with("x-dead-letter-routing-key", DEAD),
        SPARE => FieldTable::new().with("x-max-length", SPARE_LIMIT).with("x-overflow", "reject-publish"),
        _ => FieldTable::new(),
    };
    Command::QueueDeclare {
        name: ShortStr::from_static(queue),
        passive: false,
        durable: true,
        exclusive: false,
        auto_delete: false,
        no_wait: true,
        arguments: arguments.to_bytes().slice(4..),
    }
}
