//! The broker's state machine: exchanges, bindings, queues and consumers. A client's [`Command`] becomes [`Record`]s
//! and, once those are committed, [`Effect`]s.
//!
//! The crate has no sockets, wire format, files, threads, clock or replication. It does not know the in-sync set: the
//! caller reports how far the log is committed and how far it may be confirmed. Server-generated names come from a
//! seed, so a sequence of calls replays exactly.
//!
//! A [`Core`] has one of two roles:
//!
//! - **Replica**, initially. [`Core::apply`] takes committed records in index order, and [`Core::apply_base`] takes the
//!   pieces of a snapshot. Nothing else changes the state, and a replica makes no decisions. [`Core::take_difference`]
//!   reports a divergence found by the primary's scrub ([`Core::scrub`]), which may run at any time.
//! - **Primary**, after [`Core::promote`]. There is no way back: a demoted primary is rebuilt from its journal.
//!
//! Each step of the caller's loop calls a primary's methods in this order:
//!
//! 1. [`Core::connection_opened`], [`Core::handle`], [`Core::handle_writable`] and [`Core::connection_closed`], for
//!    client events.
//! 2. [`Core::handle_committed`] if the commit advanced, and [`Core::handle_loaded`] if messages were read back.
//! 3. [`Core::deliver`], once. It writes the step's acknowledgements as batched records and delivers messages.
//! 4. [`Core::evict`], last, so that messages just read back are delivered first.
//!
//! Message content need not be in memory, because it can be read from the log by index. A replica keeps none. A primary
//! keeps published messages until [`Core::evict`] evicts them. It requests those it is about to deliver through
//! [`Outputs::loads`], which the caller answers with [`Core::handle_loaded`].
//!
//! A large message's body arrives in parts ([`Command::PublishPart`]), each a separate record before the message's own.
//! On every replica, parts are only in the log. Effects refer to them, and the caller reads them from there.
//!
//! The primary's state runs ahead of the commit, but clients do not see that. A reply waits for the commit of the
//! record behind it, a delivery for the commit of its message, a publisher confirm for the confirmable index, and
//! `close-ok` for everything the client sent before its close ([`Core::await_close`]).
//!
//! # Modules
//!
//! A module may import only those listed before it. `testkit/tests/it/layers.rs` checks this.
//!
//! | Module | Contents |
//! | --- | --- |
//! | `bounds` | Limits, and the cluster versions that introduced features |
//! | `work` | A deterministic measure of CPU time |
//! | `memory` | The weights of replicated state, and the rule for sharing memory |
//! | `context` | Settings, time and commit position, as given by the caller |
//! | `principal` | The names of clients that have roles |
//! | `command` | Client commands and connection details |
//! | `effect` | Outputs: replies, deliveries, records and load requests |
//! | `error` | AMQP reply codes and error texts |
//! | `arguments` | Validation and comparison of argument tables |
//! | `definitions` | Types for exported definitions and logins |
//! | `inspection` | Descriptions of queues, exchanges and clients, and message counts |
//! | `collections` | Data structures that are independent of AMQP |
//! | `policy` | Policy keys, patterns and selection |
//! | `unenforced` | Warnings about arguments and policy keys without effect |
//! | `transfer`, `group_repair` | The placement of virtual hosts in a group, the steps of a move, and recovery |
//! | `admin_command` | Administrative commands and their refusals |
//! | `session_request` | The operations of resumable sessions |
//! | `wire_format` | Operations that travel inside other AMQP methods |
//! | `move_command` | Requests to move messages, their results and cursors |
//! | `routing` | Exchanges, bindings and deduplication keys |
//! | `queue` | Queues and their messages |
//! | `state` | The replicated state: applying records, snapshots and scrubs |
//! | `primary` | Connections, sessions, consumers and everything else that only a primary has |
//! | `core` | [`Core`], the public interface |
//!
//! # Virtual hosts and users
//!
//! Queues and exchanges belong to the virtual host of the connection that declared them ([`ConnectionInfo`]).
//! Permissions come from records that [`Core::administer`] writes. The caller authenticates a client before
//! [`Core::connection_opened`], against the users from [`Core::login_since`] or another source.
//!
//! # Redelivery
//!
//! A message is requeued when its consumer returns it, or when its channel closes before it is acknowledged. It is then
//! flagged as *redelivered*, and its delivery count says how often it was requeued. Each requeue is a record, so the
//! count is the same on every replica and survives failover, restart, checkpoint and catch-up: a new primary has every
//! committed requeue, and may have later ones.
//!
//! A new primary also flags the messages that its predecessor may have delivered, according to the logged delivery
//! marks: those that were unacknowledged and, after a failover, up to [`MAX_LOOK_AHEAD`] more per queue. This does not
//! count as a requeue.
//!
//! # Sessions
//!
//! A connection may carry a resumable session ([`SessionCommand`]), which outlives it ([`Core::detach`]) and the primary. Some
//! commands have to wait until sessions have resumed ([`Core::must_wait`]). `docs/sessions.md` describes the protocol.
//!
//! # Arguments and policies
//!
//! `docs/compatibility.md` lists the effect of every argument and policy key. [`Core::take_warnings`] reports those
//! that have none.
//!
//! [`Record`]: understudy_record::Record

mod admin_command;
mod arguments;
mod balance;
mod bounds;
mod branch_description;
mod collections;
mod command;
mod context;
mod core;
mod definitions;
mod effect;
mod error;
mod group_repair;
mod inspection;
mod memory;
mod move_command;
mod policy;
mod primary;
mod principal;
mod queue;
mod routing;
mod session_request;
mod spread;
mod spread_object;
mod state;
mod transfer;
mod unenforced;
mod wire_format;
mod work;

pub use admin_command::{AdminCommand, Limit, LimitOf, Refusal};
pub use arguments::decode as decode_arguments;
pub use balance::{Balance, DepartureCount, Departures};
pub use bounds::*;
pub use branch_description::{BranchDescription, BranchFigures};
pub use command::{
    Account, Attach, BRIDGE_ID, Command, ConnectionId, ConnectionInfo, DEFAULT_VHOST, LINK_USER, Publish, Restore,
    SessionCommand, bridge_name, bridged_name,
};
pub use context::{AutoDeleteGrace, DiskLevel, Time};
pub use core::Core;
pub use core::consumption::{DeliveryScan, HeldDelivery};
pub use core::disk::RecordUse;
pub use core::policy_preview::QueueBacklog;
pub use core::queue_filter::QueueFilter;
pub use core::stats::{QueueStats, Stats};
pub use definitions::{
    BindingDefinition, DefinitionKind, DefinitionSelection, Definitions, Login, UserDefinition, VhostDefinition,
};
pub use effect::{AmqpError, CloseOutcome, Effect, EffectKind, Load, Outputs, PartLoad, SessionEffect};
pub use group_repair::GroupRepair;
pub use inspection::{
    Activity, AppliedPolicies, BlockedKey, ChannelDescription, ConnectionDescription, ConsumerDescription, Contents,
    DelayFigures, DeliveryCounts, ExchangeDescription, FragmentDemand, KeyFigures, ObjectCounts, QueueDescription,
    QueueFigures, RemovalEntry, SessionDescription, StreamFigures, Traffic, UserAccess,
};
pub use memory::{MemoryUse, VhostBlock};
pub use move_command::{
    MoveCursor, MoveOutcome, MoveProgress, MoveRefusal, MoveReport, MoveRequest, MoveSelection, MoveTarget, SkipReason,
};
pub use policy::pattern::NameFilter;
pub use policy::pcre::PatternKind;
pub use policy::selection::PolicyChangeCost;
pub use primary::admin::browse::{BrowsePage, BrowsedBlock, BrowsedMessage, MessageState, StreamMessage};
pub use primary::admin::trace::{RouteStep, RouteTrace};
pub use primary::consumers::dispatch::progress::ConsumerProgress;
pub use primary::flows::announcement::Membership;
pub use principal::Principal;
pub use queue::image::SnapshotScope;
pub use spread::{FragmentCounts, FragmentUse, QueueLifetime, SpreadStep};
pub use spread_object::SpreadObject;
pub use state::accounts::GUEST;
pub use state::backlog::{BacklogChunk, BacklogItem, BacklogMessage, HeldChunk, RunLimits};
pub use state::divergence::Difference;
pub use state::error::ApplyError;
pub use state::parameters::{SHOVEL_RUN, is_internal_component, shovel_run_name};
pub use state::scrub::ScrubPass;
pub use state::single_bodies::SingleBodies;
pub use state::topology::TopologyReader;
pub use transfer::{
    Assignment, Holding, MovePhase, MoveStatus, OutgoingTransfer, TransferAnswer, TransferItem, TransferRecord,
    TransferRequest, TransferStep, TransferTicket,
};
pub use understudy_protocol::{ChannelId, DeliveryTag};
pub use understudy_record::BacklogCursor;
