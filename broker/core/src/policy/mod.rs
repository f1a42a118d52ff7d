//! Policies: their keys, their patterns, and the choice of policy for a queue or an exchange.

pub(crate) mod keys;
pub(crate) mod name_prefix;
pub(crate) mod pattern;
pub(crate) mod selection;
