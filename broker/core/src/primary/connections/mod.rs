//! The primary's clients: connections and channels, their permissions, and the replies and confirms that they wait for.

pub(crate) mod access;
pub(crate) mod admission;
pub(crate) mod attachment;
pub(crate) mod closes;
pub(crate) mod confirms;
pub(crate) mod connection;
pub(crate) mod deliveries;
pub(crate) mod direct_replies;
pub(crate) mod origin;
pub(crate) mod prefetch;
pub(crate) mod reply;
pub(crate) mod requeue;
pub(crate) mod rules;
pub(crate) mod spread_request;
pub(crate) mod table;
pub(crate) mod transactions;
pub(crate) mod unacked_limits;
pub(crate) mod uploads;
