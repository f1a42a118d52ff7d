//! Handles declarations in a spread virtual host. The group adds the object to every set before the core gets the
//! command (rule 14). The connection's later commands wait meanwhile, while deliveries and heartbeats continue.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio_util::task::AbortOnDropHandle;
use understudy_core::{AdminCommand, BindingDefinition, ChannelId, Command, ConnectionId, Core, SessionCommand};
use understudy_proto as wire;
use understudy_proto::admin_change::Change;
use understudy_proto::admin_outcome::Kind;
use understudy_protocol::{MethodId, ReplyCode};
use understudy_record::ShortStr;

use super::Connection;
use crate::amqp::Amqp;
use crate::group::Group;

/// Long enough for a failover of any set.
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
    task: AbortOnDropHandle<Outcome>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    /// The virtual host is not spread.
    Ordinary,
    /// Every set has the object, or this set lacks it and the core refuses the command.
    Decided,
    /// This set has the object, and another may lack it. The core would accept the command.
    Undecided,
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

    /// Returns the waiting command once it may go to the core, or `None` if it must not. Cancel-safe.
    pub(super) async fn finish(&mut self) -> Option<(ChannelId, Command)> {
        let outcome = (&mut self.waiting.as_mut()?.task).await.unwrap_or(Outcome::Undecided);
        self.is_ordinary = outcome == Outcome::Ordinary;
        self.waiting.take().filter(|_| outcome != Outcome::Undecided).map(|waiting| (waiting.channel, waiting.command))
    }
}

impl Connection {
    /// Takes the result of [`Declaring::finish`].
    pub(super) fn finish_declaration(&mut self, finished: Option<(ChannelId, Command)>) {
        if let Some((channel, command)) = finished {
            return self.push(channel, command);
        }
        if self.traffic.is_session() {
            self.push(ChannelId::CONNECTION, Command::Session(SessionCommand::Abort));
        }
        let text = "a set of the group has not confirmed a declaration in this spread vhost; check that all sets are \
                    available, and connect again";
        self.protocol.close_connection(self.now(), ReplyCode::ConnectionForced, text, MethodId::NONE);
    }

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
    /// Adds the object to the group's catalog if needed, and waits until every set has it.
    async fn run(self: Arc<Self>) -> Outcome {
        let (deadline, vhost) = (tokio::time::Instant::now() + TIMEOUT, self.vhost.to_text());
        let is_passive = matches!(
            self.command,
            Command::QueueDeclare { passive: true, .. } | Command::ExchangeDeclare { passive: true, .. }
        );
        let (mut is_everywhere, mut is_refused, mut problem) = (is_passive, false, None);
        loop {
            let this = self.clone();
            let read = move |core: &Core| {
                let state = core.group().filter(|_| core.is_spread(&this.vhost))?.to_owned();
                Some((state, core.spread_change(this.origin, &this.command, this.last_queue.as_ref())))
            };
            // A replica that is no longer the primary answers nothing.
            let Some(spread) = self.amqp.core.inspect(read).await else { return Outcome::Decided };
            let Some((state, change)) = spread else { return Outcome::Ordinary };
            let change = change.and_then(to_wire);
            if if change.is_some() { is_refused } else { is_everywhere || Group::is_settled(&state, &vhost) } {
                return Outcome::Decided;
            }
            if let Some(problem) = &problem {
                if tokio::time::Instant::now() + RETRY_PAUSE >= deadline {
                    tracing::warn!(
                        "cannot make a client's declaration in the spread vhost '{}': {problem}",
                        self.vhost
                    );
                    return if change.is_some() { Outcome::Decided } else { Outcome::Undecided };
                }
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            let outcome = tokio::time::timeout_at(deadline, self.ask_first_set(change)).await;
            match outcome.unwrap_or_else(|_| Err(format!("no answer within {TIMEOUT:?}"))) {
                Ok(Some(why)) => {
                    tracing::warn!("the first set refused a client's declaration in vhost '{}': {why}", self.vhost);
                    is_refused = true;
                }
                Ok(None) => (is_everywhere, problem) = (true, Some("this set has not received the catalog".to_owned())),
                Err(reason) => problem = Some(reason),
            }
        }
    }

    /// Returns the reason for a refusal.
    async fn ask_first_set(&self, change: Option<wire::AdminChange>) -> Result<Option<String>, String> {
        let Some(change) = change else { return self.amqp.group.await_declarations().await.map(|()| None) };
        let outcomes = self.amqp.group.administer(vec![change]).await?;
        Ok(outcomes.into_iter().find(|it| it.kind() == Kind::Refused).map(|refusal| refusal.why))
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
