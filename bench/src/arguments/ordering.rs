//! Arguments of `understudy-bench ordering`.

use clap::{Args, value_parser};
use understudy_bench::DevPlan;

use super::OursArgs;

#[derive(Args)]
pub(crate) struct OrderingArgs {
    /// Number of times to repeat each rate
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u16).range(1..=100))]
    pub(crate) rounds: u16,
    /// Messages in each load with 10,000 keys; a load with 10 keys has a tenth
    #[arg(long, default_value_t = 500_000, value_parser = value_parser!(u64).range(10..))]
    pub(crate) messages: u64,
    /// Messages that wait for a retry
    #[arg(long, default_value_t = 1_000_000, value_parser = value_parser!(u64).range(1..))]
    pub(crate) retries: u64,
    #[command(flatten)]
    pub(crate) ours: OursArgs,
}

impl OrderingArgs {
    pub(crate) fn cluster(&self) -> DevPlan {
        self.ours.plan(3)
    }
}
