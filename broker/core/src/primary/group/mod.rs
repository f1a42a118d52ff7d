//! This set's part in a group: the placement of its virtual hosts, and both ends of a move. [`crate::transfer`] describes the
//! protocol.

mod deadlines;
pub(crate) mod placement;
pub(crate) mod receiving;
pub(crate) mod repair;
pub(crate) mod sending;
