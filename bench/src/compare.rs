//! Compares this build with the newest release, RabbitMQ, NATS JetStream and the machine's limit.
//!
//! A [`Row`] is a workload and a [`Side`] is a system that runs it. In each round the sides take turns on every row, so
//! that changes in the machine's speed affect them alike. Ratios are computed per round. The clusters run throughout,
//! and are idle while another side is measured.

mod bound;
mod clients;
mod curve;
mod kill;
mod loads;
mod perftest;
mod report;
mod rows;
mod sick;
mod stage;
mod table;

use std::path::PathBuf;
use std::time::Duration;

use serde::Serialize;
use understudy_loadgen::{Account, LinkError, LoadReport};

use crate::peers::{PeerError, RABBITMQ, UNDERSTUDY};
use report::Sample;
use stage::Stage;

pub use report::Report;
pub use rows::{Row, Side};
pub use table::render;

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

/// The rows and sides to measure, and the settings that [`ComparePlan`] lacks.
#[derive(Clone, Debug)]
pub struct Selection {
    pub rows: Vec<Row>,
    /// `None` selects every side, and skips the release and NATS if they cannot be installed.
    pub sides: Option<Vec<Side>>,
    /// A directory with `understudy` and `understudy-broker`; `None` builds the newest release.
    pub released: Option<PathBuf>,
    /// Extra arguments of `understudy dev` for [`Side::Understudy`].
    pub dev_arguments: Vec<String>,
    /// The same for [`Side::Released`].
    pub released_dev_arguments: Vec<String>,
    /// `bench/install`.
    pub install_script: PathBuf,
    /// The first of the nine ports that NATS uses.
    pub nats_port: u16,
    /// Overrides the consumer's prefetch limit in the load rows.
    pub prefetch: Option<u16>,
    /// Makes the AMQP sides publish transient messages in the load rows.
    pub transient: bool,
    /// Connections in [`Row::Reconnect`] and [`Row::Memory`].
    pub clients: usize,
    /// The backlog of [`Row::Catchup`].
    pub backlog_bytes: u64,
}

impl Default for Selection {
    fn default() -> Self {
        Self {
            rows: Row::DEFAULT.into_iter().chain([Row::ShortStalls, Row::LongStalls, Row::Frozen]).collect(),
            sides: None,
            released: None,
            dev_arguments: Vec::new(),
            released_dev_arguments: Vec::new(),
            install_script: "bench/install".into(),
            nats_port: 24222,
            prefetch: None,
            transient: false,
            clients: 5000,
            backlog_bytes: 1 << 30,
        }
    }
}

/// Compares this build with RabbitMQ on the two [`SHAPES`] and a failover. `progress` gets a line for each measurement.
///
/// # Errors
/// If a cluster does not start, a measurement fails, or the run is interrupted.
pub async fn compare(plan: &ComparePlan, progress: impl FnMut(String)) -> Result<Comparison, CompareError> {
    let selection = Selection {
        rows: vec![Row::Throughput, Row::Latency, Row::Kill],
        sides: Some(vec![Side::Understudy, Side::Rabbitmq]),
        ..Selection::default()
    };
    let mut report = compare_selected(plan, &selection, progress).await?;
    report.take_error().map_or_else(|| Ok(report.comparison()), Err)
}

/// Runs all rounds. A failed measurement is listed in the report, and the next one runs. The clusters are stopped in
/// any case.
///
/// # Errors
/// If no selected side can run a selected row, a cluster does not start, or the run is interrupted.
pub async fn compare_selected(
    plan: &ComparePlan,
    selection: &Selection,
    mut progress: impl FnMut(String),
) -> Result<Report, CompareError> {
    let mut stage = Stage::new(plan, selection);
    let outcome = tokio::select! {
        outcome = run_rounds(&mut stage, &mut progress) => outcome,
        _ = tokio::signal::ctrl_c() => Err(CompareError::Interrupted),
    };
    stage.stop(&mut progress).await;
    outcome
}

async fn run_rounds(stage: &mut Stage<'_>, progress: &mut impl FnMut(String)) -> Result<Report, CompareError> {
    let mut report = Report::default();
    stage.start(&mut report, progress).await?;
    for round in 1..=stage.plan().rounds {
        for row in stage.rows() {
            let mut sides = stage.sides_of(row);
            // Reversed in every other round, so that no side always inherits another's pending disk writes.
            if round % 2 == 0 {
                sides.reverse();
            }
            for side in sides {
                stage.await_idle().await;
                let outcome = measure(stage, row, side, round).await;
                let summary =
                    outcome.as_ref().map_or_else(|error| format!("FAILED: {error}"), |sample| sample.summary(row));
                progress(format!("round {round}, {:<10} {:<10} {summary}", row.name(), side.name()));
                report.add(round, row, side, outcome);
                stage.stop_fresh(progress).await;
            }
        }
    }
    Ok(report)
}

async fn measure(stage: &mut Stage<'_>, row: Row, side: Side, round: usize) -> Result<Sample, CompareError> {
    let measured = match row {
        Row::Throughput | Row::Latency | Row::Publishers | Row::Large | Row::Small => {
            loads::measure(stage, side, row.load()).await
        }
        Row::Backup => loads::through_backup(stage, side, round).await,
        Row::Kill => kill::measure(stage, side).await,
        Row::ShortStalls | Row::LongStalls | Row::Frozen | Row::SlowBackup | Row::SlowPrimary => {
            sick::measure(stage, side, row).await
        }
        Row::Reconnect => clients::reconnect(stage, side).await,
        Row::Memory => clients::memory(stage, side).await,
        Row::Catchup => loads::catch_up(stage, side).await,
        Row::Curve => curve::measure(stage, side).await,
        Row::Tail if side == Side::Limit => loads::limit_at(stage, row.load(), curve::TAIL_RATE).await,
        Row::Tail => curve::measure_tail(stage, side).await,
        Row::Perftest => perftest::measure(stage, side).await,
    };
    measured.map_err(|failure| failure.of(side))
}

/// A [`CompareError`] without the name of its side.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Peer(#[from] PeerError),
    #[error(transparent)]
    Load(#[from] LinkError),
}

impl Failure {
    fn other(cause: impl std::fmt::Display) -> Self {
        Self::Peer(PeerError::other(cause))
    }

    fn of(self, side: Side) -> CompareError {
        match self {
            Self::Peer(source) => CompareError::Peer { peer: side.name(), source },
            Self::Load(source) => CompareError::Load { peer: side.name(), source },
        }
    }
}
