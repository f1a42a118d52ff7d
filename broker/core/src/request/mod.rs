//! The successors of the released command types. A new operation becomes a variant here.

pub(crate) mod admin;
pub(crate) mod session;
