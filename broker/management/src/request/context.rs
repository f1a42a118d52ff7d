//! The settings and the state that all requests share.

use std::sync::Arc;

use crate::request::budget::Budget;
use crate::state::connections::Connections;
use crate::state::host::{Host, NodeReport};
use crate::state::primary::{Primary, Replica};
use crate::state::problems::Monitor;
use crate::state::statistics::Statistics;

pub struct Settings {
    pub cluster: String,
    /// The version of RabbitMQ that clients should assume.
    pub compatible_version: &'static str,
    /// There is no users file, so the built-in user `guest` can log in.
    pub admits_guest: bool,
    pub max_message_bytes: u64,
    pub max_connections: usize,
    /// The bytes of memory that the process may use. The API's budget follows from it.
    pub memory_limit: u64,
    /// Also redact the passwords of a link for an administrator who reads its parameter.
    pub redacts_link_passwords: bool,
}

/// The part of the API that handlers may use.
pub(crate) struct ApiContext {
    host: Box<dyn Host>,
    primary: Primary,
    settings: Settings,
    connections: Arc<Connections>,
    statistics: Statistics,
    monitor: Monitor,
    budget: Budget,
}

impl ApiContext {
    pub(crate) fn new(
        host: Box<dyn Host>,
        replica: Replica,
        settings: Settings,
        connections: Arc<Connections>,
    ) -> Self {
        Self {
            host,
            primary: Primary::new(replica),
            budget: Budget::new(settings.memory_limit),
            settings,
            connections,
            statistics: Statistics::default(),
            monitor: Monitor::default(),
        }
    }

    /// This process's report, in any role.
    pub(crate) fn report(&self) -> NodeReport {
        NodeReport { failovers: self.statistics.failovers(), ..self.host.own_report() }
    }

    pub(crate) fn monitor(&self) -> &Monitor {
        &self.monitor
    }

    pub(crate) fn budget(&self) -> &Budget {
        &self.budget
    }

    pub(crate) fn host(&self) -> &dyn Host {
        &*self.host
    }

    pub(crate) fn primary(&self) -> &Primary {
        &self.primary
    }

    pub(crate) fn settings(&self) -> &Settings {
        &self.settings
    }

    pub(crate) fn connections(&self) -> &Connections {
        &self.connections
    }

    pub(crate) fn statistics(&self) -> &Statistics {
        &self.statistics
    }
}
