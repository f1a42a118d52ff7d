//! Strategies that generate the events of a history.

use bytes::Bytes;
use proptest::prelude::*;
use understudy_core::{AdminCommand, Command, DeliveryTag, Limit, LimitOf};
use understudy_protocol::{BasicProperties, FieldTable, FieldValue};
use understudy_record::QueueType;

use crate::harness::*;

#[derive(Clone, Debug)]
pub(super) enum Event {
    Say(u64, u16, Command),
    CloseConnection(u64),
    Administer(AdminCommand),
    Writable(u64, bool),
    /// Commits up to this many pending records.
    Commit(usize),
    EndStep,
    /// Starts a full resync of a replica.
    StartSync,
    /// Reads the next backlog chunk of the resync. The next two events deliver this many pieces or records.
    ReadBacklog(usize),
    ReceivePieces(usize),
    ReceiveRecords(usize),
    /// Evicts messages down to `budget` bytes. The last `unwritten` records are not in the log yet.
    Evict {
        budget: u64,
        unwritten: u64,
    },
    /// Answers the pending load with this index, modulo their number.
    Answer(usize),
    /// Starts a checkpoint. Each `TakeSlice` adds up to the given number of messages to it.
    StartCheckpoint,
    TakeSlice(usize),
    /// Logs the next slice of a scrub pass, which covers at most this many messages.
    Scrub(usize),
    /// Advances the time by this many milliseconds.
    Wait(u64),
    /// Finishes sending up to this many large messages to clients.
    Sent(usize),
}

fn name() -> impl Strategy<Value = &'static str> {
    prop_oneof![4 => Just("a"), 3 => Just("b"), 2 => Just("c"), 1 => Just("")]
}

fn exchange_name() -> impl Strategy<Value = &'static str> {
    prop_oneof![
        3 => Just("x"),
        3 => Just("y"),
        3 => Just("z"),
        1 => Just("amq.fanout"),
        1 => Just("amq.topic"),
        1 => Just("amq.direct"),
        2 => Just(""),
    ]
}

fn key() -> impl Strategy<Value = &'static str> {
    prop_oneof![Just("a"), Just("b"), Just("a.b"), Just("#"), Just("a.*"), Just("")]
}

fn flags() -> impl Strategy<Value = &'static str> {
    prop_oneof![
        8 => Just(""),
        2 => Just("durable"),
        2 => Just("auto-delete"),
        1 => Just("exclusive"),
        1 => Just("passive"),
        1 => Just("no-wait"),
        1 => Just("if-unused"),
        1 => Just("if-empty"),
        2 => Just("no-ack"),
        1 => Just("mandatory"),
        1 => Just("internal"),
    ]
}

/// Each exchange name has a fixed type, because most declarations would otherwise fail.
fn kind_of(name: &str) -> &'static str {
    match name {
        "x" => "fanout",
        "z" => "x-message-deduplication",
        _ => "topic",
    }
}

fn declared(name: &str, flags: &str) -> Command {
    let size = [("x-cache-size", FieldValue::I32(2)), ("x-cache-ttl", FieldValue::I32(9))];
    let arguments = if name == "z" { arguments(&size) } else { Bytes::new() };
    exchange_with(name, kind_of(name), flags, arguments)
}

/// A queue that drops duplicates of the messages that it holds or, if `sized`, of the last two keys.
fn deduplicating(name: &str, flags: &str, sized: bool, more: &[(&str, FieldValue)]) -> Command {
    let size = ("x-cache-size", FieldValue::I32(2));
    let known = [("x-message-deduplication", FieldValue::Bool(true))].into_iter().chain(sized.then_some(size));
    declare_with(name, flags, arguments(&known.chain(more.iter().cloned()).collect::<Vec<_>>()))
}

/// A message with a deduplication key.
fn keyed(exchange: &str, routing_key: &str, key: i32, ttl: Option<i32>) -> Command {
    let mut headers = FieldTable::new().with("x-deduplication-header", key);
    if let Some(ttl) = ttl {
        headers.insert(short("x-cache-ttl"), ttl);
    }
    publish_with(
        exchange,
        routing_key,
        "",
        "",
        &BasicProperties { headers: Some(headers), ..BasicProperties::default() },
    )
}

/// A queue with a dead-letter exchange.
fn dying(name: &str, to: &str, full: bool) -> Command {
    let limit = if full { ("x-max-length", FieldValue::I32(2)) } else { ("x-delivery-limit", FieldValue::I32(1)) };
    let ranks = ("x-max-priority", FieldValue::I32(3));
    let lives = if full { ("x-message-ttl", FieldValue::I32(5)) } else { ("x-expires", FieldValue::I32(30)) };
    let overflow = ("x-overflow", text_value(if to == "x" { "reject-publish-dlx" } else { "drop-head" }));
    let key = ("x-dead-letter-routing-key", text_value("b"));
    declare_with(
        name,
        "durable",
        arguments(&[("x-dead-letter-exchange", text_value(to)), key, limit, overflow, ranks, lives]),
    )
}

/// A queue that retains the dead letters which it cannot forward.
fn retaining(name: &str, to: &str, replicate: &str) -> Command {
    let rules = [
        ("x-dead-letter-exchange", text_value(to)),
        ("x-dead-letter-routing-key", text_value("b")),
        ("x-dead-letter-strategy", text_value("at-least-once")),
        ("x-overflow", text_value("reject-publish")),
        ("x-max-length-bytes", FieldValue::I32(60)),
        ("x-max-priority", FieldValue::I32(3)),
        ("x-message-ttl", FieldValue::I32(9)),
        ("x-understudy-replicate", text_value(replicate)),
    ];
    declare_with(name, "durable", arguments(&rules))
}

/// A queue with delayed retry, whose ordering key is the routing key.
fn retrying(name: &str, kind: &str, mode: &str, more: usize) -> Command {
    let more = [
        vec![("x-max-priority", 3.into())],
        vec![("x-max-length", 3.into()), ("x-dead-letter-exchange", text_value("x"))],
        vec![("x-message-ttl", 9.into()), ("x-delivery-limit", 1.into())],
        vec![("x-understudy-replicate", text_value("configuration"))],
    ][more]
        .clone();
    let ordering = vec![("x-ordering", text_value(mode)), ("x-ordering-key", text_value("@routing-key"))];
    declare_with(name, "durable", arguments(&[crate::delayed_retry::retry(kind, 6), ordering, more].concat()))
}

fn command() -> impl Strategy<Value = Command> {
    let tag = 0..12_u64;
    prop_oneof![
        6 => (name(), flags()).prop_map(|(name, flags)| declare(name, flags)),
        1 => (name(), flags()).prop_map(|(name, flags)| delete(name, flags)),
        2 => Just(declare_with("b", "", arguments(&[("x-max-length", FieldValue::I32(2))]))),
        1 => Just(declare_with("a", "durable", arguments(&[("x-max-length-bytes", FieldValue::I32(9))]))),
        2 => (name(), exchange_name(), any::<bool>()).prop_map(|(name, to, full)| dying(name, to, full)),
        1 => Just(declare_with("a", "", arguments(&[("x-max-length", FieldValue::I32(1)), ("x-overflow", text_value("reject-publish"))]))),
        3 => Just(declare_with("c", "", arguments(&[("x-understudy-replicate", text_value("none"))]))),
        2 => Just(declare_with("b", "durable", arguments(&[("x-understudy-replicate", text_value("configuration"))]))),
        4 => (name(), exchange_name(), prop_oneof![3 => Just("all"), 1 => Just("configuration")])
            .prop_map(|(name, to, replicate)| retaining(name, to, replicate)),
        2 => name().prop_map(|name| {
            let single = [("x-single-active-consumer", FieldValue::Bool(true))];
            declare_with(name, "durable", arguments(&single))
        }),
        6 => (name(), prop_oneof![Just("all"), Just("failed")], prop_oneof![Just("serial"), Just("consumer"), Just("disabled")], 0..4_usize)
            .prop_map(|(name, kind, mode, more)| retrying(name, kind, mode, more)),
        4 => (1..6_u64).prop_map(reject),
        1 => name().prop_map(purge),
        4 => (exchange_name(), flags()).prop_map(|(name, flags)| declared(name, flags)),
        4 => (name(), flags(), any::<bool>()).prop_map(|(name, flags, sized)| deduplicating(name, flags, sized, &[])),
        2 => (name(), any::<bool>()).prop_map(|(name, sized)| {
            let dies = [("x-dead-letter-exchange", text_value("z")), ("x-max-length", FieldValue::I32(2))];
            deduplicating(name, "durable", sized, &dies)
        }),
        1 => (any::<bool>()).prop_map(|sized| {
            deduplicating("b", "durable", sized, &[("x-understudy-replicate", text_value("configuration"))])
        }),
        14 => (exchange_name(), key(), 0..4_i32, proptest::option::of(1..20_i32))
            .prop_map(|(to, routing_key, key, ttl)| keyed(to, routing_key, key, ttl)),
        1 => (exchange_name(), flags()).prop_map(|(name, flags)| delete_exchange(name, flags)),
        4 => (name(), exchange_name(), key()).prop_map(|(queue, exchange, key)| bind(queue, exchange, key)),
        1 => (name(), exchange_name(), key()).prop_map(|(queue, exchange, key)| unbind(queue, exchange, key)),
        2 => (exchange_name(), exchange_name(), key()).prop_map(|(to, from, key)| bind_exchange(to, from, key)),
        1 => (exchange_name(), exchange_name(), key()).prop_map(|(to, from, key)| unbind_exchange(to, from, key)),
        14 => (exchange_name(), key()).prop_map(|(to, key)| publish_to(to, key, "")),
        10 => name().prop_map(|queue| persistent(queue, "")),
        6 => (name(), proptest::option::of(0..9_u8), proptest::option::of(0..20_u64)).prop_map(|(queue, priority, lives)| {
            let expiration = lives.map(|lives| short(&lives.to_string()));
            publish_with("", queue, "", "", &BasicProperties { priority, expiration, ..BasicProperties::default() })
        }),
        5 => (name(), name(), flags()).prop_map(|(queue, tag, flags)| consume(queue, tag, flags)),
        2 => name().prop_map(cancel),
        4 => (name(), flags()).prop_map(|(queue, flags)| get(queue, flags)),
        7 => Just(ack_to(0)),
        2 => (tag.clone(), any::<bool>()).prop_map(|(tag, multiple)| Command::BasicAck { delivery_tag: DeliveryTag(tag), multiple }),
        2 => any::<bool>().prop_map(|requeue| nack(0, true, requeue)),
        2 => (tag, any::<bool>(), any::<bool>()).prop_map(|(tag, multiple, requeue)| nack(tag, multiple, requeue)),
        1 => any::<bool>().prop_map(|requeue| Command::BasicRecover { requeue }),
        2 => (0..4_u16, any::<bool>()).prop_map(|(count, global)| qos(count, global)),
        6 => Just(part("")),
        2 => Just(select()),
        3 => Just(Command::TxSelect),
        5 => Just(Command::TxCommit),
        1 => Just(Command::TxRollback),
        1 => Just(Command::ChannelClose),
    ]
}

/// Policy settings. Some of them are invalid in an operator policy.
fn settings() -> impl Strategy<Value = Vec<(&'static str, FieldValue)>> {
    let number = |value: i32| FieldValue::I32(value);
    let setting = prop_oneof![
        3 => (0..4_i32).prop_map(move |length| ("max-length", number(length))),
        1 => (0..40_i32).prop_map(move |bytes| ("max-length-bytes", number(bytes))),
        2 => (0..9_i32).prop_map(move |ms| ("message-ttl", number(ms))),
        1 => (1..20_i32).prop_map(move |ms| ("expires", number(ms))),
        1 => prop_oneof![Just("reject-publish"), Just("reject-publish-dlx")].prop_map(|how| ("overflow", text_value(how))),
        3 => prop_oneof![Just("x"), Just("")].prop_map(|name| ("dead-letter-exchange", text_value(name))),
        1 => name().prop_map(|name| ("dead-letter-routing-key", text_value(name))),
        2 => (0..9_i32).prop_map(move |ms| ("delayed-retry-min", number(ms))),
        2 => prop_oneof![Just("serial"), Just("consumer")].prop_map(|mode| ("ordering", text_value(mode))),
        1 => Just(("ordering-key", text_value("@routing-key"))),
        1 => Just(("alternate-exchange", text_value("x"))),
        1 => Just(("understudy-replicate", text_value("configuration"))),
    ];
    proptest::collection::vec(setting, 1..3)
}

fn admin() -> impl Strategy<Value = AdminCommand> {
    let pattern = || prop_oneof![4 => Just(".*"), 1 => Just("^(a|x|amq)"), 1 => Just("")];
    let limit = (any::<bool>(), proptest::option::of(0..4_u64));
    prop_oneof![
        6 => Just(add_vhost("shop")),
        2 => Just(delete_vhost("shop")),
        1 => prop_oneof![Just(QueueType::Classic), Just(QueueType::Quorum)]
            .prop_map(|queue_type| AdminCommand::SetDefaultQueueType { vhost: short("shop"), queue_type }),
        1 => (prop_oneof![Just("/"), Just("shop")], prop_oneof![Just(""), Just("text")]).prop_map(|(name, text)| {
            let spec = understudy_record::VhostSpec { name: short(name), description: text.to_owned(), tags: Vec::new() };
            AdminCommand::DescribeVhost(spec)
        }),
        1 => prop_oneof![Just(""), Just("1")]
            .prop_map(|value| AdminCommand::SetGlobalParameter { name: short("p"), value: value.to_owned() }),
        1 => prop_oneof![Just(""), Just("{}")].prop_map(|value| {
            let (component, name, value, owner) = (short("shovel"), short("s"), value.to_owned(), understudy_record::LogId(7));
            let parameter = understudy_record::ParameterSpec { component, name, value, owner, origin: owner };
            AdminCommand::SetParameter { vhost: short("shop"), parameter }
        }),
        4 => Just(add_user("anna")),
        1 => Just(AdminCommand::DeleteUser { name: short("anna") }),
        6 => (pattern(), pattern(), pattern()).prop_map(|(c, w, r)| permit("anna", "shop", [c, w, r])),
        1 => Just(AdminCommand::ClearPermission { user: short("anna"), vhost: short("shop") }),
        1 => pattern().prop_map(|write| permit_topics("anna", "shop", "y", [write, ""])),
        6 => (0..2_usize, any::<bool>(), -1..2_i64, settings()).prop_map(|(at, of_operator, priority, settings)| {
            let (name, pattern) = [("p", "^(a|x)"), ("q", "^(?!a)")][at];
            let policy = policy(name, pattern, priority, &settings);
            if of_operator { operator(policy) } else { policy }
        }),
        2 => prop_oneof![Just("p"), Just("q")].prop_map(clear_policy),
        1 => limit.prop_map(|(of_user, value)| match of_user {
            true => AdminCommand::SetLimit { of: LimitOf::User(short("anna")), limit: Limit::MaxChannels, value },
            false => AdminCommand::SetLimit { of: LimitOf::Vhost(short("shop")), limit: Limit::MaxQueues, value },
        }),
    ]
}

pub(super) fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        40 => (1..4_u64, 1..3_u16, command()).prop_map(|(connection, channel, command)| Event::Say(connection, channel, command)),
        1 => (1..4_u64).prop_map(Event::CloseConnection),
        6 => admin().prop_map(Event::Administer),
        1 => (1..4_u64, any::<bool>()).prop_map(|(connection, writable)| Event::Writable(connection, writable)),
        12 => (0..8_usize).prop_map(Event::Commit),
        12 => Just(Event::EndStep),
        1 => Just(Event::StartSync),
        6 => (1..5_usize).prop_map(Event::ReadBacklog),
        6 => (1..5_usize).prop_map(Event::ReceivePieces),
        6 => (1..9_usize).prop_map(Event::ReceiveRecords),
        8 => (0..12_u64, 0..4_u64).prop_map(|(budget, unwritten)| Event::Evict { budget, unwritten }),
        12 => any::<usize>().prop_map(Event::Answer),
        2 => Just(Event::StartCheckpoint),
        8 => (1..5_usize).prop_map(Event::TakeSlice),
        5 => (1..9_u64).prop_map(Event::Wait),
        2 => prop_oneof![Just(20), Just(1000)].prop_map(Event::Wait),
        3 => (1..4_usize).prop_map(Event::Sent),
        8 => (1..4_usize).prop_map(Event::Scrub),
    ]
}
