//! Arguments of the benchmarks of backup files, cold stores and remote standbys.

use std::time::Duration;

use clap::Args;
use understudy_bench::storage::backup::BackupPlan;
use understudy_bench::storage::cold::ColdPlan;
use understudy_bench::storage::standby::StandbyPlan;

use super::{OursArgs, parse_bytes};

#[derive(Args)]
pub(crate) struct BackupArgs {
    /// Total size of the backlog, in B, KiB, MiB or GiB; the run needs five times that on disk
    #[arg(long, default_value = "5GiB", value_parser = parse_bytes)]
    bytes: u64,
    /// Seconds for measuring the maximum throughput, and for the load before the backup
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(2..=600))]
    duration: u64,
    #[command(flatten)]
    pub(crate) ours: OursArgs,
}

impl BackupArgs {
    pub(crate) fn plan(&self) -> BackupPlan {
        BackupPlan { dev: self.ours.plan(3), bytes: self.bytes, duration: Duration::from_secs(self.duration) }
    }
}

#[derive(Args)]
pub(crate) struct ColdArgs {
    /// Total size of the backlog, in B, KiB, MiB or GiB; the run needs five times that on disk
    #[arg(long, default_value = "10GiB", value_parser = parse_bytes)]
    bytes: u64,
    /// Number of queues, whose messages alternate in the log
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..))]
    queues: u16,
    /// Pairs of loads with and without a scrub
    #[arg(long, default_value_t = 7)]
    rounds: u16,
    /// Duration of each load in seconds
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u64).range(2..=600))]
    duration: u64,
    #[command(flatten)]
    pub(crate) ours: OursArgs,
}

impl ColdArgs {
    pub(crate) fn plan(&self) -> ColdPlan {
        let duration: Duration = Duration::from_secs(self.duration);
        ColdPlan::new(self.ours.plan(3), self.bytes, self.queues.into(), self.rounds.into(), duration)
    }
}

#[derive(Args)]
pub(crate) struct StandbyArgs {
    /// Round-trip time of the link to the standby, in milliseconds
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u64).range(0..=500))]
    round_trip_ms: u64,
    /// Duration of each phase in seconds
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(2..=600))]
    duration: u64,
    #[command(flatten)]
    pub(crate) ours: OursArgs,
}

impl StandbyArgs {
    pub(crate) fn plan(&self) -> StandbyPlan {
        let (round_trip, duration) = (Duration::from_millis(self.round_trip_ms), Duration::from_secs(self.duration));
        StandbyPlan { dev: self.ours.plan(3), round_trip, duration }
    }
}
