//! Administrative commands: `plan` validates one and turns it into changes, and `administer` writes those.

pub(crate) mod administer;
pub(crate) mod browse;
mod giving_up;
pub(crate) mod move_selection;
pub(crate) mod moving;
mod pausing;
pub(crate) mod plan;
mod revocation;
pub(crate) mod trace;
