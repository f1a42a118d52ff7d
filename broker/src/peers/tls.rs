//! Mutual TLS between the replicas, the operator and the CLI, whose certificates have a common CA.
//!
//! The files are polled and compared by content, because the kubelet replaces them. New connections use changed files
//! once these are stable and valid. Existing connections are not affected.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use prometheus::IntGauge;
use rustls::client::Resumption;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{PrivateKeyDer, ServerName};
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ServerConfig};
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio_rustls::server::TlsStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity};
use understudy_net::tls::{certificates, chain_expiry, roots};

use super::PacketService;
use super::packets::{PacketStream, WRITE_BYTES};
use super::socket::PeerSocket;

pub(super) type AcceptedStream = PacketStream<TlsStream<PeerSocket>>;
pub(super) type DialedStream = PacketStream<tokio_rustls::client::TlsStream<PeerSocket>>;

/// The application protocols (ALPN). A backup offers both, and a broker that does not replicate chooses gRPC.
const PACKETS: &[u8] = b"understudy-packets/1";
const GRPC: &[u8] = b"h2";

/// Every certificate has this name, so a peer is authenticated by its CA, whatever its address.
const CERTIFICATE_NAME: &str = "localhost";

/// A connection with an open call is pinged after this long without input, and closed if there is no answer. This
/// detects a peer that vanished without closing, as after a power failure or a network partition.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// On a slow network, the answer to a ping waits behind data that was sent earlier.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(10);

/// The HTTP/2 window of a stream. The default of 64 KiB would delay a batch of records.
const STREAM_WINDOW_BYTES: u32 = 8 << 20;

/// The largest window for the output of a proxied client.
pub(super) const RELAY_WINDOW_BYTES: u32 = 256 << 10;

/// The HTTP/2 window for its input.
const RELAY_INPUT_WINDOW_BYTES: u32 = 64 << 10;

/// Proxied clients that may share a connection. The connection's window covers all of their streams' windows, so
/// blocked publishers cannot stall the others.
pub(crate) const RELAY_STREAMS: u32 = 128;
const CONNECTION_WINDOW_BYTES: u32 = 2 * RELAY_STREAMS * STREAM_WINDOW_BYTES - 1;

/// The largest HTTP/2 frame. Each frame takes at least one system call, and the default is 16 KiB.
const FRAME_BYTES: u32 = 256 << 10;

/// The windows of a backlog connection, for one queue and in total. They are small, so that backlogs do not delay other
/// traffic in the network. Larger ones would help only with long round trips.
const BACKLOG_STREAM_WINDOW_BYTES: u32 = 1 << 20;
const BACKLOG_CONNECTION_WINDOW_BYTES: u32 = 4 << 20;

/// How long changed files must stay the same, so that a write in place has finished.
const SETTLE_DELAY: Duration = Duration::from_millis(250);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Concurrent handshakes, which take tens of KiB each. The limit is high, so that idle connections from an
/// unauthenticated client do not make replicas wait.
const MAX_HANDSHAKES: usize = 1024;
/// The pause after a failed accept, which usually means that no file descriptor is left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

pub(crate) type Incoming = ReceiverStream<Result<TlsStream<PeerSocket>, std::io::Error>>;

#[derive(Clone)]
pub(crate) struct Tls {
    directory: PathBuf,
    current: watch::Sender<Arc<Material>>,
    /// For the responses on connections that this value opens.
    stream_window_bytes: u32,
}

/// One version of the files, raw and parsed.
struct Material {
    contents: [Vec<u8>; 3],
    authority: Certificate,
    identity: Identity,
    /// In seconds since 1970. `None` if only rustls can parse the certificate.
    not_after: Option<i64>,
    server: Arc<ServerConfig>,
    /// Like `server`, but prefers packets.
    packet_server: Arc<ServerConfig>,
    packet_client: Arc<ClientConfig>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum TlsError {
    #[error("cannot read {}: {source}", path.display())]
    Read { path: PathBuf, source: std::io::Error },
    #[error("{} {what}", path.display())]
    Invalid { path: PathBuf, what: String },
}

impl Tls {
    /// Reads and validates the files, so that an invalid one is reported by name before anything else starts.
    pub(crate) fn read(directory: &Path) -> Result<Self, TlsError> {
        let material = Material::of(directory, contents(directory)?)?;
        let current = watch::Sender::new(Arc::new(material));
        Ok(Self { directory: directory.to_owned(), current, stream_window_bytes: STREAM_WINDOW_BYTES })
    }

    /// Reloads the files for as long as the process runs, and keeps the loaded certificate's expiry in `expiry`.
    pub(crate) async fn reload_on_change(self, expiry: IntGauge) {
        let export = move |tls: &Self| expiry.set(tls.current.borrow().not_after.unwrap_or(i64::MAX));
        export(&self);
        let reload = move || -> Result<(), TlsError> {
            if self.reload(|| std::thread::sleep(SETTLE_DELAY))? {
                export(&self);
                tracing::info!("loaded a new TLS certificate for replicas and the operator");
            }
            Ok(())
        };
        let report = |error: &str| {
            tracing::error!("the new certificate for replicas cannot be used; keeping the previous one: {error}");
        };
        understudy_net::reload::reporting("the TLS certificate for replicas", reload, report).await;
    }

    /// Loads the files if they have changed and are the same after `settle`. Returns whether it did.
    fn reload(&self, settle: impl FnOnce()) -> Result<bool, TlsError> {
        let read = contents(&self.directory)?;
        if read == self.current.borrow().contents {
            return Ok(false);
        }
        settle();
        let again = contents(&self.directory)?;
        if again != read {
            return Ok(false); // still being written
        }
        self.current.send_replace(Arc::new(Material::of(&self.directory, again)?));
        Ok(true)
    }

    /// Accepts gRPC connections from peers with a certificate from the CA, until the returned stream is dropped.
    pub(crate) fn incoming(&self, listener: TcpListener) -> Incoming {
        self.accept(listener, None)
    }

    /// Like [`Self::incoming`], and passes the connections that ask for packets to `packets`.
    pub(crate) fn incoming_with(&self, listener: TcpListener, packets: PacketService) -> Incoming {
        self.accept(listener, Some(packets))
    }

    fn accept(&self, listener: TcpListener, packets: Option<PacketService>) -> Incoming {
        let (done, connections) = mpsc::channel(1);
        let tls = self.clone();
        tokio::spawn(async move {
            let turns = Arc::new(Semaphore::new(MAX_HANDSHAKES));
            loop {
                let Ok(turn) = turns.clone().acquire_owned().await else { return };
                let stream = tokio::select! {
                    accepted = listener.accept() => match accepted {
                        Ok((stream, _)) => PeerSocket::new(stream),
                        Err(error) => {
                            tracing::warn!("cannot accept a gRPC connection: {error}");
                            tokio::time::sleep(ACCEPT_PAUSE).await;
                            continue;
                        }
                    },
                    () = done.closed() => return,
                };
                let material = tls.current.borrow().clone();
                let config = if packets.is_some() { &material.packet_server } else { &material.server };
                let (acceptor, done, packets) = (TlsAcceptor::from(config.clone()), done.clone(), packets.clone());
                tokio::spawn(async move {
                    if let Ok(Ok(mut stream)) = tokio::time::timeout(HANDSHAKE_TIMEOUT, acceptor.accept(stream)).await {
                        stream.get_mut().1.set_buffer_limit(Some(2 * WRITE_BYTES.max(FRAME_BYTES as usize)));
                        drop(turn);
                        match packets.filter(|_| stream.get_ref().1.alpn_protocol() == Some(PACKETS)) {
                            Some(packets) => packets.serve(PacketStream::new(stream)).await,
                            None => _ = done.send(Ok(stream)).await, // fails only if the server has stopped
                        }
                    }
                });
            }
        });
        ReceiverStream::new(connections)
    }

    /// The same certificates, for connections that carry proxied clients.
    pub(super) fn for_relays(self) -> Self {
        Self { stream_window_bytes: RELAY_WINDOW_BYTES, ..self }
    }

    pub(super) async fn connect(&self, address: SocketAddr) -> Result<Channel, tonic::transport::Error> {
        self.endpoint(address)?.connect_with_connector(tower::service_fn(move |_| dial(address))).await
    }

    /// Returns `None` if the peer serves only gRPC.
    pub(super) async fn connect_packets(&self, address: SocketAddr) -> std::io::Result<Option<DialedStream>> {
        let connector = TlsConnector::from(self.current.borrow().packet_client.clone());
        let name = ServerName::try_from(CERTIFICATE_NAME).map_err(std::io::Error::other)?;
        let stream = connector.connect(name, PeerSocket::connect(address).await?).await?;
        Ok((stream.get_ref().1.alpn_protocol() == Some(PACKETS)).then(|| PacketStream::new(stream)))
    }

    fn endpoint(&self, address: SocketAddr) -> Result<Endpoint, tonic::transport::Error> {
        let material = self.current.borrow().clone();
        let tls = ClientTlsConfig::new()
            .ca_certificate(material.authority.clone())
            .identity(material.identity.clone())
            .domain_name(CERTIFICATE_NAME);
        Ok(Endpoint::from_shared(format!("https://{address}"))?
            .tls_config(tls)?
            .max_frame_size(FRAME_BYTES)
            // Otherwise clients that disconnect abruptly would eventually end a shared connection.
            .http2_max_local_error_reset_streams(None)
            .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
            .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
            .initial_stream_window_size(self.stream_window_bytes)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES))
    }

    /// A separate connection for backlogs, so that live records never wait behind them. It connects on first use.
    /// Callers set their own timeouts.
    pub(crate) fn backlog_channel(&self, address: SocketAddr) -> Result<Channel, tonic::transport::Error> {
        let endpoint = self.endpoint(address)?;
        let endpoint = endpoint.initial_stream_window_size(BACKLOG_STREAM_WINDOW_BYTES);
        let endpoint = endpoint.initial_connection_window_size(BACKLOG_CONNECTION_WINDOW_BYTES);
        Ok(endpoint.connect_with_connector_lazy(tower::service_fn(move |_| dial(address))))
    }
}

async fn dial(address: SocketAddr) -> std::io::Result<TokioIo<PeerSocket>> {
    PeerSocket::connect(address).await.map(TokioIo::new)
}

/// Reads `ca.crt`, `tls.crt` and `tls.key`, in that order.
fn contents(directory: &Path) -> Result<[Vec<u8>; 3], TlsError> {
    let read = |file: &str| {
        let path = directory.join(file);
        let text =
            std::fs::read(&path).and_then(|bytes| understudy_text::decode_lossy(&bytes).map_err(std::io::Error::other));
        text.map(String::into_bytes).map_err(|source| TlsError::Read { path, source })
    };
    Ok([read("ca.crt")?, read("tls.crt")?, read("tls.key")?])
}

impl Material {
    fn of(directory: &Path, contents: [Vec<u8>; 3]) -> Result<Self, TlsError> {
        let invalid = |file: &str, what: String| TlsError::Invalid { path: directory.join(file), what };
        let [authority, certificate, key] = &contents;
        let roots = roots(authority).map_err(|what| invalid("ca.crt", what))?;
        let chain = certificates(certificate).map_err(|what| invalid("tls.crt", what))?;
        let not_after = chain_expiry(&chain).ok();
        let parsed = PrivateKeyDer::from_pem_slice(key)
            .map_err(|error| invalid("tls.key", format!("contains no private key: {error}")))?;
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let pair = CertifiedKey::from_der(chain, parsed, &provider)
            .and_then(|pair| pair.keys_match().map(|()| pair))
            .map_err(|error| match understudy_net::tls::old_version(&error) {
            Some(why) => invalid("tls.crt", format!("cannot be used: {why}")),
            None => invalid("tls.key", format!("does not match tls.crt: {error}")),
        })?;
        let unusable = |error: &dyn std::fmt::Display| invalid("ca.crt", format!("cannot be used: {error}"));
        let (roots, pair) = (Arc::new(roots), Arc::new(SingleCertAndKey::from(pair)));
        let mut client = ClientConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()
            .map_err(|error| unusable(&error))?
            .with_root_certificates(roots.clone())
            .with_client_cert_resolver(pair.clone());
        (client.alpn_protocols, client.resumption) = (vec![PACKETS.into(), GRPC.into()], Resumption::disabled());
        // Every client must present a certificate from the CA.
        let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider.clone()).build();
        let mut server = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|error| unusable(&error))?
            .with_client_cert_verifier(verifier.map_err(|error| unusable(&error))?)
            .with_cert_resolver(pair);
        server.alpn_protocols = vec![GRPC.into()];
        // Disable resumption: a resumed session could carry a certificate that is no longer trusted.
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
        let (authority, identity) = (Certificate::from_pem(authority), Identity::from_pem(certificate, key));
        let mut packet_server = server.clone();
        packet_server.alpn_protocols.insert(0, PACKETS.into());
        let (server, packet_server, packet_client) = (Arc::new(server), Arc::new(packet_server), Arc::new(client));
        Ok(Self { authority, identity, not_after, server, packet_server, packet_client, contents })
    }
}

/// A gRPC server with the same windows and keep-alives as the clients.
pub(crate) fn server_builder() -> tonic::transport::Server {
    tonic::transport::Server::builder()
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(FRAME_BYTES)
        // All clients on a shared connection may disconnect at once.
        .http2_max_pending_accept_reset_streams(Some(2 * RELAY_STREAMS as usize))
        .http2_keepalive_interval(Some(KEEP_ALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(KEEP_ALIVE_TIMEOUT))
}

/// For the port that receives proxied clients. Its other requests are small or rare, because records travel in responses.
pub(crate) fn relay_server_builder() -> tonic::transport::Server {
    server_builder().initial_stream_window_size(RELAY_INPUT_WINDOW_BYTES)
}

#[cfg(test)]
mod tests {
    use understudy_testkit::Authority;

    use super::*;

    async fn is_accepted(client: &Tls, server: &Tls) -> bool {
        use tokio_stream::StreamExt;
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut incoming = server.incoming(listener);
        let client = client.clone();
        let dial = tokio::spawn(async move { client.connect(address).await.is_ok() });
        let accepted = tokio::time::timeout(Duration::from_millis(500), incoming.next()).await;
        dial.abort();
        matches!(accepted, Ok(Some(Ok(_))))
    }

    /// The CA can be rotated without a restart if both CAs are trusted for a while.
    #[tokio::test]
    async fn the_ca_can_be_rotated_without_a_restart() {
        let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
        let (old, new) = (Authority::new(), Authority::new());
        dirs.iter().for_each(|dir| old.write_files(dir.path(), &old.certificate));
        let [a, b] = dirs.each_ref().map(|dir| Tls::read(dir.path()).unwrap());
        assert!(is_accepted(&a, &b).await);

        // Replica `a` already trusts the new CA, and `b` does not yet.
        let both = format!("{}{}", old.certificate, new.certificate);
        old.write_files(dirs[0].path(), &both);
        assert!(a.reload(|| {}).unwrap() && !b.reload(|| {}).unwrap());
        assert!(is_accepted(&a, &b).await && is_accepted(&b, &a).await);
        old.write_files(dirs[1].path(), &both);
        assert!(b.reload(|| {}).unwrap());
        new.write_files(dirs[0].path(), &both);
        assert!(a.reload(|| {}).unwrap());
        assert!(is_accepted(&a, &b).await && is_accepted(&b, &a).await);
        new.write_files(dirs[1].path(), &new.certificate);
        assert!(b.reload(|| {}).unwrap());
        assert!(is_accepted(&a, &b).await && is_accepted(&b, &a).await);
        old.write_files(dirs[0].path(), &old.certificate);
        assert!(a.reload(|| {}).unwrap());
        assert!(!is_accepted(&a, &b).await && !is_accepted(&b, &a).await);
    }

    /// As a fenced broker does.
    #[tokio::test]
    async fn a_peer_that_serves_only_grpc_is_recognised() {
        let dir = tempfile::tempdir().unwrap();
        understudy_testkit::write_certificates(dir.path());
        let (tls, listener) = (Tls::read(dir.path()).unwrap(), TcpListener::bind("127.0.0.1:0").await.unwrap());
        let address = listener.local_addr().unwrap();
        let _incoming = tls.incoming(listener);
        assert!(tls.connect_packets(address).await.unwrap().is_none());
    }

    #[test]
    fn invalid_or_changing_files_are_not_loaded() {
        let dir = tempfile::tempdir().unwrap();
        let authority = Authority::new();
        authority.write_files(dir.path(), &authority.certificate);
        let tls = Tls::read(dir.path()).unwrap();
        let before = tls.current.borrow().clone();
        std::fs::write(dir.path().join("tls.key"), "no key").unwrap();
        assert!(tls.reload(|| {}).unwrap_err().to_string().contains("tls.key contains no private key"));
        assert!(Arc::ptr_eq(&before, &tls.current.borrow()));
        // Files that change again during the pause are loaded only by the next poll.
        authority.write_files(dir.path(), &authority.certificate);
        let path = dir.path().to_owned();
        assert!(!tls.reload(|| authority.write_files(&path, &authority.certificate)).unwrap());
        assert!(tls.reload(|| {}).unwrap());
    }
}
