//! Formats records and effects for a story's transcript.

use std::fmt::Write;

use understudy_core::EffectKind;
use understudy_protocol::Return;
use understudy_protocol::extension::Answer;
use understudy_protocol::{FieldValue, Properties};
use understudy_record::{
    Admin, Binding, DeliveryMark, Destination, Index, Message, Permission, PolicySpec, QueueId, Record, Replicate,
    Settled, ShortStr, TopicPermission,
};

fn describe_admin(change: &Admin) -> String {
    match change {
        Admin::VhostCreate(spec) => format!("create vhost {}", spec.name),
        Admin::VhostDelete { vhost } => format!("delete vhost @{vhost}"),
        Admin::UserPut(spec) => format!("user {} {:?}", spec.name, spec.tags),
        Admin::UserDelete { name } => format!("delete user {name}"),
        Admin::PermissionPut { user, vhost, permission: Permission { configure, write, read } } => {
            format!("permit {user} in @{vhost} '{configure}' '{write}' '{read}'")
        }
        Admin::PermissionDelete { user, vhost } => format!("forbid {user} in @{vhost}"),
        Admin::TopicPermissionPut { user, vhost, exchange, permission: TopicPermission { write, read } } => {
            format!("permit {user} topics of {exchange} in @{vhost} '{write}' '{read}'")
        }
        Admin::TopicPermissionDelete { user, vhost, exchange } => {
            format!("free topics of {exchange} in @{vhost} for {user}")
        }
        Admin::VhostLimits { vhost, limits } => {
            format!("limit @{vhost} to {:?} connections, {:?} queues", limits.max_connections, limits.max_queues)
        }
        Admin::PolicyPut { vhost, operator, policy } => {
            let kind = if *operator { "operator policy" } else { "policy" };
            let PolicySpec { name, pattern, apply_to, priority, .. } = policy;
            format!("{kind} {name} in @{vhost} for {} '{pattern}', priority {priority}", apply_to.name())
        }
        Admin::PolicyDelete { vhost, operator, name } => {
            format!("delete {} {name} in @{vhost}", if *operator { "operator policy" } else { "policy" })
        }
        Admin::DefaultQueueType { vhost, queue_type } => format!("default type {} in @{vhost}", queue_type.name()),
        Admin::VhostDescription { vhost, description, .. } => format!("description '{description}' of @{vhost}"),
        Admin::Seal { sealed } => format!("sealed: {sealed}"),
        Admin::Placement { vhost, placement } => {
            format!("@{vhost} is {:?} in generation {}", placement.role, placement.generation)
        }
        Admin::Group { state } => format!("group '{state}'"),
        Admin::GlobalParameter { name, value } => format!("global parameter {name} '{value}'"),
        Admin::Parameter { vhost, parameter: it } => format!("{} {} '{}' in @{vhost}", it.component, it.name, it.value),
        Admin::UserLimits { user, limits } => {
            format!("limit {user} to {:?} connections, {:?} channels", limits.max_connections, limits.max_channels)
        }
    }
}

pub(crate) fn describe_record(record: &Record) -> String {
    match record {
        Record::EpochStart { .. } => "epoch start".to_owned(),
        Record::InSyncSet { .. } => "in-sync set".to_owned(),
        Record::ExchangeDeclare(spec) => {
            let flags =
                flags(&[("durable", spec.durable), ("auto-delete", spec.auto_delete), ("internal", spec.internal)]);
            format!("declare {} exchange {}{flags}{}", spec.kind.name(), spec.name, replication(spec.replicate))
        }
        Record::ExchangeDelete { name } => format!("delete exchange {name}"),
        Record::In { vhost, change } => format!("in @{vhost}: {}", describe_record(change)),
        Record::Admin(change) => describe_admin(change),
        Record::QueueDeclare(spec) => {
            let flags = [("durable", spec.durable), ("exclusive", spec.exclusive), ("auto-delete", spec.auto_delete)];
            // Exclusive queues are never replicated, so the transcript omits their mode.
            let replicate = if spec.exclusive { Replicate::All } else { spec.replicate };
            format!("declare queue {}{}{}", spec.name, self::flags(&flags), replication(replicate))
        }
        Record::QueueDelete { queue } => format!("delete queue #{queue}"),
        Record::Bind(binding) => format!("bind {}", describe_binding(binding)),
        Record::Unbind(binding) => format!("unbind {}", describe_binding(binding)),
        Record::Publish { targets, message } => {
            let targets: Vec<_> = targets.iter().map(|queue| format!("#{queue}")).collect();
            let flags = flags(&[("persistent", message.persistent)]);
            format!("publish {} to {}{flags}", describe_message(message), targets.join(" "))
        }
        Record::PublishHere { targets, here, message } => {
            let flags = flags(&[("persistent", message.persistent)]);
            let (targets, here) = (numbers(targets), numbers(here));
            format!("publish {} to {targets}here {}{flags}", describe_message(message), here.trim_end())
        }
        Record::StagedHere { targets, here, message } => {
            let flags = flags(&[("persistent", message.persistent)]);
            let (targets, here) = (numbers(targets), numbers(here));
            format!("staged {} for {targets}here {}{flags}", describe_message(message), here.trim_end())
        }
        Record::DequeueHere { queue, messages } => format!("dequeue {} from #{queue} here", list(messages)),
        Record::RequeueHere { queue, messages } => format!("requeue {} in #{queue} here", list(messages)),
        Record::PurgeHere { queue, up_to, except } => {
            format!("purge #{queue} here up to {up_to} except [{}]", list(except))
        }
        Record::Withheld => "withheld".to_owned(),
        Record::Staged { targets, message } => {
            let targets: Vec<_> = targets.iter().map(|queue| format!("#{queue}")).collect();
            let flags = flags(&[("persistent", message.persistent)]);
            format!("staged {} for {}{flags}", describe_message(message), targets.join(" "))
        }
        Record::Transaction { staged, settled } => {
            let mut text = format!("transaction of {staged} staged");
            for Settled { queue, dequeued, requeued } in settled {
                if !dequeued.is_empty() {
                    write!(text, ", dequeue {} from #{queue}", list(dequeued)).unwrap();
                }
                if !requeued.is_empty() {
                    write!(text, ", requeue {} in #{queue}", list(requeued)).unwrap();
                }
            }
            text
        }
        Record::TransactionWithRejections { staged, settled, rejections } => {
            let mut text = describe_record(&Record::Transaction { staged: *staged, settled: settled.clone() });
            rejections.iter().for_each(|it| write!(text, ", reject {} in #{}", it.message, it.queue).unwrap());
            text
        }
        Record::Part { body } => format!("part '{}'", String::from_utf8_lossy(&body.to_contiguous())),
        Record::Discard { parts } if parts.is_empty() => "discard".to_owned(),
        Record::Discard { parts } => format!("discard {}", list(parts)),
        Record::Dequeue { queue, messages } => format!("dequeue {} from #{queue}", list(messages)),
        Record::Requeue { queue, messages } => format!("requeue {} in #{queue}", list(messages)),
        Record::Purge { queue, up_to, except } => format!("purge #{queue} up to {up_to} except [{}]", list(except)),
        Record::Marks { marks } => {
            let describe = |mark: &DeliveryMark| match mark.priority {
                0 => format!("#{} up to {}", mark.queue, mark.up_to),
                priority => format!("#{} priority {priority} up to {}", mark.queue, mark.up_to),
            };
            format!("mark {}", marks.iter().map(describe).collect::<Vec<_>>().join(", "))
        }
        Record::Session(change) => format!("{change:?}"),
        Record::MarksBegin { unmarked_up_to } => format!("marks begin above {unmarked_up_to}"),
        Record::Consumed { queue } => format!("consumed #{queue}"),
        Record::Deadlines { .. }
        | Record::QueueKey { .. }
        | Record::KeyHorizon { .. }
        | Record::Displaced { .. }
        | Record::SealClaimant { .. }
        | Record::Annotations { .. }
        | Record::Refusers { .. }
        | Record::Defer { .. } => format!("{record:?}"),
        Record::Branch(record) => format!("branch {record:?}"),
        Record::Stream(record) => format!("stream {}: {:?}", record.queue, record.change),
        Record::Retain { queue, messages } => {
            let messages: Vec<_> =
                messages.iter().map(|(index, reason)| format!("{index} {}", reason.name())).collect();
            format!("retain {} in #{queue}", messages.join(", "))
        }
        Record::Time { wall_ms } => format!("it is {wall_ms}"),
        Record::Seen { keys, alone } => {
            let keys: Vec<_> = keys.iter().map(|seen| format!("{} until {}", seen.exchange, seen.expires_ms)).collect();
            format!("seen{} by {}", if *alone { " alone" } else { "" }, keys.join(", "))
        }
        Record::Scrub { digests } => format!("scrub, {} digests", digests.len()),
    }
}

pub(super) fn describe_effect(kind: &EffectKind) -> String {
    match kind {
        EffectKind::QueueDeclareOk { name, message_count, consumer_count } => {
            let name = if name.as_bytes().starts_with(b"amq.gen-") { "amq.gen-…".into() } else { name.to_text() };
            format!("queue.declare-ok {name}, {message_count} messages, {consumer_count} consumers")
        }
        EffectKind::Session(effect) => format!("{effect:?}"),
        EffectKind::QueuePurgeOk { message_count } => format!("queue.purge-ok, {message_count} messages"),
        EffectKind::QueueDeleteOk { message_count } => format!("queue.delete-ok, {message_count} messages"),
        EffectKind::BasicConsumeOk { consumer_tag } => format!("consume-ok {}", describe_tag(consumer_tag)),
        EffectKind::BasicCancelOk { consumer_tag } => format!("cancel-ok {consumer_tag}"),
        EffectKind::BasicCancel { consumer_tag } => format!("cancel {consumer_tag}"),
        EffectKind::BasicDeliver { consumer_tag, delivery_tag, redelivered, delivery_count, message } => {
            let flags = redelivery(*redelivered, *delivery_count);
            format!("deliver {delivery_tag} to {}: {}{flags}", describe_tag(consumer_tag), describe_message(message))
        }
        EffectKind::BasicGetOk { delivery_tag, redelivered, delivery_count, message_count, message } => {
            let flags = redelivery(*redelivered, *delivery_count);
            format!("get-ok {delivery_tag}: {}{flags}, {message_count} left", describe_message(message))
        }
        EffectKind::BasicReturn { code, text, message } => {
            let [empty, exchange, routing_key] = [understudy_record::ShortStr::EMPTY; 3];
            let carrier = Return {
                code: code.number(),
                text: empty,
                exchange,
                routing_key,
                properties: Properties::EMPTY,
                body: message.body.clone(),
            };
            if let Some(Answer::Xa(answer)) = Answer::decode(&carrier) {
                return format!(
                    "xa {:?} {}{}",
                    answer.code,
                    answer.text,
                    String::from_iter(answer.recovered.iter().map(ToString::to_string))
                );
            }
            format!("return {} {text}: {}", code.number(), describe_message(message))
        }
        EffectKind::PublisherAck { delivery_tag, multiple } => {
            format!("confirm {}{delivery_tag}", if *multiple { "up to " } else { "" })
        }
        EffectKind::PublisherNack { delivery_tag, .. } => format!("refuse {delivery_tag}"),
        EffectKind::CloseChannel { error } => {
            format!("channel.close {} {error} ({},{})", error.code.number(), error.class, error.method)
        }
        EffectKind::CloseConnection { error } => {
            format!("connection.close {} {error} ({},{})", error.code.number(), error.class, error.method)
        }
        EffectKind::ExchangeDeclareOk => "exchange.declare-ok".to_owned(),
        EffectKind::ExchangeDeleteOk => "exchange.delete-ok".to_owned(),
        EffectKind::ExchangeBindOk => "exchange.bind-ok".to_owned(),
        EffectKind::ExchangeUnbindOk => "exchange.unbind-ok".to_owned(),
        EffectKind::QueueBindOk => "queue.bind-ok".to_owned(),
        EffectKind::QueueUnbindOk => "queue.unbind-ok".to_owned(),
        EffectKind::BasicQosOk => "qos-ok".to_owned(),
        EffectKind::BasicGetEmpty => "get-empty".to_owned(),
        EffectKind::BasicRecoverOk => "recover-ok".to_owned(),
        EffectKind::ConfirmSelectOk => "confirm.select-ok".to_owned(),
        EffectKind::TxSelectOk => "tx.select-ok".to_owned(),
        EffectKind::TxCommitOk => "tx.commit-ok".to_owned(),
        EffectKind::TxRollbackOk => "tx.rollback-ok".to_owned(),
    }
}

fn replication(replicate: Replicate) -> &'static str {
    match replicate {
        Replicate::All => "",
        Replicate::Configuration => " replicated as configuration",
        Replicate::Nothing => " not replicated",
    }
}

fn numbers(queues: &[QueueId]) -> String {
    queues.iter().map(|queue| format!("#{queue} ")).collect()
}

fn redelivery(redelivered: bool, delivery_count: u32) -> String {
    assert!(redelivered || delivery_count == 0, "it came back, so this is not its first delivery");
    match (redelivered, delivery_count) {
        (false, _) => String::new(),
        (true, 0) => " redelivered".to_owned(),
        (true, count) => format!(" redelivered x{count}"),
    }
}

fn describe_tag(tag: &ShortStr) -> std::borrow::Cow<'_, str> {
    if tag.as_bytes().starts_with(b"amq.ctag-") { "amq.ctag-…".into() } else { tag.to_text() }
}

fn describe_binding(binding: &Binding) -> String {
    let destination = match &binding.destination {
        Destination::Queue(queue) => format!("#{queue}"),
        Destination::Exchange(name) => format!("exchange {name}"),
    };
    format!("{destination} to {} by '{}'", binding.source, binding.routing_key)
}

fn describe_message(message: &Message) -> String {
    let parts: String =
        message.parts.iter().flat_map(|parts| parts.iter()).map(|part| format!("[{}] ", part.index)).collect();
    let deaths = describe_deaths(message);
    format!("{parts}'{}'{deaths}", String::from_utf8_lossy(&message.body.to_contiguous()))
}

/// Formats the `x-death` entries, newest first.
fn describe_deaths(message: &Message) -> String {
    let headers = Properties::from_raw(message.properties.clone()).headers().unwrap_or_default();
    let deaths = headers.get("x-death").and_then(FieldValue::as_array).unwrap_or_default();
    let said: Vec<_> = deaths
        .iter()
        .map(|death| {
            let death = death.as_table().unwrap();
            let text = |what| death.get(what).and_then(FieldValue::as_str).unwrap();
            let count = death.get("count").and_then(FieldValue::as_int).unwrap();
            format!("{} in {} x{count}", text("reason"), text("queue"))
        })
        .collect();
    if said.is_empty() { String::new() } else { format!(" ({})", said.join(", ")) }
}

fn flags(flags: &[(&str, bool)]) -> String {
    flags.iter().filter(|(_, set)| *set).map(|(name, _)| format!(" {name}")).collect()
}

pub(super) fn list(indexes: &[Index]) -> String {
    indexes.iter().map(Index::to_string).collect::<Vec<_>>().join(" ")
}
