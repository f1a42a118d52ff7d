//! The gRPC messages and services, generated from the files in `proto/`, and what three parties share: a broker's flags,
//! and the reading of its status and alarms. Otherwise wire types only: each side turns them into its own at the edge.

mod alarms;
mod caller;
mod codec;
mod definitions;
pub mod launch;
mod said;
mod seal_claim;

pub use caller::{caller_of, with_caller};
pub use said::{ReadError, Said, identity, read, wire_identity};
pub use seal_claim::{seal_claim_of, with_seal_claim};

mod generated {
    #![allow(missing_docs, unreachable_pub, clippy::all)]
    tonic::include_proto!("understudy.v1");
}

pub use generated::*;
