//! What the API needs from the broker process around it.

use std::fmt;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use understudy_core::{Account, AdminCommand, DefinitionSelection};
use understudy_group::{GroupSpec, GroupStatus};
use understudy_proto::{AdminChange, AdminOutcome, Definitions};
use understudy_record::{Epoch, ReplicaName};

use crate::error::ApiError;
use crate::state::link::{LinkId, LinkReport};

#[async_trait::async_trait]
pub trait Host: Send + Sync {
    /// Checks a password or a token, and returns the user's name. A wrong one is logged and answered late, with `None`.
    async fn authenticate(&self, client: &Client, user: &str, password: &[u8]) -> Option<(String, Account)>;

    /// Whether the users file has this name.
    fn is_file_user(&self, user: &str) -> bool;

    /// Those who have logged in to this process by single sign-on.
    fn people(&self) -> Vec<Person>;

    /// Returns one outcome per change, once the changes are committed. They are logged as this user's.
    async fn administer(
        &self,
        user: &str,
        client: Option<SocketAddr>,
        changes: Vec<AdminChange>,
    ) -> Result<Vec<AdminOutcome>, ApiError>;

    /// Carries out the command in this set only, waits for its commit, and logs it as this user's change.
    async fn apply_locally(
        &self,
        user: &str,
        client: Option<SocketAddr>,
        command: AdminCommand,
    ) -> Result<(), ApiError>;

    /// The outcomes that [`Self::administer`] would return, and each queue whose messages the changed policies would discard,
    /// with that effect. Changes nothing.
    async fn preview(
        &self,
        user: &str,
        changes: Vec<AdminChange>,
    ) -> Result<(Vec<AdminOutcome>, Vec<(String, String)>), ApiError>;

    /// Only the selected definitions, with their patterns as they were written.
    async fn select_definitions(&self, selection: DefinitionSelection) -> Result<Definitions, ApiError>;

    /// `topology`: with exchanges, queues and bindings.
    async fn definitions(&self, topology: bool) -> Result<Definitions, ApiError>;

    /// Returns the new epoch and primary.
    async fn switch_over(&self, from: Epoch, to: Option<String>) -> Result<(u64, String), ApiError>;

    /// The cluster map, on the first set of a group. 404 outside a group.
    async fn group_status(&self) -> Result<GroupStatus, ApiError>;

    async fn change_group(&self, change: GroupChange) -> Result<GroupOutcome, ApiError>;

    async fn resolve_group_conflict(&self, resolution: GroupResolution) -> Result<(), ApiError>;

    fn links(&self) -> Vec<LinkReport>;

    fn link(&self, id: &LinkId) -> Option<LinkReport>;

    /// Returns whether the link exists.
    fn restart_link(&self, id: &LinkId) -> bool;

    /// This process's report. The API adds the failovers.
    fn own_report(&self) -> NodeReport;

    /// Another replica's report, or `None` if it does not answer promptly.
    async fn peer_report(&self, name: &ReplicaName) -> Option<NodeReport>;

    /// Another replica's [`Api::health`](crate::Api::health). `None` if it does not answer.
    async fn peer_health(&self, name: &ReplicaName) -> Option<serde_json::Value>;

    fn process_facts(&self) -> ProcessFacts;
}

#[derive(Debug)]
pub enum GroupChange {
    Spec(GroupSpec),
    /// Makes a former set, or a copy of one, a standalone cluster.
    Leave,
    Drain {
        set: String,
        drains: bool,
    },
    Move {
        vhost: String,
        to: String,
    },
    CancelMove {
        vhost: String,
    },
    Spread {
        vhost: String,
    },
}

/// An administrator's decision after a set of a group has lost data.
#[derive(Debug)]
pub enum GroupResolution {
    /// Continues a recovery without the sets that are unreachable.
    Recover,
    /// Serves this set's copy of the virtual host. The other copies are kept, unused.
    Keep { vhost: String, set: String },
    /// Deletes this set's unused copy of the virtual host.
    Discard { vhost: String, set: String },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupOutcome {
    Done,
    /// It is logged, and continues in the background.
    Accepted,
}

/// The other end of an HTTP connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Client {
    pub address: SocketAddr,
    /// The backup that the client is connected to, if it is not connected to this broker.
    pub via: Option<String>,
    pub tls: bool,
}

impl fmt::Display for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.address)?;
        self.via.iter().try_for_each(|via| write!(f, " (via {via})"))
    }
}

/// One broker process as it sees itself. Replicas exchange it as JSON, so fields may be added but not changed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeReport {
    pub version: String,
    pub process_id: u32,
    pub uptime_ms: u64,
    pub processors: usize,
    pub memory_bytes: u64,
    pub memory_watermark_bytes: u64,
    pub memory_alarm: bool,
    pub disk_free_bytes: u64,
    pub disk_watermark_bytes: u64,
    pub disk_alarm: bool,
    /// `None` where the operating system does not tell.
    pub open_files: Option<u64>,
    pub open_files_limit: Option<u64>,
    pub listeners: Vec<Listener>,
    /// When the certificate for clients expires, in Unix seconds.
    pub certificate_expires: Option<i64>,
    pub catch_up: Option<Progress>,
    /// Why the replica cannot follow the primary, if it knows.
    pub obstacle: Option<String>,
    pub failovers: Vec<Failover>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listener {
    /// In RabbitMQ's terms: `amqp`, `amqp/ssl`, `http`, `https` and so on.
    pub protocol: String,
    pub address: SocketAddr,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Person {
    /// The user name, without roles.
    pub name: String,
    /// The readable names in the tokens, such as an email address.
    pub known_as: Vec<String>,
}

/// The progress of a catch-up.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Progress {
    pub queues_done: u64,
    pub queues: u64,
    pub bytes_done: u64,
    pub bytes: u64,
    pub remaining_seconds: Option<u64>,
    /// Its position among the backups that wait for a snapshot, from 1. 0: it does not wait.
    pub place: u64,
}

/// A change of primary that a process has observed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failover {
    pub epoch: u64,
    pub primary: String,
    pub previous: String,
    /// Unix time in milliseconds.
    pub at: u64,
}

/// What the checks for problems need beyond a [`NodeReport`].
#[derive(Clone, Debug, Default)]
pub struct ProcessFacts {
    pub runs_on_kubernetes: bool,
    /// The names of the certificates for other brokers, and their expiry in Unix seconds.
    pub peer_certificates: Vec<(String, i64)>,
    pub is_certificate_unusable: bool,
    pub issuers_without_keys: Vec<String>,
    pub needs_upgrade: Option<String>,
    pub inconsistencies: u64,
}

/// The sender of a request.
#[derive(Clone, Debug)]
pub enum Caller {
    /// Logs in with the request's `Authorization` header.
    Client(Client),
    /// Has shown the cluster's gRPC certificate, and has full access. The text names it in the log.
    Administrator(String),
}
