//! Binds the broker's listening sockets.

use std::time::Duration;

use anyhow::Context;
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::config::Config;

/// Connections that may wait to be accepted. After a failover thousands arrive at once, and each one that does not fit
/// is delayed by a second. The kernel lowers the value to `net.core.somaxconn`.
const LISTEN_BACKLOG: u32 = 8192;

pub(super) struct GrpcListeners {
    pub(super) cluster: TcpListener,
    pub(super) standby: Option<TcpListener>,
    pub(super) group: Option<TcpListener>,
}

impl GrpcListeners {
    pub(super) fn bind(config: &Config) -> anyhow::Result<Self> {
        Ok(Self {
            cluster: listen(config, config.grpc_listen, "grpc-listen")?,
            standby: config.standby.listen.map(|address| listen(config, address, "standby-listen")).transpose()?,
            group: config.group.as_ref().map(|group| listen(config, group.listen, "group-listen")).transpose()?,
        })
    }
}

pub(super) struct ClientListeners {
    pub(super) plain: Option<TcpListener>,
    pub(super) tls: Option<TcpListener>,
    pub(super) management: Option<TcpListener>,
    pub(super) management_tls: Option<TcpListener>,
}

impl ClientListeners {
    pub(super) fn bind(config: &Config) -> anyhow::Result<Self> {
        let Config { clients, management, .. } = config;
        let bind = |address: Option<_>, option| address.map(|address| listen(config, address, option)).transpose();
        Ok(Self {
            plain: bind(clients.amqp_listen, "amqp-listen")?,
            tls: bind(clients.tls.as_ref().map(|tls| tls.listen), "amqps-listen")?,
            management: bind(management.listen, "management-listen")?,
            management_tls: bind(management.tls_listen, "management-tls-listen")?,
        })
    }
}

pub(super) fn listen(config: &Config, address: std::net::SocketAddr, option: &str) -> anyhow::Result<TcpListener> {
    understudy_net::listen::bind(address, config.dual_stack, LISTEN_BACKLOG)
        .with_context(|| format!("cannot listen on {address}; choose another address with --{option}"))
}

/// Waits for the file of `--hold-clients-until`. Returns `false` if the core thread has `ended` first.
pub(super) async fn await_release(config: &Config, ended: &watch::Receiver<bool>) -> bool {
    const INTERVAL: Duration = Duration::from_millis(10);
    while config.hold_clients_until.as_ref().is_some_and(|file| !file.exists()) {
        if *ended.borrow() {
            return false;
        }
        tokio::time::sleep(INTERVAL).await;
    }
    true
}
