//! Connects to the broker that a URI names, with the credentials that the URI contains or refers to.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use understudy_definitions::links::{Remote, Uri};
use understudy_net::read_buffer::ReadBuffer;
use understudy_net::tls::explain;
use understudy_protocol::ClientConfig;
use understudy_sockets::SocketAccount;

use super::Host;
use super::Socket;

/// The timeout for reading credentials, the DNS lookup, and the TCP and TLS handshakes together.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The files of one subdirectory of `--link-credentials-dir`.
#[derive(Default)]
struct Credentials {
    username: Option<String>,
    password: Option<String>,
    ca: Option<String>,
    certificate: Option<String>,
    key: Option<String>,
}

/// `vhost` is the default for a local URI, and `name` is the connection's display name. Errors contain no credentials.
pub(crate) async fn dial(host: &Host, uri: &Uri, vhost: &str, name: &str) -> Result<(Socket, ClientConfig), String> {
    let mut config = ClientConfig::default();
    config.client_properties = config.client_properties.with("connection_name", name);
    let Some(remote) = &uri.remote else {
        (config.virtual_host, config.heartbeat_seconds) = (uri.vhost.as_deref().unwrap_or(vhost).to_owned(), 0);
        return Ok((Socket::new(host.local.clone().connect_link(), ReadBuffer::default()), config));
    };
    config.virtual_host = uri.vhost.as_deref().unwrap_or("/").to_owned();
    let connected = tokio::time::timeout(TIMEOUT, connect(remote, host.credentials_dir.as_deref(), &mut config)).await;
    match connected.unwrap_or_else(|_| Err(anyhow!("no answer within {TIMEOUT:?}"))) {
        Ok(socket) => Ok((socket, config)),
        Err(error) => Err(format!("cannot connect to {uri}: {error:#}")),
    }
}

pub(super) async fn connect(
    remote: &Remote,
    directory: Option<&Path>,
    config: &mut ClientConfig,
) -> anyhow::Result<Socket> {
    let credentials = match (&remote.credentials, directory) {
        (Some(name), Some(directory)) => Credentials::read(&directory.join(name)).await?,
        (Some(name), None) => bail!("it needs the credentials '{name}'; start the broker with --link-credentials-dir"),
        (None, _) => Credentials::default(),
    };
    let line = |text: &String| text.trim_end_matches(['\r', '\n']).to_owned();
    if let Some(user) = remote.user.clone().or(credentials.username.as_ref().map(line)) {
        config.user = user;
    }
    if let Some(password) = remote.password.clone().or(credentials.password.as_ref().map(line)) {
        config.password = password;
    }
    config.external = remote.external;
    config.heartbeat_seconds = remote.heartbeat_seconds.unwrap_or(config.heartbeat_seconds);

    let tls = remote.tls.then(|| credentials.tls()).transpose()?;
    let stream = TcpStream::connect((remote.host.as_str(), remote.port)).await?;
    stream.set_nodelay(true)?;
    let stream = SocketAccount::of_process().add_outgoing(stream);
    let Some(tls) = tls else { return Ok(Socket::new(stream, ReadBuffer::default())) };
    let name = ServerName::try_from(remote.server_name.as_ref().unwrap_or(&remote.host).clone())?;
    let stream = tls.connect(name, stream).await.map_err(|error| anyhow!("TLS handshake: {}", explain(&error)))?;
    Ok(Socket::new(stream, ReadBuffer::default()))
}

impl Credentials {
    async fn read(directory: &Path) -> anyhow::Result<Self> {
        tokio::fs::metadata(directory).await.with_context(|| format!("cannot read {}", directory.display()))?;
        let read = async |name: &str| {
            let path = directory.join(name);
            let text = match tokio::fs::read(&path).await {
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
                read => read.map_err(anyhow::Error::from).and_then(|bytes| Ok(understudy_text::decode(&bytes)?)),
            };
            text.map(Some).with_context(|| format!("cannot read {}", path.display()))
        };
        Ok(Self {
            username: read("username").await?,
            password: read("password").await?,
            ca: read("ca.crt").await?,
            certificate: read("tls.crt").await?,
            key: read("tls.key").await?,
        })
    }

    /// Without `ca.crt`, the public CAs are trusted.
    fn tls(&self) -> anyhow::Result<TlsConnector> {
        let certificates = |pem: &str| CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<Vec<_>, _>>();
        let mut roots = RootCertStore::empty();
        match &self.ca {
            Some(ca) => _ = roots.add_parsable_certificates(certificates(ca).context("ca.crt is not in PEM format")?),
            None => roots.extend(webpki_roots::TLS_SERVER_ROOTS.iter().cloned()),
        }
        ensure!(!roots.is_empty(), "ca.crt has no valid certificate");
        let builder = rustls::ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
        let builder = builder.with_safe_default_protocol_versions()?.with_root_certificates(roots);
        let config = match (&self.certificate, &self.key) {
            (Some(chain), Some(key)) => {
                // The parser's error may quote a line of the key.
                let key =
                    PrivateKeyDer::from_pem_slice(key.as_bytes()).ok().context("tls.key has no key in PEM format")?;
                let config =
                    builder.with_client_auth_cert(certificates(chain).context("tls.crt is not in PEM format")?, key);
                config.map_err(|error| anyhow!("cannot use tls.crt and tls.key: {}", explain(&error)))?
            }
            (None, None) => builder.with_no_client_auth(),
            _ => bail!("a client certificate needs both tls.crt and tls.key"),
        };
        Ok(Arc::new(config).into())
    }
}
