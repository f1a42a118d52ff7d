//! Refuses a client on a backup with `clients.backupConnections: Refuse`.

use std::time::Instant;

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use understudy_amqp10::Server;
use understudy_protocol::{End, Event, MethodId, ReplyCode, ServerConfig};

use super::socket::{part, sleep_until, write_all_of};

/// Runs the handshake up to `connection.open`, then closes with `text`, which names the primary.
pub(super) async fn refuse<S>(stream: S, config: ServerConfig, started: Instant, text: &str)
where
    S: AsyncRead + AsyncWrite + Send + Unpin,
{
    let open_guest = config.server_properties.contains("open_guest");
    let mut protocol = Server::new(started.elapsed(), config, open_guest);
    let (mut reading, mut writing) = tokio::io::split(stream);
    let mut buffer = BytesMut::new();
    while !(protocol.is_closed() && protocol.output().is_empty()) {
        let wake = protocol.poll_timeout().map(|at| started + at);
        let closed = protocol.is_closed();
        let output = protocol.output();
        let has_output = !output.is_empty();
        tokio::select! {
            written = write_all_of(&mut writing, output), if has_output => if written.is_err() { return },
            read = reading.read_buf(&mut buffer), if !closed => match read {
                Ok(0) | Err(_) => protocol.handle_eof(started.elapsed()),
                Ok(_) => protocol.handle_bytes(started.elapsed(), &mut buffer),
            },
            () = sleep_until(wake) => protocol.handle_timeout(started.elapsed()),
        }
        while let Some(event) = protocol.poll_event() {
            match event {
                // Nothing is served here, so the credentials are not checked.
                Event::Authenticate { .. } => protocol.accept_authentication(started.elapsed()),
                Event::Open { .. } => {
                    protocol.close_connection(started.elapsed(), ReplyCode::ConnectionForced, text, MethodId::NONE);
                }
                Event::Ended(End::ByPeer { .. }) => protocol.connection_closed(),
                _ => {}
            }
        }
    }
    part(&mut reading, &mut writing).await;
}
