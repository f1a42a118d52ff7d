//! Measures one synchronous publisher before and while one replica is sick.

mod throttle;

use std::time::{Duration, Instant};

use rustix::process::Signal;
use tokio::time::sleep;
use understudy_loadgen::{
    Consumer, ConsumerPlan, Ledger, Publisher, PublisherPlan, QueuePlan, Target, create_queue, delete_queue,
};

use self::throttle::Throttle;
use super::report::Sample;
use super::rows::Metric;
use super::stage::{Stage, new_queue};
use super::{Failure, Row, Side};
use crate::figures::milliseconds;
use crate::gateway::faults::await_in_sync;
use crate::peers::{Peer, PeerError, signal};

/// From the onset to the second measurement.
const BACKUP_SETTLES: Duration = Duration::from_secs(2);
const PRIMARY_SETTLES: Duration = Duration::from_secs(8);
const WARM_UP_MESSAGES: u64 = 200;
const TIMEOUT: Duration = Duration::from_secs(30);

pub(super) async fn measure(stage: &mut Stage<'_>, side: Side, row: Row) -> Result<Sample, Failure> {
    // A primary remembers earlier slowness.
    stage.renew(side).await?;
    let (peer, duration): (&Peer, Duration) = (stage.peer(side), stage.plan().duration);
    let (queue, ledger) = (new_queue(peer), Ledger::new());
    create_queue(&peer.target(), &queue).await?;
    let pid: u32 = victim(peer, &queue.name, row == Row::SlowPrimary).await?;
    let connect = || Clients::start(&ledger, peer.target(), &queue, row.load().window);
    let mut clients: Clients = connect().await?;
    let healthy: f64 = clients.rate(duration).await;
    let mut longest: Duration = Duration::ZERO;
    let after_settling = async {
        if row == Row::SlowPrimary {
            sleep(PRIMARY_SETTLES).await;
            // After a switchover, a client may have reached a backup, which proxies it. A Service would lead to the primary.
            longest = clients.stop(&ledger).await;
            clients = connect().await?;
        } else {
            sleep(BACKUP_SETTLES).await;
        }
        let rate: f64 = clients.rate(duration).await;
        Ok::<(f64, Clients), Failure>((rate, clients))
    };
    let (sick, clients): (f64, Clients) = tokio::select! {
        measured = after_settling => measured?,
        Err(error) = afflict(stage, row, pid, &ledger) => return Err(error.into()),
    };
    let longest: Duration = longest.max(clients.stop(&ledger).await);
    if let Peer::Understudy(cluster) = peer {
        await_in_sync(cluster).await.map_err(Failure::other)?;
    }
    delete_queue(&peer.target(), &queue).await.ok(); // a leftover queue does not affect later rounds
    let mut sample: Sample = Sample::default();
    sample.set(Metric::Rate, sick);
    sample.set(Metric::RetainedShare, sick / healthy);
    sample.set(Metric::LongestWaitMs, milliseconds(longest));
    sample.add_account(&ledger.account());
    Ok(sample)
}

struct Clients {
    publisher: Publisher,
    consumer: Consumer,
}

impl Clients {
    /// Returns after the warm-up.
    async fn start(ledger: &Ledger, target: Target, queue: &QueuePlan, window: usize) -> Result<Self, Failure> {
        let consumer: Consumer = Consumer::start(ledger, target.clone(), queue.clone(), ConsumerPlan::default());
        let plan: PublisherPlan = PublisherPlan { window, ..PublisherPlan::default() };
        let publisher: Publisher = Publisher::start(ledger, target, queue.clone(), plan);
        if !publisher.wait_confirmed(WARM_UP_MESSAGES, TIMEOUT).await {
            return Err(Failure::other("the cluster confirms too few messages"));
        }
        Ok(Self { publisher, consumer })
    }

    async fn rate(&self, duration: Duration) -> f64 {
        let (before, began): (u64, Instant) = (self.publisher.confirmed(), Instant::now());
        sleep(duration).await;
        (self.publisher.confirmed() - before) as f64 / began.elapsed().as_secs_f64()
    }

    /// Returns the longest wait for a confirm.
    async fn stop(self, ledger: &Ledger) -> Duration {
        let longest: Duration = self.publisher.stop(TIMEOUT).await.longest_silence;
        ledger.drained(TIMEOUT).await;
        self.consumer.stop().await;
        longest
    }
}

async fn victim(peer: &Peer, queue: &str, is_leader: bool) -> Result<u32, PeerError> {
    let (leader, all): (Option<u32>, Vec<u32>) = match peer {
        Peer::Understudy(cluster) => {
            let all = cluster.processes()().into_iter().map(|(_, pid)| pid);
            (cluster.primary().and_then(|(name, _)| cluster.pid_of(&name)), all.collect())
        }
        Peer::RabbitMq(cluster) => (Some(cluster.leader(queue).await?.1), cluster.pids().await?),
    };
    leader.and_then(|leader| all.into_iter().find(|pid| (*pid == leader) == is_leader)).ok_or(PeerError::NoPrimary)
}

/// Lasts until it is dropped.
async fn afflict(stage: &Stage<'_>, row: Row, pid: u32, ledger: &Ledger) -> Result<(), PeerError> {
    let (stopped_ms, running_ms): (u64, u64) = match row {
        Row::ShortStalls => (90, 10),
        Row::LongStalls => (300, 20),
        Row::Frozen => (u64::MAX, 0),
        _ => {
            let _throttle: Throttle = Throttle::begin(pid, &stage.plan().dir)?;
            ledger.note_failure(Instant::now());
            return std::future::pending().await;
        }
    };
    loop {
        let stopped: Stopped = signal(pid, Signal::STOP).map(|()| Stopped(pid))?;
        sleep(Duration::from_millis(stopped_ms)).await;
        drop(stopped);
        sleep(Duration::from_millis(running_ms)).await;
    }
}

struct Stopped(u32);

impl Drop for Stopped {
    fn drop(&mut self) {
        signal(self.0, Signal::CONT).ok(); // this fails only if the process is gone
    }
}
