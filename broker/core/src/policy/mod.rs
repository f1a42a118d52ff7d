//! Policies: which one applies to a queue or an exchange, and what it may set.

pub(crate) mod keys;
pub(crate) mod name_prefix;
pub(crate) mod pattern;
pub(crate) mod selection;
