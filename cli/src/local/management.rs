//! The management port of a local cluster: one address that outlives each broker, like a Service on Kubernetes.
//!
//! Each connection is proxied to the primary, or to another broker if the primary does not accept it. HTTP is not
//! parsed.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncWriteExt, copy, sink};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::timeout;
use understudy_lease::{LeaseStore, LocalLease};
use understudy_record::ReplicaName;

/// Each connection takes two file descriptors, and elections need some of the usual 1,024. Further clients wait.
const MAX_CONNECTIONS: usize = 256;
/// A loopback connection succeeds or fails immediately, unless the broker is frozen and its backlog is full.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The time for a refused client to finish its request. Closing earlier would reset the connection.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(2);
/// Prevents a busy loop while the process has no free file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
const UNAVAILABLE: &str = r#"{"error":"unavailable","reason":"No broker accepts management requests. The brokers are starting, or their release has no management API."}"#;

/// Dropping it closes all connections.
pub(super) struct ManagementProxy(JoinHandle<()>);

struct Upstreams {
    brokers: Vec<(ReplicaName, SocketAddr)>,
    lease: LocalLease,
}

impl ManagementProxy {
    /// `brokers` has the address of each broker's own management listener.
    pub(super) fn start(
        listener: std::net::TcpListener,
        brokers: Vec<(ReplicaName, SocketAddr)>,
        lease: LocalLease,
    ) -> io::Result<Self> {
        listener.set_nonblocking(true)?;
        Ok(Self(tokio::spawn(serve(TcpListener::from_std(listener)?, Arc::new(Upstreams { brokers, lease })))))
    }
}

impl Drop for ManagementProxy {
    fn drop(&mut self) {
        self.0.abort();
    }
}

async fn serve(listener: TcpListener, upstreams: Arc<Upstreams>) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            Some(_) = connections.join_next() => {}
            accepted = listener.accept(), if connections.len() < MAX_CONNECTIONS => match accepted {
                Ok((client, _)) => _ = connections.spawn(handle(client, Arc::clone(&upstreams))),
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a management connection");
                    tokio::time::sleep(ACCEPT_BACKOFF).await;
                }
            },
        }
    }
}

async fn handle(client: TcpStream, upstreams: Arc<Upstreams>) {
    let outcome = match upstreams.connect().await {
        Some(broker) => relay(client, broker).await,
        None => refuse(client).await,
    };
    if let Err(error) = outcome {
        tracing::debug!(%error, "a management connection failed");
    }
}

impl Upstreams {
    /// Tries the Lease holder first. A frozen broker still accepts connections, but soon loses the Lease.
    async fn connect(&self) -> Option<TcpStream> {
        let stored = self.lease.read().await.ok();
        let holder = stored.as_ref().and_then(|stored| stored.lease()?.holder()).map(|holder| &holder.name);
        let mut brokers = Vec::from_iter(&self.brokers);
        brokers.sort_by_key(|(name, _)| Some(name) != holder);
        for (_, address) in brokers {
            if let Ok(Ok(stream)) = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
                return Some(stream);
            }
        }
        None
    }
}

/// Ends when the broker closes its side, so that an idle client does not keep a place among [`MAX_CONNECTIONS`].
async fn relay(mut client: TcpStream, mut broker: TcpStream) -> io::Result<()> {
    client.set_nodelay(true)?;
    broker.set_nodelay(true)?;
    let ((mut from_client, mut to_client), (mut from_broker, mut to_broker)) = (client.split(), broker.split());
    let requests = async {
        // Even after an error, the broker's response may still be on its way.
        _ = copy(&mut from_client, &mut to_broker).await;
        _ = to_broker.shutdown().await;
        std::future::pending().await
    };
    tokio::select! {
        responses = copy(&mut from_broker, &mut to_client) => responses.map(drop),
        never = requests => never,
    }
}

async fn refuse(mut client: TcpStream) -> io::Result<()> {
    let response = format!(
        "HTTP/1.1 503 Service Unavailable\r\ncontent-type: application/json\r\ncontent-length: {}\r\n\
         connection: close\r\n\r\n{UNAVAILABLE}",
        UNAVAILABLE.len()
    );
    client.write_all(response.as_bytes()).await?;
    client.shutdown().await?;
    timeout(REFUSAL_TIMEOUT, copy(&mut client, &mut sink())).await?.map(drop)
}

#[cfg(test)]
mod tests {
    use std::net::Shutdown;
    use std::os::fd::{AsFd, OwnedFd};

    use tokio::io::AsyncReadExt;

    use super::*;
    use crate::local::ports::{free_ports, loopback};

    /// Answers each request with `name` and the request, once the client has closed its side.
    async fn broker(name: &'static str, address: SocketAddr) -> (JoinHandle<()>, OwnedFd) {
        let listener = TcpListener::bind(address).await.unwrap();
        let socket = listener.as_fd().try_clone_to_owned().unwrap();
        let task = tokio::spawn(async move {
            loop {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut request = String::new();
                stream.read_to_string(&mut request).await.unwrap();
                stream.write_all(format!("{name}: {request}").as_bytes()).await.unwrap();
            }
        });
        (task, socket)
    }

    async fn stop((task, socket): (JoinHandle<()>, OwnedFd)) {
        task.abort();
        assert!(task.await.unwrap_err().is_cancelled());
        // Closing is not enough: a child process of another test has a copy of the listener until its `exec`. Only Linux can
        // shut down a listener.
        let shut_down = std::net::TcpStream::from(socket).shutdown(Shutdown::Both);
        assert!(shut_down.is_ok() || !cfg!(target_os = "linux"), "{shut_down:?}");
    }

    async fn ask(address: SocketAddr) -> String {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(b"ping").await.unwrap();
        stream.shutdown().await.unwrap();
        let mut response = String::new();
        timeout(Duration::from_secs(30), stream.read_to_string(&mut response)).await.unwrap().unwrap();
        response
    }

    #[tokio::test]
    async fn the_port_answers_while_any_broker_is_alive() {
        let dir = tempfile::tempdir().unwrap();
        let addresses = Vec::from_iter(free_ports(2).unwrap().into_iter().map(loopback));
        let (first, second) = (broker("dev-0", addresses[0]).await, broker("dev-1", addresses[1]).await);
        let listener = std::net::TcpListener::bind(loopback(0)).unwrap();
        let port = listener.local_addr().unwrap();
        let brokers = ["dev-0", "dev-1"].map(ReplicaName::new).into_iter().zip(addresses).collect();
        let _proxy = ManagementProxy::start(listener, brokers, LocalLease::new(dir.path().join("lease"))).unwrap();

        for _ in 0..=MAX_CONNECTIONS {
            assert_eq!(ask(port).await, "dev-0: ping");
        }
        stop(first).await;
        assert_eq!(ask(port).await, "dev-1: ping");
        stop(second).await;
        let response = ask(port).await;
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        assert!(head.starts_with("HTTP/1.1 503 "), "{head}");
        assert_eq!(serde_json::from_str::<serde_json::Value>(body).unwrap()["error"], "unavailable");
    }
}
