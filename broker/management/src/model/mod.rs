//! The responses that a group merges, as types. Nothing here reads the broker.
//!
//! Each [`Merge::merge`] names every field of its type, so a new field does not compile until it has a rule. Sets of different
//! releases exchange these types, so fields may be added but not changed.

pub(crate) mod accounting;
mod consumer;
mod diagnosis;
mod field;
mod merge;
mod object;
mod overview;
mod queue;

pub(crate) use self::consumer::ConsumerView;
pub(crate) use self::field::Field;
pub(crate) use self::merge::Merge;
pub(crate) use self::object::ObjectFigures;
pub(crate) use self::overview::{History, Overview};
pub(crate) use self::queue::{QueueView, RecentRates, StreamView};

/// To one decimal.
pub(crate) fn rounded(rate: impl Into<f64>) -> f64 {
    (rate.into() * 10.0).round() / 10.0
}
