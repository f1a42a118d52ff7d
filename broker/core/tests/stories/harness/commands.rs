//! Short constructors for the commands that stories send.

use bytes::Bytes;
use understudy_core::{AdminCommand, Command, DeliveryTag, Publish};
use understudy_protocol::{BasicProperties, FieldTable, FieldValue};
use understudy_record::{
    ApplyTo, Body, HashAlgorithm, Identity, PasswordHash, Permission, PolicySpec, ProcessId, Record, ReplicaName,
    StoreId, TopicPermission, UserSpec, VhostSpec,
};

use super::short;

pub(crate) fn arguments(fields: &[(&str, FieldValue)]) -> Bytes {
    let mut table = FieldTable::new();
    fields.iter().for_each(|(name, value)| table.insert(short(name), value.clone()));
    table.to_bytes().slice(4..)
}

pub(crate) fn text_value(text: &str) -> FieldValue {
    FieldValue::Text(Bytes::copy_from_slice(text.as_bytes()))
}

/// `flags` may contain `durable`, `exclusive`, `auto-delete`, `passive` and `no-wait`.
pub(crate) fn declare_with(name: &str, flags: &str, arguments: Bytes) -> Command {
    let has = |flag: &str| flags.split(' ').any(|word| word == flag);
    Command::QueueDeclare {
        name: short(name),
        passive: has("passive"),
        durable: has("durable"),
        exclusive: has("exclusive"),
        auto_delete: has("auto-delete"),
        no_wait: has("no-wait"),
        arguments,
    }
}

pub(crate) fn declare(name: &str, flags: &str) -> Command {
    declare_with(name, flags, Bytes::new())
}

pub(crate) fn exchange(name: &str, kind: &str, flags: &str) -> Command {
    exchange_with(name, kind, flags, Bytes::new())
}

pub(crate) fn exchange_with(name: &str, kind: &str, flags: &str, arguments: Bytes) -> Command {
    let has = |flag: &str| flags.split(' ').any(|word| word == flag);
    Command::ExchangeDeclare {
        name: short(name),
        kind: short(kind),
        passive: has("passive"),
        durable: has("durable"),
        auto_delete: has("auto-delete"),
        internal: has("internal"),
        no_wait: has("no-wait"),
        arguments,
    }
}

pub(crate) fn delete_exchange(name: &str, flags: &str) -> Command {
    Command::ExchangeDelete { name: short(name), if_unused: flags.contains("if-unused"), no_wait: false }
}

pub(crate) fn bind_with(queue: &str, exchange: &str, key: &str, arguments: Bytes) -> Command {
    let (queue, exchange, routing_key) = (short(queue), short(exchange), short(key));
    Command::QueueBind { queue, exchange, routing_key, no_wait: false, arguments }
}

pub(crate) fn bind(queue: &str, exchange: &str, key: &str) -> Command {
    bind_with(queue, exchange, key, Bytes::new())
}

pub(crate) fn unbind(queue: &str, exchange: &str, key: &str) -> Command {
    let (queue, exchange, routing_key) = (short(queue), short(exchange), short(key));
    Command::QueueUnbind { queue, exchange, routing_key, arguments: Bytes::new() }
}

pub(crate) fn bind_exchange(destination: &str, source: &str, key: &str) -> Command {
    let (destination, source, routing_key) = (short(destination), short(source), short(key));
    Command::ExchangeBind { destination, source, routing_key, no_wait: false, arguments: Bytes::new() }
}

pub(crate) fn unbind_exchange(destination: &str, source: &str, key: &str) -> Command {
    let (destination, source, routing_key) = (short(destination), short(source), short(key));
    Command::ExchangeUnbind { destination, source, routing_key, no_wait: false, arguments: Bytes::new() }
}

pub(crate) fn delete(name: &str, flags: &str) -> Command {
    let (if_unused, if_empty) = (flags.contains("if-unused"), flags.contains("if-empty"));
    Command::QueueDelete { queue: short(name), if_unused, if_empty, no_wait: false }
}

pub(crate) fn purge(name: &str) -> Command {
    Command::QueuePurge { queue: short(name), no_wait: false }
}

pub(crate) fn publish_with(
    exchange: &str,
    key: &str,
    body: &str,
    flags: &str,
    properties: &BasicProperties,
) -> Command {
    Command::BasicPublish(Publish {
        exchange: short(exchange),
        routing_key: short(key),
        mandatory: flags.contains("mandatory"),
        immediate: flags.contains("immediate"),
        properties: properties.encode().as_bytes().clone(),
        body: Body::new(Bytes::copy_from_slice(body.as_bytes())),
    })
}

/// Part of the next message on its channel.
pub(crate) fn part(body: &str) -> Command {
    Command::PublishPart { body: Body::new(Bytes::copy_from_slice(body.as_bytes())) }
}

pub(crate) fn publish_to(exchange: &str, key: &str, body: &str) -> Command {
    publish_with(exchange, key, body, "", &BasicProperties::default())
}

/// Publishes to a queue through the default exchange.
pub(crate) fn publish(queue: &str, body: &str) -> Command {
    publish_to("", queue, body)
}

pub(crate) fn persistent(queue: &str, body: &str) -> Command {
    publish_with("", queue, body, "", &BasicProperties { delivery_mode: Some(2), ..BasicProperties::default() })
}

/// `flags` may contain `no-ack`, `exclusive` and `no-wait`.
pub(crate) fn consume(queue: &str, tag: &str, flags: &str) -> Command {
    Command::BasicConsume {
        queue: short(queue),
        consumer_tag: short(tag),
        no_local: false,
        no_ack: flags.contains("no-ack"),
        exclusive: flags.contains("exclusive"),
        no_wait: flags.contains("no-wait"),
        arguments: Bytes::new(),
    }
}

pub(crate) fn cancel(tag: &str) -> Command {
    Command::BasicCancel { consumer_tag: short(tag), no_wait: false }
}

pub(crate) fn get(queue: &str, flags: &str) -> Command {
    Command::BasicGet { queue: short(queue), no_ack: flags.contains("no-ack") }
}

pub(crate) fn ack(tag: u64) -> Command {
    Command::BasicAck { delivery_tag: DeliveryTag(tag), multiple: false }
}

pub(crate) fn ack_to(tag: u64) -> Command {
    Command::BasicAck { delivery_tag: DeliveryTag(tag), multiple: true }
}

pub(crate) fn nack(tag: u64, multiple: bool, requeue: bool) -> Command {
    Command::BasicNack { delivery_tag: DeliveryTag(tag), multiple, requeue }
}

pub(crate) fn reject(tag: u64) -> Command {
    Command::BasicReject { delivery_tag: DeliveryTag(tag), requeue: true }
}

pub(crate) fn qos(prefetch_count: u16, global: bool) -> Command {
    Command::BasicQos { prefetch_size: 0, prefetch_count, global }
}

pub(crate) fn select() -> Command {
    Command::ConfirmSelect { no_wait: false }
}

pub(crate) fn epoch_start() -> Record {
    let primary = Identity { name: ReplicaName::new("b"), store: StoreId(1), process: ProcessId(1) };
    Record::EpochStart { primary, in_sync: Vec::new() }
}

// ---- administrative commands

pub(crate) fn add_vhost(name: &str) -> AdminCommand {
    AdminCommand::AddVhost(VhostSpec { name: short(name), description: String::new(), tags: Vec::new() })
}

pub(crate) fn delete_vhost(name: &str) -> AdminCommand {
    AdminCommand::DeleteVhost { name: short(name) }
}

pub(crate) fn add_user(name: &str) -> AdminCommand {
    let password = PasswordHash { algorithm: HashAlgorithm::Argon2id, text: format!("hash of {name}") };
    AdminCommand::AddUser(UserSpec { name: short(name), password, tags: Vec::new() })
}

pub(crate) fn permit(user: &str, vhost: &str, [configure, write, read]: [&str; 3]) -> AdminCommand {
    let permission = Permission { configure: configure.into(), write: write.into(), read: read.into() };
    AdminCommand::SetPermission { user: short(user), vhost: short(vhost), permission }
}

pub(crate) fn permit_topics(user: &str, vhost: &str, exchange: &str, [write, read]: [&str; 2]) -> AdminCommand {
    let permission = TopicPermission { write: write.into(), read: read.into() };
    AdminCommand::SetTopicPermission { user: short(user), vhost: short(vhost), exchange: short(exchange), permission }
}

/// A policy in `/` that applies to queues and exchanges.
pub(crate) fn policy(name: &str, pattern: &str, priority: i64, definition: &[(&str, FieldValue)]) -> AdminCommand {
    let definition = arguments(definition);
    let policy =
        PolicySpec { name: short(name), pattern: pattern.to_owned(), apply_to: ApplyTo::All, priority, definition };
    AdminCommand::SetPolicy { vhost: short("/"), operator: false, policy }
}

/// Turns a policy into an operator policy.
pub(crate) fn operator(mut policy: AdminCommand) -> AdminCommand {
    if let AdminCommand::SetPolicy { operator, .. } = &mut policy {
        *operator = true;
    }
    policy
}

pub(crate) fn clear_policy(name: &str) -> AdminCommand {
    AdminCommand::ClearPolicy { vhost: short("/"), operator: false, name: short(name) }
}
