//! Picks loopback ports for a local cluster.
//!
//! Free ports are taken from *below* the kernel's ephemeral range. Inside it, an outgoing connection could take a dead
//! broker's port before the restart, and a client that retries a closed port could connect to itself. Ports are not
//! reserved: a broker that cannot bind logs the error and is restarted. The management port is the exception, because
//! this process serves it.

use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::ops::Range;
use std::time::{Duration, Instant};

/// Stays above the commonly used service ports.
const LOWEST: u16 = 10_000;
/// RabbitMQ's port. It is never picked for a broker, because another local cluster may be about to take it.
const DEFAULT_MANAGEMENT_PORT: u16 = 15_672;
/// The Linux default.
const USUAL_EPHEMERAL_START: u16 = 32_768;
/// The brokers of a supervisor that was just killed may still hold their ports.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// With fewer ports below the ephemeral range, all ports above [`LOWEST`] are candidates.
const MIN_RANGE: u16 = 1_000;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PortError {
    #[error(
        "cannot use port {port} on 127.0.0.1 for {broker} ({reason}); free it, or choose other ports with \
         --amqp-port or --tls"
    )]
    Taken { port: u16, broker: String, reason: String },
    #[error("the {count} ports from --tls={first} overlap the plaintext AMQP ports; choose another port")]
    Overlap { first: u16, count: u16 },
    #[error(
        "--gateway-port {0} is also a broker's port; choose another, or move the brokers with --amqp-port or --tls"
    )]
    GatewayOverlap(u16),
    #[error(
        "cannot use port {port} on 127.0.0.1 for the gateway ({reason}); free it, or choose another --gateway-port"
    )]
    GatewayTaken { port: u16, reason: String },
    #[error("--management-port {0} is also an AMQP port of a broker or the gateway; choose another port")]
    ManagementOverlap(u16),
    #[error(
        "cannot use port {port} on 127.0.0.1 for the management API ({reason}); free it, or choose another \
         --management-port (0 picks a free port)"
    )]
    ManagementTaken { port: u16, reason: String },
    #[error(
        "cannot use {count} ports from --standby-port {first}: one is in use or out of range; choose another port, or 0"
    )]
    Standby { first: u16, count: usize },
    #[error("--amqp-port {first} leaves no room for {count} brokers below port 65536")]
    OutOfRange { first: u16, count: u16 },
    #[error("cannot find {count} consecutive free ports between {} and {} on 127.0.0.1", range.start, range.end)]
    NoneFree { count: u16, range: Range<u16> },
}

pub(crate) fn loopback(port: u16) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, port))
}

/// Checks that consecutive ports from `first` are free, one for each broker. If `first` is 0, picks such a block.
pub(crate) fn amqp_ports(first: u16, brokers: &[String]) -> Result<Vec<u16>, PortError> {
    let count = u16::try_from(brokers.len()).unwrap_or(u16::MAX);
    if first == 0 {
        return free_ports(count);
    }
    let out_of_range = || PortError::OutOfRange { first, count };
    let end = first.checked_add(count.saturating_sub(1)).ok_or_else(out_of_range)?;
    let deadline = Instant::now() + RELEASE_TIMEOUT;
    for (port, broker) in (first..=end).zip(brokers) {
        if let Err(error) = bind_by(port, deadline) {
            return Err(PortError::Taken { port, broker: broker.clone(), reason: error.to_string() });
        }
    }
    Ok((first..=end).collect())
}

/// Waits until `deadline` for a port that is in use.
fn bind_by(port: u16, deadline: Instant) -> std::io::Result<TcpListener> {
    loop {
        match TcpListener::bind(loopback(port)) {
            Err(error) if error.kind() == ErrorKind::AddrInUse && Instant::now() <= deadline => {
                std::thread::sleep(POLL_INTERVAL);
            }
            outcome => return outcome,
        }
    }
}

/// Binds the `requested` port, or else the default or any free port. The caller keeps the listener, so no other process
/// can take the port. `is_amqp` identifies the ports that the user chose for AMQP.
pub(crate) fn management_listener(
    requested: Option<u16>,
    is_amqp: impl Fn(u16) -> bool,
) -> Result<TcpListener, PortError> {
    let port = match requested {
        Some(port) if is_amqp(port) => return Err(PortError::ManagementOverlap(port)),
        Some(port) => port,
        None if is_amqp(DEFAULT_MANAGEMENT_PORT) => 0,
        None => match TcpListener::bind(loopback(DEFAULT_MANAGEMENT_PORT)) {
            Ok(listener) => return Ok(listener),
            Err(_) => 0,
        },
    };
    bind_by(port, Instant::now() + RELEASE_TIMEOUT)
        .map_err(|error| PortError::ManagementTaken { port, reason: error.to_string() })
}

/// Like [`amqp_ports`], but avoids the plaintext ports.
pub(crate) fn amqps_ports(first: u16, brokers: &[String], plain: &[u16]) -> Result<Vec<u16>, PortError> {
    loop {
        let found = amqp_ports(first, brokers)?;
        if !found.iter().any(|port| plain.contains(port)) {
            return Ok(found);
        }
        if first != 0 {
            return Err(PortError::Overlap { first, count: u16::try_from(brokers.len()).unwrap_or(u16::MAX) });
        }
    }
}

/// Like [`amqp_ports`], but avoids the cluster's `other` ports.
pub(crate) fn further_ports(first: u16, count: usize, other: &[u16]) -> Result<Vec<u16>, PortError> {
    loop {
        match amqp_ports(first, &vec![String::new(); count]) {
            Ok(found) if !found.iter().any(|port| other.contains(port)) => return Ok(found),
            _ if first != 0 => return Err(PortError::Standby { first, count }),
            Ok(_) => {}
            Err(error) => return Err(error),
        }
    }
}

/// Checks that `port` is free. If it is 0, picks one.
pub(crate) fn gateway_port(port: u16) -> Result<u16, PortError> {
    match amqp_ports(port, &[String::new()]) {
        Ok(ports) => Ok(ports[0]),
        Err(PortError::Taken { port, reason, .. }) => Err(PortError::GatewayTaken { port, reason }),
        Err(error) => Err(error),
    }
}

/// Finds consecutive free ports. The search starts at a random port, so that clusters started together rarely collide.
pub(crate) fn free_ports(count: u16) -> Result<Vec<u16>, PortError> {
    let range = candidates(ephemeral_start());
    let room = (range.end - range.start).saturating_sub(count).max(1);
    let offset = rand::random_range(0..room);
    for step in 0..room {
        let start = range.start + (offset + step) % room;
        if (start..start + count).contains(&DEFAULT_MANAGEMENT_PORT) {
            continue;
        }
        let listeners: Result<Vec<_>, _> =
            (start..start + count).map(|port| TcpListener::bind(loopback(port))).collect();
        if listeners.is_ok() {
            return Ok((start..start + count).collect());
        }
    }
    Err(PortError::NoneFree { count, range })
}

fn candidates(ephemeral_start: u16) -> Range<u16> {
    if ephemeral_start.saturating_sub(LOWEST) >= MIN_RANGE { LOWEST..ephemeral_start } else { LOWEST..u16::MAX }
}

fn ephemeral_start() -> u16 {
    let range = std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").ok();
    let start = range.as_deref().and_then(|text| text.split_whitespace().next()).and_then(|word| word.parse().ok());
    start.unwrap_or(USUAL_EPHEMERAL_START)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(count: usize) -> Vec<String> {
        (0..count).map(|n| format!("dev-{n}")).collect()
    }

    #[test]
    fn free_ports_are_free_in_a_row_and_below_the_ephemeral_range() {
        let ports = free_ports(6).unwrap();
        assert_eq!(ports.len(), 6);
        assert!(ports.windows(2).all(|pair| pair[1] == pair[0] + 1), "{ports:?}");
        let allowed = candidates(ephemeral_start());
        assert!(ports.iter().all(|port| allowed.contains(port)), "{ports:?} in {allowed:?}");
    }

    #[test]
    fn the_ephemeral_range_is_used_if_there_is_no_room_below_it() {
        assert_eq!(candidates(32_768), 10_000..32_768);
        assert_eq!(candidates(1_024), 10_000..65_535);
    }

    #[test]
    fn a_port_in_use_is_reported_with_its_broker() {
        let taken = free_ports(2).unwrap()[1];
        let _listener = TcpListener::bind(loopback(taken)).unwrap();
        let error = amqp_ports(taken - 1, &names(2)).unwrap_err();
        assert!(
            matches!(&error, PortError::Taken { port, broker, .. } if *port == taken && broker == "dev-1"),
            "{error}"
        );
        assert!(error.to_string().contains("--amqp-port"), "{error}");
    }

    #[test]
    fn a_port_that_is_released_soon_is_waited_for() {
        let port = free_ports(1).unwrap()[0];
        let listener = TcpListener::bind(loopback(port)).unwrap();
        let freed = std::thread::spawn(move || {
            std::thread::sleep(POLL_INTERVAL * 3);
            drop(listener);
        });
        assert_eq!(amqp_ports(port, &names(1)), Ok(vec![port]));
        freed.join().unwrap();
    }

    #[test]
    fn clusters_that_start_together_get_different_management_ports() {
        let threads = [(); 4].map(|()| std::thread::spawn(|| management_listener(None, |_| false).unwrap()));
        let listeners = threads.map(|thread| thread.join().unwrap());
        let ports = std::collections::BTreeSet::from(listeners.each_ref().map(|it| it.local_addr().unwrap().port()));
        assert_eq!(ports.len(), 4);
    }

    #[test]
    fn the_default_management_port_yields_to_amqp() {
        let listener = management_listener(None, |port| port == DEFAULT_MANAGEMENT_PORT).unwrap();
        assert_ne!(listener.local_addr().unwrap().port(), DEFAULT_MANAGEMENT_PORT);
    }

    #[test]
    fn a_requested_management_port_that_is_taken_is_an_error() {
        let first = management_listener(Some(0), |_| false).unwrap();
        let port = first.local_addr().unwrap().port();
        let error = management_listener(Some(port), |_| false).unwrap_err().to_string();
        assert!(error.contains(&format!("port {port} ")) && error.contains("--management-port"), "{error}");
    }

    #[test]
    fn ports_end_at_65535() {
        assert_eq!(amqp_ports(65_534, &names(3)), Err(PortError::OutOfRange { first: 65_534, count: 3 }));
    }

    #[test]
    fn port_0_finds_some() {
        assert_eq!(amqp_ports(0, &names(3)).unwrap().len(), 3);
    }
}
