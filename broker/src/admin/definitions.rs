//! Converts the core's definitions to their wire form, in messages of a bounded size.

use understudy_core::{BindingDefinition, Definitions, UserDefinition, VhostDefinition};
use understudy_proto as wire;
use understudy_record::{ExchangeSpec, HashAlgorithm, Permission, PolicySpec, QueueSpec, ShortStr, TopicPermission};

use super::parameters;

/// The limit on definitions of each kind in one stream message. It keeps a message far below gRPC's size limit.
const DEFINITIONS_PER_MESSAGE: usize = 500;

pub(crate) fn definitions(definitions: Definitions) -> Vec<wire::Definitions> {
    let Definitions {
        vhosts,
        users,
        has_open_guest,
        permissions,
        topic_permissions,
        policies,
        exchanges,
        queues,
        bindings,
        default_queue_types,
        global_parameters,
        parameters,
    } = definitions;
    let mut messages = vec![wire::Definitions { open_guest: has_open_guest, ..wire::Definitions::default() }];
    let permissions = permissions.into_iter().map(|(user, vhost, Permission { configure, write, read })| {
        wire::PermissionDefinition { user: text(&user), vhost: text(&vhost), configure, write, read }
    });
    let topics = topic_permissions.into_iter().map(|(user, vhost, exchange, TopicPermission { write, read })| {
        let exchange = exchange.bytes().clone();
        wire::TopicPermissionDefinition { user: text(&user), vhost: text(&vhost), exchange, write, read }
    });
    fill(&mut messages, vhosts.into_iter().map(vhost_to_wire), |message| &mut message.vhosts);
    fill(&mut messages, users.into_iter().map(user_to_wire), |message| &mut message.users);
    fill(&mut messages, permissions, |message| &mut message.permissions);
    fill(&mut messages, topics, |message| &mut message.topic_permissions);
    fill(&mut messages, policies.into_iter().map(policy_to_wire), |message| &mut message.policies);
    fill(&mut messages, exchanges.into_iter().map(exchange_to_wire), |message| &mut message.exchanges);
    fill(&mut messages, queues.into_iter().map(queue_to_wire), |message| &mut message.queues);
    fill(&mut messages, bindings.into_iter().map(binding_to_wire), |message| &mut message.bindings);
    let types = default_queue_types.into_iter().map(|(vhost, queue_type)| wire::DefaultQueueType {
        vhost: text(&vhost),
        queue_type: queue_type.name().to_owned(),
    });
    fill(&mut messages, types, |message| &mut message.default_queue_types);
    // One per message, because a value can be large.
    messages.extend(global_parameters.into_iter().map(|(name, value)| wire::Definitions {
        global_parameters: vec![wire::GlobalParameter { name: text(&name), value }],
        ..wire::Definitions::default()
    }));
    let parameters = parameters.into_iter().map(parameters::to_wire);
    messages.extend(parameters.map(|it| wire::Definitions { parameters: vec![it], ..wire::Definitions::default() }));
    messages
}

/// Splits the exchanges, queues and bindings of `whole` into messages of a bounded size.
pub(crate) fn topology_messages(whole: wire::Definitions) -> Vec<wire::Definitions> {
    let mut messages = vec![wire::Definitions::default()];
    fill(&mut messages, whole.exchanges.into_iter(), |message| &mut message.exchanges);
    fill(&mut messages, whole.queues.into_iter(), |message| &mut message.queues);
    fill(&mut messages, whole.bindings.into_iter(), |message| &mut message.bindings);
    messages
}

/// Appends `items` to the list that `of` selects, adding messages as needed. The next kind starts a new message.
fn fill<T>(
    messages: &mut Vec<wire::Definitions>,
    items: impl Iterator<Item = T>,
    of: impl Fn(&mut wire::Definitions) -> &mut Vec<T>,
) {
    for (at, item) in items.enumerate() {
        if at % DEFINITIONS_PER_MESSAGE == 0 && at > 0 {
            messages.push(wire::Definitions::default());
        }
        if let Some(last) = messages.last_mut() {
            of(last).push(item);
        }
    }
    messages.push(wire::Definitions::default());
}

fn vhost_to_wire(VhostDefinition { spec, limits }: VhostDefinition) -> wire::VhostDefinition {
    wire::VhostDefinition {
        name: text(&spec.name),
        description: spec.description,
        tags: spec.tags.iter().map(text).collect(),
        max_connections: limits.max_connections,
        max_queues: limits.max_queues,
    }
}

fn user_to_wire(UserDefinition { spec, limits }: UserDefinition) -> wire::UserDefinition {
    let algorithm = match spec.password.algorithm {
        HashAlgorithm::Argon2id => wire::HashAlgorithm::Argon2id,
        HashAlgorithm::RabbitSha256 => wire::HashAlgorithm::RabbitSha256,
        HashAlgorithm::RabbitSha512 => wire::HashAlgorithm::RabbitSha512,
    };
    wire::UserDefinition {
        name: text(&spec.name),
        algorithm: algorithm.into(),
        password_hash: spec.password.text,
        tags: spec.tags.iter().map(text).collect(),
        max_connections: limits.max_connections,
        max_channels: limits.max_channels,
    }
}

fn policy_to_wire((vhost, operator, spec): (ShortStr, bool, PolicySpec)) -> wire::PolicyDefinition {
    wire::PolicyDefinition {
        vhost: text(&vhost),
        operator,
        name: text(&spec.name),
        pattern: spec.pattern,
        apply_to: spec.apply_to.name().to_owned(),
        priority: spec.priority,
        definition: spec.definition,
    }
}

fn exchange_to_wire((vhost, spec): (ShortStr, ExchangeSpec)) -> wire::ExchangeDefinition {
    let (kind, arguments) = spec.kind.declaration(&spec.arguments);
    wire::ExchangeDefinition {
        vhost: text(&vhost),
        name: spec.name.bytes().clone(),
        r#type: kind.to_owned(),
        durable: spec.durable,
        auto_delete: spec.auto_delete,
        internal: spec.internal,
        arguments,
    }
}

fn queue_to_wire((vhost, spec): (ShortStr, QueueSpec)) -> wire::QueueDefinition {
    wire::QueueDefinition {
        vhost: text(&vhost),
        name: spec.name.bytes().clone(),
        durable: spec.durable,
        auto_delete: spec.auto_delete,
        arguments: spec.arguments,
    }
}

fn binding_to_wire(binding: BindingDefinition) -> wire::BindingDefinition {
    wire::BindingDefinition {
        vhost: text(&binding.vhost),
        source: binding.source.bytes().clone(),
        destination: binding.destination.bytes().clone(),
        to_queue: binding.to_queue,
        routing_key: binding.routing_key.bytes().clone(),
        arguments: binding.arguments,
    }
}

fn text(name: &ShortStr) -> String {
    name.to_text().into_owned()
}
