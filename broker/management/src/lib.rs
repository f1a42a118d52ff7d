//! The management HTTP API, compatible with RabbitMQ's, and the files of the web console.
//!
//! [`Api::handle`] answers one complete request on the primary. The crate opens no socket: the broker listens, forwards the
//! requests that reach a backup, and implements [`Host`]. `docs/management-api.md` describes the routes.
//!
//! - Reads copy the state out of the core thread in slices (`primary`), and sort and encode it elsewhere (`list`).
//! - Requests on queues, exchanges, bindings and messages run as AMQP commands of the logged-in user (`direct`), so they have
//!   AMQP's permissions and errors. Other changes are administrative commands. Both are answered after their commit.
//! - Each request reserves its estimated memory (`load`) from a budget that users share (`budget`).
//! - `routes` has the table of all routes, with the access that each one needs.
//! - In a group, `sets` passes a request to the sets that hold its objects, and merges their answers.

mod access;
mod api;
mod body;
mod budget;
mod call;
mod connections;
mod console;
mod cross_site;
mod diagnosis;
mod direct;
mod error;
mod events;
mod held;
mod host;
mod link;
mod list;
mod load;
mod logins;
mod message;
mod primary;
mod problems;
mod readable;
mod response;
mod routes;
mod sending;
mod sets;
mod statistics;
mod unread;
mod warnings;

pub use api::{Api, Caller, MAX_BODY_BYTES, Options, Replica, Settings};
pub use budget::{Reservation, Turns};
pub use connections::{Connection, Connections, Registration};
pub use console::console_file;
pub use error::ApiError;
pub use events::{BACKUP_OBSERVER, EventLog};
pub use held::with_permit;
pub use host::{Client, Failover, GroupChange, GroupOutcome, GroupResolution, Host, Listener, NodeReport, Progress};
pub use link::{LinkId, LinkKind, LinkReport, LinkState};
pub use problems::ProcessFacts;
pub use response::Response;
pub use routes::route_list;
pub use sets::{CallFailure, Members, Sets};
pub use statistics::{QueueMetrics, QueueSample, StatisticsPull, Totals};
