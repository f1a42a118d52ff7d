//! Arguments of `understudy-bench gateway`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum as _, value_parser};
use understudy_bench::gateway::{GatewayPlan, Part};

use super::OursArgs;

// Thousands of outgoing connections could take the port of a killed broker if it were in the ephemeral range.
#[derive(Args)]
#[command(mut_arg("understudy_port", |port| port.default_value("0").help(
    "AMQP port of the first broker; the others use the following ports. 0 picks free ports"
)))]
pub(crate) struct GatewayArgs {
    /// Parts to run (default: all; `before` only with --before)
    #[arg(value_enum)]
    parts: Vec<Part>,
    /// Number of times to kill the primary in the part `kills`
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = value_parser!(u16).range(1..=10_000))]
    kills: u16,
    /// Number of times to freeze the primary in the part `freezes`
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = value_parser!(u16).range(1..=1000))]
    freezes: u16,
    /// Number of connections in the parts `sessions` and `memory`; the gateway needs two open files for each
    #[arg(long, value_name = "N", default_value_t = 5000, value_parser = value_parser!(u16).range(1..=16_000))]
    sessions: u16,
    /// Number of times to kill the primary in the part `sessions`
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = value_parser!(u16).range(1..=100))]
    session_kills: u16,
    /// Number of rounds in the parts `throughput` and `before`
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = value_parser!(u16).range(1..=100))]
    rounds: u16,
    /// Duration of each load in seconds, including up to one second of warm-up
    #[arg(long, value_name = "SECONDS", default_value_t = 4, value_parser = value_parser!(u64).range(2..=120))]
    duration: u64,
    /// Directory with older `understudy` and `understudy-broker` executables to compare direct throughput with
    #[arg(long, value_name = "DIR")]
    before: Option<PathBuf>,
    /// Path of the gateway executable (default: `understudy-gateway` next to --understudy)
    #[arg(long, value_name = "PATH")]
    gateway_bin: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) ours: OursArgs,
}

impl GatewayArgs {
    pub(crate) fn plan(&self) -> GatewayPlan {
        let mut parts = self.parts.clone();
        if parts.is_empty() {
            parts.extend(Part::value_variants().iter().filter(|part| **part != Part::Before));
        }
        if self.before.is_some() && !parts.contains(&Part::Before) {
            parts.push(Part::Before);
        }
        let next_to_understudy = || self.ours.understudy.with_file_name("understudy-gateway");
        GatewayPlan {
            parts,
            dev: self.ours.plan(3),
            gateway: self.gateway_bin.clone().unwrap_or_else(next_to_understudy),
            before: self.before.clone(),
            kills: self.kills.into(),
            freezes: self.freezes.into(),
            sessions: self.sessions.into(),
            session_kills: self.session_kills.into(),
            rounds: self.rounds.into(),
            duration: Duration::from_secs(self.duration),
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::arguments::{Cli, Command};

    fn plan(arguments: &str) -> Result<GatewayPlan, clap::Error> {
        let line = format!("understudy-bench gateway {arguments}");
        let Command::Gateway(arguments) = Cli::try_parse_from(line.split_whitespace())?.command else {
            panic!("another subcommand");
        };
        Ok(arguments.plan())
    }

    #[test]
    fn before_adds_its_part() {
        let usual = [Part::Kills, Part::Freezes, Part::Sessions, Part::Throughput, Part::Memory];
        assert_eq!(plan("").unwrap().parts, usual);
        assert_eq!(plan("--before old").unwrap().parts, [&usual[..], &[Part::Before]].concat());
        assert_eq!(plan("memory --before old").unwrap().parts, [Part::Memory, Part::Before]);
        assert_eq!(plan("before --before old").unwrap().parts, [Part::Before]);
    }

    #[test]
    fn defaults_and_limits() {
        let defaults = plan("--understudy bin/understudy").unwrap();
        assert_eq!(defaults.gateway, PathBuf::from("bin/understudy-gateway"));
        assert_eq!(defaults.dev.amqp_port, 0);
        for refused in ["--kills 0", "--freezes 0", "--sessions 0", "--rounds 0", "--duration 1", "nothing"] {
            assert!(plan(refused).is_err(), "{refused}");
        }
    }
}
