//! Exchanges, bindings and deduplication keys, which determine a message's destinations. Queues are known by ID only.

pub(crate) mod batch;
pub(crate) mod bcc_storage;
pub(crate) mod binding_index;
pub(crate) mod binding_list;
pub(crate) mod cc_bcc;
pub(crate) mod consistent_hash;
pub(crate) mod dedup_keys;
pub(crate) mod delay;
pub(crate) mod deleted_routes;
pub(crate) mod exchange;
pub(crate) mod header_index;
pub(crate) mod headers;
mod moved_keys;
pub(crate) mod topic;
