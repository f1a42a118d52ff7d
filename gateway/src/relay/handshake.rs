//! Opens a relayed link's virtual host at the set that serves it.
//!
//! The gateway repeats the login, so that the link cannot use the gateway's certificate. It keeps the link's `connection.tune-ok`
//! and `connection.open`, and sends them again to the set that a refusal names.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use understudy_client::{Locator, Primary, SetSearch, Stream};
use understudy_net::pump::Socket;
use understudy_net::read_buffer::ReadBuffer;
use understudy_protocol::discovery::{is_moving, redirected_set};
use understudy_protocol::{ClientConfig, ClientConnection, FRAME_MIN_SIZE, FRAME_OVERHEAD_BYTES, FieldTable, Method};
use understudy_record::ShortStr;

use super::NEEDED_CAPABILITIES;
use crate::logins::{Admission, exposes_open_guest};
use crate::shared::Shared;

/// Before each further attempt but the first. Two sets may name each other until both know of a move.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// How long a set that may not be the owner has for `connection.start`. A source keeps a link's messages for 2 s if others wait.
const SILENCE: Duration = Duration::from_millis(500);

const HEADER_BYTES: usize = FRAME_OVERHEAD_BYTES - 1;

/// The term of the primary that a connection leads to.
pub(super) struct Term {
    locator: Locator,
    epoch: u64,
}

/// A method, and its whole frame.
struct Frame {
    method: Method,
    bytes: Bytes,
}

/// What the link has answered to `connection.tune`.
struct Opening {
    virtual_host: ShortStr,
    frames: Vec<u8>,
}

/// Returns once the link has the last answer of the handshake, which may be a refusal. The caller limits the time.
pub(super) async fn open<S: AsyncRead + AsyncWrite + Unpin>(
    shared: &Shared,
    login: &ClientConfig,
    link: &mut S,
    peer: SocketAddr,
) -> io::Result<(Stream, Term)> {
    let (mut search, mut opening, mut pause) = (SetSearch::new(&shared.router), None::<Opening>, Duration::ZERO);
    loop {
        let mut admission: Admission = shared.logins.queue(&login.user, &login.password);
        poll_fn(|context| if admission.poll_admitted(context) { Poll::Ready(()) } else { Poll::Pending }).await;
        let locator: Locator = search.locator().clone();
        let greeted = async {
            let (stream, epoch): (Stream, u64) = locator.connect().await?;
            let term: Term = Term { locator: locator.clone(), epoch };
            let answered: (Stream, FieldTable) = tokio::select! {
                answered = send_login(stream, login.clone()) => answered?,
                error = term.ended() => return Err(error),
            };
            Ok((answered, term))
        };
        let is_named: bool = opening.is_some();
        let ((mut broker, properties), term) = tokio::select! {
            greeted = greeted => greeted?,
            () = leave_silent_set(&mut search), if !is_named => continue,
        };
        let attempt = async {
            // The brokers may have been replaced since the offer.
            let is_capable: bool = NEEDED_CAPABILITIES.iter().all(|name| properties.has_capability(name));
            if !search.handle_login(&properties) || !is_capable || exposes_open_guest(&properties, peer.ip()) {
                return Err(io::Error::other("these brokers cannot take a relayed link"));
            }
            let mut answer: Frame = Frame::read(&mut broker).await?;
            drop(admission);
            if let Method::ConnectionTune(_) = answer.method {
                let opening: &Opening = match &mut opening {
                    Some(opening) => opening,
                    none => none.insert(Opening::ask(link, &answer).await?),
                };
                send(&mut broker, &opening.frames).await?;
                answer = Frame::read(&mut broker).await?;
            }
            Ok((broker, answer))
        };
        let (broker, answer): (Stream, Frame) = tokio::select! {
            answered = attempt => answered?,
            error = term.ended() => return Err(error),
        };
        let asks_again: bool = match (&answer.method, &opening) {
            (Method::ConnectionClose(close), Some(opening)) => {
                let text = close.reply_text.to_text();
                is_moving(&text) || redirected_set(&text).is_some_and(|set| search.follow(&opening.virtual_host, set))
            }
            _ => false,
        };
        if !asks_again {
            send(link, &answer.bytes).await?;
            return Ok((broker, term));
        }
        drop(broker);
        tokio::time::sleep(std::mem::replace(&mut pause, RETRY_PAUSE)).await;
    }
}

/// Completes once the search has turned to another set. A locator needs several seconds to notice that a whole set is frozen.
async fn leave_silent_set(search: &mut SetSearch) {
    loop {
        tokio::time::sleep(SILENCE).await;
        if search.skip() {
            return;
        }
    }
}

impl Term {
    /// Completes when there is a later primary, because a frozen one closes nothing.
    pub(super) async fn ended(&self) -> io::Error {
        let is_later = |primary: &Option<Primary>| primary.as_ref().is_some_and(|it| it.epoch > self.epoch);
        _ = self.locator.primary().wait_for(is_later).await;
        io::Error::other("the cluster has a new primary")
    }
}

impl Opening {
    async fn ask<S: AsyncRead + AsyncWrite + Unpin>(link: &mut S, tune: &Frame) -> io::Result<Self> {
        send(link, &tune.bytes).await?;
        let (tune_ok, open): (Frame, Frame) = (Frame::read(link).await?, Frame::read(link).await?);
        match (tune_ok.method, open.method) {
            (Method::ConnectionTuneOk(_), Method::ConnectionOpen(it)) => {
                Ok(Self { virtual_host: it.virtual_host, frames: [tune_ok.bytes, open.bytes].concat() })
            }
            _ => Err(io::Error::other("the link has not opened a virtual host")),
        }
    }
}

impl Frame {
    /// Skips heartbeats, and reads nothing beyond the frame.
    async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Self> {
        loop {
            let mut header: [u8; HEADER_BYTES] = [0; HEADER_BYTES];
            stream.read_exact(&mut header).await?;
            let [.., a, b, c, d] = header;
            let size: u32 = u32::from_be_bytes([a, b, c, d]);
            if size > FRAME_MIN_SIZE {
                return Err(io::Error::other(format!("a frame of the handshake has {size} bytes")));
            }
            let mut bytes: Vec<u8> = header.to_vec();
            bytes.resize(FRAME_OVERHEAD_BYTES + size as usize, 0);
            stream.read_exact(&mut bytes[HEADER_BYTES..]).await?;
            if size > 0 {
                let bytes: Bytes = bytes.into();
                let method = Method::decode(&bytes.slice(HEADER_BYTES..bytes.len() - 1)).map_err(io::Error::other)?;
                return Ok(Self { method, bytes });
            }
        }
    }
}

async fn send(stream: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
    stream.write_all(bytes).await?;
    stream.flush().await
}

/// Answers `connection.start`, and reads nothing after it. Also returns the broker's properties.
async fn send_login(stream: Stream, login: ClientConfig) -> io::Result<(Stream, FieldTable)> {
    let mut connection: ClientConnection = ClientConnection::new(Duration::ZERO, login);
    let mut socket: Socket<Stream> = Socket::unboxed(stream, ReadBuffer::default());
    poll_fn(|context| {
        loop {
            let has_started: bool = !connection.server_properties().is_empty();
            if connection.is_closed() || socket.error().is_some() {
                return Poll::Ready(Err(io::Error::other("the broker has closed the connection")));
            } else if has_started && !socket.has_output(&mut connection) {
                return Poll::Ready(Ok(()));
            } else if !socket.transfer(context, Duration::ZERO, &mut connection, !has_started) {
                return Poll::Pending;
            }
        }
    })
    .await?;
    Ok((socket.into_stream(), connection.server_properties().clone()))
}
