//! Connects [`understudy_management`] to the broker process.
//!
//! Every broker listens and serves the console's files. Only the primary answers the API: a backup forwards each request over
//! gRPC (`forward`, `service`). In a group, the primary may pass it on to other sets (`sets`).

mod console;
mod forward;
mod host;
mod listener;
mod places;
mod queue_metrics;
mod rabbitmq_metrics;
mod service;
mod sets;
mod statistics;

use std::sync::Arc;

use understudy_management::{Api, Connections, EventLog, Replica, Settings};

pub(crate) use self::host::Process;
pub(crate) use self::queue_metrics::QueueMetrics;
pub(crate) use self::rabbitmq_metrics::Endpoint;
pub(crate) use self::service::ViaGroupPort;
use self::sets::OtherSets;
use crate::amqp::BEHAVES_AS;
use crate::auth::Authenticator;
use crate::config::{Config, Users};
use crate::handle::CoreHandle;
use crate::peers::Dialer;

pub(crate) struct Management {
    api: Arc<Api>,
    auth: Arc<Authenticator>,
    config: Arc<Config>,
    core: CoreHandle,
    dialer: Dialer,
}

impl Management {
    pub(crate) fn start(host: Process, replica: Replica, connections: Arc<Connections>) -> Arc<Self> {
        let (config, core, dialer) = (host.config.clone(), host.control.core.clone(), host.dialer.clone());
        let auth: Arc<Authenticator> = host.auth.clone();
        let settings = Settings {
            cluster: config.cluster.clone(),
            compatible_version: BEHAVES_AS.1,
            admits_guest: config.users == Users::OpenGuest,
            max_message_bytes: config.max_message_size,
            max_connections: config.clients.max_connections,
            memory_limit: config.memory_limit,
            redacts_link_passwords: config.management.redact_link_passwords,
        };
        let sets = OtherSets::new(host.control.group.clone(), config.name.to_string());
        let api = Api::start(Box::new(host), Box::new(sets), replica, settings, connections);
        Arc::new(Self { api, auth, config, core, dialer })
    }

    pub(crate) fn event_log(&self) -> Arc<EventLog> {
        self.api.event_log()
    }

    pub(crate) fn queue_metrics(&self) -> QueueMetrics {
        QueueMetrics::new(self.api.clone(), self.config.clone(), self.core.shared().clone(), BEHAVES_AS.1)
    }
}
