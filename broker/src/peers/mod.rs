//! Communication with other brokers over mutual TLS (`tls`). A backup's replication stream consists of `packets`, and
//! everything else is gRPC.
//!
//! - A backup or observer finds its primary (`dial`, `source`) and follows it (`upstream`).
//! - The primary serves the log (`backup_streams`, `observation`) and a snapshot's messages, the *backlogs* (`backlogs`,
//!   `backlog_runs`).
//! - A backup proxies, or *relays*, its clients to the primary (`relay`, `relayed`).
//! - Any replica supplies what another cannot read from its disk (`repairs`).

mod addresses;
mod backlog_runs;
mod backlogs;
mod backup_file;
mod backup_streams;
mod bandwidth;
mod base_parts;
pub(crate) mod convert;
mod dial;
mod donors;
mod file_end;
mod locator;
mod observation;
mod packets;
mod relay;
mod relay_pool;
mod relayed;
mod repairs;
mod replica;
mod socket;
mod source;
mod tls;
mod upstream;

pub(crate) use addresses::AddressBook;
pub(crate) use backup_file::Download;
pub(crate) use backup_streams::PacketService;
pub(crate) use bandwidth::Bandwidth;
pub(crate) use dial::{Dialer, Lookups};
pub(crate) use file_end::FileEnd;
pub(crate) use locator::Locator;
pub(crate) use observation::serve_standbys;
pub(crate) use relay::{RelayRoute, relay};
pub(crate) use relay_pool::RelayPool;
pub(crate) use relayed::RelayTarget;
pub(crate) use repairs::{Answer, ClusterPeers, RepairService, SourcePeer};
pub(crate) use replica::ReplicaService;
pub(crate) use source::Source;
pub(crate) use tls::{Incoming, RELAY_STREAMS, Tls, relay_server_builder, server_builder};
pub(crate) use upstream::{Route, Upstream};

/// The largest accepted gRPC message: one frame with the largest body, plus a batch of other frames.
pub(crate) const MAX_MESSAGE_BYTES: usize = understudy_record::MAX_PACKET_BYTES;
