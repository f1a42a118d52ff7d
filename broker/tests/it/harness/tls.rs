//! The client side of TLS, and the certificates of both sides.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
pub(crate) use understudy_testkit::{Authority, Pair};

use super::{Settings, free_ports, loopback};

/// A client's transport: plain TCP or TLS.
pub(crate) trait Stream: Read + Write + Send {
    fn socket(&self) -> &TcpStream;

    /// Shuts down the sending side of the socket.
    fn hang_up(&mut self) {
        _ = self.socket().shutdown(Shutdown::Write);
    }
}

impl Stream for TcpStream {
    fn socket(&self) -> &TcpStream {
        self
    }
}

type Encrypted = StreamOwned<ClientConnection, TcpStream>;

impl Stream for Encrypted {
    fn socket(&self) -> &TcpStream {
        &self.sock
    }
}

/// The certificate directory and the address of a broker's AMQPS listener.
pub(crate) struct Amqps {
    directory: PathBuf,
    pub(crate) address: SocketAddr,
}

impl Amqps {
    /// Configures a broker's AMQPS listener, with `authority` as the CA for client certificates.
    pub(crate) fn give(settings: &mut Settings, directory: PathBuf, authority: &Authority, pair: &Pair) -> Self {
        std::fs::create_dir_all(&directory).unwrap();
        let [port] = free_ports();
        let amqps = Self { directory, address: loopback(port) };
        amqps.write(&pair.certificate, &pair.key);
        std::fs::write(amqps.directory.join("ca.crt"), &authority.certificate).unwrap();
        let path = |file: &str| amqps.directory.join(file).display().to_string();
        settings.extra.extend(
            [
                ("--amqps-listen", amqps.address.to_string()),
                ("--amqps-cert", path("tls.crt")),
                ("--amqps-key", path("tls.key")),
                ("--amqps-client-ca", path("ca.crt")),
            ]
            .into_iter()
            .flat_map(|(option, value)| [option.to_owned(), value]),
        );
        amqps
    }

    pub(crate) fn write(&self, certificate: &str, key: &str) {
        std::fs::write(self.directory.join("tls.crt"), certificate).unwrap();
        std::fs::write(self.directory.join("tls.key"), key).unwrap();
    }

    pub(crate) fn directory(&self) -> &Path {
        &self.directory
    }
}

/// Changes the version of the certificate to 1. That is checked before the signature, which no longer matches.
pub(crate) fn of_version_1(pair: Pair) -> Pair {
    let mut der = CertificateDer::from_pem_slice(pair.certificate.as_bytes()).unwrap().to_vec();
    let version = der.windows(5).position(|bytes| bytes == [0xa0, 3, 2, 1, 2]).unwrap();
    der[version + 4] = 0;
    let certificate = format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", STANDARD.encode(der));
    Pair { certificate, ..pair }
}

/// Trusts `authority` and presents `pair`, if given, as the client certificate. Returns after the handshake.
pub(crate) fn connect_tls(to: SocketAddr, authority: &Authority, pair: Option<&Pair>) -> std::io::Result<Encrypted> {
    connect_tls_by(to, authority, pair, rustls::DEFAULT_VERSIONS)
}

pub(crate) fn connect_tls_by(
    to: SocketAddr,
    authority: &Authority,
    pair: Option<&Pair>,
    versions: &[&'static rustls::SupportedProtocolVersion],
) -> std::io::Result<Encrypted> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(authority.certificate.as_bytes()).unwrap()).unwrap();
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ClientConfig::builder_with_provider(provider).with_protocol_versions(versions).unwrap();
    let builder = builder.with_root_certificates(roots);
    let config = match pair {
        None => builder.with_no_client_auth(),
        Some(pair) => {
            let certificate = CertificateDer::from_pem_slice(pair.certificate.as_bytes()).unwrap();
            let key = PrivateKeyDer::from_pem_slice(pair.key.as_bytes()).unwrap();
            // Unchecked, so that a test can show a certificate that rustls refuses.
            let key = rustls::crypto::ring::sign::any_supported_type(&key).unwrap();
            builder
                .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(CertifiedKey::new(vec![certificate], key))))
        }
    };
    let connection = ClientConnection::new(Arc::new(config), ServerName::try_from("localhost").unwrap()).unwrap();
    let socket = TcpStream::connect(to)?;
    socket.set_read_timeout(Some(super::PATIENCE))?;
    let mut stream = StreamOwned::new(connection, socket);
    while stream.conn.is_handshaking() {
        stream.conn.complete_io(&mut stream.sock)?;
    }
    Ok(stream)
}
