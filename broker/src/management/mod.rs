//! Connects [`understudy_management`] to the broker process.
//!
//! Every broker listens and serves the console's files. Only the primary answers the API: a backup forwards each request over
//! gRPC (`forward`, `service`). In a group, the primary may pass it on to other sets (`sets`).

mod forward;
mod host;
mod listener;
mod places;
mod queue_metrics;
mod rabbitmq_metrics;
mod service;
mod sets;

use std::sync::Arc;

use understudy_management::{Api, Options, Replica, Settings};
use understudy_net::tls::AmqpsMetrics;

use self::host::Process;
pub(crate) use self::queue_metrics::QueueMetrics;
#[cfg(test)]
pub(crate) use self::queue_metrics::example as example_queue_metrics;
pub(crate) use self::rabbitmq_metrics::Endpoint;
use self::sets::OtherSets;
use crate::amqp::Amqp;
use crate::config::{Config, Users};
use crate::links::Links;
use crate::peers::{ControlService, Dialer};

pub(crate) struct Management {
    api: Arc<Api>,
    config: Arc<Config>,
    amqp: Arc<Amqp>,
    dialer: Dialer,
    compatible_version: &'static str,
}

impl Management {
    pub(crate) fn start(
        config: Arc<Config>,
        amqp: Arc<Amqp>,
        links: Arc<Links>,
        control: ControlService,
        dialer: Dialer,
        tls_metrics: Option<AmqpsMetrics>,
        compatible_version: &'static str,
    ) -> Arc<Self> {
        let replica = Replica {
            events: control.events.clone(),
            clients: amqp.clients.clone(),
            shared: amqp.shared.clone(),
            reader: amqp.reader.clone(),
        };
        let settings = Settings {
            cluster: config.cluster.clone(),
            compatible_version,
            admits_guest: config.users == Users::OpenGuest,
            max_message_bytes: config.max_message_size,
            max_connections: config.clients.max_connections,
        };
        let host = Process::new(config.clone(), amqp.clone(), links, control, dialer.clone(), tls_metrics);
        let sets = OtherSets::new(amqp.clone(), config.name.to_string());
        let mut options = Options::default();
        options.memory_limit = config.memory_limit;
        options.redacts_link_passwords = config.management.redact_link_passwords;
        let api = Api::start_with(Box::new(host), Box::new(sets), replica, settings, amqp.connections.clone(), options);
        Arc::new(Self { api, config, amqp, dialer, compatible_version })
    }

    pub(crate) fn queue_metrics(&self) -> QueueMetrics {
        QueueMetrics::new(self.api.clone(), self.config.clone(), self.amqp.shared.clone(), self.compatible_version)
    }
}
