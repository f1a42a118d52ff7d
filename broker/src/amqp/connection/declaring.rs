//! Handles declarations in a spread virtual host. The group adds the object to every set before the core gets the
//! command. The connection's later commands wait meanwhile, while deliveries and heartbeats continue.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio_util::task::AbortOnDropHandle;
use understudy_core::{AdminCommand, BindingDefinition, ChannelId, Command, ConnectionId, Core};
use understudy_proto as wire;
use understudy_proto::admin_change::Change;
use understudy_proto::admin_outcome::Kind;
use understudy_record::ShortStr;

use super::Connection;
use crate::amqp::Amqp;

/// Long enough for a failover of the first set. After this timeout the core gets the command and refuses it.
const TIMEOUT: Duration = Duration::from_secs(30);

const RETRY_PAUSE: Duration = Duration::from_millis(200);

#[derive(Default)]
pub(super) struct Declaring {
    vhost: ShortStr,
    /// The virtual host is known not to be spread. That stays true, because spreading it closes its connections.
    is_ordinary: bool,
    /// The name in each channel's last `queue.declare`, which may not have reached the core yet.
    last_queues: BTreeMap<ChannelId, ShortStr>,
    waiting: Option<Waiting>,
}

struct Waiting {
    channel: ChannelId,
    command: Command,
    /// Returns the new value of `is_ordinary`.
    task: AbortOnDropHandle<bool>,
}

impl Declaring {
    pub(super) fn new(vhost: ShortStr) -> Self {
        Self { vhost, ..Self::default() }
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.waiting.is_some()
    }

    pub(super) fn forget_channel(&mut self, channel: ChannelId) {
        self.last_queues.remove(&channel);
    }

    /// Returns the waiting command once it may go to the core. Cancel-safe.
    pub(super) async fn finish(&mut self) -> Option<(ChannelId, Command)> {
        self.is_ordinary = (&mut self.waiting.as_mut()?.task).await.unwrap_or_default();
        self.waiting.take().map(|waiting| (waiting.channel, waiting.command))
    }
}

impl Connection {
    /// Queues a command for the core. A declaration that the group may need to see first is held instead.
    pub(super) fn submit(&mut self, channel: ChannelId, command: Command) {
        let declares = matches!(
            command,
            Command::QueueDeclare { .. }
                | Command::ExchangeDeclare { .. }
                | Command::QueueBind { .. }
                | Command::ExchangeBind { .. }
        );
        if !declares || self.declaring.is_ordinary || self.amqp.group.own_set().is_none() || self.is_pull() {
            return self.push(channel, command);
        }
        if let Command::QueueDeclare { name, .. } = &command {
            self.declaring.last_queues.insert(channel, name.detached());
        }
        let (vhost, last_queue) = (self.declaring.vhost.clone(), self.declaring.last_queues.get(&channel).cloned());
        let request = Request {
            amqp: self.amqp.clone(),
            vhost,
            origin: (self.id, channel),
            command: command.clone(),
            last_queue,
        };
        let task = AbortOnDropHandle::new(tokio::spawn(Arc::new(request).run()));
        self.declaring.waiting = Some(Waiting { channel, command, task });
    }
}

struct Request {
    amqp: Arc<Amqp>,
    vhost: ShortStr,
    origin: (ConnectionId, ChannelId),
    command: Command,
    last_queue: Option<ShortStr>,
}

impl Request {
    /// Adds the object to the group's catalog if needed. Returns whether the virtual host is known not to be spread.
    async fn run(self: Arc<Self>) -> bool {
        let (deadline, mut problem) = (tokio::time::Instant::now() + TIMEOUT, None);
        loop {
            let this = self.clone();
            let read = move |core: &Core| {
                (!core.is_spread(&this.vhost), core.spread_change(this.origin, &this.command, this.last_queue.as_ref()))
            };
            let (is_ordinary, change) = self.amqp.core.inspect(read).await.unwrap_or_default();
            let Some(change) = change.and_then(to_wire) else { return is_ordinary };
            if let Some(problem) = &problem {
                if tokio::time::Instant::now() + RETRY_PAUSE >= deadline {
                    tracing::warn!(
                        "cannot make a client's declaration in the spread vhost '{}': {problem}",
                        self.vhost
                    );
                    return false;
                }
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            let outcome = tokio::time::timeout_at(deadline, self.amqp.group.administer(vec![change])).await;
            problem = Some(match outcome.unwrap_or_else(|_| Err(format!("no answer within {TIMEOUT:?}"))) {
                Ok(outcomes) => match outcomes.into_iter().find(|it| it.kind() == Kind::Refused) {
                    Some(refusal) => {
                        tracing::warn!(
                            "the first set refused a client's declaration in vhost '{}': {}",
                            self.vhost,
                            refusal.why
                        );
                        return false;
                    }
                    None => "this set has not received the catalog".to_owned(),
                },
                Err(reason) => reason,
            });
        }
    }
}

fn to_wire(command: AdminCommand) -> Option<wire::AdminChange> {
    let (text, bytes) = (|name: ShortStr| name.to_text().into_owned(), |name: ShortStr| name.bytes().clone());
    let change = match command {
        AdminCommand::DeclareQueue { vhost, name, durable, auto_delete, arguments } => {
            Change::DeclareQueue(wire::QueueDefinition {
                vhost: text(vhost),
                name: bytes(name),
                durable,
                auto_delete,
                arguments,
            })
        }
        AdminCommand::DeclareExchange { vhost, name, kind, durable, auto_delete, internal, arguments } => {
            let (vhost, name, r#type) = (text(vhost), bytes(name), kind.name().to_owned());
            Change::DeclareExchange(wire::ExchangeDefinition {
                vhost,
                name,
                r#type,
                durable,
                auto_delete,
                internal,
                arguments,
            })
        }
        AdminCommand::Bind(BindingDefinition { vhost, source, destination, to_queue, routing_key, arguments }) => {
            let (vhost, [source, destination, routing_key]) =
                (text(vhost), [source, destination, routing_key].map(bytes));
            Change::Bind(wire::BindingDefinition { vhost, source, destination, to_queue, routing_key, arguments })
        }
        _ => return None,
    };
    Some(wire::AdminChange { change: Some(change) })
}
