//! The connection to a broker: TCP, with or without TLS. This module knows no AMQP.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use understudy_sockets::{MeteredStream, SocketAccount};

/// TLS settings for verifying brokers. No client certificate is presented.
#[derive(Clone, Debug)]
pub struct Tls {
    config: watch::Sender<Arc<ClientConfig>>,
    server_name: ServerName<'static>,
}

/// Why TLS settings are unusable.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// The CA certificates are not in PEM format.
    #[error("cannot read the CA certificates: {0}; expected one or more PEM CERTIFICATE blocks")]
    Pem(String),
    /// A PEM block does not hold a usable certificate.
    #[error("invalid CA certificate: {0}")]
    Certificate(#[from] rustls::Error),
    /// The server name is malformed.
    #[error("invalid TLS server name {0:?}; expected a DNS name or an IP address, without a port")]
    ServerName(String),
}

impl Tls {
    /// Trusts the PEM-encoded CA certificates in `ca_pem`. Every broker's certificate must be valid for `server_name`,
    /// whichever address the broker is reached at.
    ///
    /// # Errors
    /// If there is no certificate, one is invalid, or `server_name` is neither a DNS name nor an IP address.
    pub fn new(ca_pem: &[u8], server_name: &str) -> Result<Self, TlsError> {
        Ok(Self { config: watch::Sender::new(trusting(ca_pem)?), server_name: parse_server_name(server_name)? })
    }

    /// A clone that expects another name in the brokers' certificates.
    ///
    /// # Errors
    /// If `server_name` is neither a DNS name nor an IP address.
    pub fn with_server_name(&self, server_name: &str) -> Result<Self, TlsError> {
        Ok(Self { config: self.config.clone(), server_name: parse_server_name(server_name)? })
    }

    /// Replaces the trusted CA certificates of this value and all its clones. Open connections are not affected.
    ///
    /// # Errors
    /// If there is no certificate, or one is invalid. The previous certificates then stay in use.
    pub fn replace_ca(&self, ca_pem: &[u8]) -> Result<(), TlsError> {
        self.config.send_replace(trusting(ca_pem)?);
        Ok(())
    }
}

fn parse_server_name(name: &str) -> Result<ServerName<'static>, TlsError> {
    ServerName::try_from(name.to_owned()).map_err(|_| TlsError::ServerName(name.to_owned()))
}

fn trusting(ca_pem: &[u8]) -> Result<Arc<ClientConfig>, TlsError> {
    let pem = understudy_text::decode_lossy(ca_pem).map_err(|error| TlsError::Pem(error.to_string()))?;
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(pem.as_bytes()) {
        roots.add(certificate.map_err(|error| TlsError::Pem(error.to_string()))?)?;
    }
    if roots.is_empty() {
        return Err(TlsError::Pem("no certificate found".to_owned()));
    }
    let builder = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
    Ok(Arc::new(builder.with_safe_default_protocol_versions()?.with_root_certificates(roots).with_no_client_auth()))
}

/// A connection to a broker. With TLS, written data may stay buffered until the stream is flushed.
#[derive(Debug)]
pub struct Stream(Kind);

#[derive(Debug)]
enum Kind {
    Plain(MeteredStream),
    Encrypted(Box<TlsStream<MeteredStream>>),
}

impl Stream {
    /// Includes the TLS handshake. The caller sets the time limit.
    pub(crate) async fn connect(address: SocketAddr, tls: Option<&Tls>) -> io::Result<Self> {
        let socket = TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        let socket = SocketAccount::of_process().add_outgoing(socket);
        let Some(tls) = tls else { return Ok(Self(Kind::Plain(socket))) };
        let connector = TlsConnector::from(tls.config.borrow().clone());
        // Boxed, because the handshake's state would add kilobytes to the future of every caller.
        let handshake = Box::pin(connector.connect(tls.server_name.clone(), socket));
        Ok(Self(Kind::Encrypted(Box::new(handshake.await?))))
    }

    /// The address that this stream is connected to.
    ///
    /// # Errors
    /// If the connection has been reset.
    pub fn peer_addr(&self) -> io::Result<SocketAddr> {
        let stream: &MeteredStream = match &self.0 {
            Kind::Plain(stream) => stream,
            Kind::Encrypted(stream) => stream.get_ref().0,
        };
        stream.with_socket(|socket| socket.peer_addr())?
    }

    fn writer(self: Pin<&mut Self>) -> Pin<&mut (dyn AsyncWrite + Unpin)> {
        match &mut self.get_mut().0 {
            Kind::Plain(socket) => Pin::new(socket),
            Kind::Encrypted(stream) => Pin::new(stream),
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match &mut self.get_mut().0 {
            Kind::Plain(socket) => Pin::new(socket).poll_read(context, buffer),
            Kind::Encrypted(stream) => Pin::new(stream).poll_read(context, buffer),
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        self.writer().poll_write(context, data)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.writer().poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.writer().poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.writer().poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use understudy_testkit::Authority;

    use super::*;

    #[test]
    fn bad_settings_are_refused_with_the_expected_form() {
        let error = |pem: &[u8], name| Tls::new(pem, name).unwrap_err().to_string();
        let authority = Authority::new();
        assert!(error(b"not PEM", "orders").contains("expected one or more PEM CERTIFICATE blocks"));
        let garbage = b"-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
        assert!(error(garbage, "orders").starts_with("invalid CA certificate"));
        assert!(error(authority.certificate.as_bytes(), "orders:5671").contains("without a port"));
        Tls::new(authority.certificate.as_bytes(), "10.0.0.7").unwrap();
    }
}
