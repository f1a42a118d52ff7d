//! The broker's integration tests: one binary. All but `arrows` are about real processes, over their sockets, signals and
//! directories; what can be shown without a process is shown in the crates.

#![expect(clippy::unwrap_used, reason = "a test's harness fails by panicking")]

mod addresses;
mod administration;
mod alarms;
mod arrows;
mod backup_file;
mod bad_clients;
mod bad_surroundings;
mod catch_up;
mod chaos;
mod client_library;
mod clocks;
mod closing;
mod consumers;
mod deduplication;
mod discovery;
mod durability;
mod exclusive_queues;
mod failover;
mod fencing;
mod full_disk;
mod gateway;
mod graceful_stop;
mod group;
mod handshake;
mod harness;
mod inspect;
mod large;
mod leaving;
mod limits;
mod links;
mod management;
mod min_in_sync;
mod proxy_protocol;
mod queue_commands;
mod refusals;
mod relay;
mod scrub;
mod selective;
mod shared_store;
mod slow_backup;
mod snapshot_source;
mod standby;
mod storage;
mod successor;
mod switchover;
mod tls;
mod tokens;
mod traffic;
mod transactions;
mod transient;
mod user_text;
mod versions;
mod volumes;
