//! A consumer in a response.

use serde_json::Value;

use super::field::view;

view! {
    /// A consumer is in one set, so merging a queue joins the lists of consumers and combines none of their fields.
    struct ConsumerView {
        consumer_tag: String,
        client_name: String,
        queue: Value,
        channel_details: Value,
        arguments: Value,
        ack_required: bool,
        exclusive: bool,
        active: bool,
        activity_status: String,
        /// In milliseconds, or 0 without a timeout.
        consumer_timeout: u64,
        prefetch_count: u64,
        messages_unacknowledged: u64,
        deliver_rate: f64,
        ack_rate: f64,
        requeue_rate: f64,
        stalled_seconds: u64,
        limited_by: String,
        has_selector: bool,
        /// The messages between a reader and its stream's end.
        lag: u64,
        /// Set by its queue's diagnosis.
        stuck: bool,
    }
}
