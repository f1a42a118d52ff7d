//! The socket under a connection, encrypted or not: octets out, octets in, as far as goes without waiting. It knows no AMQP.

use std::io::{self, BufRead as _, ErrorKind, IoSlice, Read, Write};
use std::sync::Arc;

use bytes::{Buf, BytesMut};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore};
use tokio::io::Interest;
use tokio::net::TcpStream;

/// Slices of one vectored write; more do not make it cheaper.
const WRITE_SLICES: usize = 64;
/// Of encrypted octets: so much is decrypted in one call, as much as a read of a plain socket takes at once.
const READ_BYTES: usize = 64 * 1024;

/// Whom to take for a broker when connections are encrypted.
#[derive(Clone, Debug)]
pub struct Tls(Arc<ClientConfig>);

#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("no certificate in PEM form: {0}")]
    Unreadable(String),
    #[error("no certificate of an authority: {0}")]
    Unusable(#[from] rustls::Error),
}

impl Tls {
    /// `authorities`: certificates in PEM form, by which those of the brokers are to be. A broker's has to have the name, or the
    /// address, that it is dialled by.
    ///
    /// # Errors
    /// If there is none among them, or one makes no sense.
    pub fn trusting(authorities: &[u8]) -> Result<Self, TlsError> {
        let mut roots = RootCertStore::empty();
        let pem =
            understudy_text::decode_lossy(authorities).map_err(|error| TlsError::Unreadable(error.to_string()))?;
        for certificate in CertificateDer::pem_slice_iter(pem.as_bytes()) {
            roots.add(certificate.map_err(|error| TlsError::Unreadable(error.to_string()))?)?;
        }
        if roots.is_empty() {
            return Err(TlsError::Unreadable("nothing that is one".to_owned()));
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

/// The handshake goes along with the first writes and reads.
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

    /// Takes of `output` what goes out now.
    pub(crate) fn write(&mut self, output: &mut impl Buf) -> io::Result<()> {
        match self {
            Self::Plain(stream) => write_plain(stream, output),
            Self::Encrypted(encrypted) => encrypted.write(output),
        }
    }

    /// How many octets came; `None`: there is nothing now, 0: there will be no more.
    pub(crate) fn read(&mut self, input: &mut BytesMut) -> io::Result<Option<usize>> {
        match self {
            Self::Plain(stream) => unless_waiting(stream.try_read_buf(input)),
            Self::Encrypted(encrypted) => encrypted.read(input),
        }
    }

    /// Waits until a read, or a write for which something is there, may go on.
    pub(crate) async fn ready(&self, output: &impl Buf) -> io::Result<()> {
        let (stream, writes) = match self {
            Self::Plain(stream) => (stream, output.has_remaining()),
            // What the session has not taken yet waits for the broker's part of the handshake.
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
                    0 => break, // it holds as much as it may
                    taken => output.advance(taken),
                }
            }
            if !self.session.wants_write() {
                return Ok(());
            }
            if unless_waiting(self.session.write_tls(&mut Socket(&self.stream)))?.is_none() {
                return Ok(());
            }
        }
    }

    fn read(&mut self, input: &mut BytesMut) -> io::Result<Option<usize>> {
        let before = input.len();
        while input.len() - before < READ_BYTES {
            let Some(came) = unless_waiting(self.session.read_tls(&mut Socket(&self.stream)))? else { break };
            if let Err(error) = self.session.process_new_packets() {
                // The broker is told why, if that goes; it ends here in any case.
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
                Ok(octets) => {
                    let taken = octets.len();
                    input.extend_from_slice(octets);
                    reader.consume(taken);
                }
                // A broker that was killed says no good-bye: the end is seen by who reads the socket.
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::UnexpectedEof) => return Ok(()),
                Err(error) => return Err(error),
            }
        }
    }
}

fn write_plain(stream: &TcpStream, output: &mut impl Buf) -> io::Result<()> {
    while output.has_remaining() {
        let mut slices = [IoSlice::new(&[]); WRITE_SLICES];
        let filled = output.chunks_vectored(&mut slices);
        match unless_waiting(stream.try_write_vectored(&slices[..filled]))? {
            Some(written) => output.advance(written),
            None => return Ok(()),
        }
    }
    Ok(())
}

/// `None`: it would have to wait.
fn unless_waiting(outcome: io::Result<usize>) -> io::Result<Option<usize>> {
    match outcome {
        Ok(octets) => Ok(Some(octets)),
        Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(None),
        Err(error) => Err(error),
    }
}

/// Of `host:port`, without the brackets of an IPv6 address.
fn host_of(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host)
}

/// A socket as rustls wants one.
struct Socket<'a>(&'a TcpStream);

impl Read for Socket<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.0.try_read(into)
    }
}

impl Write for Socket<'_> {
    fn write(&mut self, octets: &[u8]) -> io::Result<usize> {
        self.0.try_write(octets)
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
        assert_eq!(refused(""), "no certificate in PEM form: nothing that is one");
        let nonsense = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
        assert!(refused(nonsense).starts_with("no certificate of an authority: "), "{}", refused(nonsense));
    }

    #[test]
    fn a_byte_order_mark_does_not_hide_the_first_certificate() {
        let pem = "\u{feff}-----BEGIN CERTIFICATE-----\r\nAAAA\r\n-----END CERTIFICATE-----\r\n";
        assert!(matches!(Tls::trusting(pem.as_bytes()), Err(TlsError::Unusable(_))));
    }
}
