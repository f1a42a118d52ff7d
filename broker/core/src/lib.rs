//! The broker's state machine: exchanges, bindings, queues, consumers. A client's [`Command`] becomes [`Record`]s and, once
//! those are committed, [`Effect`]s.
//!
//! It contains no sockets, no wire format, no files, no threads, no clock and no replication. It does not know who the
//! in-sync set is: it is told how far the log is committed and how far it may be confirmed. Randomness (server-given names)
//! comes from a seed, so a history of calls replays exactly.
//!
//! A [`Core`] is one of two things:
//!
//! - **A replica**, from the start: [`Core::apply`] takes committed records in index order, [`Core::apply_base`] the pieces of
//!   a sync point. Nothing else changes it, and it decides nothing. [`Core::take_difference`] says where a primary's scrub
//!   ([`Core::scrub`], at any moment) found it to have something else than the primary.
//! - **A primary**, from [`Core::promote`] on. Its methods come in this order in each step of the shell's loop:
//!   [`Core::connection_opened`], [`Core::handle`], [`Core::handle_writable`], [`Core::connection_closed`] for what arrived;
//!   [`Core::handle_committed`] if the log moved, [`Core::handle_loaded`] if messages were read back; then [`Core::deliver`]
//!   once, which writes the acknowledgements of the step as batched records and hands out messages; last [`Core::evict`],
//!   so that what was just read back is handed out first. It never goes back: a demoted primary is rebuilt from its journal.
//!
//! What messages say need not be in memory: the log has it, and a message's index is enough to read it back. A replica keeps
//! none of it. A primary keeps what it took from publishers until [`Core::evict`] lets it go, and asks for what it is about
//! to deliver by [`Outputs::loads`], which [`Core::handle_loaded`] answers.
//!
//! A large message's body comes in parts ([`Command::PublishPart`]), each a record of its own before the message's: they are
//! in the log alone, on every replica, and what the core hands out names them. Whoever sends them reads them there.
//!
//! The primary's state runs ahead of the commit; what clients see does not. A reply waits for the record it follows from, a
//! delivery for its message's commit, a publisher confirm for the confirm horizon, and `close-ok` for everything that the
//! client sent before its close ([`Core::await_close`]).
//!
//! # Virtual hosts and users
//!
//! What a client declares belongs to the virtual host of its connection ([`ConnectionInfo`]). Who may do what there follows
//! from records that [`Core::administer`] writes. Whether a client is who it says has been found out before
//! [`Core::connection_opened`]: by what [`Core::login_since`] hands out, or elsewhere.
//!
//! # Redelivery
//!
//! A message that a consumer gave back, or that one held whose channel ended, is *redelivered* from then on, and says how
//! often it came back (the delivery count). Each return is a record, so the count is the same on every replica and survives
//! failover, restart, checkpoint and catch-up: a new primary has every return whose record was committed, and may have
//! later ones. A new primary also flags the messages that its predecessor may have delivered, according to the logged delivery
//! marks: those that were unacknowledged and, after a failover, up to [`MAX_LOOK_AHEAD`] more per queue. This does not count
//! as a return. Below cluster version [`DELIVERY_MARKS_SINCE`] it flags every message that it finds.
//!
//! # Arguments and policies
//!
//! `docs/compatibility.md` lists the effect of every argument and policy key. [`Core::take_warnings`] reports those that have none.
//!
//! [`Record`]: understudy_record::Record

mod admin_command;
mod arguments;
mod bounds;
mod collections;
mod command;
mod context;
mod core;
mod definitions;
mod effect;
mod error;
mod policy;
mod primary;
mod queue;
mod routing;
mod state;
mod unenforced;
mod work;

pub use admin_command::{AdminCommand, Limit, LimitOf, Refusal};
pub use bounds::*;
pub use command::{Account, Command, ConnectionId, ConnectionInfo, DEFAULT_VHOST, Publish};
pub use context::{AutoDeleteGrace, Time};
pub use core::Core;
pub use core::stats::{QueueStats, Stats};
pub use definitions::{BindingDefinition, Definitions, Login, UserDefinition, VhostDefinition};
pub use effect::{AmqpError, CloseOutcome, Effect, EffectKind, Load, Outputs, PartLoad};
pub use queue::image::SnapshotScope;
pub use state::accounts::GUEST;
pub use state::backlog::{BacklogChunk, BacklogItem, BacklogMessage, HeldChunk};
pub use state::divergence::Difference;
pub use state::error::ApplyError;
pub use state::scrub::ScrubPass;
pub use state::topology::TopologyReader;
pub use understudy_protocol::{ChannelId, DeliveryTag};
pub use understudy_record::BacklogCursor;
