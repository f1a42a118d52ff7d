//! Converts AMQP methods to the core's commands, and the core's effects to frames. The broker and the simulator share it.

use std::sync::Arc;

use bytes::Bytes;
use understudy_core::{Attach, Command, EffectKind, Restore, SessionCommand, SessionEffect};
use understudy_protocol::{
    Claim, DeliverRef, DeliveryTag, FieldTable, GetOkRef, HeaderTooLarge, Method, MethodId, Properties, ReplyCode,
    ReturnRef, ServerConnection, basic, exchange, queue, session,
};
use understudy_record::{Body, Message, PartRef, ShortStr};

/// `None` if a client may not send the method, or a list in it is malformed.
pub fn command(method: Method) -> Option<Command> {
    Some(match method {
        Method::ExchangeDeclare(m) => Command::ExchangeDeclare {
            name: m.exchange.detached(),
            // RabbitMQ's federation declares this type at its upstream. It is a fanout that also checks hop counts, as the link does.
            kind: if m.kind.as_bytes() == b"x-federation-upstream" {
                ShortStr::from_static("fanout")
            } else {
                m.kind.detached()
            },
            passive: m.passive,
            durable: m.durable,
            auto_delete: m.auto_delete,
            internal: m.internal,
            no_wait: m.no_wait,
            arguments: table(&m.arguments),
        },
        Method::ExchangeDelete(m) => {
            Command::ExchangeDelete { name: m.exchange, if_unused: m.if_unused, no_wait: m.no_wait }
        }
        Method::ExchangeBind(m) => Command::ExchangeBind {
            destination: m.destination.detached(),
            source: m.source.detached(),
            routing_key: m.routing_key.detached(),
            no_wait: m.no_wait,
            arguments: table(&m.arguments),
        },
        Method::ExchangeUnbind(m) => Command::ExchangeUnbind {
            destination: m.destination.detached(),
            source: m.source.detached(),
            routing_key: m.routing_key.detached(),
            no_wait: m.no_wait,
            arguments: table(&m.arguments),
        },
        Method::QueueDeclare(m) => Command::QueueDeclare {
            name: m.queue.detached(),
            passive: m.passive,
            durable: m.durable,
            exclusive: m.exclusive,
            auto_delete: m.auto_delete,
            no_wait: m.no_wait,
            arguments: table(&m.arguments),
        },
        Method::QueueBind(m) => Command::QueueBind {
            queue: m.queue.detached(),
            exchange: m.exchange.detached(),
            routing_key: m.routing_key.detached(),
            no_wait: m.no_wait,
            arguments: table(&m.arguments),
        },
        Method::QueueUnbind(m) => Command::QueueUnbind {
            queue: m.queue.detached(),
            exchange: m.exchange.detached(),
            routing_key: m.routing_key.detached(),
            arguments: table(&m.arguments),
        },
        Method::QueuePurge(m) => Command::QueuePurge { queue: m.queue, no_wait: m.no_wait },
        Method::QueueDelete(m) => {
            Command::QueueDelete { queue: m.queue, if_unused: m.if_unused, if_empty: m.if_empty, no_wait: m.no_wait }
        }
        Method::BasicQos(m) => {
            Command::BasicQos { prefetch_size: m.prefetch_size, prefetch_count: m.prefetch_count, global: m.global }
        }
        Method::BasicConsume(m) => Command::BasicConsume {
            queue: m.queue.detached(),
            consumer_tag: m.consumer_tag.detached(),
            no_local: m.no_local,
            no_ack: m.no_ack,
            exclusive: m.exclusive,
            no_wait: m.no_wait,
            arguments: table(&m.arguments),
        },
        Method::BasicCancel(m) => Command::BasicCancel { consumer_tag: m.consumer_tag, no_wait: m.no_wait },
        Method::BasicGet(m) => Command::BasicGet { queue: m.queue, no_ack: m.no_ack },
        Method::BasicAck(m) => Command::BasicAck { delivery_tag: tag(m.delivery_tag), multiple: m.multiple },
        Method::BasicNack(m) => {
            Command::BasicNack { delivery_tag: tag(m.delivery_tag), multiple: m.multiple, requeue: m.requeue }
        }
        Method::BasicReject(m) => Command::BasicReject { delivery_tag: tag(m.delivery_tag), requeue: m.requeue },
        Method::BasicRecover(m) => Command::BasicRecover { requeue: m.requeue },
        Method::BasicRecoverAsync(m) => Command::BasicRecoverAsync { requeue: m.requeue },
        Method::ConfirmSelect(m) => Command::ConfirmSelect { no_wait: m.no_wait },
        Method::TxSelect(_) => Command::TxSelect,
        Method::TxCommit(_) => Command::TxCommit,
        Method::TxRollback(_) => Command::TxRollback,
        other => Command::Session(session_command(other)?),
    })
}

fn session_command(method: Method) -> Option<SessionCommand> {
    Some(match method {
        Method::SessionAttach(session::Attach { secret, generation, timeout_ms, received, resume }) => {
            SessionCommand::Attach(Attach { secret, generation, timeout_ms, received, resume })
        }
        Method::SessionStart(m) => SessionCommand::Start { sequence: m.sequence },
        Method::SessionReceived(m) => SessionCommand::Received { number: m.number },
        Method::SessionRestoreChannel(m) => SessionCommand::Restore(Restore::Channel {
            last_tag: m.last_tag,
            prefetch: m.prefetch,
            shared_prefetch: m.shared_prefetch,
            last_queue: m.last_queue.detached(),
            transactional: m.transactional,
        }),
        Method::SessionRestoreConsumer(m) => SessionCommand::Restore(Restore::Consumer {
            queue: m.queue.detached(),
            tag: m.consumer_tag.detached(),
            prefetch: m.prefetch,
            no_ack: m.no_ack,
            exclusive: m.exclusive,
            paused: m.paused,
            arguments: table(&m.arguments),
        }),
        Method::SessionClaim(m) => SessionCommand::Restore(Restore::Claims {
            consumer_tag: m.consumer_tag,
            no_ack: m.no_ack,
            claims: Claim::decode_all(&m.claims)?,
        }),
        Method::SessionTaken(m) => SessionCommand::Taken { up_to: m.up_to },
        Method::SessionRequeue(m) => SessionCommand::Requeue { tags: DeliveryTag::decode_all(&m.tags)? },
        _ => return None,
    })
}

fn session_method(effect: SessionEffect) -> Method {
    match effect {
        SessionEffect::Attached { session, sequence } => session::AttachOk { session: session.0.0, sequence }.into(),
        SessionEffect::Outcome { number, outcome } => session::Outcome { number, outcome: outcome.encode() }.into(),
        SessionEffect::Done { committed, confirmed } => session::Done { committed, confirmed }.into(),
        SessionEffect::Delivery { id, is_get } => {
            session::Delivery { queue: id.queue.0.0, index: id.index.0, requeues: id.requeues, get: is_get }.into()
        }
    }
}

pub fn publish(publish: understudy_protocol::Publish) -> Command {
    Command::BasicPublish(to_core(publish))
}

pub fn publish_begin(head: understudy_protocol::Publish) -> Command {
    Command::PublishBegin(to_core(head))
}

fn to_core(publish: understudy_protocol::Publish) -> understudy_core::Publish {
    understudy_core::Publish {
        exchange: publish.exchange,
        routing_key: publish.routing_key,
        mandatory: publish.mandatory,
        immediate: publish.immediate,
        properties: publish.properties.as_bytes().clone(),
        body: publish.body,
    }
}

/// A body that follows what was begun: its parts, and what comes after them.
pub type Rest = (Arc<[PartRef]>, Body);

/// Writes one effect to the connection's output. Of a large message only its beginning: what is returned is to follow.
pub fn send(
    to: &mut ServerConnection,
    now: std::time::Duration,
    channel: understudy_protocol::ChannelId,
    effect: EffectKind,
) -> Result<Option<Rest>, HeaderTooLarge> {
    let method: Method = match effect {
        EffectKind::BasicDeliver { consumer_tag, delivery_tag, redelivered, delivery_count, message } => {
            return with_delivery_count(&message.properties, delivery_count, |properties| {
                let head = DeliverRef {
                    consumer_tag: &consumer_tag,
                    delivery_tag: DeliveryTag(delivery_tag.0),
                    redelivered,
                    exchange: &message.exchange,
                    routing_key: &message.routing_key,
                    properties,
                    body: &message.body,
                };
                match rest_of(&message) {
                    None => to.send_deliver(channel, &head).map(|()| None),
                    Some(rest) => {
                        to.begin_deliver(channel, &head, message.body_bytes()).map(|begun| begun.then_some(rest))
                    }
                }
            });
        }
        EffectKind::BasicGetOk { delivery_tag, redelivered, delivery_count, message_count, message } => {
            return with_delivery_count(&message.properties, delivery_count, |properties| {
                let head = GetOkRef {
                    delivery_tag: DeliveryTag(delivery_tag.0),
                    redelivered,
                    exchange: &message.exchange,
                    routing_key: &message.routing_key,
                    message_count,
                    properties,
                    body: &message.body,
                };
                match rest_of(&message) {
                    None => to.send_get_ok(channel, &head).map(|()| None),
                    Some(rest) => {
                        to.begin_get_ok(channel, &head, message.body_bytes()).map(|begun| begun.then_some(rest))
                    }
                }
            });
        }
        EffectKind::BasicReturn { code, text, message } => {
            let head = ReturnRef {
                code,
                text: &text,
                exchange: &message.exchange,
                routing_key: &message.routing_key,
                properties: &message.properties,
                body: &message.body,
            };
            return match rest_of(&message) {
                None => to.send_return(channel, &head).map(|()| None),
                Some(rest) => to.begin_return(channel, &head, message.body_bytes()).map(|begun| begun.then_some(rest)),
            };
        }
        EffectKind::PublisherAck { delivery_tag, multiple } => {
            to.send_ack(channel, DeliveryTag(delivery_tag.0), multiple);
            return Ok(None);
        }
        EffectKind::PublisherNack { delivery_tag, multiple } => {
            to.send_nack(channel, DeliveryTag(delivery_tag.0), multiple);
            return Ok(None);
        }
        EffectKind::CloseChannel { error } => {
            to.fail_channel(
                channel,
                error.code,
                error.code.without_name(&error.text),
                cause(error.class, error.method),
            );
            return Ok(None);
        }
        EffectKind::CloseConnection { error } => {
            let text: &str = error.code.without_name(&error.text);
            to.close_connection(now, error.code, text, cause(error.class, error.method));
            if error.code == ReplyCode::ConnectionForced {
                // The core has ignored the client's own close and its last commands, so `close-ok` would be untrue.
                to.refuse_close(error.code, text);
            }
            if error.is_replacement() {
                // The peer has given up this connection, so no `close-ok` will come.
                to.handle_eof();
            }
            return Ok(None);
        }
        EffectKind::Session(effect) => session_method(effect),
        EffectKind::ExchangeDeclareOk => Method::ExchangeDeclareOk(exchange::DeclareOk::default()),
        EffectKind::ExchangeDeleteOk => Method::ExchangeDeleteOk(exchange::DeleteOk::default()),
        EffectKind::ExchangeBindOk => Method::ExchangeBindOk(exchange::BindOk::default()),
        EffectKind::ExchangeUnbindOk => Method::ExchangeUnbindOk(exchange::UnbindOk::default()),
        EffectKind::QueueDeclareOk { name, message_count, consumer_count } => {
            queue::DeclareOk { queue: name, message_count, consumer_count }.into()
        }
        EffectKind::QueueBindOk => Method::QueueBindOk(queue::BindOk::default()),
        EffectKind::QueueUnbindOk => Method::QueueUnbindOk(queue::UnbindOk::default()),
        EffectKind::QueuePurgeOk { message_count } => queue::PurgeOk { message_count }.into(),
        EffectKind::QueueDeleteOk { message_count } => queue::DeleteOk { message_count }.into(),
        EffectKind::BasicQosOk => Method::BasicQosOk(basic::QosOk::default()),
        EffectKind::BasicConsumeOk { consumer_tag } => basic::ConsumeOk { consumer_tag }.into(),
        EffectKind::BasicCancelOk { consumer_tag } => basic::CancelOk { consumer_tag }.into(),
        EffectKind::BasicCancel { consumer_tag } => basic::Cancel { consumer_tag, no_wait: true }.into(),
        EffectKind::BasicGetEmpty => Method::BasicGetEmpty(basic::GetEmpty::default()),
        EffectKind::BasicRecoverOk => Method::BasicRecoverOk(basic::RecoverOk::default()),
        EffectKind::ConfirmSelectOk => Method::ConfirmSelectOk(understudy_protocol::confirm::SelectOk::default()),
        EffectKind::TxSelectOk => Method::TxSelectOk(understudy_protocol::tx::SelectOk::default()),
        EffectKind::TxCommitOk => Method::TxCommitOk(understudy_protocol::tx::CommitOk::default()),
        EffectKind::TxRollbackOk => Method::TxRollbackOk(understudy_protocol::tx::RollbackOk::default()),
    };
    to.send_method(channel, &method);
    Ok(None)
}

/// As RabbitMQ's quorum queues do: a message that came back says how often, in a header. One whose properties would not
/// fit the client's frames with it goes without: what could be delivered once can be delivered again.
fn with_delivery_count(
    properties: &Bytes,
    delivery_count: u32,
    mut send: impl FnMut(&Bytes) -> Result<Option<Rest>, HeaderTooLarge>,
) -> Result<Option<Rest>, HeaderTooLarge> {
    if delivery_count > 0 {
        let counted =
            Properties::from_raw(properties.clone()).with_header("x-delivery-count", i64::from(delivery_count));
        if let Ok(sent) = send(counted.as_bytes()) {
            return Ok(sent);
        }
    }
    send(properties)
}

/// Of a large message.
fn rest_of(message: &Message) -> Option<Rest> {
    Some((message.parts.clone()?, message.body.clone()))
}

/// The core keeps tables without their length, as they stand in a record.
fn table(table: &FieldTable) -> Bytes {
    let whole = table.to_bytes();
    whole.slice(whole.len().min(4)..)
}

fn tag(tag: DeliveryTag) -> understudy_core::DeliveryTag {
    understudy_core::DeliveryTag(tag.0)
}

fn cause(class: u16, method: u16) -> MethodId {
    MethodId { class, method }
}

/// A name for people.
pub fn text_of(name: &ShortStr) -> String {
    name.to_text().into_owned()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bytes::Buf;
    use understudy_core::AmqpError;
    use understudy_protocol::{ChannelId, ClientConfig, ClientConnection, ClientEnd, ClientEvent, Event, ServerConfig};

    use super::*;

    const NOW: Duration = Duration::ZERO;

    fn exchange(client: &mut ClientConnection, server: &mut ServerConnection) {
        let bytes = client.output().remaining();
        server.handle_bytes(NOW, &mut client.output().copy_to_bytes(bytes).into());
        while let Some(event) = server.poll_event() {
            match event {
                Event::Authenticate { .. } => server.accept_authentication(NOW),
                Event::Open { .. } => server.open_connection(NOW),
                _ => {}
            }
        }
        let bytes = server.output().remaining();
        client.handle_bytes(NOW, &mut server.output().copy_to_bytes(bytes).into());
    }

    #[test]
    fn a_replaced_connection_ends_without_waiting_for_its_peer() {
        for (text, ends) in [("the session continues on another connection", true), ("moving", false)] {
            let client = &mut ClientConnection::new(NOW, ClientConfig::default());
            let server = &mut ServerConnection::new(NOW, ServerConfig::default());
            (0..4).for_each(|_| exchange(client, server));
            assert!(matches!(client.poll_event(), Some(ClientEvent::Connected { .. })));
            let error = AmqpError { code: ReplyCode::ConnectionForced, text: text.to_owned(), class: 0, method: 0 };
            send(server, NOW, ChannelId::CONNECTION, EffectKind::CloseConnection { error }).unwrap();
            assert_eq!(server.is_closed(), ends, "{text}");
            exchange(client, server);
            let end = client.poll_event();
            assert!(matches!(end, Some(ClientEvent::Ended(ClientEnd::ByServer { code: 320, .. }))), "{end:?}");
        }
    }

    #[test]
    fn a_close_that_crosses_a_forced_one_does_not_succeed() {
        let client = &mut ClientConnection::new(NOW, ClientConfig::default());
        let server = &mut ServerConnection::new(NOW, ServerConfig::default());
        (0..4).for_each(|_| exchange(client, server));
        assert!(matches!(client.poll_event(), Some(ClientEvent::Connected { .. })));
        client.close(NOW, "done");
        exchange(client, server);
        let error = AmqpError { code: ReplyCode::ConnectionForced, text: "moving".to_owned(), class: 0, method: 0 };
        send(server, NOW, ChannelId::CONNECTION, EffectKind::CloseConnection { error }).unwrap();
        server.connection_closed();
        exchange(client, server);
        let end = client.poll_event();
        assert!(matches!(end, Some(ClientEvent::Ended(ClientEnd::ByServer { code: 320, .. }))), "{end:?}");
    }
}
