//! Policies: their keys, their patterns, and the choice of policy for a queue or an exchange.

pub(crate) mod keys;
pub(crate) mod name_pattern;
pub(crate) mod name_prefix;
pub(crate) mod pattern;
pub(crate) mod pattern_cache;
mod pattern_cost;
pub(crate) mod pcre;
pub(crate) mod selection;
pub(crate) mod unicode_classes;
