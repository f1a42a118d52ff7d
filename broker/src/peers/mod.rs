//! The other replicas, over gRPC: what is served to them and to the operator, how this one follows, relays and asks.
//! Wire types end here: everything inside speaks in domain types.

mod addresses;
mod administration;
mod audit;
mod backlogs;
mod backup_file;
mod bandwidth;
mod control;
mod convert;
mod dial;
mod disaster_recovery;
mod donors;
mod hibernation;
mod local;
mod locator;
mod observation;
mod relay;
mod relay_pool;
mod relayed;
mod replica;
mod socket;
mod source;
mod tls;
mod upstream;
mod vetting;

pub(crate) use addresses::AddressBook;
pub(crate) use administration::{
    check_change_count, command as command_from_wire, definitions as definitions_to_wire, topology_messages,
};
pub(crate) use bandwidth::Bandwidth;
pub(crate) use control::ControlService;
pub(crate) use convert::status_to_wire;
pub(crate) use dial::{Dialer, Lookups};
pub(crate) use disaster_recovery::DisasterRecoveryService;
pub(crate) use hibernation::HibernationService;
pub(crate) use local::{Caller, LocalNode};
pub(crate) use locator::Locator;
pub(crate) use observation::serve_standbys;
pub(crate) use relay::{Way, relay};
pub(crate) use relay_pool::RelayPool;
pub(crate) use replica::ReplicaService;
pub(crate) use source::Source;
pub(crate) use tls::{Tls, server_builder};
pub(crate) use upstream::{Route, Upstream};

/// The largest gRPC message taken: a frame with the largest body, and a batch's worth of others.
pub(crate) const MAX_MESSAGE_BYTES: usize = understudy_record::MAX_BODY_BYTES + (32 << 20);
