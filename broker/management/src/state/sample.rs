//! One queue's figures, read from the core. `statistics` adds the ages and rates.

use std::time::Duration;

use understudy_core::{Balance, Core, DelayFigures, DeliveryCounts, QueueFigures, StreamFigures, Traffic};
use understudy_record::QueueId;

/// A virtual host starts in generation 1, and a move adds two.
pub(crate) const FIRST_MOVED_GENERATION: u64 = 3;

/// A counter's name in `message_stats`, and its value.
pub(crate) type Counter = (&'static str, fn(&Traffic, &DeliveryCounts) -> u64);

/// The counters of a queue. [`Rates`] has the same order.
pub(crate) const COUNTERS: [Counter; 9] = [
    ("publish", |traffic, _| traffic.published),
    ("deliver_get", |traffic, _| traffic.delivered),
    ("ack", |traffic, _| traffic.acknowledged),
    ("deliver", |_, it| it.delivered),
    ("deliver_no_ack", |_, it| it.delivered_no_ack),
    ("get", |_, it| it.got),
    ("get_no_ack", |_, it| it.got_no_ack),
    ("get_empty", |_, it| it.empty_gets),
    ("redeliver", |_, it| it.redelivered),
];

pub(crate) type Counts = [u64; COUNTERS.len()];

/// In messages per second.
pub(crate) type Rates = [f64; COUNTERS.len()];

/// A queue's figures with those that come from the history.
#[derive(Clone, Debug)]
pub struct QueueSample {
    pub figures: QueueFigures,
    /// To a second or 2 %. `None` if the queue is empty.
    pub oldest_age: Option<Duration>,
    pub(super) is_age_lower_bound: bool,
    pub(super) may_have_moved: bool,
    is_paused: bool,
    is_nearly_full: bool,
    is_fragment: bool,
    waiting_retries: u64,
    deliveries: DeliveryCounts,
    balance: Balance,
    /// Why its dead letters would reach no queue.
    dead_letter_fault: Option<Box<str>>,
    pub(crate) rates: Rates,
    /// With its lowest stored offset. Boxed, because a list may have 100,000 ordinary queues.
    stream: Option<Box<(StreamFigures, Option<u64>)>>,
}

/// The figures of a delayed-message exchange.
pub(crate) struct DelaySample {
    pub(crate) id: QueueId,
    pub(crate) figures: DelayFigures,
    pub(crate) balance: Balance,
}

impl DelaySample {
    pub(crate) fn read(core: &Core, id: QueueId) -> Option<Self> {
        Some(Self { id, figures: core.delay_figures(id)?, balance: core.balance(id)? })
    }
}

impl QueueSample {
    /// Without rates.
    pub fn new(figures: QueueFigures, oldest_age: Option<Duration>) -> Self {
        Self {
            figures,
            oldest_age,
            is_age_lower_bound: false,
            may_have_moved: false,
            is_paused: false,
            is_nearly_full: false,
            is_fragment: false,
            waiting_retries: 0,
            deliveries: DeliveryCounts::default(),
            balance: Balance::default(),
            dead_letter_fault: None,
            rates: Rates::default(),
            stream: None,
        }
    }

    #[must_use]
    pub fn with_stream(self, figures: StreamFigures, lowest_stored_offset: Option<u64>) -> Self {
        Self { stream: Some(Box::new((figures, lowest_stored_offset))), ..self }
    }

    pub fn stream(&self) -> Option<StreamFigures> {
        self.stream.as_deref().map(|(figures, _)| *figures)
    }

    /// The messages from a stream's lowest stored offset to its end, or 0 without a stored offset.
    pub fn max_lag(&self) -> u64 {
        self.stream.as_deref().and_then(|(figures, lowest)| figures.next_offset.checked_sub((*lowest)?)).unwrap_or(0)
    }

    pub fn waiting_retries(&self) -> u64 {
        self.waiting_retries
    }

    /// The messages that are ready, unacknowledged or waiting for a retry.
    pub(crate) fn depth(&self) -> u64 {
        self.figures.ready + self.figures.unacknowledged + self.waiting_retries
    }

    pub fn deliveries(&self) -> DeliveryCounts {
        self.deliveries
    }

    pub fn balance(&self) -> &Balance {
        &self.balance
    }

    pub(crate) fn dead_letter_fault(&self) -> Option<&str> {
        self.dead_letter_fault.as_deref()
    }

    #[cfg(test)]
    pub(crate) fn with_losses(mut self, lost: Option<(u64, u64)>, fault: Option<&str>) -> Self {
        (self.balance.lost, self.dead_letter_fault) = (lost, fault.map(Into::into));
        self
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.is_paused
    }

    pub(crate) fn is_nearly_full(&self) -> bool {
        self.is_nearly_full
    }

    pub(crate) fn is_fragment(&self) -> bool {
        self.is_fragment
    }

    #[cfg(test)]
    pub(crate) fn into_paused_fragment(self) -> Self {
        Self { is_paused: true, is_fragment: true, ..self }
    }

    pub(crate) fn is_age_lower_bound(&self) -> bool {
        self.is_age_lower_bound
    }

    pub(crate) fn read(core: &Core, id: QueueId) -> Option<Self> {
        let figures: QueueFigures = core.queue_figures(id)?;
        let sample: Self = Self {
            waiting_retries: core.count_retries(id),
            deliveries: core.queue_deliveries(id)?,
            balance: core.balance(id).unwrap_or_default(),
            dead_letter_fault: core.dead_letter_fault(id).map(String::into_boxed_str),
            is_paused: core.is_queue_paused(id),
            is_nearly_full: core.is_queue_nearly_full(id),
            is_fragment: core.group().is_some() && core.is_spread(&figures.vhost),
            may_have_moved: core.group().is_some()
                && core.placement(&figures.vhost).is_some_and(|it| it.generation >= FIRST_MOVED_GENERATION),
            ..Self::new(figures, None)
        };
        Some(match core.stream_figures(id) {
            Some(figures) => sample.with_stream(figures, core.lowest_stored_offset(id)),
            None => sample,
        })
    }

    /// The rate of one of the [`COUNTERS`].
    pub(crate) fn rate(&self, counter: &str) -> Option<f64> {
        COUNTERS.iter().zip(self.rates).find(|((name, _), _)| *name == counter).map(|(_, rate)| rate)
    }

    pub(crate) fn counts(&self) -> Counts {
        COUNTERS.map(|(_, count)| count(&self.figures.traffic, &self.deliveries))
    }
}
