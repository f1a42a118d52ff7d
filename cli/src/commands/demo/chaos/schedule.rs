//! Generates the whole fault schedule from a seed in advance, so that a seed can be replayed. Brokers are chosen by
//! index, regardless of their role.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

/// An overlapping fault follows within this time, or before the current freezes end.
const OVERLAP_WINDOW: Duration = Duration::from_secs(1);
const MIN_INTERVAL: Duration = Duration::from_millis(1);
const OVERLAP_PROBABILITY: f64 = 0.25;
/// The pause after all freezes have ended. It is usually long enough for the cluster to recover.
const QUIET_PERIOD: (Duration, Duration) = (Duration::from_millis(1000), Duration::from_millis(4000));
/// Too short to trigger a failover.
const SHORT_STOP: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(1500));
/// From just under the timeout for an unresponsive broker (2 s) to well beyond the Lease duration (5 s).
const LONG_STOP: (Duration, Duration) = (Duration::from_millis(1500), Duration::from_millis(9000));

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Fault {
    /// The time since the start of the run.
    pub(crate) at: Duration,
    pub(crate) broker: usize,
    pub(crate) kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// SIGKILL. The supervisor restarts the broker.
    Kill,
    /// SIGSTOP, followed by SIGCONT after this time.
    Stop(Duration),
}

/// Returns faults in time order, all of which end within `length`.
pub(crate) fn schedule(seed: u64, length: Duration, brokers: usize) -> Vec<Fault> {
    let mut random = StdRng::seed_from_u64(seed);
    let mut faults = Vec::new();
    let mut stopped_until = vec![Duration::ZERO; brokers];
    let mut at = uniform(&mut random, QUIET_PERIOD);
    let mut last = None;
    loop {
        let broker = other_than(&mut random, last, brokers);
        let kind = match stopped_until[broker] > at || random.random_bool(0.5) {
            true => Kind::Kill,
            false => Kind::Stop(stop_length(&mut random)),
        };
        stopped_until[broker] = match kind {
            Kind::Kill => Duration::ZERO,
            Kind::Stop(length) => at + length,
        };
        let all_run_from = stopped_until.iter().max().copied().unwrap_or_default().max(at);
        if all_run_from >= length {
            return faults;
        }
        faults.push(Fault { at, broker, kind });
        let followed = random.random_bool(OVERLAP_PROBABILITY);
        last = followed.then_some(broker);
        at = match followed {
            true => at + log_uniform(&mut random, (MIN_INTERVAL, OVERLAP_WINDOW.max(all_run_from - at))),
            false => all_run_from + uniform(&mut random, QUIET_PERIOD),
        };
    }
}

fn other_than(random: &mut StdRng, last: Option<usize>, brokers: usize) -> usize {
    match last {
        Some(last) => (last + random.random_range(1..brokers)) % brokers,
        None => random.random_range(0..brokers),
    }
}

fn stop_length(random: &mut StdRng) -> Duration {
    match random.random_bool(0.5) {
        true => log_uniform(random, SHORT_STOP),
        false => uniform(random, LONG_STOP),
    }
}

fn uniform(random: &mut StdRng, (min, max): (Duration, Duration)) -> Duration {
    random.random_range(min..max)
}

/// Every order of magnitude is equally likely.
fn log_uniform(random: &mut StdRng, (min, max): (Duration, Duration)) -> Duration {
    let power = random.random_range(min.as_secs_f64().ln()..max.as_secs_f64().ln());
    Duration::from_secs_f64(power.exp()).clamp(min, max)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LENGTH: Duration = Duration::from_secs(600);

    fn all() -> impl Iterator<Item = Vec<Fault>> {
        (0..50).map(|seed| schedule(seed, LENGTH, 3))
    }

    #[test]
    fn a_seed_determines_the_schedule() {
        assert_eq!(schedule(7, LENGTH, 3), schedule(7, LENGTH, 3));
        assert_ne!(schedule(7, LENGTH, 3), schedule(8, LENGTH, 3));
        let short = schedule(7, Duration::from_secs(60), 3);
        assert!(schedule(7, LENGTH, 3).starts_with(&short), "a longer run extends the schedule");
    }

    #[test]
    fn faults_are_in_order_and_end_in_time() {
        for faults in all() {
            assert!(faults.is_sorted_by(|one, next| one.at < next.at));
            let ends = faults.iter().map(|fault| match fault.kind {
                Kind::Kill => fault.at,
                Kind::Stop(length) => fault.at + length,
            });
            assert!(ends.max() < Some(LENGTH));
            assert!((100..400).contains(&faults.len()), "{} in ten minutes", faults.len());
        }
    }

    #[test]
    fn a_frozen_broker_is_not_frozen_again() {
        for faults in all() {
            let mut stopped_until = [Duration::ZERO; 3];
            for fault in faults {
                match fault.kind {
                    Kind::Kill => stopped_until[fault.broker] = Duration::ZERO,
                    Kind::Stop(length) => {
                        assert!(stopped_until[fault.broker] <= fault.at);
                        stopped_until[fault.broker] = fault.at + length;
                    }
                }
            }
        }
    }

    #[test]
    fn every_broker_gets_every_kind_of_fault_and_some_overlap() {
        let lease = Duration::from_secs(5);
        for faults in all() {
            for broker in 0..3 {
                let mine = || faults.iter().filter(move |fault| fault.broker == broker).map(|fault| fault.kind);
                assert!(mine().filter(|kind| *kind == Kind::Kill).count() > 10);
                assert!(mine().any(|kind| matches!(kind, Kind::Stop(length) if length > lease)));
                assert!(mine().any(|kind| matches!(kind, Kind::Stop(length) if length < lease / 50)));
            }
            let close = |pair: &&[Fault]| pair[1].at - pair[0].at < Duration::from_millis(100);
            let together = faults.windows(2).filter(close).inspect(|pair| assert_ne!(pair[0].broker, pair[1].broker));
            assert!(together.count() > 5);
        }
    }
}
