//! Arguments of `understudy-bench compare`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use understudy_bench::compare::{ComparePlan, Row, Selection, Side};

use super::{Only, parse_bytes};

#[derive(Args)]
pub(crate) struct CompareArgs {
    /// Comma-separated rows to measure
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = Selection::default().rows)]
    rows: Vec<Row>,
    /// Comma-separated sides to measure (default: all; `released` and `nats` are skipped if they cannot be installed)
    #[arg(long, value_enum, value_delimiter = ',')]
    sides: Option<Vec<Side>>,
    /// Number of times to repeat the comparison
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=100))]
    rounds: u16,
    /// Duration of each load in seconds, including up to one second of warm-up
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u64).range(2..=600))]
    duration: u64,
    /// Skip the failover measurement
    #[arg(long)]
    no_failover: bool,
    /// Measure only this broker; --sides offers more choices
    #[arg(long, value_enum, conflicts_with = "sides")]
    only: Option<Only>,
    /// Path of the `understudy` executable that starts the cluster
    #[arg(long, default_value = "target/release/understudy")]
    understudy: PathBuf,
    /// Directory with the `understudy` and `understudy-broker` executables of the side `released` (default: the last
    /// release, built once from git history)
    #[arg(long, value_name = "DIR")]
    released: Option<PathBuf>,
    /// Extra argument for every broker of the side `understudy`, such as --broker-arg=--resume-records=1000; can be
    /// repeated
    #[arg(long = "broker-arg", value_name = "ARG", allow_hyphen_values = true)]
    broker_arguments: Vec<String>,
    /// Extra argument of `understudy dev` for the side `understudy`, such as --dev-arg=--durability=replicated; can be
    /// repeated
    #[arg(long = "dev-arg", value_name = "ARG", allow_hyphen_values = true)]
    dev_arguments: Vec<String>,
    /// Extra argument of `understudy dev` for the side `released`; can be repeated
    #[arg(long = "released-dev-arg", value_name = "ARG", allow_hyphen_values = true)]
    released_dev_arguments: Vec<String>,
    /// Maximum number of unacknowledged deliveries in the rows from `throughput` to `backup` (default: 1000, or the
    /// number of messages in flight if that is higher)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    prefetch: Option<u16>,
    /// Publish transient messages to the AMQP brokers in the rows from `throughput` to `backup`
    #[arg(long)]
    transient: bool,
    /// Number of connections in the rows `reconnect` and `memory`
    #[arg(long, value_name = "N", default_value_t = 5000, value_parser = clap::value_parser!(u16).range(1..=16_000))]
    clients: u16,
    /// Size of the backlog in the row `catchup`, in B, KiB, MiB or GiB
    #[arg(long, value_name = "SIZE", default_value = "1GiB", value_parser = parse_bytes)]
    backlog: u64,
    /// Write the plot of the row `curve` to this SVG file
    #[arg(long, value_name = "PATH")]
    pub(crate) svg: Option<PathBuf>,
    /// Path of the script that installs the newest release, NATS and PerfTest
    #[arg(long, value_name = "PATH", default_value = "bench/install")]
    install_script: PathBuf,
    /// Path of the script that starts and stops RabbitMQ
    #[arg(long, default_value = "bench/rabbitmq-cluster")]
    rabbitmq_script: PathBuf,
    /// Directory for the clusters' temporary data; use a real disk, because fsync affects the results
    #[arg(long, default_value_os_t = std::env::temp_dir())]
    dir: PathBuf,
    /// AMQP port of the first Understudy broker; the others use the following ports
    #[arg(long, default_value_t = 35672)]
    understudy_port: u16,
    /// AMQP port of the first RabbitMQ node; RabbitMQ also uses up to 20 following ports
    #[arg(long, default_value_t = 25672)]
    rabbitmq_port: u16,
    /// Client port of the first NATS server; NATS also uses the 8 following ports
    #[arg(long, default_value_t = 24222, value_parser = clap::value_parser!(u16).range(1..=65_527))]
    nats_port: u16,
    /// Print the results of all rounds as JSON instead of a table
    #[arg(long)]
    pub(crate) json: bool,
}

impl CompareArgs {
    pub(crate) fn plan(&self) -> ComparePlan {
        ComparePlan {
            rounds: usize::from(self.rounds),
            duration: Duration::from_secs(self.duration),
            failover: !self.no_failover,
            understudy: (self.only != Some(Only::Rabbitmq)).then(|| self.understudy.clone()),
            rabbitmq_script: (self.only != Some(Only::Understudy)).then(|| self.rabbitmq_script.clone()),
            dir: self.dir.clone(),
            understudy_port: self.understudy_port,
            rabbitmq_port: self.rabbitmq_port,
        }
    }

    pub(crate) fn selection(&self) -> anyhow::Result<Selection> {
        anyhow::ensure!(self.svg.is_none() || self.rows.contains(&Row::Curve), "--svg requires --rows curve");
        let only = self.only.map(|only| match only {
            Only::Understudy => vec![Side::Understudy],
            Only::Rabbitmq => vec![Side::Rabbitmq],
        });
        let broker_arguments = self.broker_arguments.iter().map(|argument| format!("--broker-arg={argument}"));
        let mut selection = Selection::default();
        selection.rows.clone_from(&self.rows);
        selection.sides = only.or_else(|| self.sides.clone());
        selection.released.clone_from(&self.released);
        selection.dev_arguments = self.dev_arguments.iter().cloned().chain(broker_arguments).collect();
        selection.released_dev_arguments.clone_from(&self.released_dev_arguments);
        selection.install_script.clone_from(&self.install_script);
        selection.nats_port = self.nats_port;
        selection.prefetch = self.prefetch;
        selection.transient = self.transient;
        selection.clients = self.clients.into();
        selection.backlog_bytes = self.backlog;
        Ok(selection)
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::arguments::{Cli, Command};

    fn selection(arguments: &str) -> anyhow::Result<Selection> {
        let line = format!("understudy-bench compare {arguments}");
        let Command::Compare(arguments) = Cli::try_parse_from(line.split_whitespace())?.command else {
            panic!("another subcommand");
        };
        arguments.selection()
    }

    #[test]
    fn only_selects_one_side() {
        assert_eq!(selection("").unwrap().sides, None);
        assert_eq!(selection("--only rabbitmq").unwrap().sides, Some(vec![Side::Rabbitmq]));
        assert_eq!(selection("--sides released,limit").unwrap().sides, Some(vec![Side::Released, Side::Limit]));
    }

    #[test]
    fn broker_arguments_reach_only_this_build() {
        let selection = selection("--dev-arg=--durability=replicated --broker-arg=--a=1").unwrap();
        assert_eq!(selection.dev_arguments, ["--durability=replicated", "--broker-arg=--a=1"]);
        assert!(selection.released_dev_arguments.is_empty());
    }

    #[test]
    fn contradictions_are_refused() {
        for refused in ["--only rabbitmq --sides nats", "--svg plot.svg", "--rows none", "--nats-port 65530"] {
            assert!(selection(refused).is_err(), "{refused}");
        }
    }
}
