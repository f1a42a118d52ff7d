//! Sessions against the broker's core, over real frames.

#![allow(clippy::unwrap_used, reason = "tests")]

mod conversations;
mod lifetime;
mod pair;
mod requests;
