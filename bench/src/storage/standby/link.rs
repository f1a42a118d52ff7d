//! TCP proxies on loopback that delay all data, and can be cut.

use std::io;
use std::time::Duration;

use bytes::BytesMut;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

const READ_BYTES: usize = 64 << 10;
/// Reads in flight in each direction: more than the sender's flow-control window.
const READS_IN_FLIGHT: usize = 4096;

/// The proxies stop when this is dropped.
pub(super) struct DelayedLink {
    addresses: Vec<String>,
    is_cut: watch::Sender<bool>,
    _listeners: JoinSet<()>,
}

impl DelayedLink {
    /// Starts one proxy for each target. `delay` applies to each direction.
    pub(super) async fn start(targets: impl Iterator<Item = String>, delay: Duration) -> io::Result<Self> {
        let (mut addresses, mut listeners, is_cut) = (Vec::new(), JoinSet::new(), watch::Sender::new(false));
        for target in targets {
            let (listener, is_cut) = (TcpListener::bind("127.0.0.1:0").await?, is_cut.subscribe());
            addresses.push(listener.local_addr()?.to_string());
            listeners.spawn(async move {
                let mut connections = JoinSet::new();
                while let Ok((client, _)) = listener.accept().await {
                    connections.spawn(proxy(client, target.clone(), delay, is_cut.clone()));
                }
            });
        }
        Ok(Self { addresses, is_cut, _listeners: listeners })
    }

    pub(super) fn addresses(&self) -> &[String] {
        &self.addresses
    }

    /// Closes all connections, and refuses new ones for `duration`.
    pub(super) async fn cut(&self, duration: Duration) {
        self.is_cut.send_replace(true);
        tokio::time::sleep(duration).await;
        self.is_cut.send_replace(false);
    }
}

async fn proxy(
    client: TcpStream,
    target: String,
    delay: Duration,
    mut is_cut: watch::Receiver<bool>,
) -> io::Result<()> {
    let server = TcpStream::connect(target).await?;
    client.set_nodelay(true).and(server.set_nodelay(true))?;
    let ((from_client, to_client), (from_server, to_server)) = (client.into_split(), server.into_split());
    tokio::select! {
        biased;
        _ = is_cut.wait_for(|is_cut| *is_cut) => Ok(()),
        ended = pass(from_client, to_server, delay) => ended,
        ended = pass(from_server, to_client, delay) => ended,
    }
}

async fn pass(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, delay: Duration) -> io::Result<()> {
    let (sender, mut in_flight) = mpsc::channel(READS_IN_FLIGHT);
    let read = async move {
        let mut buffer = BytesMut::with_capacity(READ_BYTES);
        while from.read_buf(&mut buffer).await? > 0
            && sender.send((Instant::now() + delay, buffer.split())).await.is_ok()
        {
            buffer.reserve(READ_BYTES);
        }
        io::Result::Ok(())
    };
    let write = async {
        while let Some((due, bytes)) = in_flight.recv().await {
            tokio::time::sleep_until(due).await;
            to.write_all(&bytes).await?;
        }
        Ok(())
    };
    tokio::try_join!(read, write).map(drop)
}
