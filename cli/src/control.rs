//! Connects to a broker's `Control` service over mutual TLS.

pub(crate) mod management;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity};
use understudy_proto::Role;
use understudy_proto::control_client::ControlClient;

/// The name that a broker's certificate must contain, regardless of the address used.
const CERTIFICATE_NAME: &str = "localhost";
/// A loopback connection succeeds or fails immediately, unless the broker is frozen.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1000);
/// The largest HTTP/2 frame. With the default of 16 KiB, a backup takes many more system calls.
const FRAME_BYTES: u32 = 256 << 10;

#[derive(Clone)]
pub(crate) struct Tls(ClientTlsConfig);

#[derive(Debug, thiserror::Error)]
pub(crate) enum ControlError {
    #[error("cannot read {}: {source}", path.display())]
    Read { path: PathBuf, source: std::io::Error },
    #[error("cannot set up TLS for {address}: {source}")]
    Certificates { address: SocketAddr, source: tonic::transport::Error },
    #[error("cannot connect to the broker at {address}: {source}")]
    Unreachable { address: SocketAddr, source: tonic::transport::Error },
}

impl Tls {
    pub(crate) fn read(dir: &Path) -> Result<Self, ControlError> {
        let read = |file: &str| {
            let path = dir.join(file);
            std::fs::read(&path).map_err(|source| ControlError::Read { path, source })
        };
        Ok(Self::from_pem(&read("ca.crt")?, &read("tls.crt")?, &read("tls.key")?))
    }

    pub(crate) fn from_pem(ca: &[u8], certificate: &[u8], key: &[u8]) -> Self {
        let (ca, identity) = (Certificate::from_pem(ca), Identity::from_pem(certificate, key));
        Self(ClientTlsConfig::new().ca_certificate(ca).identity(identity).domain_name(CERTIFICATE_NAME))
    }
}

/// Returns a client that connects on first use and reconnects after a failure.
pub(crate) fn client(address: SocketAddr, tls: &Tls) -> Result<ControlClient<Channel>, ControlError> {
    Ok(ControlClient::new(endpoint(address, tls)?.connect_lazy()))
}

/// Connects now, so that a failure to connect can be told apart from a request that may have been received.
pub(crate) async fn connected(address: SocketAddr, tls: &Tls) -> Result<Channel, ControlError> {
    let dialled = endpoint(address, tls)?.connect().await;
    dialled.map_err(|source| ControlError::Unreachable { address, source })
}

/// The caller's name in the broker's log.
pub(crate) fn administrator() -> String {
    std::env::var("USER").map_or_else(|_| "command line".to_owned(), |user| format!("{user} (command line)"))
}

pub(crate) fn role_name(role: Role) -> &'static str {
    match role {
        Role::Unspecified => "unknown",
        Role::Recovering => "recovering",
        Role::Idle => "idle",
        Role::CatchingUp => "catching-up",
        Role::Backup => "backup",
        Role::Primary => "primary",
        Role::Ended => "ended",
    }
}

fn endpoint(address: SocketAddr, tls: &Tls) -> Result<Endpoint, ControlError> {
    let endpoint = Endpoint::from_shared(format!("https://{address}"))
        .and_then(|endpoint| endpoint.tls_config(tls.0.clone()))
        .map_err(|source| ControlError::Certificates { address, source })?;
    Ok(endpoint.connect_timeout(CONNECT_TIMEOUT).tcp_nodelay(true).max_frame_size(FRAME_BYTES))
}
