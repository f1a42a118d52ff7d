//! Free ports on loopback. They are looked for below the kernel's ephemeral range, where no outgoing connection takes a
//! dead broker's port before its restart does.

use std::collections::HashSet;
use std::net::Ipv4Addr;
use std::ops::Range;
use std::sync::{Mutex, PoisonError};

use tokio::net::TcpSocket;

const RANGE: Range<u16> = 12_000..30_000;

/// The ports that this process has already allocated.
static GIVEN: Mutex<Option<HashSet<u16>>> = Mutex::new(None);

pub(crate) fn free_ports<const N: usize>() -> [u16; N] {
    let mut given = GIVEN.lock().unwrap_or_else(PoisonError::into_inner);
    let given = given.get_or_insert_default();
    let start = rand::random_range(RANGE);
    let mut candidates = (start..RANGE.end).chain(RANGE.start..start);
    std::array::from_fn(|_| {
        let free = |port: &u16| !given.contains(port) && is_free(*port);
        let port = candidates.find(free).expect("a free port on loopback");
        given.insert(port);
        port
    })
}

/// The probe does not listen. A child that another test is starting holds a copy of it for a moment, and a listening copy would
/// keep the broker from binding the port.
fn is_free(port: u16) -> bool {
    let probe = TcpSocket::new_v4().expect("a socket");
    probe.set_reuseaddr(true).and_then(|()| probe.bind((Ipv4Addr::LOCALHOST, port).into())).is_ok()
}
