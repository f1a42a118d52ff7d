//! What each kind of record and command adds to the disks. The matches have no default, so a new kind has to be classified, and
//! [`State::write`](crate::state::State::write) takes no record that adds state: that needs a [`Room`].

use understudy_protocol::extension::Extension;
use understudy_record::{Admin, Record};

use crate::command::Command;
use crate::state::parameters::is_internal_component;
use crate::wire_format::session::extension_in;

/// A frame with a record that has no long field.
const USUAL_BYTES: usize = 128;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Growth {
    /// Waits for room. A refusal would lose it.
    Messages,
    /// Lasts in every checkpoint, so it is refused while the accounts have no room.
    State,
    /// Removes something, or accompanies what was admitted before. It never waits, and checkpoints free its log.
    Upkeep,
}

/// The reason why a record may add state.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Room {
    /// The memory and disk accounts have admitted it.
    Granted,
    /// It is a bounded part of something that they have admitted, such as a channel or the move of a virtual host.
    Included,
}

impl Growth {
    pub(crate) fn of_command(command: &Command) -> Self {
        match command {
            Command::BasicPublish(_) | Command::PublishPart { .. } | Command::TxCommit => Self::Messages,
            Command::ExchangeDeclare { passive: false, .. }
            | Command::QueueDeclare { passive: false, .. }
            | Command::ExchangeBind { .. }
            | Command::QueueBind { .. } => Self::State,
            Command::Session(command) if matches!(extension_in(command), Some(Extension::Annotate { .. })) => {
                Self::State
            }
            Command::ChannelOpen
            | Command::ChannelClose
            | Command::ExchangeDeclare { passive: true, .. }
            | Command::QueueDeclare { passive: true, .. }
            | Command::ExchangeDelete { .. }
            | Command::ExchangeUnbind { .. }
            | Command::QueueUnbind { .. }
            | Command::QueuePurge { .. }
            | Command::QueueDelete { .. }
            | Command::BasicQos { .. }
            | Command::BasicConsume { .. }
            | Command::BasicCancel { .. }
            | Command::PublishBegin(_)
            | Command::BasicGet { .. }
            | Command::BasicAck { .. }
            | Command::BasicNack { .. }
            | Command::BasicReject { .. }
            | Command::BasicRecover { .. }
            | Command::BasicRecoverAsync { .. }
            | Command::ConfirmSelect { .. }
            | Command::TxSelect
            | Command::TxRollback
            | Command::Session(_) => Self::Upkeep,
        }
    }
}

/// The record's kind, and the size of its frame closely enough to bound what one turn writes.
#[inline]
pub(crate) fn weigh(record: &Record) -> (Growth, usize) {
    let (growth, bytes): (Growth, usize) = match record {
        Record::Publish { targets, message }
        | Record::Staged { targets, message }
        | Record::PublishHere { targets, message, .. }
        | Record::StagedHere { targets, message, .. } => {
            (Growth::Messages, size_of_val(&targets[..]) + message.properties.len() + message.body.len())
        }
        Record::Part { body } => (Growth::Messages, body.len()),
        Record::ExchangeDeclare(spec) => (Growth::State, spec.name.as_bytes().len() + spec.arguments.len()),
        Record::QueueDeclare(spec) => (Growth::State, spec.name.as_bytes().len() + spec.arguments.len()),
        Record::Bind(binding) => (Growth::State, binding.routing_key.as_bytes().len() + binding.arguments.len()),
        Record::In { change, .. } => return weigh(change),
        Record::Admin(change) => return weigh_admin(change),
        Record::Annotations { headers, .. } => (Growth::State, headers.len()),
        // A deferral follows a delivery, which has asked for its memory.
        Record::Defer { messages, .. } => (Growth::Upkeep, size_of_val(&messages[..])),
        Record::EpochStart { .. }
        | Record::InSyncSet { .. }
        | Record::ExchangeDelete { .. }
        | Record::QueueDelete { .. }
        | Record::Unbind(_)
        | Record::Dequeue { .. }
        | Record::DequeueHere { .. }
        | Record::Requeue { .. }
        | Record::RequeueHere { .. }
        | Record::Purge { .. }
        | Record::PurgeHere { .. }
        | Record::Withheld
        | Record::Transaction { .. }
        | Record::TransactionWithRejections { .. }
        | Record::Discard { .. }
        | Record::Time { .. }
        | Record::Seen { .. }
        | Record::Scrub { .. }
        | Record::Marks { .. }
        | Record::MarksBegin { .. }
        | Record::Consumed { .. }
        | Record::Retain { .. }
        | Record::Deadlines { .. }
        | Record::QueueKey { .. }
        | Record::KeyHorizon { .. }
        | Record::Displaced { .. }
        | Record::SealClaimant { .. }
        | Record::Refusers { .. }
        | Record::Branch(_)
        | Record::Session(_)
        | Record::Stream(_) => (Growth::Upkeep, 0),
        #[cfg(feature = "made-up-version")]
        Record::MadeUp { .. } => (Growth::Upkeep, 0),
    };
    (growth, USUAL_BYTES + bytes)
}

pub(crate) fn weigh_admin(change: &Admin) -> (Growth, usize) {
    let (growth, bytes): (Growth, usize) = match change {
        Admin::Parameter { parameter, .. } if is_internal_component(&parameter.component) => {
            (Growth::Upkeep, parameter.value.len())
        }
        Admin::Parameter { parameter, .. } if parameter.value.is_empty() => (Growth::Upkeep, 0),
        Admin::GlobalParameter { value, .. } if value.is_empty() => (Growth::Upkeep, 0),
        Admin::Parameter { parameter, .. } => (Growth::State, parameter.value.len()),
        Admin::GlobalParameter { value, .. } => (Growth::State, value.len()),
        Admin::VhostCreate(spec) => (Growth::State, spec.description.len()),
        Admin::VhostDescription { description, .. } => (Growth::State, description.len()),
        Admin::UserPut(_) => (Growth::State, 0),
        Admin::PermissionPut { permission: it, .. } => {
            (Growth::State, it.configure.len() + it.write.len() + it.read.len())
        }
        Admin::TopicPermissionPut { permission: it, .. } => (Growth::State, it.write.len() + it.read.len()),
        Admin::PolicyPut { policy, .. } => (Growth::State, policy.pattern.len() + policy.definition.len()),
        Admin::Group { state } => (Growth::Upkeep, state.len()),
        Admin::VhostDelete { .. }
        | Admin::UserDelete { .. }
        | Admin::PermissionDelete { .. }
        | Admin::TopicPermissionDelete { .. }
        | Admin::PolicyDelete { .. }
        | Admin::VhostLimits { .. }
        | Admin::UserLimits { .. }
        | Admin::DefaultQueueType { .. }
        | Admin::Seal { .. }
        | Admin::Placement { .. } => (Growth::Upkeep, 0),
    };
    (growth, USUAL_BYTES + bytes)
}
