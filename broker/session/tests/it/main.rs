//! Sessions against the broker's core, over real frames.

#![allow(clippy::unwrap_used, reason = "tests")]

mod amqp10;
mod conversations;
mod lifetime;
mod no_ack;
mod pair;
mod requests;
mod single_active;
mod xa;
