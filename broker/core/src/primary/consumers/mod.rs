//! Consumers: which one takes a queue's next message, and the delivery marks that allow it.

pub(crate) mod dispatch;
pub(crate) mod marks;
mod meter;
pub(crate) mod pace;
pub(crate) mod reader;
pub(crate) mod search;
pub(crate) mod turns;
