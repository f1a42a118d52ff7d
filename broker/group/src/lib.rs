//! A group of resource sets as values, and the decisions that coordinate it. The crate makes no calls and has no clock:
//! decisions are administrative commands, which the broker or the simulator carries out. `docs/replication.md` has the rules (11
//! to 15).
//!
//! - Every set stores a [`GroupState`] in its log, and reads it with its virtual hosts as a [`Local`].
//! - The first set's [`Coordinator`] derives a [`Catalog`] from its log, and sends it to the others in a [`Request`].
//! - A set makes its log match the catalog with a [`Receipt`] ([`apply`]), and answers with a [`Report`]. Before its first catalog,
//!   [`Join`] decides what the group must import from it. The first set then admits it, and it [`enter`]s.
//! - From the reports, the coordinator places virtual hosts ([`place`]), completes joins, drains and deletions ([`advance`]),
//!   chooses the moves of a drain ([`next_move`]), and builds the [`GroupStatus`].
//! - A set that may have lost data is *stale*. It serves nothing until the coordinator has reviewed its claims.

mod apply;
mod catalog;
mod configuration;
mod coordinator;
mod exchange;
mod join;
mod local;
mod map;
mod member;
mod placement;
mod progress;
mod report;
mod requests;
mod review;
mod spec;
mod state;
mod status;
mod uses;
mod variant;

pub use apply::{Changes, apply, enter};
pub use catalog::{Catalog, Hint, Hints, Target};
pub use configuration::{Configuration, RUNNING, STOPPED};
pub use coordinator::{Coordinator, News};
pub use exchange::{Directions, Reply, Request, Standing};
pub use join::Join;
pub use local::{History, Local, Tenure};
pub use member::{Applied, Receipt, Step};
pub use placement::{next_move, place};
pub use progress::advance;
pub use report::{Held, Peer, Peers, Report, Role};
pub use requests::{PlacementChange, leave};
pub use spec::{GroupSpec, Rule, SetSpec, SpecError};
pub use state::{GroupState, Stamp};
pub use status::{GroupStatus, MoveProgress, Phase, SetState, SetStatus, VhostStatus};
pub use variant::GroupVariant;

/// Names in this crate come from the core or a validated spec, so they fit.
fn short(name: &str) -> understudy_record::ShortStr {
    name.try_into().unwrap_or_default()
}
