//! Ours and RabbitMQ under the same loads, in turns, in one run: the machine's mood hits both. Both clusters run all the
//! time; the one that is not measured is idle. What comes out are ratios with their spread over the rounds, and the
//! absolute figures beside them.

mod table;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use serde::Serialize;
use understudy_loadgen::{
    Account, Consumer, ConsumerPlan, Ledger, LinkError, LoadPlan, LoadReport, Publisher, PublisherPlan, QueuePlan,
    create_queue, delete_queue, run_load,
};

use crate::peers::{DevCluster, DevPlan, Peer, PeerError, RABBITMQ, UNDERSTUDY};

pub use table::render;

/// Ours has three replicas, as RabbitMQ's quorum queue has.
const REPLICAS: u16 = 3;
/// Messages a second while a leader is killed: far below what either does, so that no backlog is measured.
const FAILOVER_RATE: u64 = 1000;
/// A cluster that does not confirm again within this has failed the round.
const RECOVERY_LIMIT: Duration = Duration::from_secs(30);
const DRAIN_LIMIT: Duration = Duration::from_secs(20);
/// Confirmed before the leader is killed.
const BEFORE_KILL: u64 = 1000;
/// A node that was started again catches up before the next load.
const SETTLE: Duration = Duration::from_secs(3);

#[derive(Clone, Debug)]
pub struct ComparePlan {
    pub rounds: usize,
    /// Of one load, with the warm-up.
    pub duration: Duration,
    /// Kill the leader once a round.
    pub failover: bool,
    /// `understudy`; `None` leaves ours out.
    pub understudy: Option<PathBuf>,
    /// `rabbitmq-cluster`; `None` leaves RabbitMQ out.
    pub rabbitmq_script: Option<PathBuf>,
    /// Where the clusters' files go; removed at the end.
    pub dir: PathBuf,
    pub understudy_port: u16,
    pub rabbitmq_port: u16,
}

#[derive(Debug, thiserror::Error)]
pub enum CompareError {
    #[error("{peer}: {source}")]
    Peer { peer: &'static str, source: PeerError },
    #[error("{peer}: {source}")]
    Load { peer: &'static str, source: LinkError },
    #[error("interrupted")]
    Interrupted,
}

/// One kind of load. The first is for throughput, the second for latency.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Shape {
    pub name: &'static str,
    pub message_bytes: usize,
    pub window: usize,
}

pub const SHAPES: [Shape; 2] = [
    Shape { name: "1 KiB persistent, 500 unconfirmed", message_bytes: 1024, window: 500 },
    Shape { name: "1 KiB persistent, 1 unconfirmed", message_bytes: 1024, window: 1 },
];

/// What one cluster did in one round.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Round {
    /// In the order of [`SHAPES`].
    pub loads: Vec<LoadReport>,
    pub failover: Option<Failover>,
}

#[derive(Clone, Debug, Serialize)]
pub struct Failover {
    /// From SIGKILL to the first confirm of a message sent after it, for a client of another node; absent: none came.
    pub gap_ms: Option<f64>,
    pub account: Account,
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct Comparison {
    pub peers: Vec<(&'static str, Vec<Round>)>,
    /// `None` if RabbitMQ was not measured.
    pub rabbitmq_version: Option<String>,
}

/// Runs all rounds. `progress` gets a line for each load. The clusters are stopped in any case, an interrupt included.
///
/// # Errors
/// If a cluster does not start, or answers no load at all.
pub async fn compare(plan: &ComparePlan, mut progress: impl FnMut(String)) -> Result<Comparison, CompareError> {
    let mut peers = Vec::new();
    let outcome = tokio::select! {
        outcome = compare_peers(plan, &mut peers, &mut progress) => outcome,
        _ = tokio::signal::ctrl_c() => Err(CompareError::Interrupted),
    };
    Peer::stop_all(peers, progress).await;
    outcome
}

async fn compare_peers(
    plan: &ComparePlan,
    peers: &mut Vec<Peer>,
    progress: &mut impl FnMut(String),
) -> Result<Comparison, CompareError> {
    start_peers(plan, peers, progress).await?;
    let version = Peer::rabbitmq_version(peers).await;
    let rabbitmq_version = version.map_err(|source| CompareError::Peer { peer: RABBITMQ, source })?;
    let mut comparison =
        Comparison { peers: peers.iter().map(|peer| (peer.name(), Vec::new())).collect(), rabbitmq_version };
    for number in 1..=plan.rounds {
        let mut rounds = vec![Round::default(); peers.len()];
        for shape in SHAPES {
            for (peer, round) in peers.iter().zip(&mut rounds) {
                let report = run_load(&peer.target(), &load_plan(peer, shape, plan.duration))
                    .await
                    .map_err(|source| CompareError::Load { peer: peer.name(), source })?;
                progress(format!(
                    "round {number}, {:<11} {}: {:.0} msg/s, confirm {:.2} ms median",
                    peer.name(),
                    shape.name,
                    report.confirmed_rate,
                    report.confirm.p50_ms
                ));
                round.loads.push(report);
            }
        }
        if plan.failover {
            for (peer, round) in peers.iter().zip(&mut rounds) {
                let failover = fail_over(peer).await?;
                let gap = failover
                    .gap_ms
                    .map_or("no confirm before the timeout".to_owned(), |ms| format!("first confirm after {ms:.0} ms"));
                progress(format!("round {number}, {:<11} leader killed: {gap}", peer.name()));
                round.failover = Some(failover);
            }
        }
        comparison.peers.iter_mut().zip(rounds).for_each(|((_, all), round)| all.push(round));
    }
    Ok(comparison)
}

async fn start_peers(
    plan: &ComparePlan,
    peers: &mut Vec<Peer>,
    progress: &mut impl FnMut(String),
) -> Result<(), CompareError> {
    if let Some(binary) = &plan.understudy {
        progress(format!("starting {} dev", binary.display()));
        let dev = DevPlan {
            binary: binary.clone(),
            parent: plan.dir.clone(),
            replicas: REPLICAS,
            amqp_port: plan.understudy_port,
            broker_arguments: Vec::new(),
        };
        let started = DevCluster::start(&dev).await;
        peers.push(Peer::Understudy(started.map_err(|source| CompareError::Peer { peer: UNDERSTUDY, source })?));
    }
    if let Some(script) = &plan.rabbitmq_script {
        progress("starting three RabbitMQ nodes (the first run installs RabbitMQ)".to_owned());
        let started = Peer::start_rabbitmq(script, &plan.dir, plan.rabbitmq_port, REPLICAS).await;
        peers.push(started.map_err(|source| CompareError::Peer { peer: RABBITMQ, source })?);
    }
    Ok(())
}

fn new_queue(peer: &Peer) -> QueuePlan {
    let queue_type = match peer {
        Peer::Understudy(_) => None, // every durable queue is replicated
        Peer::RabbitMq(_) => Some("quorum".to_owned()),
    };
    QueuePlan { queue_type, ..QueuePlan::durable(format!("bench-{:016x}", rand::random::<u64>())) }
}

fn load_plan(peer: &Peer, shape: Shape, duration: Duration) -> LoadPlan {
    let mut plan = LoadPlan::new(new_queue(peer), duration);
    plan.publisher.message_bytes = shape.message_bytes;
    plan.publisher.window = shape.window;
    plan
}

/// A publisher and a consumer on nodes that do not lead; the leader is killed under them, and started again.
async fn fail_over(peer: &Peer) -> Result<Failover, CompareError> {
    let failed = |source| CompareError::Peer { peer: peer.name(), source };
    let (target, queue) = (peer.target(), new_queue(peer));
    create_queue(&target, &queue).await.map_err(|source| CompareError::Load { peer: peer.name(), source })?;
    let ledger = Ledger::new();
    // The first address is the leader's, see `target`; its neighbours are not.
    let consumer = Consumer::start(&ledger, target.clone().starting_at(2), queue.clone(), ConsumerPlan::default());
    let plan = PublisherPlan { rate: Some(FAILOVER_RATE), ..PublisherPlan::default() };
    let publisher = Publisher::start(&ledger, target.starting_at(1), queue.clone(), plan);
    publisher.wait_confirmed(BEFORE_KILL, RECOVERY_LIMIT).await;
    let killed = kill_leader(peer, &queue.name).await.map_err(failed)?;
    ledger.note_failure(killed.at);
    let gap = publisher.recovery(killed.at, RECOVERY_LIMIT).await;
    publisher.stop(DRAIN_LIMIT).await;
    ledger.drained(DRAIN_LIMIT).await;
    consumer.stop().await;
    repair(peer, &killed).await.map_err(failed)?;
    delete_queue(&peer.target(), &queue).await.ok(); // a leftover queue does not affect later rounds
    Ok(Failover { gap_ms: gap.map(|gap| gap.as_secs_f64() * 1e3), account: ledger.account() })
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

/// `understudy dev` starts a dead broker by itself.
async fn repair(peer: &Peer, killed: &Killed) -> Result<(), PeerError> {
    match peer {
        Peer::Understudy(cluster) => cluster.await_restart(&killed.node, killed.pid).await?,
        Peer::RabbitMq(cluster) => cluster.start_again(&killed.node).await?,
    }
    tokio::time::sleep(SETTLE).await;
    Ok(())
}

struct Killed {
    /// Ours by name, RabbitMQ's by address.
    node: String,
    pid: u32,
    at: Instant,
}
