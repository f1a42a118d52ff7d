//! How a gateway describes itself to the brokers, for `understudy gateway status`.

use std::net::SocketAddr;

/// A client property of every session: `KIND VERSION HOST`.
pub(crate) const PROPERTY: &str = "understudy.gateway.instance";

/// A gateway that listens only on loopback shares its clients' pod or machine, and counts as a sidecar.
pub(crate) fn describe(listeners: [Option<SocketAddr>; 2]) -> String {
    let is_sidecar: bool = listeners.iter().flatten().all(|address| address.ip().is_loopback());
    let kind: &str = if is_sidecar { "sidecar" } else { "shared" };
    let host: String = std::env::var("HOSTNAME").unwrap_or_else(|_| "-".into());
    format!("{kind} {} {host}", env!("CARGO_PKG_VERSION"))
}
