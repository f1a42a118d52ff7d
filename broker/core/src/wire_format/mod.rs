//! Operations that travel inside other AMQP methods, to peers that may run release 0.3.0.

pub(crate) mod session;
pub(crate) mod stream_probe;
