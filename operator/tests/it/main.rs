//! Integration tests of the operator, in one binary so that they are linked once.

#![expect(clippy::unwrap_used, reason = "test helpers fail by panicking")]

mod access;
mod apply;
mod backup;
mod conventions;
mod fake;
mod gateway;
mod links;
mod management;
mod manifests;
mod monitoring;
mod objects;
mod platforms;
mod settings;
mod shared_store;
mod standby;
