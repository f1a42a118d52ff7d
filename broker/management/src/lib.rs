//! The management HTTP API, compatible with RabbitMQ's, and the files of the web console.
//!
//! [`Api::handle`] answers one complete request on the primary. The crate opens no socket: the broker listens, forwards the
//! requests that reach a backup, and implements [`Host`]. `docs/management-api.md` describes the routes.
//!
//! - Reads copy the state out of the core thread in slices (`state::primary`), and sort and encode it elsewhere (`request::list`).
//! - Requests on queues, exchanges, bindings and messages run as AMQP commands of the logged-in user (`state::direct`), so they have
//!   AMQP's permissions and errors. Other changes are administrative commands. Both are answered after their commit.
//! - Each request reserves its estimated memory (`request::load`) from a budget that users share (`request::budget`).
//! - `routes` has the table of all routes, with the access that each one needs.
//! - In a group, `sets` passes a request to the sets that hold its objects, and merges their answers.
//!
//! The layers, lowest first, are `model`, `state`, `request`, `sets`, `routes` and `api`. Each imports only those before it.

mod api;
mod console;
mod error;
mod model;
mod request;
mod response;
mod routes;
mod sets;
mod state;

pub use api::{Api, MAX_BODY_BYTES, StatisticsPull};
pub use console::console_file;
pub use error::ApiError;
pub use request::budget::{Reservation, Turns};
pub use request::context::Settings;
pub use request::held::with_permit;
pub use response::Response;
pub use routes::route_list;
pub use sets::{CallFailure, Sets};
pub use state::connections::{Connection, Connections, Registration};
pub use state::events::{BACKUP_OBSERVER, EventLog};
pub use state::host::{
    Caller, Client, Failover, GroupChange, GroupOutcome, GroupResolution, Host, Listener, NodeReport, Person,
    ProcessFacts, Progress,
};
pub use state::link::{LinkId, LinkKind, LinkReport, LinkState};
pub use state::members::Members;
pub use state::primary::Replica;
pub use state::sample::QueueSample;
pub use state::statistics::{QueueMetrics, Totals};
