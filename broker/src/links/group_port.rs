//! The connections of links between fragments. A connection to another set is a byte stream over its group port.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::BoxStream;
use futures::{Stream, StreamExt, TryStreamExt};
use tokio::io::{AsyncRead, AsyncWriteExt};
use tokio_util::io::{ReaderStream, StreamReader};
use tonic::{Request, Response, Status, Streaming};
use understudy_net::read_buffer::ReadBuffer;
use understudy_proto::FragmentBytes;
use understudy_proto::fragments_client::FragmentsClient;
use understudy_proto::fragments_server::{Fragments, FragmentsServer};
use understudy_protocol::ClientConfig;

use super::Host;
use super::Socket;

/// The timeout for finding the set's primary and starting the call.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Either end disconnects after two silent intervals. The source then requeues the messages in flight.
const HEARTBEAT_SECONDS: u16 = 2;

/// The maximum number of bytes in one gRPC message.
const PIECE_BYTES: usize = 64 << 10;

pub(crate) struct FragmentService(Arc<Host>);

impl FragmentService {
    pub(crate) fn server(host: Arc<Host>) -> FragmentsServer<Self> {
        FragmentsServer::new(Self(host))
    }
}

#[tonic::async_trait]
impl Fragments for FragmentService {
    type PullStream = BoxStream<'static, Result<FragmentBytes, Status>>;

    async fn pull(&self, request: Request<Streaming<FragmentBytes>>) -> Result<Response<Self::PullStream>, Status> {
        if !self.0.core.is_serving() {
            return Err(Status::unavailable("this replica is not serving as the primary"));
        }
        let (reading, mut writing) = tokio::io::split(self.0.local.clone().connect_pull());
        let mut incoming = reader(request.into_inner());
        tokio::spawn(async move {
            _ = tokio::io::copy_buf(&mut incoming, &mut writing).await;
            _ = writing.shutdown().await;
        });
        Ok(Response::new(pieces(reading).map(Ok).boxed()))
    }
}

/// Opens a pull connection to the primary of `set`, or to this broker if `set` is `None`.
pub(super) async fn dial(host: &Host, set: Option<&str>, vhost: String) -> Result<(Socket, ClientConfig), String> {
    let config = ClientConfig { virtual_host: vhost, heartbeat_seconds: 0, ..ClientConfig::default() };
    let Some(set) = set else {
        return Ok((Socket::new(host.local.clone().connect_pull(), ReadBuffer::default()), config));
    };
    let (writing, outgoing) = tokio::io::duplex(PIECE_BYTES);
    let call = async {
        // A frozen primary closes nothing, and its successor holds the fragment for the link only briefly.
        let (channel, replaced) = host.group.clone().connect_until_replaced(set.to_owned()).await?;
        let (mut client, mut replaced) = (FragmentsClient::new(channel), Box::pin(replaced));
        tokio::select! {
            answer = client.pull(pieces(outgoing)) => match answer {
                Ok(answer) => Ok(answer.into_inner().take_until(replaced)),
                Err(status) => Err(status.message().to_owned()),
            },
            () = &mut replaced => Err("it has a new primary".to_owned()),
        }
    };
    let answer =
        tokio::time::timeout(TIMEOUT, call).await.unwrap_or_else(|_| Err(format!("no answer within {TIMEOUT:?}")));
    let incoming = answer.map_err(|reason| format!("cannot connect to set '{set}': {reason}"))?;
    let socket = Socket::new(tokio::io::join(reader(incoming), writing), ReadBuffer::default());
    Ok((socket, ClientConfig { heartbeat_seconds: HEARTBEAT_SECONDS, ..config }))
}

fn pieces(stream: impl AsyncRead) -> impl Stream<Item = FragmentBytes> {
    tokio_stream::StreamExt::map_while(ReaderStream::with_capacity(stream, PIECE_BYTES), |data| {
        Some(FragmentBytes { data: data.ok()? })
    })
}

fn reader(
    pieces: impl Stream<Item = Result<FragmentBytes, Status>> + Send + Unpin,
) -> impl tokio::io::AsyncBufRead + Send + Unpin {
    StreamReader::new(pieces.map_ok(|piece| piece.data).map_err(io::Error::other))
}
