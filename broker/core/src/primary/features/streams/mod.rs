//! What the primary keeps for streams. A reader's position is part of its consumer.

pub(crate) mod batch;
pub(crate) mod cache;
pub(crate) mod gathering;
pub(crate) mod offsets;
pub(crate) mod packing;
pub(crate) mod retention;
pub(crate) mod successors;
