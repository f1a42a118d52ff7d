//! One publisher and one consumer of 1 KiB messages, at half of a cluster's maximum throughput.

use std::time::{Duration, Instant};

use understudy_loadgen::{
    Account, Consumer, ConsumerPlan, Ledger, LoadPlan, Publisher, PublisherPlan, QueuePlan, Target, create_queue,
    run_load,
};

use super::{DRAIN_LIMIT, SILENCE_LIMIT, StorageError, UNDERSTUDY};

const MESSAGE_BYTES: usize = 1024;
const WINDOW: usize = 500;

pub(super) struct HalfLoad {
    ledger: Ledger,
    publisher: Publisher,
    consumer: Consumer,
}

impl HalfLoad {
    /// Measures the maximum for `duration` first.
    pub(super) async fn start(target: &Target, duration: Duration) -> Result<Self, StorageError> {
        let failed = |source| StorageError::Load { peer: UNDERSTUDY, source };
        let mut full = LoadPlan::new(QueuePlan::durable("full-speed"), duration);
        (full.publisher.message_bytes, full.publisher.window) = (MESSAGE_BYTES, WINDOW);
        let rate = (run_load(target, &full).await.map_err(failed)?.confirmed_rate / 2.0) as u64;
        let (ledger, queue) = (Ledger::new(), QueuePlan::durable("live"));
        create_queue(target, &queue).await.map_err(failed)?;
        let consumer = Consumer::start(&ledger, target.clone(), queue.clone(), ConsumerPlan::default());
        let plan = PublisherPlan { rate: Some(rate), silence_limit: SILENCE_LIMIT, ..full.publisher };
        let publisher = Publisher::start(&ledger, target.clone(), queue, plan);
        publisher.wait_confirmed(rate, SILENCE_LIMIT).await; // the first second is not counted
        Ok(Self { ledger, publisher, consumer })
    }

    /// Returns the confirms per second while `work` runs, and its result.
    pub(super) async fn rate_during<T>(&self, work: impl Future<Output = T>) -> (f64, T) {
        let (began, before) = (Instant::now(), self.publisher.confirmed());
        let result = work.await;
        ((self.publisher.confirmed() - before) as f64 / began.elapsed().as_secs_f64(), result)
    }

    /// Acknowledgements that were sent shortly before `at` may be lost, so that their messages come again.
    pub(super) fn note_failure(&self, at: Instant) {
        self.ledger.note_failure(at);
    }

    pub(super) async fn stop(self) -> Account {
        self.publisher.stop(DRAIN_LIMIT).await;
        self.ledger.drained(DRAIN_LIMIT).await;
        self.consumer.stop().await;
        self.ledger.account()
    }
}
