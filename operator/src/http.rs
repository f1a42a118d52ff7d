//! Serves `/healthz` and `/metrics`. The health check shows only that the process responds, and does not depend on the
//! API server.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use axum::Router;
use axum::routing::get;
use socket2::{Domain, Socket, Type};
use tokio::net::TcpListener;

/// Only probes and scrapes connect.
const BACKLOG: i32 = 128;

/// # Errors
/// If the address cannot be listened on.
pub(crate) async fn serve(listen: SocketAddr) -> io::Result<()> {
    let router = Router::new()
        .route("/healthz", get(|| async { "ok\n" }))
        .route("/metrics", get(|| async { crate::metrics::render() }));
    axum::serve(bind(listen).await?, router).await
}

/// `0.0.0.0` stands for both IP families, because the kubelet probes the pod's first address. Without IPv6, only IPv4 is used.
async fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    if address.ip() == Ipv4Addr::UNSPECIFIED {
        match bind_dual_stack(address.port()) {
            Ok(listener) => return Ok(listener),
            Err(error) => tracing::info!(%error, "cannot listen on IPv6; using only IPv4"),
        }
    }
    TcpListener::bind(address).await
}

fn bind_dual_stack(port: u16) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::IPV6, Type::STREAM, None)?;
    socket.set_only_v6(false)?;
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)).into())?;
    socket.listen(BACKLOG)?;
    TcpListener::from_std(socket.into())
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpStream;

    use super::*;

    #[tokio::test]
    async fn the_default_address_accepts_every_family_that_the_host_has() {
        let listener = bind((Ipv4Addr::UNSPECIFIED, 0).into()).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await.unwrap();
        let has_ipv6 = TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).await.is_ok();
        assert_eq!(TcpStream::connect((Ipv6Addr::LOCALHOST, port)).await.is_ok(), has_ipv6);
    }
}
