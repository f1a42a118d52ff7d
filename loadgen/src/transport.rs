//! Non-blocking reads and writes on a TCP socket, with or without TLS. This module knows no AMQP.

use std::io::{self, BufRead as _, ErrorKind, IoSlice, Read, Write};
use std::sync::Arc;

use bytes::{Buf, BytesMut};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore};
use tokio::io::Interest;
use tokio::net::TcpStream;

/// Slices per vectored write; more bring no gain.
const WRITE_SLICES: usize = 64;
/// Bytes decrypted per call, which matches the read size of a plain socket.
const READ_BYTES: usize = 64 * 1024;

/// TLS settings for verifying brokers.
#[derive(Clone, Debug)]
pub struct Tls(Arc<ClientConfig>);

#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("cannot read PEM certificates: {0}")]
    Unreadable(String),
    #[error("invalid CA certificate: {0}")]
    Unusable(#[from] rustls::Error),
}

impl Tls {
    /// Trusts the PEM-encoded CA certificates in `authorities`. A broker's certificate must match the host name or IP
    /// address used to connect.
    ///
    /// # Errors
    /// If there is no certificate, or one is invalid.
    pub fn trusting(authorities: &[u8]) -> Result<Self, TlsError> {
        let mut roots = RootCertStore::empty();
        let pem =
            understudy_text::decode_lossy(authorities).map_err(|error| TlsError::Unreadable(error.to_string()))?;
        for certificate in CertificateDer::pem_slice_iter(pem.as_bytes()) {
            roots.add(certificate.map_err(|error| TlsError::Unreadable(error.to_string()))?)?;
        }
        if roots.is_empty() {
            return Err(TlsError::Unreadable("no CERTIFICATE block found".to_owned()));
        }
        let config = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
        Ok(Self(Arc::new(config)))
    }
}

pub(crate) enum Transport {
    Plain(TcpStream),
    Encrypted(Box<Encrypted>),
}

/// The first reads and writes also perform the handshake.
pub(crate) struct Encrypted {
    stream: TcpStream,
    session: ClientConnection,
}

impl Transport {
    pub(crate) async fn connect(address: &str, tls: Option<&Tls>) -> io::Result<Self> {
        let session = tls.map(|Tls(config)| {
            let unusable = |error: &dyn std::error::Error| io::Error::new(ErrorKind::InvalidInput, error.to_string());
            let name = ServerName::try_from(host_of(address).to_owned()).map_err(|error| unusable(&error))?;
            ClientConnection::new(config.clone(), name).map_err(|error| unusable(&error))
        });
        let session = session.transpose()?;
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(match session {
            None => Self::Plain(stream),
            Some(session) => Self::Encrypted(Box::new(Encrypted { stream, session })),
        })
    }

    /// Writes as much of `output` as possible without blocking.
    pub(crate) fn write(&mut self, output: &mut impl Buf) -> io::Result<()> {
        match self {
            Self::Plain(stream) => write_plain(stream, output),
            Self::Encrypted(encrypted) => encrypted.write(output),
        }
    }

    /// Returns the number of bytes read: 0 at the end of the stream, `None` if the read would block.
    pub(crate) fn read(&mut self, input: &mut BytesMut) -> io::Result<Option<usize>> {
        match self {
            Self::Plain(stream) => read_plain(stream, input),
            Self::Encrypted(encrypted) => encrypted.read(input),
        }
    }

    /// Waits until the socket is readable, or writable while there is output.
    pub(crate) async fn ready(&self, has_output: bool) -> io::Result<()> {
        let (stream, writes) = match self {
            Self::Plain(stream) => (stream, has_output),
            // Output that the session has not accepted is waiting for the handshake, not for the socket.
            Self::Encrypted(encrypted) => (&encrypted.stream, encrypted.session.wants_write()),
        };
        let interest = if writes { Interest::READABLE | Interest::WRITABLE } else { Interest::READABLE };
        stream.ready(interest).await.map(drop)
    }
}

impl Encrypted {
    fn write(&mut self, output: &mut impl Buf) -> io::Result<()> {
        loop {
            while output.has_remaining() {
                match self.session.writer().write(output.chunk())? {
                    0 => break, // the session's buffer is full
                    taken => output.advance(taken),
                }
            }
            if !self.session.wants_write() {
                return Ok(());
            }
            if unless_blocking(self.session.write_tls(&mut Socket(&self.stream)))?.is_none() {
                return Ok(());
            }
        }
    }

    fn read(&mut self, input: &mut BytesMut) -> io::Result<Option<usize>> {
        let before = input.len();
        while input.len() - before < READ_BYTES {
            let Some(came) = unless_blocking(self.session.read_tls(&mut Socket(&self.stream)))? else { break };
            if let Err(error) = self.session.process_new_packets() {
                // Try to send the TLS alert. The connection ends either way.
                let _ = self.session.write_tls(&mut Socket(&self.stream));
                return Err(io::Error::new(ErrorKind::InvalidData, error));
            }
            self.take_decrypted(input)?;
            if came == 0 {
                return Ok(Some(input.len() - before));
            }
        }
        let read = input.len() - before;
        Ok((read > 0).then_some(read))
    }

    fn take_decrypted(&mut self, input: &mut BytesMut) -> io::Result<()> {
        let mut reader = self.session.reader();
        loop {
            match reader.fill_buf() {
                Ok([]) => return Ok(()),
                Ok(bytes) => {
                    let taken = bytes.len();
                    input.extend_from_slice(bytes);
                    reader.consume(taken);
                }
                // A killed broker sends no close_notify. The caller detects the end of the stream.
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::UnexpectedEof) => return Ok(()),
                Err(error) => return Err(error),
            }
        }
    }
}

/// A read that leaves room in `input` has emptied the socket. Reporting `WouldBlock` for it clears Tokio's readiness,
/// which saves the system call that would fail next. Tokio's own `poll_read` does the same.
fn read_plain(stream: &TcpStream, input: &mut BytesMut) -> io::Result<Option<usize>> {
    let mut short_read = None;
    let outcome = stream.try_io(Interest::READABLE, || {
        let read = stream.try_read_buf(input)?;
        if read == 0 || input.len() == input.capacity() {
            return Ok(read);
        }
        short_read = Some(read);
        Err(ErrorKind::WouldBlock.into())
    });
    Ok(unless_blocking(outcome)?.or(short_read))
}

fn write_plain(stream: &TcpStream, output: &mut impl Buf) -> io::Result<()> {
    while output.has_remaining() {
        let mut slices = [IoSlice::new(&[]); WRITE_SLICES];
        let filled = output.chunks_vectored(&mut slices);
        match unless_blocking(stream.try_write_vectored(&slices[..filled]))? {
            Some(written) => output.advance(written),
            None => return Ok(()),
        }
    }
    Ok(())
}

/// Maps `WouldBlock` to `None`.
fn unless_blocking(outcome: io::Result<usize>) -> io::Result<Option<usize>> {
    match outcome {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(None),
        Err(error) => Err(error),
    }
}

/// The host of `host:port`, without the brackets of an IPv6 address.
fn host_of(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host)
}

/// Adapts a Tokio socket to the `Read` and `Write` traits that rustls needs.
struct Socket<'a>(&'a TcpStream);

impl Read for Socket<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.0.try_read(into)
    }
}

impl Write for Socket<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.try_write_vectored(slices)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_brokers_name_is_the_host_it_is_dialled_by() {
        for (address, host) in
            [("orders.shop.svc:5671", "orders.shop.svc"), ("127.0.0.1:1", "127.0.0.1"), ("[::1]:1", "::1")]
        {
            assert_eq!(host_of(address), host);
        }
    }

    #[test]
    fn what_is_no_authority_is_named() {
        let refused = |text: &str| Tls::trusting(text.as_bytes()).unwrap_err().to_string();
        assert_eq!(refused(""), "cannot read PEM certificates: no CERTIFICATE block found");
        let nonsense = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
        assert!(refused(nonsense).starts_with("invalid CA certificate: "), "{}", refused(nonsense));
    }

    #[test]
    fn a_byte_order_mark_does_not_hide_the_first_certificate() {
        let pem = "\u{feff}-----BEGIN CERTIFICATE-----\r\nAAAA\r\n-----END CERTIFICATE-----\r\n";
        assert!(matches!(Tls::trusting(pem.as_bytes()), Err(TlsError::Unusable(_))));
    }
}
