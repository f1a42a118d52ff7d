//! Checks of the workspace's structure.

#![allow(clippy::unwrap_used, reason = "a test that cannot continue has failed")]

mod imports;
mod layers;
