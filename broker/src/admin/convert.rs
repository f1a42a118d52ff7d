//! Converts administrative changes from their gRPC form to core commands, and outcomes back. Errors name the problem.

use bytes::Bytes;
use tonic::Status;
use understudy_core::{AdminCommand, BindingDefinition, Limit, LimitOf, Refusal};
use understudy_node::AdminOutcomes;
use understudy_proto::{self as wire, admin_change::Change};
use understudy_record::{
    ApplyTo, ExchangeKind, HashAlgorithm, LogId, ParameterSpec, PasswordHash, Permission, PolicySpec, QueueType,
    ShortStr, TopicPermission, UserSpec, VhostSpec,
};

use super::parameters;
use crate::auth::check_hash;

/// The limit on changes in one request. This many take a few milliseconds of the core thread.
const MAX_CHANGES: usize = 1000;

/// The size limit of a gRPC request. An import over HTTP could otherwise exceed the maximum size of a record.
const MAX_ARGUMENT_BYTES: usize = 4 << 20;

pub(crate) fn check_change_count(changes: &[wire::AdminChange]) -> Result<(), Status> {
    match changes.len() > MAX_CHANGES {
        true => Err(Status::invalid_argument(format!("more than {MAX_CHANGES} changes in one request"))),
        false => Ok(()),
    }
}

pub(crate) fn command(change: wire::AdminChange) -> Result<AdminCommand, String> {
    Ok(match change.change.ok_or("a change that this version does not know")? {
        Change::AddVhost(vhost) => AdminCommand::AddVhost(VhostSpec {
            name: name(&vhost.name)?,
            description: vhost.description,
            tags: tags(&vhost.tags)?,
        }),
        Change::DeleteVhost(vhost) => AdminCommand::DeleteVhost { name: name(&vhost)? },
        Change::AddUser(user) => AdminCommand::AddUser(user_spec(&user)?),
        Change::PutUser(user) => AdminCommand::PutUser(user_spec(&user)?),
        Change::SetPassword(user) => {
            let UserSpec { name, password, .. } = user_spec(&user)?;
            AdminCommand::SetPassword { user: name, password }
        }
        Change::SetTags(user) => AdminCommand::SetTags { user: name(&user.name)?, tags: tags(&user.tags)? },
        Change::DeleteUser(user) => AdminCommand::DeleteUser { name: name(&user)? },
        Change::SetPermission(allowed) => {
            let wire::PermissionDefinition { user, vhost, configure, write, read } = allowed;
            let permission = Permission { configure, write, read };
            AdminCommand::SetPermission { user: name(&user)?, vhost: name(&vhost)?, permission }
        }
        Change::ClearPermission(allowed) => {
            AdminCommand::ClearPermission { user: name(&allowed.user)?, vhost: name(&allowed.vhost)? }
        }
        Change::SetTopicPermission(allowed) => {
            let wire::TopicPermissionDefinition { user, vhost, exchange, write, read } = allowed;
            let permission = TopicPermission { write, read };
            let (user, vhost, exchange) = (name(&user)?, name(&vhost)?, short(exchange)?);
            AdminCommand::SetTopicPermission { user, vhost, exchange, permission }
        }
        Change::ClearTopicPermission(allowed) => {
            let exchange = Some(short(allowed.exchange)?).filter(|exchange| !exchange.is_empty());
            let (user, vhost) = (name(&allowed.user)?, name(&allowed.vhost)?);
            AdminCommand::ClearTopicPermission { user, vhost, exchange }
        }
        Change::SetLimit(change) => {
            let limit = match change.limit() {
                wire::Limit::MaxConnections => Limit::MaxConnections,
                wire::Limit::MaxQueues => Limit::MaxQueues,
                wire::Limit::MaxChannels => Limit::MaxChannels,
                wire::Limit::Unspecified => return Err("this broker version does not support the limit".into()),
            };
            let of = match change.of.ok_or("the limit names neither a virtual host nor a user")? {
                wire::limit_change::Of::Vhost(vhost) => LimitOf::Vhost(name(&vhost)?),
                wire::limit_change::Of::User(user) => LimitOf::User(name(&user)?),
            };
            AdminCommand::SetLimit { of, limit, value: change.value }
        }
        Change::SetPolicy(policy) => {
            let (vhost, operator) = (name(&policy.vhost)?, policy.operator);
            AdminCommand::SetPolicy { vhost, operator, policy: policy_spec(policy)? }
        }
        Change::ClearPolicy(policy) => AdminCommand::ClearPolicy {
            vhost: name(&policy.vhost)?,
            operator: policy.operator,
            name: name(&policy.name)?,
        },
        Change::DeclareExchange(exchange) => {
            let (kind, arguments) =
                ExchangeKind::of_declaration(exchange.r#type.as_bytes(), &table(exchange.arguments)?)
                    .ok_or_else(|| format!("unknown exchange type '{}'", exchange.r#type))?;
            AdminCommand::DeclareExchange {
                kind,
                vhost: name(&exchange.vhost)?,
                name: short(exchange.name)?,
                durable: exchange.durable,
                auto_delete: exchange.auto_delete,
                internal: exchange.internal,
                arguments,
            }
        }
        Change::DeclareQueue(queue) => AdminCommand::DeclareQueue {
            vhost: name(&queue.vhost)?,
            name: short(queue.name)?,
            durable: queue.durable,
            auto_delete: queue.auto_delete,
            arguments: table(queue.arguments)?,
        },
        Change::Bind(binding) => AdminCommand::Bind(BindingDefinition {
            vhost: name(&binding.vhost)?,
            source: short(binding.source)?,
            destination: short(binding.destination)?,
            to_queue: binding.to_queue,
            routing_key: short(binding.routing_key)?,
            arguments: table(binding.arguments)?,
        }),
        Change::SetDefaultQueueType(wire::DefaultQueueType { vhost, queue_type }) => {
            let unknown =
                || format!("queue type '{queue_type}' is not supported as a default; use 'classic' or 'quorum'");
            let queue_type = QueueType::from_name(&queue_type).ok_or_else(unknown)?;
            AdminCommand::SetDefaultQueueType { vhost: name(&vhost)?, queue_type }
        }
        Change::SetParameter(it) if it.resume => set_parameter(it, parameters::RESUME)?,
        Change::SetParameter(it) => set_parameter(it, LogId(0))?,
        Change::SetStoppedParameter(it) => set_parameter(it, parameters::STOP)?,
        Change::SetGlobalParameter(parameter) => {
            AdminCommand::SetGlobalParameter { name: name(&parameter.name)?, value: parameter.value }
        }
    })
}

/// `owner` is a placeholder, which [`parameters::complete`] replaces.
fn set_parameter(parameter: wire::Parameter, owner: LogId) -> Result<AdminCommand, String> {
    let wire::Parameter { vhost, component, name: called, value, .. } = parameter;
    let parameter = ParameterSpec { component: name(&component)?, name: name(&called)?, value, owner, origin: owner };
    Ok(AdminCommand::SetParameter { vhost: name(&vhost)?, parameter })
}

fn user_spec(user: &wire::UserDefinition) -> Result<UserSpec, String> {
    let algorithm = match user.algorithm() {
        wire::HashAlgorithm::Argon2id => HashAlgorithm::Argon2id,
        wire::HashAlgorithm::RabbitSha256 => HashAlgorithm::RabbitSha256,
        wire::HashAlgorithm::RabbitSha512 => HashAlgorithm::RabbitSha512,
        wire::HashAlgorithm::Unspecified => {
            return Err("this broker version does not support the hash algorithm".into());
        }
    };
    let password = PasswordHash { algorithm, text: user.password_hash.clone() };
    check_hash(&password).map_err(|why| format!("user '{}' has {why}", user.name))?;
    Ok(UserSpec { name: name(&user.name)?, password, tags: tags(&user.tags)? })
}

fn policy_spec(policy: wire::PolicyDefinition) -> Result<PolicySpec, String> {
    let apply_to = match policy.apply_to.as_str() {
        "" => ApplyTo::All,
        apply_to => ApplyTo::from_name(apply_to).ok_or_else(|| {
            format!(
                "apply-to '{apply_to}' unrecognised; should be one of: 'queues', 'classic_queues', 'quorum_queues', \
                 'streams', 'exchanges', or 'all'"
            )
        })?,
    };
    let wire::PolicyDefinition { name: called, pattern, priority, definition, .. } = policy;
    Ok(PolicySpec { name: name(&called)?, pattern, apply_to, priority, definition })
}

fn name(text: &str) -> Result<ShortStr, String> {
    ShortStr::try_from(text).map_err(|_| format!("name is longer than {} bytes: '{text}'", ShortStr::MAX_BYTES))
}

fn short(bytes: Bytes) -> Result<ShortStr, String> {
    ShortStr::new(bytes).ok_or_else(|| format!("name or routing key is longer than {} bytes", ShortStr::MAX_BYTES))
}

fn table(arguments: Bytes) -> Result<Bytes, String> {
    match arguments.len() > MAX_ARGUMENT_BYTES {
        true => Err(format!("the arguments are larger than {MAX_ARGUMENT_BYTES} bytes")),
        false => Ok(arguments),
    }
}

fn tags(texts: &[String]) -> Result<Vec<ShortStr>, String> {
    texts.iter().map(|text| name(text)).collect()
}

/// A warning about the parts of a command that have no effect. Empty if there are none.
pub(super) fn warning(command: &AdminCommand) -> String {
    match command {
        AdminCommand::SetParameter { parameter, .. } => parameters::warning(parameter),
        command => command.warning().unwrap_or_default(),
    }
}

/// Returns one outcome per change. `checked` has the [`warning`] of each change that reached the core, or its error.
pub(super) fn outcomes(checked: Vec<Result<String, String>>, outcomes: AdminOutcomes) -> wire::AdministerReply {
    use wire::admin_outcome::Kind;
    let mut outcomes = outcomes.into_iter();
    let all = checked.into_iter().filter_map(|change| match change {
        Ok(warning) => Some(outcomes.next()?.map(|changed| (changed, warning))),
        Err(why) => Some(Err(Refusal::Refused(why))),
    });
    let outcomes = all.map(|outcome| {
        let (kind, why) = match outcome {
            Ok((true, warning)) => (Kind::Changed, warning),
            Ok((false, warning)) => (Kind::Unchanged, warning),
            Err(Refusal::Differs(why)) => (Kind::Differs, why),
            Err(Refusal::Refused(why)) => (Kind::Refused, why),
        };
        wire::AdminOutcome { kind: kind.into(), why }
    });
    wire::AdministerReply { outcomes: outcomes.collect() }
}
