//! Describes the cluster to clients, in the AMQP handshake and to watchers ([`understudy_protocol::discovery`]). Every
//! broker answers watchers itself, so they do not depend on the primary.

use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::timeout;
use understudy_node::{ClientRoute, RoleStatus, Shared};
use understudy_protocol::discovery::{
    Announcement, KEEP_ALIVE, KEEP_ALIVE_INTERVAL, NUMBERED_DECLARATIONS_CAPABILITY, SESSIONS_CAPABILITY,
};
use understudy_protocol::extension::EXTENSIONS_CAPABILITY;
use understudy_protocol::pull::LINK_RECEIPTS_CAPABILITY;
use understudy_protocol::sasl::SESSION_LOGIN_CAPABILITY;
use understudy_protocol::{FieldTable, FieldValue};
use understudy_record::{LogId, ReplicaName};

use super::socket::{part, write_all_of};
use crate::config::{BackupConnections, Config};
use crate::group::View;
use crate::peers::AddressBook;

/// This many watchers are allowed even if `--max-connections` is lower. Each costs a socket and a task.
const MIN_WATCHERS: usize = 1024;

pub(crate) struct Discovery {
    config: Arc<Config>,
    shared: Arc<Shared>,
    addresses: AddressBook,
    group: watch::Receiver<Option<Arc<View>>>,
    /// The server properties that never change.
    properties: FieldTable,
    /// The encoded announcements for the plain and the TLS listener, which all watchers share.
    encoded: watch::Sender<[Bytes; 2]>,
    watchers: Semaphore,
}

/// The part of the node's status that is announced to clients.
#[derive(PartialEq)]
struct Snapshot {
    log_id: Option<LogId>,
    epoch: u64,
    primary: Option<ReplicaName>,
    accepts_clients: bool,
    replicas: Vec<ReplicaName>,
    /// The replicas' IP addresses, where known.
    ips: Vec<IpAddr>,
    group: Option<Arc<View>>,
}

impl Discovery {
    pub(crate) fn start(
        config: Arc<Config>,
        shared: Arc<Shared>,
        addresses: AddressBook,
        properties: FieldTable,
        group: watch::Receiver<Option<Arc<View>>>,
    ) -> Arc<Self> {
        let watchers = Semaphore::new(config.clients.max_connections.max(MIN_WATCHERS));
        let discovery = Arc::new(Self {
            config,
            shared,
            addresses,
            group,
            properties,
            encoded: watch::Sender::default(),
            watchers,
        });
        discovery.publish(&discovery.snapshot());
        tokio::spawn(discovery.clone().follow());
        discovery
    }

    /// The server properties for `connection.start`.
    pub(super) fn server_properties(&self, tls: bool) -> FieldTable {
        self.announcement(&self.snapshot(), tls).server_properties
    }

    /// The host list for `connection.open-ok`.
    pub(super) fn known_hosts(&self, tls: bool) -> Vec<String> {
        self.hosts(&self.snapshot(), tls)
    }

    /// Serves a watcher until it sends anything after its header, disconnects or stops reading. An admitted watcher
    /// releases `socket`, its permit among the clients. A watcher above the limit gets one announcement and is closed.
    pub(super) async fn serve<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
        tls: bool,
        socket: OwnedSemaphorePermit,
    ) {
        let (mut reading, mut writing) = tokio::io::split(stream);
        let send_timeout = self.config.clients.send_timeout;
        let Ok(_permit) = self.watchers.try_acquire() else {
            let mut last = Announcement { is_last: true, ..self.announcement(&self.snapshot(), tls) }.encode();
            _ = timeout(send_timeout, write_all_of(&mut writing, &mut last)).await;
            return part(&mut reading, &mut writing).await;
        };
        drop(socket);
        let mut changes = self.encoded.subscribe();
        changes.mark_changed();
        loop {
            let mut update = tokio::select! {
                Ok(()) = changes.changed() => changes.borrow_and_update()[usize::from(tls)].clone(),
                () = tokio::time::sleep(KEEP_ALIVE_INTERVAL) => Bytes::from_static(&KEEP_ALIVE),
                _ = reading.read_u8() => return,
            };
            if !matches!(timeout(send_timeout, write_all_of(&mut writing, &mut update)).await, Ok(Ok(()))) {
                return;
            }
        }
    }

    /// The status changes on every tick under load, so one task filters it for all watchers.
    async fn follow(self: Arc<Self>) {
        let (mut status, mut door) = (self.shared.status.subscribe(), self.shared.door.subscribe());
        let (mut group, mut published) = (self.group.clone(), None);
        loop {
            let snapshot = self.snapshot();
            if published.as_ref() != Some(&snapshot) {
                self.publish(&snapshot);
                published = Some(snapshot);
            }
            // `self.shared` holds both senders, so neither fails.
            tokio::select! {
                _ = status.changed() => {}
                _ = door.changed() => {}
                Ok(()) = group.changed() => {}
            }
        }
    }

    fn publish(&self, snapshot: &Snapshot) {
        let encoded = [false, true].map(|tls| self.announcement(snapshot, tls).encode());
        self.encoded.send_if_modified(|known| std::mem::replace(known, encoded) != *known);
    }

    fn snapshot(&self) -> Snapshot {
        let (is_here, is_elsewhere) = match &*self.shared.door.borrow() {
            ClientRoute::Here => (true, false),
            ClientRoute::At { .. } => (false, true),
            ClientRoute::Elsewhere(_) | ClientRoute::Closed => (false, false),
        };
        let log_id = self.shared.log_id();
        let status = self.shared.status.borrow();
        // Use the status, because the client route may name the primary of a Lease from another epoch.
        let primary = match &status.role {
            RoleStatus::Primary { .. } if is_here => Some(status.me.name.clone()),
            RoleStatus::Backup { primary: Some(primary), .. } => Some(primary.name.clone()),
            _ => None,
        };
        let replicas = status.settings.as_ref().unwrap_or(&self.config.settings).replicas.clone();
        Snapshot {
            log_id,
            epoch: status.epoch.0,
            primary,
            accepts_clients: is_here || (is_elsewhere && self.config.backup_connections == BackupConnections::Relay),
            ips: replicas.iter().filter_map(|replica| self.addresses.ip_of(replica)).collect(),
            replicas,
            group: self.group.borrow().clone(),
        }
    }

    fn announcement(&self, snapshot: &Snapshot, tls: bool) -> Announcement {
        let Config { name, known_hosts, .. } = &*self.config;
        let hosts = self.hosts(snapshot, tls);
        let capabilities = self.properties.get("capabilities").and_then(FieldValue::as_table).cloned();
        let capabilities = capabilities
            .unwrap_or_default()
            .with(SESSIONS_CAPABILITY, true)
            .with(SESSION_LOGIN_CAPABILITY, true)
            .with(EXTENSIONS_CAPABILITY, true)
            .with(LINK_RECEIPTS_CAPABILITY, true)
            .with(NUMBERED_DECLARATIONS_CAPABILITY, true);
        let mut server_properties = (self.properties.clone())
            .with("capabilities", FieldValue::Table(capabilities))
            .with("role", if snapshot.primary.as_ref() == Some(name) { "primary" } else { "backup" })
            .with("epoch", FieldValue::I64(snapshot.epoch.cast_signed()))
            .with("known_hosts", hosts.join(",").as_str());
        if let Some(log_id) = snapshot.log_id {
            server_properties = server_properties.with("cluster_id", log_id.to_string().as_str());
        }
        if let Some(primary) = &snapshot.primary {
            server_properties = server_properties.with("primary", primary.as_str());
        }
        if let Some(group) = &snapshot.group {
            server_properties = server_properties.with("group", group.server_property());
        }
        // Add IP addresses: in a rolling update, a replaced pod can be the primary while DNS caches its old address.
        let by_ip = snapshot.ips.iter().filter_map(|ip| known_hosts.at(*ip, tls)).map(|address| address.to_string());
        Announcement {
            cluster: self.config.qualified_cluster(),
            name: name.to_string(),
            epoch: snapshot.epoch,
            primary: snapshot.primary.as_ref().map(ToString::to_string),
            accepts_clients: snapshot.accepts_clients,
            sessions: true,
            host: known_hosts.of(name, tls),
            known_hosts: hosts.into_iter().chain(by_ip).collect(),
            server_properties,
            is_last: false,
        }
    }

    /// Lists the primary first, even if it is about to be removed from the replicas.
    fn hosts(&self, Snapshot { primary, replicas, .. }: &Snapshot, tls: bool) -> Vec<String> {
        let backups = replicas.iter().filter(|replica| primary.as_ref() != Some(replica));
        primary.iter().chain(backups).filter_map(|replica| self.config.known_hosts.of(replica, tls)).collect()
    }
}
