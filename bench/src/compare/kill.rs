//! Kills the leader under a light load, measures the time to the next confirm, and restores the cluster.

use std::time::{Duration, Instant};

use understudy_loadgen::{Consumer, ConsumerPlan, Ledger, Publisher, PublisherPlan, create_queue, delete_queue};

use super::loads::nats_load;
use super::report::Sample;
use super::rows::Metric;
use super::stage::{Stage, new_queue};
use super::{Failover, Failure, Row, Side};
use crate::gateway::faults::await_in_sync;
use crate::peers::{NatsLoad, Peer, PeerError};

/// Messages per second: far below any side's maximum, so that no backlog is measured.
const RATE: u64 = 1000;
/// A cluster that does not confirm again within this time has failed the round.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);
const DRAIN_TIMEOUT: Duration = Duration::from_secs(20);
/// Messages confirmed before the leader is killed.
const BEFORE_KILL: u64 = 1000;

pub(super) async fn measure(stage: &mut Stage<'_>, side: Side) -> Result<Sample, Failure> {
    let mut sample = Sample::default();
    if side == Side::Nats {
        let load = NatsLoad { kill: true, ..nats_load(stage, Row::Kill.load()) };
        let result = stage.nats().run(&load).await;
        stage.nats().repair().await?;
        sample.set(Metric::GapMs, result?.gap_ms);
    } else {
        sample.set_failover(fail_over(stage.peer(side)).await?);
    }
    if sample.get(Metric::GapMs).is_none() {
        sample.warn(format!("no confirm within {} s of the kill", RECOVERY_TIMEOUT.as_secs()));
    }
    Ok(sample)
}

/// The publisher and the consumer connect to the two nodes that do not lead.
async fn fail_over(peer: &Peer) -> Result<Failover, Failure> {
    let (target, queue) = (peer.target(), new_queue(peer));
    create_queue(&target, &queue).await?;
    let ledger = Ledger::new();
    let consumer = Consumer::start(&ledger, target.clone().starting_at(2), queue.clone(), ConsumerPlan::default());
    let plan = PublisherPlan { rate: Some(RATE), ..PublisherPlan::default() };
    let publisher = Publisher::start(&ledger, target.starting_at(1), queue.clone(), plan);
    if !publisher.wait_confirmed(BEFORE_KILL, RECOVERY_TIMEOUT).await {
        return Err(Failure::other(format!("only {} messages were confirmed before the kill", publisher.confirmed())));
    }
    let killed = kill_leader(peer, &queue.name).await?;
    ledger.note_failure(killed.at);
    let gap = publisher.recovery(killed.at, RECOVERY_TIMEOUT).await;
    publisher.stop(DRAIN_TIMEOUT).await;
    ledger.drained(DRAIN_TIMEOUT).await;
    consumer.stop().await;
    repair(peer, &killed).await?;
    delete_queue(&peer.target(), &queue).await.ok(); // a leftover queue does not affect later rounds
    Ok(Failover { gap_ms: gap.map(crate::figures::milliseconds), account: ledger.account() })
}

struct Killed {
    /// A broker's name, or a RabbitMQ node's address.
    node: String,
    pid: u32,
    at: Instant,
}

async fn kill_leader(peer: &Peer, queue: &str) -> Result<Killed, PeerError> {
    match peer {
        Peer::Understudy(cluster) => {
            let (node, _) = cluster.primary().ok_or(PeerError::NoPrimary)?;
            let pid = cluster.pid_of(&node).ok_or(PeerError::NoPrimary)?;
            let at = cluster.kill(pid).await?;
            Ok(Killed { node, pid, at })
        }
        Peer::RabbitMq(cluster) => {
            let (node, pid) = cluster.leader(queue).await?;
            let at = cluster.kill(pid).await?;
            Ok(Killed { node, pid, at })
        }
    }
}

async fn repair(peer: &Peer, killed: &Killed) -> Result<(), Failure> {
    match peer {
        Peer::Understudy(cluster) => {
            // `understudy dev` restarts the broker.
            cluster.await_restart(&killed.node, killed.pid).await?;
            await_in_sync(cluster).await.map_err(Failure::other)
        }
        Peer::RabbitMq(cluster) => Ok(cluster.start_again(&killed.node).await?),
    }
}
