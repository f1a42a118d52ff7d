//! The encodings with which release 0.2.0 carries newer operations in older types. Its programs and peers depend on them.
//! Each is converted here and nowhere else. Do not add one: extend the types in `request` instead.

mod admin;
pub(crate) mod queue_pause;
pub(crate) mod session;
pub(crate) mod stream_probe;
