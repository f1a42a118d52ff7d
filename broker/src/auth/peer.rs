//! The client's address and TLS identity, which are known before it logs in.

use std::fmt;
use std::net::{IpAddr, SocketAddr};

use understudy_management::Client;
use understudy_proto as wire;
use understudy_sockets::{Disconnect, SocketAccount};

use crate::tunnel::TunnelHandle;

#[derive(Clone, Debug)]
pub(crate) struct Peer {
    /// The client's address and the backup that proxies it, for display.
    address: String,
    /// `None` for an in-process connection, or if the proxying backup sent no valid address.
    pub(crate) socket: Option<SocketAddr>,
    /// The backup that proxies this client.
    pub(crate) via: Option<String>,
    pub(crate) tls: bool,
    /// The name in the client's verified certificate.
    pub(crate) certificate_name: Option<String>,
    tunnel: Option<TunnelHandle>,
}

impl Peer {
    pub(crate) fn plain(address: SocketAddr) -> Self {
        Self { address: address.to_string(), socket: Some(address), ..Self::in_process() }
    }

    pub(crate) fn in_process() -> Self {
        Self { address: "a link".to_owned(), socket: None, via: None, tls: false, certificate_name: None, tunnel: None }
    }

    pub(crate) fn encrypted(address: SocketAddr, certificate_name: Option<String>) -> Self {
        Self { tls: true, certificate_name, ..Self::plain(address) }
    }

    /// Reads the first message of a relay. The message arrives over the replicas' mutual TLS, so a replica has
    /// established these facts and a client cannot forge them.
    pub(crate) fn relayed(first: &wire::RelayBytes, tunnel: TunnelHandle) -> Self {
        Self {
            address: format!("{} (via {})", first.client, first.via),
            socket: first.client.parse().ok(),
            via: Some(first.via.clone()),
            tls: first.tls,
            certificate_name: Some(first.certificate_name.clone()).filter(|name| first.tls && !name.is_empty()),
            tunnel: Some(tunnel),
        }
    }

    pub(crate) fn of_http(client: &Client) -> Self {
        Self { address: client.to_string(), via: client.via.clone(), tls: client.tls, ..Self::plain(client.address) }
    }

    pub(crate) fn ip(&self) -> Option<IpAddr> {
        self.socket.map(|socket| socket.ip())
    }

    /// The memory that a proxied client's unread input takes in this process.
    pub(crate) fn tunnel_bytes(&self) -> usize {
        self.tunnel.as_ref().map_or(0, TunnelHandle::held_bytes)
    }

    /// The memory for a client with this read buffer. A proxied client's window is as large, and may fill at any time.
    #[inline]
    pub(crate) fn input_bytes(&self, buffer_bytes: usize) -> usize {
        buffer_bytes + self.tunnel.as_ref().map_or(0, |tunnel| tunnel.held_bytes().max(2 * buffer_bytes))
    }

    /// Charges the client's socket to its virtual host, in whichever broker has that socket.
    pub(crate) fn assign_socket(&self, virtual_host: &str) -> Option<Disconnect> {
        if let Some(tunnel) = &self.tunnel {
            tunnel.announce(virtual_host);
            return None;
        }
        SocketAccount::of_process().assign(self.socket?, virtual_host)
    }

    pub(crate) fn to_relay(&self, via: &str) -> wire::RelayBytes {
        wire::RelayBytes {
            client: self.address.clone(),
            via: via.into(),
            tls: self.tls,
            certificate_name: self.certificate_name.clone().unwrap_or_default(),
            ..wire::RelayBytes::default()
        }
    }
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_relay_preserves_the_address_and_tls_identity() {
        let address: SocketAddr = ([10, 0, 0, 7], 4711).into();
        let tunnel = || crate::tunnel::Tunnel::new().0.handle();
        for peer in
            [Peer::plain(address), Peer::encrypted(address, None), Peer::encrypted(address, Some("orders".into()))]
        {
            let relayed = Peer::relayed(&peer.to_relay("a-1"), tunnel());
            assert_eq!(relayed.to_string(), "10.0.0.7:4711 (via a-1)");
            assert_eq!(
                (relayed.socket, relayed.tls, relayed.certificate_name),
                (peer.socket, peer.tls, peer.certificate_name)
            );
        }
        let without_tls = wire::RelayBytes { certificate_name: "orders".into(), ..wire::RelayBytes::default() };
        assert_eq!(Peer::relayed(&without_tls, tunnel()).certificate_name, None);
    }
}
