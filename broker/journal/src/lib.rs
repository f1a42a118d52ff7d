//! A replica's log on disk: an append-only sequence of [`Frame`](understudy_record::Frame)s in segment files. It is the
//! write-ahead log, the message store and, byte for byte, the replication stream. This crate makes no decisions about
//! roles, commits or confirms, holds no broker state and starts no thread. Its calls block on a [`Storage`].
//!
//! `docs/storage-format.md` has the file formats, and `docs/replication.md` the numbered safety rules. Identifiers call
//! a snapshot a *base*, the position of a snapshot or checkpoint its *sync point*, and a backup a *follower*.
//!
//! # Durability
//!
//! [`Journal::append`] writes frames to the last segment. Readers see them at once, but a crash can lose them. They are
//! durable once [`Journal::sync`] has synced that segment and, if it is new, the directory. The journal then appends a
//! *sync mark*, which records that everything before it was synced. A full segment is synced before the next one is
//! created. After a failed write or sync, nothing more is reported as durable.
//!
//! # Recovery
//!
//! 1. [`Journal::open`] reads the `store` file, and checks that every required segment exists.
//! 2. It passes the checkpoint, and then each record after the checkpoint's position, to a [`Visit`] callback.
//! 3. Invalid data in the last segment with no sync mark after it is a [`TornTail`], an interrupted write, and is
//!    truncated. Other invalid data is never skipped: it is [`OpenError::Damaged`], and the directory stays unchanged.
//! 4. It writes everything after the last sync mark again and syncs it, so that the whole recovered log is durable.
//! 5. It deletes the leftovers of checkpoints and full resyncs.
//!
//! # Checkpoints and compaction
//!
//! A checkpoint keeps disk use and restart time proportional to the *live* messages, those that are still queued. It
//! holds the broker's state at one log position, and refers to messages by their log index.
//!
//! 1. [`Checkpointer::begin`] creates `checkpoint.new`, and [`Draft::add`] writes the state to it in slices. The state
//!    changes meanwhile, so the slices may show the effects of later records, up to the checkpoint's *floor*.
//! 2. [`Draft::finish`] compacts the segments before the position, except the newest, which stay for lagging backups. A
//!    segment without live messages is dropped. If less than half is live, those messages are copied to a new
//!    *compacted segment*, up to a limit per checkpoint. The others stay as *kept segments*, a term that includes the
//!    compacted ones. The messages of a full resync are not in index order, so the checkpoint lists their locations.
//! 3. Once the floor is committed and durable, [`Journal::install`] renames the file to `checkpoint`. A crash before
//!    that leaves the previous checkpoint in effect. The log can no longer be truncated below the floor.
//! 4. [`Checkpointer::remove`] deletes the segments that the new checkpoint does not need, and writes index files.
//!
//! # Repair
//!
//! 1. A reader or a [`Scrub`] meets invalid data, and notes the file as damaged. The reader takes what it lacks from [`Peers`].
//! 2. The next checkpoint compacts the segment, however much of it is live. Its reads use the peers too.
//! 3. [`Journal::install`] closes a damaged last segment for the checkpoint after it, and rewrites a damaged `store` file.
//!
//! [`DamagedStore`] treats the damage that stops recovery.
//!
//! # Other uses
//!
//! A full resync writes a new log beside the current one, from [`Journal::begin_base`] to [`Journal::complete_base`].
//! [`LogReader`] reads from other threads, and [`inspect`] examines a directory without changing it.

mod base;
mod bypass;
mod checkpoint;
mod combine;
mod compaction;
mod damage;
mod dir;
mod draft;
mod error;
mod files;
mod index_file;
pub mod inspect;
mod journal;
mod live;
mod locations;
mod lock;
mod mark;
mod mend;
mod order;
mod peers;
mod quarantine;
mod reader;
mod received;
mod recovery;
mod reserve;
mod salvage;
mod scan;
mod segment;
pub mod sim;
mod state;
mod storage;
mod store;
mod store_map;
mod tail;
mod truncate;
mod unverified;

pub use bypass::Bypasses;
pub use damage::DamageReport;
pub use dir::{DirError, DirStorage, wait_until_unused};
pub use draft::{CheckpointError, Checkpointer, Draft, Finished, Obsolete, Pace};
pub use error::{Failure, JournalError, OpenError};
pub use journal::{Journal, Options};
pub use lock::FileLock;
pub use mark::Mark;
pub use mend::{DamagedStore, LogEnd, Means, Mended};
pub use peers::{CopyRequest, Peers};
pub use quarantine::Quarantine;
pub use reader::{LogReader, ReadError, Scrub};
pub use recovery::{Progress, Recovery, TornTail, Visit, VisitError};
pub use reserve::Reserve;
pub use state::OrderError;
pub use storage::{Storage, StorageFile};
pub use store::{Flaw, StandbyFilter, StandbyState};
