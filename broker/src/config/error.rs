//! Why a command line is invalid. Each message names the flag and the accepted values.

use std::net::SocketAddr;

use understudy_record::ReplicaName;

use super::{MAX_CATCH_UPS, MIN_MEMORY_WATERMARK, SettingsError};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    #[error("--lease is {0:?}; expected kubernetes:NAMESPACE/NAME or local:DIRECTORY")]
    Lease(String),
    #[error("--peers has the invalid entry {0:?}; expected NAME=HOST:PORT entries separated by commas")]
    Peer(String),
    #[error("--peers or --peer-pattern is required to find the other replicas")]
    NoPeers,
    #[error("--peer-pattern {0:?} must contain {{name}}")]
    Pattern(String),
    #[error("--peers does not list this replica, {0}")]
    NotListed(ReplicaName),
    #[error("--min-in-sync is {min_in_sync}; it must be between 1 and --replicas, which is {replicas}")]
    MinInSync { min_in_sync: usize, replicas: usize },
    #[error(transparent)]
    Settings(#[from] SettingsError),
    #[error(
        "--open-guest lets anyone who can connect log in as guest, so each AMQP listen address must be a loopback \
         address, not {0}"
    )]
    GuestBeyondLoopback(SocketAddr),
    #[error("--{option} is {value} ms; it must be between {min} and {max}")]
    Time { option: &'static str, value: u64, min: u64, max: u64 },
    #[error("--amqp-listen is none and --amqps-listen is not set: enable at least one listener")]
    NoListener,
    #[error(
        "none of the --sasl-mechanisms is usable on --{option}; check --sasl-tls-only and --amqps-client-ca, or \
         disable that listener"
    )]
    NoMechanism { option: &'static str },
    #[error(
        "--{option} is {url:?}; expected an https URL without credentials or a fragment, and for an issuer without a query"
    )]
    TokenUrl { option: &'static str, url: String },
    #[error("--max-connections is {value}; it must be between 1 and {max}")]
    MaxConnections { value: usize, max: usize },
    #[error("--max-message-size is {value}; it must be between 1 and {max} bytes")]
    MessageSize { value: u64, max: usize },
    #[error("--memory-watermark is {0}; it must be between {min} and 100 percent of the memory limit", min = MIN_MEMORY_WATERMARK)]
    MemoryWatermark(u8),
    #[error(
        "--memory-budget is {budget}; it must be below {mark} bytes (--memory-watermark percent of the memory limit), \
         or publishers would stay blocked"
    )]
    MemoryBudget { budget: u64, mark: u64 },
    #[error("--max-catch-ups is {0}; it must be between 1 and {MAX_CATCH_UPS}")]
    MaxCatchUps(usize),
    #[error(
        "--catch-up-bandwidth is {given}; it must be 0 (no limit) or at least {least} bytes per second with this \
         --max-catch-ups, or catch-ups would time out"
    )]
    Bandwidth { given: u64, least: u64 },
    #[error("--name is {0:?}; it must be 1 to 253 bytes long and contain no slash or comma")]
    Name(String),
    #[error(
        "--{option} has the invalid entry {entry:?}; expected one NAME=HOST:PORT for each replica, separated by commas, \
         or a HOST:PORT that contains {{name}}, or none"
    )]
    KnownHost { option: &'static str, entry: String },
    #[error(
        "--open-guest lets anyone who can connect log in as guest, so the management API must listen on a loopback address, not {0}"
    )]
    ManagementBeyondLoopback(SocketAddr),
    #[error("--management-tls-listen uses the certificate of the AMQPS listener: set --amqps-listen too")]
    ManagementWithoutCertificate,
}
