//! Resumable sessions, which outlive their connection and their primary. `docs/sessions.md` describes the protocol and why it
//! is safe.

pub(crate) mod arrival;
pub(crate) mod attach;
pub(crate) mod commands;
pub(crate) mod departure;
pub(crate) mod holds;
pub(crate) mod lifetime;
pub(crate) mod links;
pub(crate) mod pulls;
pub(crate) mod restore;
pub(crate) mod revocation;
pub(crate) mod succession;
