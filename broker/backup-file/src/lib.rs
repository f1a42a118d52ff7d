//! A backup file holds a cluster's whole replicated state at one position of its log: a snapshot, and the records that were written
//! while the snapshot was read. `docs/storage-format.md` describes the bytes.
//!
//! [`Writer`] produces a file, [`verify`] checks one, and [`restore`] turns one into a store. The backup of a group wraps one
//! such file for each set: see [`GroupWriter`] and [`Backup`]. The crate opens no socket and chooses no path.

mod blocks;
mod error;
mod group;
mod replay;
mod restore;

pub use blocks::{Trailer, Writer};
pub use error::Error;
pub use group::{Backup, GroupReader, GroupWriter, SetFile};
pub use replay::{Contents, Summary, inspect, verify};
pub use restore::{PendingStore, restore, restored_bytes};
