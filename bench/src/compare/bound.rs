//! The machine's limit: one sender copies bytes over TLS on loopback to three writers. Each writer writes all that has
//! arrived, calls `fdatasync` and acknowledges. A message is confirmed when all three have acknowledged it.
//!
//! The writers overwrite a file that is already on the disk, which is the cheapest durable write. There is no client
//! connection, consumer, protocol, checksum or queue, and no work is done per message.

mod scheduled;

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, BufRead as _, Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use rustls::pki_types::{PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, Connection, RootCertStore, ServerConfig, ServerConnection};
use understudy_loadgen::{Latencies, LatencySummary};

const WRITERS: usize = 3;
/// The writers wrap around in files of this size, which holds several of the largest batches.
const FILE_BYTES: usize = 16 << 20;
/// One read takes everything that has arrived, up to this; no row has more in flight.
const READ_BYTES: usize = 4 << 20;
/// The most plaintext that a read can complete beyond its own length: one TLS record.
const RECORD_BYTES: usize = 16 << 10;
/// The alignment of direct writes, in memory and in the file.
const BLOCK_BYTES: usize = 4096;
/// The sender moves to the next writer after this much, so that all three work at the same time.
const SEND_BYTES: usize = 256 << 10;
/// Ends a measurement whose peer or disk has stalled.
const IO_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Writes {
    /// Through the page cache.
    Buffered,
    /// With `O_DIRECT`, padded to whole blocks.
    Direct,
}

impl Writes {
    pub(super) const ALL: [Self; 2] = [Self::Buffered, Self::Direct];
}

#[derive(Debug)]
pub(super) struct Measured {
    /// Including the warm-up.
    pub(super) confirmed: u64,
    /// Messages per second.
    pub(super) rate: f64,
    pub(super) latency: LatencySummary,
}

/// Connected writers. They end when this is dropped, and their files have no names.
pub(super) struct Writers(Vec<Writer>);

struct Writer {
    channel: Channel,
    acknowledged_bytes: u64,
    /// Returns the number of bytes that it has synced.
    thread: JoinHandle<io::Result<u64>>,
}

impl Writer {
    /// Waits for one read.
    fn read_acks(&mut self, buffer: &mut [u8]) -> io::Result<()> {
        let ended = || io::Error::other("a writer has stopped; check the disk's free space");
        // Each acknowledgement is a TLS record of its own, so it arrives whole.
        let length: usize = self.channel.receive(buffer)?.ok_or_else(ended)?;
        if let Some(latest) = buffer[..length].last_chunk() {
            self.acknowledged_bytes = u64::from_be_bytes(*latest);
        }
        Ok(())
    }
}

impl Writers {
    /// Returns `None` if the file system does not support `writes`.
    pub(super) fn start(dir: &Path, writes: Writes) -> io::Result<Option<Self>> {
        std::fs::create_dir_all(dir)?;
        let (client, server) = tls_configs().map_err(io::Error::other)?;
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let mut writers = Vec::new();
        for _ in 0..WRITERS {
            let Some(file) = prepared_file(dir, writes)? else { return Ok(None) };
            let name = ServerName::from(Ipv4Addr::LOCALHOST);
            let client = ClientConnection::new(client.clone(), name).map_err(io::Error::other)?;
            let server = ServerConnection::new(server.clone()).map_err(io::Error::other)?;
            let socket = TcpStream::connect(listener.local_addr()?)?;
            let (accepted, _) = listener.accept()?;
            let thread = std::thread::spawn(move || serve(Channel::open(accepted, server.into())?, &file, writes));
            let mut channel = Channel::open(socket, client.into())?;
            channel.await_greeting()?;
            writers.push(Writer { channel, acknowledged_bytes: 0, thread });
        }
        Ok(Some(Self(writers)))
    }

    /// Keeps `window` messages in flight. The first quarter of `duration` is the warm-up.
    pub(super) fn measure(mut self, message_bytes: usize, window: usize, duration: Duration) -> io::Result<Measured> {
        let (filler, mut acks) = (vec![b'.'; SEND_BYTES], vec![0; READ_BYTES + RECORD_BYTES]);
        // For each burst: the number of messages sent up to its end, and its time.
        let mut bursts = VecDeque::new();
        let mut latency = Latencies::default();
        let (mut sent, mut confirmed, mut measured_from) = (0, 0, None);
        let (start, mut now) = (Instant::now(), Instant::now());
        while now - start < duration || measured_from.is_none_or(|(from, _)| from == now) {
            let room = confirmed + window as u64 - sent;
            if room > 0 {
                sent += room;
                bursts.push_back((sent, now));
                self.send(&filler, room as usize * message_bytes)?;
            }
            let before = confirmed;
            confirmed = self.await_acks((confirmed + 1) * message_bytes as u64, &mut acks)? / message_bytes as u64;
            now = Instant::now();
            let mut done = before;
            while let Some(&(end, at)) = bursts.front().filter(|_| done < confirmed) {
                if measured_from.is_some() {
                    latency.record_many(now - at, end.min(confirmed) - done);
                }
                done = end.min(confirmed);
                if done == end {
                    bursts.pop_front();
                }
            }
            if now - start >= duration / 4 {
                measured_from.get_or_insert((now, confirmed));
            }
        }
        self.finish(sent * message_bytes as u64, &mut acks)?;
        let (from, uncounted) = measured_from.unwrap_or((start, 0));
        let rate = (confirmed - uncounted) as f64 / (now - from).as_secs_f64();
        Ok(Measured { confirmed: sent, rate, latency: latency.summary() })
    }

    fn send(&mut self, filler: &[u8], mut bytes: usize) -> io::Result<()> {
        while bytes > 0 {
            let piece = &filler[..bytes.min(filler.len())];
            self.0.iter_mut().try_for_each(|writer| writer.channel.send(piece))?;
            bytes -= piece.len();
        }
        Ok(())
    }

    /// Waits until every writer has synced `bytes`, and returns the lowest of their positions.
    fn await_acks(&mut self, bytes: u64, buffer: &mut [u8]) -> io::Result<u64> {
        for writer in &mut self.0 {
            while writer.acknowledged_bytes < bytes {
                writer.read_acks(buffer)?;
            }
        }
        Ok(self.acknowledged_bytes())
    }

    fn acknowledged_bytes(&self) -> u64 {
        self.0.iter().map(|writer| writer.acknowledged_bytes).min().unwrap_or(0)
    }

    /// Checks that every writer has synced all that was sent.
    fn finish(mut self, bytes: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.await_acks(bytes, buffer)?;
        for Writer { channel, thread, .. } in self.0 {
            drop(channel);
            let synced = thread.join().map_err(|_| io::Error::other("a writer panicked"))??;
            if synced != bytes {
                return Err(io::Error::other(format!("a writer synced {synced} of {bytes} bytes")));
            }
        }
        Ok(())
    }
}

fn serve(mut channel: Channel, file: &File, writes: Writes) -> io::Result<u64> {
    let mut memory = vec![0; READ_BYTES + RECORD_BYTES + 2 * BLOCK_BYTES];
    let padding = memory.as_ptr().align_offset(BLOCK_BYTES);
    let batch = &mut memory[padding..];
    let (mut offset, mut synced) = (0, 0_u64);
    channel.send(&synced.to_be_bytes())?;
    while let Some(length) = channel.receive(batch)? {
        if length == 0 {
            continue;
        }
        let padded = if writes == Writes::Direct { length.next_multiple_of(BLOCK_BYTES) } else { length };
        if offset + padded > FILE_BYTES {
            offset = 0;
        }
        file.write_all_at(&batch[..padded], offset as u64)?;
        file.sync_data()?;
        offset += padded;
        synced += length as u64;
        channel.send(&synced.to_be_bytes())?;
    }
    Ok(synced)
}

/// A file whose blocks are all written, so that a sync changes no metadata.
fn prepared_file(dir: &Path, writes: Writes) -> io::Result<Option<File>> {
    let mut file = tempfile::tempfile_in(dir)?;
    // Block by block: larger writes would create large folios, which make each small overwrite slower.
    for _ in 0..FILE_BYTES / BLOCK_BYTES {
        file.write_all(&[1; BLOCK_BYTES])?;
    }
    file.sync_all()?;
    Ok((writes == Writes::Buffered || enable_direct_writes(&file)).then_some(file))
}

#[cfg(target_os = "linux")]
fn enable_direct_writes(file: &File) -> bool {
    use rustix::fs::{Advice, OFlags, fadvise, fcntl_setfl};
    fadvise(file, 0, None, Advice::DontNeed).and_then(|()| fcntl_setfl(file, OFlags::DIRECT)).is_ok()
}

#[cfg(not(target_os = "linux"))]
fn enable_direct_writes(_: &File) -> bool {
    false
}

/// The TLS library and default cipher suites that the brokers use.
fn tls_configs() -> anyhow::Result<(Arc<ClientConfig>, Arc<ServerConfig>)> {
    let identity = rcgen::generate_simple_self_signed([Ipv4Addr::LOCALHOST.to_string()])?;
    let certificate = identity.cert.der().clone();
    let key = PrivateKeyDer::Pkcs8(identity.signing_key.serialize_der().into());
    let mut roots = RootCertStore::empty();
    roots.add(certificate.clone())?;
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let client = ClientConfig::builder_with_provider(provider.clone()).with_safe_default_protocol_versions()?;
    let server = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    let client = client.with_root_certificates(roots).with_no_client_auth();
    Ok((Arc::new(client), Arc::new(server.with_no_client_auth().with_single_cert(vec![certificate], key)?)))
}

/// A blocking TLS connection that reads with one system call, however many records have arrived.
struct Channel {
    socket: TcpStream,
    session: Connection,
    encrypted: Vec<u8>,
}

impl Channel {
    fn open(mut socket: TcpStream, mut session: Connection) -> io::Result<Self> {
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(IO_TIMEOUT))?;
        socket.set_write_timeout(Some(IO_TIMEOUT))?;
        session.set_buffer_limit(None);
        while session.is_handshaking() {
            session.complete_io(&mut socket)?;
        }
        Ok(Self { socket, session, encrypted: vec![0; READ_BYTES] })
    }

    /// Waits for a writer's first acknowledgement. Data sent earlier could be read with the writer's handshake, and
    /// [`Self::receive`] would then wait for more.
    fn await_greeting(&mut self) -> io::Result<()> {
        let mut greeting = [0; size_of::<u64>()];
        while self.session.process_new_packets().map_err(io::Error::other)?.plaintext_bytes_to_read() == 0 {
            if self.session.read_tls(&mut self.socket)? == 0 {
                return Err(io::Error::other("a writer stopped after its handshake"));
            }
        }
        self.session.reader().read_exact(&mut greeting)
    }

    fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.session.writer().write_all(bytes)?;
        while self.session.wants_write() {
            self.session.write_tls(&mut self.socket)?;
        }
        Ok(())
    }

    /// Returns the length of the plaintext, which is 0 after an incomplete record, or `None` at the end of the stream.
    /// `into` must hold [`READ_BYTES`] and [`RECORD_BYTES`].
    fn receive(&mut self, into: &mut [u8]) -> io::Result<Option<usize>> {
        let read = self.socket.read(&mut self.encrypted)?;
        let (mut encrypted, mut length) = (&self.encrypted[..read], 0);
        while !encrypted.is_empty() {
            self.session.read_tls(&mut encrypted)?;
            let mut left = self.session.process_new_packets().map_err(io::Error::other)?.plaintext_bytes_to_read();
            let mut reader = self.session.reader();
            while left > 0 {
                let plain = reader.fill_buf()?;
                let taken = plain.len();
                into[length..length + taken].copy_from_slice(plain);
                reader.consume(taken);
                (length, left) = (length + taken, left - taken);
            }
        }
        Ok((read > 0).then_some(length))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `measure` fails unless every writer has synced exactly the bytes that were sent.
    #[test]
    fn every_writer_syncs_all_bytes_and_leaves_no_file() {
        let dir = tempfile::tempdir().unwrap();
        for (writes, message_bytes, window) in [(Writes::Buffered, 32, 1), (Writes::Direct, 70_001, 9)] {
            let Some(writers) = Writers::start(dir.path(), writes).unwrap() else {
                assert_eq!(writes, Writes::Direct);
                continue;
            };
            let measured = writers.measure(message_bytes, window, Duration::from_millis(50)).unwrap();
            assert!(measured.rate > 0.0 && measured.rate.is_finite(), "{measured:?}");
            assert!((1..=measured.confirmed).contains(&measured.latency.count), "{measured:?}");
        }
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
