//! What the AMQP connections' tasks know and the core does not: addresses, negotiated limits and client properties.

use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use bytes::Bytes;
use understudy_core::ConnectionId;

use crate::state::clock::unix_millis;

/// What one connection may store here about its AMQP 1.0 links. A translator stays within both limits.
const MAX_LINKS: usize = 4096;
const MAX_LINK_BYTES: usize = 1024;

/// An open AMQP connection.
#[derive(Clone, Debug)]
pub struct Connection {
    /// `None` if a proxying backup did not say.
    pub peer: Option<SocketAddr>,
    /// The broker that the client is connected to, which may be a proxying backup.
    pub entry_node: String,
    /// The primary's port for this kind of connection.
    pub port: u16,
    pub tls: bool,
    pub certificate_name: Option<String>,
    pub mechanism: &'static str,
    pub channel_max: u16,
    pub frame_max: u32,
    pub heartbeat_seconds: u16,
    /// An encoded AMQP table, without its length.
    pub client_properties: Bytes,
}

/// The open connections of this broker.
#[derive(Default)]
pub struct Connections(Mutex<Table>);

#[derive(Default)]
struct Table {
    by_id: BTreeMap<ConnectionId, Arc<Registered>>,
    by_name: HashMap<String, ConnectionId>,
    /// Makes names unique.
    suffixes: u64,
}

pub(crate) struct Registered {
    connection: Connection,
    name: String,
    /// Unix time in milliseconds.
    connected_at: u64,
    is_blocked: AtomicBool,
    /// Those of an AMQP 1.0 client, encoded like [`Connection::client_properties`].
    later_properties: OnceLock<Bytes>,
    /// The descriptions of its links, in the same encoding.
    links: Mutex<BTreeMap<u32, Bytes>>,
}

/// Keeps a connection listed until it is dropped.
pub struct Registration {
    id: ConnectionId,
    entry: Arc<Registered>,
    connections: Arc<Connections>,
}

impl Connections {
    pub fn register(self: &Arc<Self>, id: ConnectionId, connection: Connection) -> Registration {
        let (mut table, Connection { peer, entry_node, port, .. }) = (self.table(), &connection);
        let mut name =
            format!("{} -> {entry_node}:{port}", peer.map_or_else(|| "unknown".to_owned(), |it| it.to_string()));
        // Links have no address, and a load balancer may report the same one twice.
        if peer.is_none() || table.by_name.contains_key(&name) {
            table.suffixes += 1;
            name = format!("{name} #{}", table.suffixes);
        }
        table.by_name.insert(name.clone(), id);
        let entry = Arc::new(Registered {
            connection,
            name,
            connected_at: unix_millis(),
            is_blocked: AtomicBool::new(false),
            later_properties: OnceLock::new(),
            links: Mutex::default(),
        });
        table.by_id.insert(id, entry.clone());
        Registration { id, entry, connections: self.clone() }
    }

    pub(crate) fn len(&self) -> usize {
        self.table().by_id.len()
    }

    pub(crate) fn get(&self, id: ConnectionId) -> Option<Arc<Registered>> {
        self.table().by_id.get(&id).cloned()
    }

    pub(crate) fn named(&self, name: &str) -> Option<ConnectionId> {
        self.table().by_name.get(name).copied()
    }

    /// Oldest first.
    pub(crate) fn all(&self) -> Vec<(ConnectionId, Arc<Registered>)> {
        self.table().by_id.iter().map(|(id, entry)| (*id, entry.clone())).collect()
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Registered {
    pub(crate) fn connection(&self) -> &Connection {
        &self.connection
    }

    pub(crate) fn later_properties(&self) -> Option<&Bytes> {
        self.later_properties.get()
    }

    pub(crate) fn links(&self) -> Vec<Bytes> {
        self.links.lock().unwrap_or_else(PoisonError::into_inner).values().cloned().collect()
    }

    pub(crate) fn name(&self) -> String {
        self.name.clone()
    }

    pub(crate) fn connected_at(&self) -> u64 {
        self.connected_at
    }

    pub(crate) fn is_blocked(&self) -> bool {
        self.is_blocked.load(Ordering::Relaxed)
    }
}

impl Registration {
    /// Adds client properties after the login. Only the first call counts.
    pub fn identify(&self, properties: &understudy_protocol::FieldTable) {
        self.entry.later_properties.get_or_init(|| properties.to_bytes().slice(4..));
    }

    /// An empty description removes the link. Returns the number of links.
    pub fn describe_link(&self, key: u32, description: &understudy_protocol::FieldTable) -> usize {
        let encoded = description.to_bytes().slice(4..);
        let mut links = self.entry.links.lock().unwrap_or_else(PoisonError::into_inner);
        links.remove(&key);
        if (1..=MAX_LINK_BYTES).contains(&encoded.len()) && links.len() < MAX_LINKS {
            links.insert(key, encoded);
        }
        links.len()
    }

    /// Whether the client has been told that it must not publish.
    pub fn set_blocked(&self, blocked: bool) {
        self.entry.is_blocked.store(blocked, Ordering::Relaxed);
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let mut table = self.connections.table();
        table.by_id.remove(&self.id);
        table.by_name.remove(&self.entry.name);
    }
}
