//! Benchmarks of streams over AMQP 0-9-1. Each part starts its own clusters.

mod large;
mod rates;
mod reader;
pub(super) mod report;

use std::path::{Path, PathBuf};
use std::time::Duration;

use understudy_loadgen::{PublisherPlan, QueuePlan, Target};

use super::{SILENCE_LIMIT, StorageError, fill, on_cluster, ours};
use crate::peers::{DevCluster, DevPlan, Peer, RABBITMQ, UNDERSTUDY};
pub use report::StreamsReport;

const REPLICAS: u16 = 3;
const SMALL_MESSAGE_BYTES: usize = 100;
/// Messages per publisher while a stream is filled. This limits its ledger to 100 MB.
const FILL_BATCH: u64 = 1 << 23;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Part {
    /// Compare the publish rate of a stream with that of a queue
    Queue,
    /// Compare publishing, one reader and ten readers with RabbitMQ's streams, which confirm without an fsync
    Rabbitmq,
    /// Compare the publish rate with and without a reader of old data
    OldReader,
    /// Measure memory, seek time and restart time with a large stream
    Large,
}

#[derive(Clone, Debug)]
pub struct StreamsPlan {
    pub parts: Vec<Part>,
    /// Message sizes in bytes for [`Part::Queue`] and [`Part::Rabbitmq`].
    pub sizes: Vec<usize>,
    /// The total size of the bodies for [`Part::OldReader`] and [`Part::Large`].
    pub bytes: u64,
    pub rounds: usize,
    /// The duration of each load.
    pub duration: Duration,
    dev: DevPlan,
    rabbitmq_script: PathBuf,
    rabbitmq_port: u16,
}

impl StreamsPlan {
    /// A short plan without parts. Only [`Part::Large`] uses the number of replicas in `dev`.
    pub fn new(dev: DevPlan, rabbitmq_script: &Path, rabbitmq_port: u16) -> Self {
        Self {
            parts: Vec::new(),
            sizes: vec![SMALL_MESSAGE_BYTES],
            bytes: 1 << 20,
            rounds: 1,
            duration: Duration::from_secs(1),
            dev,
            rabbitmq_script: rabbitmq_script.to_owned(),
            rabbitmq_port,
        }
    }
}

/// `progress` gets a line for each measurement. The clusters are stopped in any case.
///
/// # Errors
/// If a cluster does not start, a load fails, or a reader gets a wrong offset.
pub async fn streams(plan: &StreamsPlan, mut progress: impl FnMut(String)) -> Result<StreamsReport, StorageError> {
    let mut recorder = report::Recorder::new(&mut progress);
    for &part in &plan.parts {
        let replicas = if part == Part::Large { plan.dev.replicas } else { REPLICAS };
        let cluster = DevCluster::start(&DevPlan { replicas, ..plan.dev.clone() }).await.map_err(ours)?;
        on_cluster(cluster, async |cluster| match part {
            Part::Queue => rates::beside_queue(plan, &Log::ours(cluster), &mut recorder).await,
            Part::OldReader => rates::with_old_reader(plan, &Log::ours(cluster), &mut recorder).await,
            Part::Large => large::measure(plan, cluster, &mut recorder).await,
            Part::Rabbitmq => {
                let starting =
                    Peer::start_rabbitmq(&plan.rabbitmq_script, &plan.dev.parent, plan.rabbitmq_port, REPLICAS);
                // Dropping it stops the nodes.
                let rabbitmq = starting.await.map_err(|source| StorageError::Peer { peer: RABBITMQ, source })?;
                let theirs = Log::stream(RABBITMQ, rabbitmq.target());
                rates::beside_rabbitmq(plan, &Log::ours(cluster), &theirs, &mut recorder).await
            }
        })
        .await?;
    }
    Ok(recorder.finish())
}

/// A stream on one cluster, or the queue that it is compared with.
#[derive(Clone)]
struct Log {
    peer: &'static str,
    target: Target,
    queue: QueuePlan,
}

impl Log {
    /// By default, RabbitMQ replicates a stream to all nodes.
    fn stream(peer: &'static str, target: Target) -> Self {
        let queue = QueuePlan { queue_type: Some("stream".to_owned()), ..QueuePlan::durable("stream") };
        Self { peer, target: Target { attempt_limit: SILENCE_LIMIT, ..target }, queue }
    }

    fn ours(cluster: &DevCluster) -> Self {
        Self::stream(UNDERSTUDY, cluster.target())
    }

    fn failed(&self, what: impl std::fmt::Display) -> StorageError {
        StorageError::Failed { peer: self.peer, what: what.to_string() }
    }

    /// Publishes small messages with bodies of `bytes` in total, and returns their number.
    async fn fill(&self, bytes: u64) -> Result<u64, StorageError> {
        let queues = std::slice::from_ref(&self.queue);
        super::queues::declare(&self.target, queues).await.map_err(|error| self.failed(error))?;
        let messages = bytes.div_ceil(SMALL_MESSAGE_BYTES as u64).max(1);
        for batch in 0..messages.div_ceil(FILL_BATCH) {
            let plan = PublisherPlan { message_bytes: SMALL_MESSAGE_BYTES, window: 5000, ..PublisherPlan::default() };
            let count = FILL_BATCH.min(messages - batch * FILL_BATCH);
            let report = fill(self.peer, &self.target, queues, count, plan).await?;
            if let Some(error) = report.errors.first() {
                return Err(self.failed(error));
            }
        }
        Ok(messages)
    }
}
