//! The broker as the API sees it: the process, its replica, and the statistics and problems collected from them.
//! Nothing here parses a request or knows a route.

pub(crate) mod access;
pub(crate) mod clock;
pub(crate) mod connections;
pub(crate) mod direct;
pub(crate) mod events;
pub(crate) mod host;
pub(crate) mod link;
pub(crate) mod members;
pub(crate) mod placement;
pub(crate) mod primary;
pub(crate) mod problems;
pub(crate) mod sample;
pub(crate) mod statistics;
