//! Pure functions on the figures in responses. Nothing here reads the broker.

pub(crate) mod diagnosis;

/// To one decimal.
pub(crate) fn rounded(rate: impl Into<f64>) -> f64 {
    (rate.into() * 10.0).round() / 10.0
}
