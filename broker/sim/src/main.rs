//! `understudy-sim`: runs seeds, on as many threads as there are cores, and ends with a line of counts. Exits with 1 if a seed
//! failed, and prints what replays it.

use std::process::ExitCode;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use clap::Parser;
use understudy_allocator as _;
use understudy_sim::{Counts, Extra, Failure, Scenario, run_with};

/// Seeds between progress lines: about ten seconds on two cores.
const PROGRESS_EVERY: u64 = 250;

/// Every situation that the report requires occurs many times in so many seeds.
const COVERED_WITHIN: u64 = 500;

#[derive(Debug, Parser)]
#[command(about = "Runs simulated clusters, one a seed, and says what was found")]
struct Arguments {
    /// Seeds, `FROM..TO` (TO is left out) or one number.
    #[arg(default_value = "0..2000")]
    seeds: String,
    /// Runs only this scenario. By default every seed runs `standard`, and every eighth seed also runs the others.
    #[arg(long)]
    scenario: Option<Scenario>,
    /// Runs only with streams, in `--scenario` or in each scenario that supports them. By default one seed in five has such a run.
    #[arg(long)]
    streams: bool,
    /// The same for XA branches.
    #[arg(long, conflicts_with = "streams")]
    xa: bool,
    /// Runs only with a memory limit. By default two seeds in 25 have such a run.
    #[arg(long, conflicts_with_all = ["streams", "xa"])]
    memory: bool,
    /// The same for flipped bits on all replicas.
    #[arg(long, conflicts_with_all = ["streams", "xa", "memory"])]
    bit_rot: bool,
    /// Runs only with volumes that fill. By default one seed in 25 has such a run.
    #[arg(long, conflicts_with_all = ["streams", "xa", "memory", "bit_rot"])]
    small_volumes: bool,
    /// The same for one replica that is much slower than the others.
    #[arg(long, conflicts_with_all = ["streams", "xa", "memory", "bit_rot", "small_volumes"])]
    slow_replicas: bool,
    /// Runs only with delayed retry and ordering keys. By default one seed in five has such a run.
    #[arg(long, conflicts_with_all = ["streams", "xa", "memory", "bit_rot", "small_volumes", "slow_replicas"])]
    ordering: bool,
    /// Prints what happened, line by line, of a seed that fails.
    #[arg(long)]
    story: bool,
    /// Runs each seed twice and compares what happened.
    #[arg(long)]
    twice: bool,
    /// Continues after a failure.
    #[arg(long)]
    all: bool,
    /// Breaks each rule in turn and counts the seeds until the checkers notice; fails if one does not within the seeds.
    #[cfg(feature = "variants")]
    #[arg(long)]
    broken: bool,
    /// Breaks one rule, by its name.
    #[cfg(feature = "variants")]
    #[arg(long)]
    variant: Option<String>,
    /// Threads; as many as there are cores if absent.
    #[arg(long)]
    threads: Option<usize>,
    /// Logs of the brokers, as far as RUST_LOG asks for them.
    #[arg(long)]
    logs: bool,
}

impl Arguments {
    fn extra(&self) -> Option<Extra> {
        let flags =
            [self.streams, self.xa, self.memory, self.bit_rot, self.small_volumes, self.slow_replicas, self.ordering];
        Extra::ALL.iter().zip(flags).find_map(|(extra, is_set)| is_set.then_some(*extra))
    }

    /// The scenarios that `seed` runs, each with its extra workload.
    fn runs(&self, seed: u64) -> Vec<(Scenario, Option<Extra>)> {
        match (self.scenario, self.extra()) {
            (Some(scenario), extra) => vec![(scenario, extra)],
            (None, Some(extra)) => extra.scenarios().iter().map(|it| (*it, Some(extra))).collect(),
            (None, None) => {
                let plain = Scenario::of(seed).iter().map(|it| (*it, None));
                plain.chain(Scenario::with_extra(seed).map(|(it, extra)| (it, Some(extra)))).collect()
            }
        }
    }

    /// The situations that never occurred, although a long run must produce them.
    fn missing(&self, counts: &Counts) -> Vec<&'static str> {
        match (self.scenario, self.extra()) {
            (Some(scenario), None) => counts.missing(&[scenario]),
            (Some(scenario), Some(extra)) => counts.missing_with(extra, &[scenario]),
            (None, Some(extra)) => counts.missing_with(extra, Scenario::WITH_EXTRAS),
            (None, None) => {
                let extras = Extra::ALL.iter().flat_map(|extra| counts.missing_with(*extra, Scenario::WITH_EXTRAS));
                counts.missing(Scenario::of(0)).into_iter().chain(extras).collect()
            }
        }
    }
}

#[cfg(feature = "variants")]
mod broken;

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let Some((from, to)) = range(&arguments.seeds) else {
        eprintln!("{:?} is not a range of seeds: FROM..TO, or one number", arguments.seeds);
        return ExitCode::from(2);
    };
    if let Some((scenario, extra)) = arguments.scenario.zip(arguments.extra())
        && !extra.scenarios().contains(&scenario)
    {
        eprintln!("the {scenario} scenario does not support {}", extra.flag());
        return ExitCode::from(2);
    }
    if arguments.logs {
        let filter = tracing_subscriber::EnvFilter::from_default_env();
        tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).init();
    }
    if !arguments.story {
        std::panic::set_hook(Box::new(|_| {})); // it becomes a failure with its seed
    }
    #[cfg(feature = "variants")]
    if arguments.broken {
        return broken::run_all(from, to, arguments.extra());
    }
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let next = AtomicU64::new(from);
    let stop = AtomicBool::new(false);
    let sum = Mutex::new((Counts::default(), Vec::<(String, Failure)>::new()));
    std::thread::scope(|scope| {
        for _ in 0..arguments.threads.unwrap_or(cores) {
            scope.spawn(|| {
                #[cfg(feature = "variants")]
                arguments.variant.as_deref().and_then(broken::variant).into_iter().for_each(broken::Bug::enable);
                while !stop.load(Ordering::Relaxed) {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= to {
                        break;
                    }
                    for (scenario, extra) in arguments.runs(seed) {
                        let outcome = run_with(scenario, extra, seed, arguments.story);
                        let mut failure = outcome.failure;
                        let differs = || run_with(scenario, extra, seed, false).trace != outcome.trace;
                        if failure.is_none() && arguments.twice && differs() {
                            let reason = "a second run went another way".to_owned();
                            failure = Some(Failure { seed, reason, story: Vec::new() });
                        }
                        let mut sum = sum.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
                        sum.0 += &outcome.counts;
                        if let Some(failure) = failure {
                            if arguments.all {
                                let reason = failure.reason.lines().next().unwrap_or_default();
                                eprintln!("sim: seed {seed} of {scenario} failed {reason}; continuing");
                            }
                            let flags = format!("--scenario={scenario}");
                            sum.1.push((extra.map(|it| format!("'{flags} {}'", it.flag())).unwrap_or(flags), failure));
                            stop.store(!arguments.all, Ordering::Relaxed);
                        }
                    }
                    if (seed - from + 1).is_multiple_of(PROGRESS_EVERY) {
                        eprintln!("sim: seed {} of {}", seed - from + 1, to - from);
                    }
                }
            });
        }
    });
    let (counts, mut failures) = sum.into_inner().unwrap_or_else(std::sync::PoisonError::into_inner);
    failures.sort_by_key(|(_, failure)| failure.seed);
    for (flags, Failure { seed, reason, story }) in &failures {
        story.iter().for_each(|line| println!("{line}"));
        println!("seed {seed} failed {reason}");
        println!("  replay: make sim SEEDS={seed} SIM_ARGS={flags}");
    }
    println!("sim: {counts}; {} failed", failures.len());
    let is_long = to.saturating_sub(from) >= COVERED_WITHIN && !stop.into_inner();
    let missing = if is_long { arguments.missing(&counts) } else { Vec::new() };
    if !missing.is_empty() {
        println!("sim: a workload or scenario did not run; these never occurred: {}", missing.join(", "));
    }
    if failures.is_empty() && missing.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn range(text: &str) -> Option<(u64, u64)> {
    match text.split_once("..") {
        Some((from, to)) => Some((from.parse().ok()?, to.parse().ok()?)),
        None => text.parse().ok().and_then(|seed: u64| Some((seed, seed.checked_add(1)?))),
    }
}
