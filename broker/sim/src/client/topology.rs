//! The queues, exchanges and bindings that every connection declares, and the encoding of arguments and properties.

use std::time::Duration;

use bytes::Bytes;
use understudy_core::Command;
use understudy_record::ShortStr;

use super::PREFETCH;
use crate::ledger::{
    DEAD, DELAYING, DUE, FANOUT, INBOX, INBOX_DEAD, LATE, LIMIT, MessageId, ONCE, ONCE_EXCHANGE, REFUSING, RING,
    RING_DEAD, TIMED, WORK,
};
use crate::workload::Workload;

/// No key is forgotten in a run.
const CACHE_SIZE: u32 = 1_000_000;

/// `is_early`: in the first half of the faults.
pub(super) fn declares(workload: Workload, is_early: bool) -> Vec<Command> {
    let text = ShortStr::from_static;
    let is_withheld = |queue: &&str| workload.retains_letters && is_early && [DEAD, LATE, INBOX_DEAD].contains(queue);
    let queues = workload.queues().into_iter().filter(|queue| !is_withheld(queue));
    let mut topology: Vec<Command> = queues.map(|queue| declare(queue, workload)).collect();
    topology.push(Command::ExchangeDeclare {
        name: text(FANOUT),
        kind: text("fanout"),
        passive: false,
        durable: true,
        auto_delete: false,
        internal: false,
        no_wait: true,
        arguments: Bytes::new(),
    });
    topology.push(Command::ExchangeDeclare {
        name: text(ONCE_EXCHANGE),
        kind: text("x-message-deduplication"),
        passive: false,
        durable: true,
        auto_delete: false,
        internal: false,
        no_wait: true,
        arguments: argument("x-cache-size", &[&[b'I'][..], &CACHE_SIZE.to_be_bytes()].concat()),
    });
    topology.push(Command::QueueBind {
        queue: text(ONCE[1]),
        exchange: text(ONCE_EXCHANGE),
        routing_key: ShortStr::EMPTY,
        no_wait: true,
        arguments: Bytes::new(),
    });
    topology.extend(WORK.into_iter().map(|queue| Command::QueueBind {
        queue: text(queue),
        exchange: text(FANOUT),
        routing_key: ShortStr::EMPTY,
        no_wait: true,
        arguments: Bytes::new(),
    }));
    if workload.delays {
        topology.push(Command::ExchangeDeclare {
            name: text(DELAYING),
            kind: text("x-delayed-message"),
            passive: false,
            durable: true,
            auto_delete: false,
            internal: false,
            no_wait: true,
            arguments: argument("x-delayed-type", &long_string("direct")),
        });
        let (queue, exchange, routing_key) = (text(DUE), text(DELAYING), text(DUE));
        topology.push(Command::QueueBind { queue, exchange, routing_key, no_wait: true, arguments: Bytes::new() });
    }
    topology
}

/// Deletes an exclusive queue that no message reaches, and declares and binds it again.
pub(super) fn replace_queue(session: u64) -> Vec<Command> {
    let name = ShortStr::try_from(format!("scratch-{session}").as_str()).expect("a short name");
    let (exchange, no_wait) = (ShortStr::from_static("amq.direct"), true);
    vec![
        Command::QueueDelete { queue: name.clone(), if_unused: false, if_empty: false, no_wait },
        Command::QueueDeclare {
            name: name.clone(),
            passive: false,
            durable: false,
            exclusive: true,
            auto_delete: false,
            no_wait,
            arguments: Bytes::new(),
        },
        Command::QueueBind { queue: name.clone(), exchange, routing_key: name, no_wait, arguments: Bytes::new() },
    ]
}

pub(super) fn consume(queue: &'static str) -> Vec<Command> {
    let limit = Command::BasicQos { prefetch_size: 0, prefetch_count: PREFETCH, global: false };
    let consume = Command::BasicConsume {
        queue: ShortStr::from_static(queue),
        consumer_tag: ShortStr::from_static("consumer"),
        no_local: false,
        no_ack: false,
        exclusive: false,
        no_wait: true,
        arguments: Bytes::new(),
    };
    vec![limit, consume]
}

fn declare(queue: &'static str, workload: Workload) -> Command {
    let at_least_once = [("x-dead-letter-strategy", "at-least-once"), ("x-overflow", "reject-publish")];
    let strategy = at_least_once.iter().filter(|_| workload.retains_letters);
    let strategy: Vec<u8> = strategy.flat_map(|(name, value)| argument(name, &long_string(value))).collect();
    let keeps_for = |target| Bytes::from([&dies_into(target)[..], &strategy].concat());
    Command::QueueDeclare {
        name: ShortStr::from_static(queue),
        passive: false,
        durable: true,
        exclusive: false,
        auto_delete: false,
        no_wait: true,
        arguments: match queue {
            _ if queue == WORK[1] => keeps_for(DEAD),
            TIMED => keeps_for(LATE),
            INBOX => keeps_for(INBOX_DEAD),
            RING => [length_limit(), dies_into(RING_DEAD)].concat().into(),
            REFUSING => [length_limit(), argument("x-overflow", &long_string("reject-publish"))].concat().into(),
            _ if queue == ONCE[0] => argument("x-message-deduplication", b"t\x01"),
            _ => Bytes::new(),
        },
    }
}

fn length_limit() -> Bytes {
    argument("x-max-length", &[&[b'I'][..], &(LIMIT as u32).to_be_bytes()].concat())
}

/// A queue's arguments, as a table without its length: its dead letters go to that queue.
fn dies_into(queue: &str) -> Bytes {
    let [to, by] = [("x-dead-letter-exchange", ""), ("x-dead-letter-routing-key", queue)]
        .map(|(name, value)| argument(name, &long_string(value)));
    [to, by].concat().into()
}

/// One field of a table: its name, and a type's letter with the value.
fn argument(name: &str, value: &[u8]) -> Bytes {
    let mut field = vec![name.len() as u8];
    field.extend_from_slice(name.as_bytes());
    field.extend_from_slice(value);
    field.into()
}

fn long_string(text: &str) -> Vec<u8> {
    let mut value = vec![b'S'];
    value.extend_from_slice(&(text.len() as u32).to_be_bytes());
    value.extend_from_slice(text.as_bytes());
    value
}

/// Persistent, with the key by which duplicates are known.
pub(super) fn keyed(message: MessageId) -> Bytes {
    persistent_with(&argument("x-deduplication-header", &long_string(&message.to_string())))
}

pub(super) fn delayed(by: Duration) -> Bytes {
    persistent_with(&argument("x-delay", &[&[b'I'][..], &(by.as_millis() as u32).to_be_bytes()].concat()))
}

fn persistent_with(headers: &[u8]) -> Bytes {
    let mut properties = vec![0x30, 0x00];
    properties.extend_from_slice(&(headers.len() as u32).to_be_bytes());
    properties.extend_from_slice(headers);
    properties.push(2);
    properties.into()
}

/// Property flags with delivery-mode alone, and its value 2.
pub(super) fn persistent() -> Bytes {
    Bytes::from_static(&[0x10, 0x00, 2])
}

/// With an expiration, too.
pub(super) fn expiring(after: Duration) -> Bytes {
    let text = after.as_millis().to_string();
    let mut properties = vec![0x11, 0x00, 2, text.len() as u8];
    properties.extend_from_slice(text.as_bytes());
    properties.into()
}
