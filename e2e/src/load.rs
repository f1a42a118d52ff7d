//! An ordinary client of a cluster: one publisher with confirms, one consumer with acknowledgements, and a ledger of
//! each message's outcome.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use understudy_loadgen::{
    Account, Consumer, ConsumerPlan, Ledger, Publisher, PublisherPlan, PublisherReport, QueuePlan, Target,
};

use crate::report::Failure;
use crate::wait::eventually;

/// Messages per second. The rate is low because three brokers, a control plane and the client share the machine.
pub const RATE: u64 = 200;
const MESSAGE_BYTES: usize = 512;
/// The maximum number of messages in flight. It is large enough that a failure always finds some unconfirmed.
const WINDOW: usize = 200;
/// An ordinary client notices a dead connection by heartbeats, after two of their periods.
const SILENCE_LIMIT: Duration = Duration::from_millis(1500);
const STARTS_WITHIN: Duration = Duration::from_secs(30);
/// Longer than any failover here, however busy the machine.
const RECOVERS_WITHIN: Duration = Duration::from_secs(60);
const DRAINS_WITHIN: Duration = Duration::from_secs(60);
/// Messages per second that a consumer reaches even on a busy machine.
const MIN_DRAIN_RATE: u64 = 1000;

pub struct Load {
    ledger: Ledger,
    publisher: Publisher,
    consumer: Option<Consumer>,
    target: Target,
    queue: QueuePlan,
}

/// A load whose messages are all confirmed, and perhaps not all consumed.
pub struct Published {
    ledger: Ledger,
    consumer: Option<Consumer>,
    target: Target,
    queue: QueuePlan,
    report: PublisherReport,
}

/// The effect of a failure on a client.
#[derive(Clone, Debug)]
pub struct Aftermath {
    pub account: Account,
    /// Longest time that messages waited without any confirm.
    pub longest_silence: Duration,
    /// How often the publisher and the consumer had to reconnect.
    pub reconnects: u64,
    pub consumer_reconnects: u64,
    /// The errors that ended the publisher's connections.
    pub errors: Vec<String>,
}

impl Load {
    /// Returns once messages are confirmed and delivered.
    ///
    /// # Errors
    /// If that takes too long.
    pub async fn start(target: &Target, queue: &str) -> Result<Self> {
        Self::start_backlog(target, queue).await?.with_consumer().await
    }

    /// Like [`Self::start`], but the publisher does not give up its connection while confirms pause. For gateways.
    ///
    /// # Errors
    /// If nothing is confirmed or the consumer is not accepted in time.
    pub async fn start_patient(target: &Target, queue: &str) -> Result<Self> {
        Self::start_patient_backlog(target, queue).await?.with_consumer().await
    }

    /// Like [`Self::start_patient`], without a consumer.
    ///
    /// # Errors
    /// If nothing is confirmed in time.
    pub async fn start_patient_backlog(target: &Target, queue: &str) -> Result<Self> {
        Self::start_publisher(target, queue, RECOVERS_WITHIN).await
    }

    async fn with_consumer(mut self) -> Result<Self> {
        self.consumer = Some(consume(&self.ledger, &self.target, &self.queue).await?);
        Ok(self)
    }

    /// Without a consumer: messages stay in the queue.
    ///
    /// # Errors
    /// If nothing is confirmed in time.
    pub async fn start_backlog(target: &Target, queue: &str) -> Result<Self> {
        Self::start_publisher(target, queue, SILENCE_LIMIT).await
    }

    async fn start_publisher(target: &Target, queue: &str, silence_limit: Duration) -> Result<Self> {
        let ledger = Ledger::new();
        let queue = QueuePlan::durable(queue);
        let plan = PublisherPlan {
            message_bytes: MESSAGE_BYTES,
            window: WINDOW,
            rate: Some(RATE),
            silence_limit,
            ..PublisherPlan::default()
        };
        let publisher = Publisher::start(&ledger, target.clone(), queue.clone(), plan);
        let load = Self { ledger, publisher, consumer: None, target: target.clone(), queue };
        load.confirms(RATE / 2, STARTS_WITHIN).await?;
        Ok(load)
    }

    pub fn confirmed(&self) -> u64 {
        self.publisher.confirmed()
    }

    pub fn is_connected(&self) -> bool {
        self.publisher.address().is_some()
    }

    pub fn reconnects(&self) -> u64 {
        self.publisher.reconnects()
    }

    /// Whether the broker has blocked the publisher.
    pub fn blocked(&self) -> bool {
        self.publisher.blocked()
    }

    /// Waits for `more` further confirms.
    ///
    /// # Errors
    /// After the deadline.
    pub async fn confirms(&self, more: u64, within: Duration) -> Result<()> {
        let wanted = self.publisher.confirmed() + more;
        if self.publisher.wait_confirmed(wanted, within).await {
            return Ok(());
        }
        let (now, at) = (self.publisher.confirmed(), self.publisher.address());
        bail!("{now} confirms instead of {wanted} after {} s; connected to {at:?}", within.as_secs())
    }

    /// Acknowledgements from shortly before the failure onwards may be lost with the primary, so the ledger allows
    /// their messages to be redelivered.
    pub fn note_failure(&self, failure: &Failure) {
        self.ledger.note_failure(failure.at);
    }

    /// Returns the time from the failure until a message sent after it is confirmed. Call this right after the failure.
    ///
    /// # Errors
    /// If no such message is confirmed in time.
    pub async fn recovery(&self, failure: Failure) -> Result<Duration> {
        self.note_failure(&failure);
        let recovered = self.publisher.recovery(failure.at, RECOVERS_WITHIN).await;
        let at = self.publisher.address();
        let recovered = recovered.with_context(|| {
            format!(
                "no message sent after the failure was confirmed within {} s; connected to {at:?}",
                RECOVERS_WITHIN.as_secs()
            )
        })?;
        // Another second's worth of confirms shows that the recovery is stable.
        self.confirms(RATE, RECOVERS_WITHIN).await?;
        Ok(recovered + failure.lead)
    }

    /// Stops publishing and waits for the outstanding confirms.
    ///
    /// # Errors
    /// If a message stays unconfirmed.
    pub async fn stop_publishing(self) -> Result<Published> {
        let report = self.publisher.stop(DRAINS_WITHIN).await;
        ensure!(report.unconfirmed == 0, "{} messages were never confirmed: {:?}", report.unconfirmed, report.errors);
        let Self { ledger, consumer, target, queue, .. } = self;
        Ok(Published { ledger, consumer, target, queue, report })
    }

    /// Stops publishing, waits for every confirmed message's delivery, and checks the ledger.
    ///
    /// # Errors
    /// If a confirmed message was lost, or a message was delivered again after its acknowledgement was processed.
    pub async fn finish(self) -> Result<Aftermath> {
        self.stop_publishing().await?.finish().await
    }
}

impl Published {
    /// Consumes the messages of a backlog from another cluster, such as a restored one.
    ///
    /// # Errors
    /// As those of [`Load::finish`].
    pub async fn finish_at(self, target: &Target) -> Result<Aftermath> {
        Self { target: target.clone(), ..self }.finish().await
    }

    /// Consumes from a cluster that was restored from a backup with `count` of the messages, taken while they were published.
    ///
    /// # Errors
    /// Unless exactly that many arrive, each once, and every missing message was published after all of them.
    pub async fn finish_restored(self, target: &Target, count: u64) -> Result<Account> {
        let consumer = consume(&self.ledger, target, &self.queue).await?;
        eventually(format!("{count} restored messages"), DRAINS_WITHIN, async || {
            let account = self.ledger.account();
            ensure!(account.delivered >= count, "{account}");
            Ok(())
        })
        .await?;
        consumer.stop().await;
        let account = self.ledger.account();
        let is_exact = account.delivered == count && account.repeated() == 0 && account.foreign == 0;
        // Sequences count from 0, and the examples start with the lowest.
        let has_no_gap = account.lost_examples.iter().all(|(_, sequence)| sequence.0 >= count);
        ensure!(is_exact && has_no_gap, "these are not the first {count} messages:\n{account}{account:?}");
        Ok(account)
    }

    /// # Errors
    /// As those of [`Load::finish`].
    pub async fn finish(self) -> Result<Aftermath> {
        let consumer = match self.consumer {
            Some(consumer) => consumer,
            None => consume(&self.ledger, &self.target, &self.queue).await?,
        };
        let backlog = Duration::from_secs(self.ledger.account().lost / MIN_DRAIN_RATE);
        let drained = self.ledger.drained(DRAINS_WITHIN + backlog).await;
        let consumed = consumer.stop().await;
        let account = self.ledger.account();
        ensure!(
            account.is_clean() && drained && account.foreign == 0,
            "the ledger is not clean:\n{account}{account:?}\n{}",
            self.ledger.describe_first_duplicate().unwrap_or_default()
        );
        ensure!(account.unflagged == 0, "second deliveries did not say so:\n{account}");
        let PublisherReport { longest_silence, reconnects, errors, .. } = self.report;
        Ok(Aftermath { account, longest_silence, reconnects, consumer_reconnects: consumed.reconnects, errors })
    }
}

/// Returns once the consumer is accepted.
async fn consume(ledger: &Ledger, target: &Target, queue: &QueuePlan) -> Result<Consumer> {
    let consumer = Consumer::start(ledger, target.clone(), queue.clone(), ConsumerPlan::default());
    ensure!(consumer.wait_ready(STARTS_WITHIN).await, "the consumer is not accepted at {:?}", target.addresses);
    Ok(consumer)
}
