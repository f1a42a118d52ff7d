//! Integration tests of the `understudy` command.

#![allow(clippy::unwrap_used, reason = "a failed setup step fails the test")]

mod dev;
mod object_store;
mod proxy;
