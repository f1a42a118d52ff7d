//! What may be typed, and the plan that it makes. Nothing here runs.

mod compare;
mod gateway;
mod group;
mod ordering;
mod recovery;
mod streams;

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand, ValueEnum};
use understudy_bench::limit::LimitPlan;
use understudy_bench::storage::backlog::BacklogPlan;
use understudy_bench::storage::catch_up::CatchUpPlan;
use understudy_bench::storage::growth::{GrowthPlan, Workload};
use understudy_bench::storage::management::ManagementPlan;
use understudy_bench::storage::old::OldPlan;
use understudy_bench::storage::restart::RestartPlan;
use understudy_bench::storage::steady::SteadyPlan;
use understudy_bench::{AckPolicy, DevPlan, LoadPlan, MIN_MESSAGE_BYTES, QueuePlan};

pub(crate) use compare::CompareArgs;

#[derive(Parser)]
#[command(name = "understudy-bench", version, about = "A load generator for AMQP 0-9-1 brokers")]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Run a load against existing brokers and report rates, latencies and lost or duplicated messages
    Run(RunArgs),
    /// Measure this build, the newest release, RabbitMQ, NATS JetStream and the machine's limit in turns, and report the
    /// ratios and goals
    Compare(CompareArgs),
    /// Compare log throughput with a plain write and fdatasync loop, by batch size; no broker is started
    Limit(LimitArgs),
    /// Measure restart time after SIGKILL with a large backlog, compared with RabbitMQ classic queues
    Restart(RestartArgs),
    /// Measure broker memory while a backlog larger than the memory budget is published and consumed
    Backlog(BacklogArgs),
    /// Measure the disk space that one old unacknowledged message retains under heavy traffic
    Old(OldArgs),
    /// Compare maximum throughput with and without checkpoints
    Steady(SteadyArgs),
    /// Measure the effect on clients, at half of maximum throughput, while an empty backup resyncs
    #[command(name = "catchup")]
    CatchUp(CatchUpArgs),
    /// Measure the primary's CPU time and stalls with many queues, bindings, consumers or connections; exit with 1 if a
    /// goal is missed
    Growth(GrowthArgs),
    /// Measure failover pauses, session resumption, throughput and memory with the gateway; exit with 1 if a goal is
    /// missed
    Gateway(gateway::GatewayArgs),
    /// Move a virtual host between sets under load, and compare three sets with one; exit with 1 if a goal is missed
    Group(group::GroupArgs),
    /// Measure the management API's response time and its effect on throughput; exit with 1 if a goal is missed
    Management(ManagementArgs),
    /// Back up a large backlog under load, restore it and consume it; exit with 1 if a goal is missed
    Backup(recovery::BackupArgs),
    /// Measure a backup file, a full resync and a scrub with a cold page cache; exit with 1 if a goal is missed
    Cold(recovery::ColdArgs),
    /// Measure a remote standby's cost, lag and planned promotion over a delayed link; exit with 1 if a goal is missed
    Standby(recovery::StandbyArgs),
    /// Measure the rates, memory, seek time and restart time of streams; exit with 1 if a goal is missed
    Streams(streams::StreamsArgs),
    /// Measure the throughput with ordering keys and the memory of waiting retries; exit with 1 if a goal is missed
    Ordering(ordering::OrderingArgs),
}

#[derive(Args)]
pub(crate) struct ManagementArgs {
    /// Number of idle queues
    #[arg(long, default_value_t = 100_000)]
    queues: usize,
    /// Number of pairs of loads, one with polling and one without
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
    /// Duration of each load in seconds
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=3600))]
    seconds: u64,
    #[command(flatten)]
    pub(crate) ours: OursArgs,
}

impl ManagementArgs {
    pub(crate) fn plan(&self) -> ManagementPlan {
        let (rounds, duration) = (self.rounds.into(), Duration::from_secs(self.seconds));
        ManagementPlan { dev: self.ours.plan(3), queues: self.queues, rounds, duration }
    }
}

#[derive(Args)]
pub(crate) struct GrowthArgs {
    /// Workloads to run (default: all)
    #[arg(value_enum)]
    workloads: Vec<Workload>,
    #[command(flatten)]
    pub(crate) ours: OursArgs,
}

impl GrowthArgs {
    pub(crate) fn plan(&self) -> GrowthPlan {
        let workloads = if self.workloads.is_empty() { Workload::value_variants() } else { &self.workloads };
        GrowthPlan { dev: self.ours.plan(3), workloads: workloads.to_vec() }
    }
}

/// Options for the Understudy cluster that a benchmark starts.
#[derive(Args)]
pub(crate) struct OursArgs {
    /// Path of the `understudy` executable that starts the cluster
    #[arg(long, default_value = "target/release/understudy")]
    pub(crate) understudy: PathBuf,
    /// Directory for temporary data; use a real disk, because fsync affects the results
    #[arg(long, default_value_os_t = std::env::temp_dir())]
    pub(crate) dir: PathBuf,
    /// AMQP port of the first Understudy broker; the others use the following ports
    #[arg(long, default_value_t = 35672)]
    pub(crate) understudy_port: u16,
    /// Extra argument for every broker, such as --broker-arg=--resume-records=1000; can be repeated
    #[arg(long = "broker-arg", value_name = "ARG", allow_hyphen_values = true)]
    pub(crate) broker_arguments: Vec<String>,
    /// Print all results as JSON instead of a table
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Args)]
pub(crate) struct RestartArgs {
    /// Total number of messages in the backlog
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(1..=30_000_000))]
    pub(crate) messages: u64,
    /// Number of queues that hold the backlog
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(crate) queues: u32,
    /// Message size in bytes
    #[arg(long, default_value_t = 100, value_parser = parse_size)]
    pub(crate) size: usize,
    /// Maximum number of unconfirmed messages while publishing; high because each RabbitMQ queue syncs separately
    #[arg(long, default_value_t = 5000, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(crate) window: u32,
    /// Number of times to repeat the measurement
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=100))]
    pub(crate) rounds: u16,
    /// Measure only this broker (default: both)
    #[arg(long, value_enum)]
    pub(crate) only: Option<Only>,
    /// Path of the script that starts and stops RabbitMQ
    #[arg(long, default_value = "bench/rabbitmq-cluster")]
    pub(crate) rabbitmq_script: PathBuf,
    /// AMQP port of RabbitMQ, which also uses up to 20 following ports
    #[arg(long, default_value_t = 25672)]
    pub(crate) rabbitmq_port: u16,
    #[command(flatten)]
    pub(crate) ours: OursArgs,
}

#[derive(Args)]
pub(crate) struct BacklogArgs {
    /// Number of brokers
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=9))]
    pub(crate) replicas: u16,
    /// Total size of the backlog, in B, KiB, MiB or GiB
    #[arg(long, default_value = "2GiB", value_parser = parse_bytes)]
    pub(crate) bytes: u64,
    /// Memory budget of each broker, in B, KiB, MiB or GiB
    #[arg(long, default_value = "256MiB", value_parser = parse_bytes)]
    pub(crate) memory_budget: u64,
    /// Message size in bytes
    #[arg(long, default_value_t = 1024, value_parser = parse_size)]
    pub(crate) size: usize,
    /// Maximum number of unconfirmed messages
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(crate) window: u32,
    /// Maximum number of unacknowledged deliveries
    #[arg(long, default_value_t = 1000)]
    pub(crate) prefetch: u16,
    #[command(flatten)]
    pub(crate) ours: OursArgs,
}

#[derive(Args)]
pub(crate) struct CatchUpArgs {
    /// Number of brokers
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(2..=9))]
    pub(crate) replicas: u16,
    /// Total size of the backlog, in B, KiB, MiB or GiB
    #[arg(long, default_value = "5GiB", value_parser = parse_bytes)]
    pub(crate) bytes: u64,
    /// Number of queues that hold the backlog
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(crate) queues: u32,
    /// Message size of the backlog in bytes
    #[arg(long, default_value_t = 4096, value_parser = parse_size)]
    pub(crate) backlog_size: usize,
    /// Message size of the load in bytes
    #[arg(long, default_value_t = 1024, value_parser = parse_size)]
    pub(crate) size: usize,
    /// Maximum number of unconfirmed messages
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(crate) window: u32,
    /// Seconds for each measurement: maximum throughput, and the load before and after the resync
    #[arg(long, default_value_t = 15, value_parser = clap::value_parser!(u64).range(2..=600))]
    pub(crate) duration: u64,
    #[command(flatten)]
    pub(crate) ours: OursArgs,
}

#[derive(Args)]
pub(crate) struct OldArgs {
    /// Number of brokers
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=9))]
    pub(crate) replicas: u16,
    /// Total size of the traffic after the old message, in B, KiB, MiB or GiB
    #[arg(long, default_value = "10GiB", value_parser = parse_bytes)]
    pub(crate) bytes: u64,
    /// Message size in bytes
    #[arg(long, default_value_t = 1024, value_parser = parse_size)]
    pub(crate) size: usize,
    /// Maximum number of unconfirmed messages
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(crate) window: u32,
    #[command(flatten)]
    pub(crate) ours: OursArgs,
}

#[derive(Args)]
pub(crate) struct SteadyArgs {
    /// Number of brokers in each cluster
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=9))]
    pub(crate) replicas: u16,
    /// Number of times to repeat the measurement
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..=100))]
    pub(crate) rounds: u16,
    /// Duration of each load in seconds, including one second of warm-up
    #[arg(long, default_value_t = 15, value_parser = clap::value_parser!(u64).range(2..=600))]
    pub(crate) duration: u64,
    /// Amount of log between checkpoints, in B, KiB, MiB or GiB (default: the broker's default)
    #[arg(long, value_parser = parse_bytes)]
    pub(crate) checkpoint_bytes: Option<u64>,
    /// Number of messages that stay queued, so that checkpoints have data to write
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(0..=30_000_000))]
    pub(crate) backlog: u64,
    /// Number of queues that hold the backlog
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(crate) backlog_queues: u32,
    /// Message size of the backlog in bytes
    #[arg(long, default_value_t = 100, value_parser = parse_size)]
    pub(crate) backlog_size: usize,
    /// Message size of the load in bytes
    #[arg(long, default_value_t = 1024, value_parser = parse_size)]
    pub(crate) size: usize,
    /// Maximum number of unconfirmed messages
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(crate) window: u32,
    #[command(flatten)]
    pub(crate) ours: OursArgs,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Only {
    /// Skip RabbitMQ
    Understudy,
    /// Skip Understudy
    Rabbitmq,
}

#[derive(Args)]
pub(crate) struct RunArgs {
    /// Comma-separated broker addresses (HOST:PORT), tried in order; a lost connection moves to the next
    #[arg(long, value_delimiter = ',', default_value = "127.0.0.1:5672")]
    pub(crate) addresses: Vec<String>,
    /// User name for the AMQP login
    #[arg(long, default_value = "guest")]
    pub(crate) user: String,
    /// Password for the AMQP login
    #[arg(long, default_value = "guest", env = "UNDERSTUDY_BENCH_PASSWORD", hide_env_values = true)]
    pub(crate) password: String,
    /// Read the password from this file at the start, such as a projected ServiceAccount token; overrides --password
    #[arg(long, value_name = "PATH")]
    pub(crate) password_file: Option<PathBuf>,
    /// Virtual host to connect to
    #[arg(long, default_value = "/")]
    pub(crate) vhost: String,
    /// Connect over TLS and trust these CA certificates, given as PEM text rather than a path (default: no TLS)
    #[arg(long, value_name = "PEM", env = "UNDERSTUDY_BENCH_TLS_CA", hide_env_values = true)]
    pub(crate) tls_ca: Option<String>,
    /// Heartbeat interval in seconds; 0 disables heartbeats
    #[arg(long, default_value_t = 10)]
    pub(crate) heartbeat: u16,
    /// Name of the queue to use (default: a new queue that is deleted afterwards)
    #[arg(long)]
    pub(crate) queue: Option<String>,
    /// Value of x-queue-type for the queue, such as quorum (default: not set)
    #[arg(long)]
    pub(crate) queue_type: Option<String>,
    /// Declare the queue as non-durable
    #[arg(long)]
    pub(crate) transient_queue: bool,
    /// Publish transient instead of persistent messages
    #[arg(long)]
    pub(crate) transient: bool,
    /// Number of publishers
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(0..=1000))]
    pub(crate) publishers: u16,
    /// Number of consumers
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(0..=1000))]
    pub(crate) consumers: u16,
    /// Duration in seconds, including the warm-up
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=3600))]
    pub(crate) duration: u64,
    /// Seconds at the start that are excluded from the results
    #[arg(long, default_value_t = 1)]
    pub(crate) warm_up: u64,
    /// Message size in bytes
    #[arg(long, default_value_t = 1024, value_parser = parse_size)]
    pub(crate) size: usize,
    /// Maximum number of unconfirmed messages per publisher
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(crate) window: u32,
    /// Messages per second per publisher (default: as fast as --window allows)
    #[arg(long)]
    pub(crate) rate: Option<u64>,
    /// Maximum number of unacknowledged deliveries per consumer
    #[arg(long, default_value_t = 1000)]
    pub(crate) prefetch: u16,
    /// How consumers acknowledge deliveries
    #[arg(long, value_enum, default_value_t = Ack::Each)]
    pub(crate) ack: Ack,
    /// Number of load generator threads
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=64))]
    pub(crate) threads: u16,
    /// Succeed although messages were delivered again after a lost connection
    #[arg(long)]
    pub(crate) allow_repeats: bool,
    /// Print the results as one JSON object
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Clone, Copy, ValueEnum)]
pub(crate) enum Ack {
    /// Acknowledge each message separately
    Each,
    /// Acknowledge all messages from one socket read together
    PerRead,
}

#[derive(Args)]
pub(crate) struct LimitArgs {
    /// Message size in bytes
    #[arg(long, default_value_t = 1024, value_parser = clap::value_parser!(u32).range(1..=16 << 20))]
    pub(crate) size: u32,
    /// Comma-separated batch sizes to measure, in messages
    #[arg(long, value_delimiter = ',', default_values_t = BATCHES, value_parser = clap::value_parser!(u32).range(1..=65_536))]
    pub(crate) batches: Vec<u32>,
    /// Number of times to repeat the measurement
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..=100))]
    pub(crate) rounds: u16,
    /// Duration of each measurement of the log or the plain loop, in milliseconds
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u64).range(10..=60_000))]
    pub(crate) turn_ms: u64,
    /// Directory on the disk to measure
    #[arg(long, default_value_os_t = std::env::temp_dir())]
    pub(crate) dir: PathBuf,
    /// Also write the plot to this SVG file
    #[arg(long)]
    pub(crate) svg: Option<PathBuf>,
    /// Print the results of all rounds as JSON instead of a table and a plot
    #[arg(long)]
    pub(crate) json: bool,
}

/// One message is a broker with one patient client; thousands are a busy one's fsync.
const BATCHES: [u32; 7] = [1, 4, 16, 64, 256, 1024, 4096];

/// 64 MiB: larger messages than any broker takes by default measure nothing.
const MAX_SIZE: usize = 64 << 20;

fn parse_size(text: &str) -> Result<usize, String> {
    let size: usize = text.parse().map_err(|_| format!("expected a number of bytes, found {text:?}"))?;
    if (MIN_MESSAGE_BYTES..=MAX_SIZE).contains(&size) {
        Ok(size)
    } else {
        Err(format!("the message size must be between {MIN_MESSAGE_BYTES} and {MAX_SIZE} bytes"))
    }
}

impl RunArgs {
    pub(crate) fn plan(&self) -> LoadPlan {
        let queue = QueuePlan {
            name: self.queue.clone().unwrap_or_else(|| format!("bench-{:016x}", rand::random::<u64>())),
            durable: !self.transient_queue,
            queue_type: self.queue_type.clone(),
        };
        let mut plan = LoadPlan::new(queue, Duration::from_secs(self.duration));
        let warm_up = Duration::from_secs(self.warm_up);
        plan.publishers = usize::from(self.publishers);
        plan.consumers = usize::from(self.consumers);
        plan.delete_queue = self.queue.is_none();
        plan.publisher.message_bytes = self.size;
        plan.publisher.window = self.window as usize;
        plan.publisher.rate = self.rate;
        plan.publisher.persistent = !self.transient;
        plan.publisher.measure_from = warm_up;
        plan.consumer.prefetch = self.prefetch;
        plan.consumer.measure_from = warm_up;
        plan.consumer.ack = match self.ack {
            Ack::Each => AckPolicy::Each,
            Ack::PerRead => AckPolicy::PerRead,
        };
        plan
    }
}

/// A number with B, KiB, MiB or GiB behind it; bytes without.
fn parse_bytes(text: &str) -> Result<u64, String> {
    let split = text.find(|letter: char| !letter.is_ascii_digit()).unwrap_or(text.len());
    let (number, unit) = text.split_at(split);
    let shift = match unit.trim() {
        "" | "B" => 0,
        "KiB" => 10,
        "MiB" => 20,
        "GiB" => 30,
        unit => return Err(format!("unknown unit {unit:?}: use B, KiB, MiB or GiB")),
    };
    let number: u64 = number.parse().map_err(|_| format!("expected a size such as 256MiB, found {text:?}"))?;
    // A TiB is more than any measure writes.
    let bytes = number.checked_mul(1 << shift).filter(|bytes| (1..=1 << 40).contains(bytes));
    bytes.ok_or_else(|| format!("the size must be between 1 B and 1024 GiB, found {text:?}"))
}

impl OursArgs {
    fn plan(&self, replicas: u16) -> DevPlan {
        DevPlan {
            binary: self.understudy.clone(),
            parent: self.dir.clone(),
            replicas,
            amqp_port: self.understudy_port,
            broker_arguments: self.broker_arguments.clone(),
        }
    }
}

impl RestartArgs {
    pub(crate) fn plan(&self) -> RestartPlan {
        RestartPlan {
            messages: self.messages,
            queues: self.queues as usize,
            message_bytes: self.size,
            window: self.window as usize,
            rounds: usize::from(self.rounds),
            understudy: (self.only != Some(Only::Rabbitmq)).then(|| self.ours.plan(1)), // as many as RabbitMQ has
            rabbitmq_script: (self.only != Some(Only::Understudy)).then(|| self.rabbitmq_script.clone()),
            rabbitmq_port: self.rabbitmq_port,
            dir: self.ours.dir.clone(),
        }
    }
}

impl BacklogArgs {
    pub(crate) fn plan(&self) -> BacklogPlan {
        BacklogPlan {
            dev: self.ours.plan(self.replicas),
            bytes: self.bytes,
            message_bytes: self.size,
            memory_budget: self.memory_budget,
            window: self.window as usize,
            prefetch: self.prefetch,
        }
    }
}

impl CatchUpArgs {
    pub(crate) fn plan(&self) -> CatchUpPlan {
        CatchUpPlan {
            dev: self.ours.plan(self.replicas),
            bytes: self.bytes,
            queues: self.queues as usize,
            backlog_message_bytes: self.backlog_size,
            message_bytes: self.size,
            window: self.window as usize,
            duration: Duration::from_secs(self.duration),
        }
    }
}

impl OldArgs {
    pub(crate) fn plan(&self) -> OldPlan {
        OldPlan {
            dev: self.ours.plan(self.replicas),
            bytes: self.bytes,
            message_bytes: self.size,
            window: self.window as usize,
        }
    }
}

impl SteadyArgs {
    pub(crate) fn plan(&self) -> SteadyPlan {
        SteadyPlan {
            dev: self.ours.plan(self.replicas),
            checkpoint_bytes: self.checkpoint_bytes,
            rounds: usize::from(self.rounds),
            duration: Duration::from_secs(self.duration),
            message_bytes: self.size,
            window: self.window as usize,
            backlog: self.backlog,
            backlog_queues: self.backlog_queues as usize,
            backlog_message_bytes: self.backlog_size,
        }
    }
}

impl LimitArgs {
    pub(crate) fn plan(&self) -> LimitPlan {
        let mut batches: Vec<_> = self.batches.iter().map(|batch| *batch as usize).collect();
        batches.sort_unstable();
        batches.dedup();
        LimitPlan {
            dir: self.dir.clone(),
            message_bytes: self.size as usize,
            batches,
            rounds: usize::from(self.rounds),
            turn: Duration::from_millis(self.turn_ms),
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn the_options_do_not_contradict_each_other() {
        Cli::command().debug_assert();
    }

    #[test]
    fn every_argument_has_help() {
        for command in Cli::command().get_subcommands() {
            for argument in command.get_arguments() {
                assert!(argument.get_help().is_some(), "{command}: {} has no help", argument.get_id());
            }
        }
    }

    #[test]
    fn sizes_have_units() {
        assert_eq!(parse_bytes("2GiB"), Ok(2 << 30));
        assert_eq!(parse_bytes("100"), Ok(100));
        assert_eq!(parse_bytes("64 MiB"), Ok(64 << 20));
        for wrong in ["", "GiB", "2GB", "0", "-1MiB", "1025GiB", "99999999999999999999"] {
            assert!(parse_bytes(wrong).is_err(), "{wrong}");
        }
    }
}
