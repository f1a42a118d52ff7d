//! The primary's side of resumable sessions, which outlive their connections.

pub(crate) mod keys;
pub(crate) mod passports;
pub(crate) mod presence;
