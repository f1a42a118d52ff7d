//! Administrative commands: `plan` validates one and turns it into changes, and `administer` writes those.

pub(crate) mod administer;
pub(crate) mod plan;
