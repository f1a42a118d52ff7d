//! Converts messages. The broker stores an AMQP 1.0 message in its AMQP 0-9-1 form, so routing, expiry and dead-lettering
//! need not know the difference. The envelope, one of its headers, restores the original.

pub(crate) mod body_scan;
mod envelope;
mod inbound;
mod outbound;
pub(crate) mod sections;

pub(crate) use inbound::{to_headers, to_publish, to_publish_from};
pub(crate) use outbound::{Wrapping, from_delivery};
use understudy_protocol::envelope::ENCODED_BODY;

/// Annotations that describe one delivery. Those of a publisher are dropped.
fn is_delivery_annotation(name: &str) -> bool {
    matches!(
        name,
        "x-exchange" | "x-routing-key" | "x-delivery-count" | "x-death" | "x-opt-deaths" | "x-opt-delivery-delay"
    ) || is_death_summary(name)
}

fn is_death_summary(name: &str) -> bool {
    name.starts_with("x-first-death-") || name.starts_with("x-last-death-")
}

#[cfg(test)]
mod tests;
