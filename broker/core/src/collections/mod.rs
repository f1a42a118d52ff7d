//! Data structures that know nothing of AMQP.

pub(crate) mod arc_set;
pub(crate) mod runs;
pub(crate) mod slots;
pub(crate) mod timers;
