//! Data structures that are independent of AMQP.

pub(crate) mod arc_set;
pub(crate) mod runs;
pub(crate) mod slots;
pub(crate) mod timers;
