//! Checks of the workspace's structure and scripts.

#![allow(clippy::unwrap_used, reason = "a test that cannot continue has failed")]

mod imports;
mod layers;
mod tools;
