//! Arguments of `understudy-bench group`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum as _, value_parser};
use understudy_bench::storage::group::{GroupPlan, Part};

use super::OursArgs;

#[derive(Args)]
#[command(mut_arg("understudy_port", |port| port.default_value("0").help(
    "AMQP port of the first broker; the others use the following ports. 0 picks free ports"
)))]
pub(crate) struct GroupArgs {
    /// Parts to run (default: both)
    #[arg(value_enum)]
    parts: Vec<Part>,
    /// Size of the backlog in the part `move`, in MiB; it needs six times as much disk space
    #[arg(long, value_name = "MIB", default_value_t = 1024, value_parser = value_parser!(u64).range(1..=65_536))]
    backlog_mib: u64,
    /// Messages per second that are published and consumed in the part `move`
    #[arg(long, value_name = "RATE", default_value_t = 5000, value_parser = value_parser!(u64).range(1..=100_000))]
    rate: u64,
    /// CPU quota of each broker in the part `scale`, in percent of one CPU
    #[arg(long, value_name = "PERCENT", default_value_t = 12, value_parser = value_parser!(u32).range(2..=6400))]
    cpu_percent: u32,
    /// Cgroup directory in which to create the brokers' cgroups (default: the root of the CPU controller)
    #[arg(long, value_name = "DIR")]
    cgroup: Option<PathBuf>,
    /// Number of rounds in the part `scale`
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = value_parser!(u16).range(1..=100))]
    rounds: u16,
    /// Duration in seconds of each load in the part `scale`, and of the load before and after the move
    #[arg(long, value_name = "SECONDS", default_value_t = 6, value_parser = value_parser!(u64).range(2..=120))]
    duration: u64,
    #[command(flatten)]
    pub(crate) ours: OursArgs,
}

impl GroupArgs {
    pub(crate) fn plan(&self) -> GroupPlan {
        GroupPlan {
            parts: if self.parts.is_empty() { Part::value_variants().to_vec() } else { self.parts.clone() },
            dev: self.ours.plan(3),
            backlog_bytes: self.backlog_mib << 20,
            rate: self.rate,
            cpu_percent: self.cpu_percent,
            cgroup: self.cgroup.clone(),
            rounds: self.rounds.into(),
            duration: Duration::from_secs(self.duration),
        }
    }
}
