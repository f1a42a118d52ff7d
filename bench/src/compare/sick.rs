//! Measures one synchronous publisher before and while one replica is sick.

mod throttle;

use std::time::{Duration, Instant};

use rustix::process::Signal;
use tokio::time::sleep;
use understudy_loadgen::{Consumer, ConsumerPlan, Ledger, Publisher, PublisherPlan, create_queue, delete_queue};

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
    let consumer = Consumer::start(&ledger, peer.target(), queue.clone(), ConsumerPlan::default());
    let plan = PublisherPlan { window: row.load().window, ..PublisherPlan::default() };
    let publisher = Publisher::start(&ledger, peer.target(), queue.clone(), plan);
    if !publisher.wait_confirmed(WARM_UP_MESSAGES, TIMEOUT).await {
        return Err(Failure::other("the healthy cluster confirms too few messages"));
    }
    let rate_after = async |delay: Duration| {
        sleep(delay).await;
        let (before, began): (u64, Instant) = (publisher.confirmed(), Instant::now());
        sleep(duration).await;
        (publisher.confirmed() - before) as f64 / began.elapsed().as_secs_f64()
    };
    let healthy: f64 = rate_after(Duration::ZERO).await;
    let sick: Result<f64, PeerError> = tokio::select! {
        rate = rate_after(if row == Row::SlowPrimary { PRIMARY_SETTLES } else { BACKUP_SETTLES }) => Ok(rate),
        Err(error) = afflict(stage, row, pid, &ledger) => Err(error),
    };
    let longest: Duration = publisher.stop(TIMEOUT).await.longest_silence;
    ledger.drained(TIMEOUT).await;
    consumer.stop().await;
    if let Peer::Understudy(cluster) = peer {
        await_in_sync(cluster).await.map_err(Failure::other)?;
    }
    delete_queue(&peer.target(), &queue).await.ok(); // a leftover queue does not affect later rounds
    let (sick, mut sample): (f64, Sample) = (sick?, Sample::default());
    sample.set(Metric::Rate, sick);
    sample.set(Metric::RetainedShare, sick / healthy);
    sample.set(Metric::LongestWaitMs, milliseconds(longest));
    sample.add_account(&ledger.account());
    Ok(sample)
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
