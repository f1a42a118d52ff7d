//! The AMQP methods that clients send.

mod annotate;
pub(crate) mod binding;
pub(crate) mod bridges;
pub(crate) mod consume;
pub(crate) mod declare;
pub(crate) mod deduplication;
pub(crate) mod dispatch;
pub(crate) mod equivalence;
pub(crate) mod exchange_types;
pub(crate) mod extensions;
pub(crate) mod forwarded;
pub(crate) mod lookup;
mod names;
pub(crate) mod publish;
pub(crate) mod pulled;
pub(crate) mod purge;
pub(crate) mod reply_to;
pub(crate) mod selective;
pub(crate) mod settle;
pub(crate) mod spread;
pub(crate) mod spread_removals;
mod streams;
pub(crate) mod temporary;
pub(crate) mod transaction;
mod xa;
