//! Listening sockets.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use socket2::SockRef;
use tokio::net::{TcpListener, TcpSocket};

/// With `dual_stack`, the address `0.0.0.0` also accepts IPv6 connections if the host has IPv6.
///
/// # Errors
/// If the address cannot be bound.
pub fn bind(address: SocketAddr, dual_stack: bool, backlog: u32) -> io::Result<TcpListener> {
    let listen = |socket: TcpSocket, address| {
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
        socket.listen(backlog)
    };
    if dual_stack && address.ip() == Ipv4Addr::UNSPECIFIED {
        let both = TcpSocket::new_v6().and_then(|socket| {
            SockRef::from(&socket).set_only_v6(false)?;
            listen(socket, (Ipv6Addr::UNSPECIFIED, address.port()).into())
        });
        match both {
            Err(error) if error.kind() != io::ErrorKind::AddrInUse => {
                tracing::info!(%address, "listening on IPv4 only: {error}");
            }
            both => return both,
        }
    }
    listen(if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?, address)
}

/// A dual-stack socket reports an IPv4 client as `::ffff:a.b.c.d`. This returns `a.b.c.d`.
pub fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use tokio::net::TcpStream;

    use super::*;

    /// The loopback addresses from which a listener accepts a connection.
    async fn accepted(address: &str, dual_stack: bool) -> Vec<IpAddr> {
        let listener = bind(address.parse().unwrap(), dual_stack, 8).unwrap();
        let (port, mut clients) = (listener.local_addr().unwrap().port(), Vec::new());
        for ip in [IpAddr::from(Ipv4Addr::LOCALHOST), Ipv6Addr::LOCALHOST.into()] {
            if TcpStream::connect((ip, port)).await.is_ok() {
                clients.push(canonical(listener.accept().await.unwrap().1).ip());
            }
        }
        clients
    }

    #[tokio::test]
    async fn only_the_unspecified_address_becomes_dual_stack() {
        let mut available = vec![IpAddr::from(Ipv4Addr::LOCALHOST)];
        assert_eq!(accepted("0.0.0.0:0", false).await, available);
        assert_eq!(accepted("127.0.0.1:0", true).await, available);
        available.extend(std::net::TcpListener::bind("[::1]:0").map(|_| IpAddr::from(Ipv6Addr::LOCALHOST)));
        assert_eq!(accepted("0.0.0.0:0", true).await, available);
    }

    #[tokio::test]
    async fn a_port_that_is_taken_is_an_error() {
        let taken = bind("127.0.0.1:0".parse().unwrap(), false, 8).unwrap();
        let address = (Ipv4Addr::UNSPECIFIED, taken.local_addr().unwrap().port()).into();
        assert_eq!(bind(address, true, 8).unwrap_err().kind(), io::ErrorKind::AddrInUse);
    }
}
