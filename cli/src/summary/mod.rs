//! The summary of a cluster that `status` prints and `report` includes. It shows what the brokers and the operator
//! report, and draws no conclusions of its own.

pub(crate) mod kubernetes;
pub(crate) mod local;
mod model;
mod progress;
mod remote;
mod text;

pub(crate) use model::Summary;
pub(crate) use text::View;
