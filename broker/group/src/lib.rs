//! A group of resource sets as values, and the decisions that coordinate it. The crate makes no calls and has no clock:
//! decisions are administrative commands, which the broker carries out. The core, not this crate, keeps a virtual host from
//! having two owners.
//!
//! - Every set stores a [`GroupState`] in its log. The first set derives a [`Catalog`] from its log, and sends it to the others.
//! - A set makes its log match the catalog with [`apply`], and answers with a [`Report`]. Before its first catalog, [`Join`]
//!   decides what the group must import from it. The first set then admits it, and it [`enter`]s.
//! - From the reports, the first set places virtual hosts ([`place`]), completes joins, drains and deletions ([`advance`]),
//!   chooses the moves of a drain ([`next_move`]), and builds the [`GroupStatus`].

mod apply;
mod catalog;
mod configuration;
mod join;
mod map;
mod placement;
mod progress;
mod report;
mod spec;
mod state;
mod status;

pub use apply::{Changes, apply, enter};
pub use catalog::{Catalog, Hint, Hints, Target};
pub use configuration::{Configuration, RUNNING, STOPPED};
pub use join::Join;
pub use placement::{next_move, place};
pub use progress::advance;
pub use report::{Held, Peer, Peers, Report, Role};
pub use spec::{GroupSpec, Rule, SetSpec, SpecError};
pub use state::{GroupState, Stamp};
pub use status::{GroupStatus, MoveProgress, Phase, SetState, SetStatus, VhostStatus};

/// Names in this crate come from the core or a validated spec, so they fit.
fn short(name: &str) -> understudy_record::ShortStr {
    name.try_into().unwrap_or_default()
}
