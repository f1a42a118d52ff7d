//! Test support that several crates share: a fake Kubernetes API server, certificates and `understudy dev`. Use it
//! only as a dev-dependency. Fixtures that one crate needs stay in that crate.

#![expect(clippy::unwrap_used, reason = "test helpers fail by panicking")]

mod api;
mod certificates;
mod dev;

pub use api::{Access, FakeApi, Fault};
pub use certificates::{Authority, Pair, write_certificates};
pub use dev::DevProcess;
