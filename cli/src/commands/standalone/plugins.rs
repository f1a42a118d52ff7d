//! The RabbitMQ plugins whose function is built in.

const BUILT_IN: [&str; 14] = [
    "rabbitmq_amqp1_0",
    "rabbitmq_auth_mechanism_ssl",
    "rabbitmq_consistent_hash_exchange",
    "rabbitmq_delayed_message_exchange",
    "rabbitmq_federation",
    "rabbitmq_federation_management",
    "rabbitmq_federation_prometheus",
    "rabbitmq_management",
    "rabbitmq_management_agent",
    "rabbitmq_prometheus",
    "rabbitmq_shovel",
    "rabbitmq_shovel_management",
    "rabbitmq_shovel_prometheus",
    "rabbitmq_web_dispatch",
];

pub(crate) fn is_built_in(plugin: &str) -> bool {
    BUILT_IN.contains(&plugin)
}
