//! Removes carriage returns and line feeds from the names in a client's commands, as RabbitMQ does. Such a name usually comes from
//! a file, and means the object without them.

use understudy_record::ShortStr;

use crate::command::{Command, ConnectionId, Restore, SessionCommand};
use crate::core::Core;

impl Core {
    /// Call it before the command is checked or handled. The name of an object that exists with these characters is kept.
    pub fn strip_line_endings(&self, id: ConnectionId, command: &mut Command) {
        let (queue, exchanges) = match command {
            Command::BasicPublish(publish) | Command::PublishBegin(publish) if publish.exchange.is_empty() => {
                (Some(&mut publish.routing_key), [None, None])
            }
            Command::BasicPublish(publish) | Command::PublishBegin(publish) => {
                (None, [Some(&mut publish.exchange), None])
            }
            Command::ExchangeDeclare { name, .. } | Command::ExchangeDelete { name, .. } => (None, [Some(name), None]),
            Command::ExchangeBind { destination, source, .. } | Command::ExchangeUnbind { destination, source, .. } => {
                (None, [Some(destination), Some(source)])
            }
            Command::QueueBind { queue, exchange, .. } | Command::QueueUnbind { queue, exchange, .. } => {
                (Some(queue), [Some(exchange), None])
            }
            Command::QueueDeclare { name: queue, .. }
            | Command::QueuePurge { queue, .. }
            | Command::QueueDelete { queue, .. }
            | Command::BasicConsume { queue, .. }
            | Command::BasicGet { queue, .. }
            | Command::Session(SessionCommand::Restore(Restore::Consumer { queue, .. })) => (Some(queue), [None, None]),
            _ => return,
        };
        let vhost = || Some(self.state().vhost(self.primary()?.connections().get(id)?.vhost));
        if let Some(name) = queue {
            strip(name, |name| vhost().is_none_or(|it| it.names.contains_key(name)));
        }
        for name in exchanges.into_iter().flatten() {
            strip(name, |name| vhost().is_none_or(|it| it.exchanges.contains_key(name)));
        }
    }
}

/// A name of line endings only stays, because an empty name means another object.
fn strip(name: &mut ShortStr, exists: impl FnOnce(&ShortStr) -> bool) {
    let is_line_ending = |byte: &u8| matches!(byte, b'\r' | b'\n');
    if !name.as_bytes().iter().any(is_line_ending) || exists(name) {
        return;
    }
    let kept: Vec<u8> = name.as_bytes().iter().copied().filter(|byte| !is_line_ending(byte)).collect();
    if let Some(stripped) = ShortStr::new(kept.into()).filter(|it| !it.is_empty()) {
        *name = stripped;
    }
}
