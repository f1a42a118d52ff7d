//! Tests of `Primary`, `Backup` and `LeaseKeeper`, driven step by step. Whole clusters run in `broker/sim`.

#![allow(clippy::unwrap_used, reason = "the tests make the frames that they read")]

mod batches;
mod catch_up;
mod continuity;
mod durable;
mod fixtures;
mod forced;
mod in_sync;
mod observers;
mod outliers;
mod receipts;
mod regressions;
mod resyncs;
mod slow;
mod store;
mod versions;
