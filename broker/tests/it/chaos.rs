//! A random sequence of failures, overlapping, under load. The seed is printed; `CHAOS_SEED` replays its choices (not the
//! machine's timing), `CHAOS_STEPS` makes it longer.

use std::collections::BTreeSet;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};

use crate::harness::{Cluster, Consumer, Load, await_true, drain_numbers};

/// Limited by the running time of the suite.
const STEPS: u64 = 6;

#[derive(Clone, Copy, Debug)]
enum Step {
    KillPrimary,
    KillBackup,
    KillTwo,
    TerminatePrimary,
    TerminateBackup,
    Freeze,
    LoseDiskOfBackup,
    DeleteLease,
}

const ALL: [Step; 8] = [
    Step::KillPrimary,
    Step::KillBackup,
    Step::KillTwo,
    Step::TerminatePrimary,
    Step::TerminateBackup,
    Step::Freeze,
    Step::LoseDiskOfBackup,
    Step::DeleteLease,
];

fn number(variable: &str, otherwise: u64) -> u64 {
    std::env::var(variable).ok().and_then(|text| text.parse().ok()).unwrap_or(otherwise)
}

#[test]
fn a_random_sequence_of_failures_loses_and_duplicates_nothing() {
    let seed = number("CHAOS_SEED", rand::random_range(0..1_000_000));
    eprintln!("CHAOS_SEED={seed}");
    let mut random = StdRng::seed_from_u64(seed);
    let mut cluster = Cluster::start();
    let load = Load::start(cluster.addresses(), "work");
    let consumer = Consumer::start(cluster.addresses(), "work");
    for _ in 0..number("CHAOS_STEPS", STEPS) {
        let step = *ALL.choose(&mut random).expect("there are some");
        eprintln!("{step:?}");
        carry_out(step, &mut cluster, &mut random);
        // Half of the time, the next failure happens during the recovery from this one.
        if random.random_bool(0.5) {
            cluster.await_all_in_sync();
            load.await_more(20);
        }
    }
    cluster.await_all_in_sync();
    load.await_more(50);
    let published = load.stop();
    let mut client = cluster.client();
    await_true("the queue is empty", || client.declare("work").is_ok_and(|queue| queue.message_count == 0));
    let seen = consumer.stop();
    let mut all: BTreeSet<u64> = drain_numbers(&mut client, "work");
    let twice = seen.values().filter(|times| **times > 1).count();
    all.extend(seen.into_keys());
    published.check(&all);
    eprintln!(
        "{} confirmed, {} uncertain, {twice} redelivered, longest gap {:?}",
        published.confirmed.len(),
        published.uncertain.len(),
        published.gap
    );
}

fn carry_out(step: Step, cluster: &mut Cluster, random: &mut StdRng) {
    let pause = |random: &mut StdRng| std::thread::sleep(Duration::from_millis(random.random_range(0..600)));
    match step {
        Step::KillPrimary => {
            let primary = cluster.primary();
            cluster.brokers[primary].kill();
            pause(random);
            cluster.brokers[primary].restart();
        }
        Step::KillBackup => {
            let backup = cluster.backups()[random.random_range(0..2)];
            cluster.brokers[backup].kill();
            pause(random);
            cluster.brokers[backup].restart();
        }
        Step::KillTwo => {
            let spared = random.random_range(0..3);
            let two = [(spared + 1) % 3, (spared + 2) % 3];
            two.iter().for_each(|at| cluster.brokers[*at].kill());
            pause(random);
            two.iter().for_each(|at| cluster.brokers[*at].restart());
        }
        Step::TerminatePrimary => {
            let primary = cluster.primary();
            cluster.brokers[primary].terminate();
            cluster.brokers[primary].await_end();
            cluster.brokers[primary].restart();
        }
        Step::TerminateBackup => {
            let backup = cluster.backups()[random.random_range(0..2)];
            cluster.brokers[backup].terminate();
            cluster.brokers[backup].await_end();
            cluster.brokers[backup].restart();
        }
        Step::Freeze => {
            let broker = &cluster.brokers[random.random_range(0..3)];
            broker.freeze();
            std::thread::sleep(Duration::from_millis(random.random_range(50..3000)));
            broker.thaw();
        }
        // By design, the cluster is only sure to survive these two faults if all replicas are in sync.
        Step::LoseDiskOfBackup => {
            cluster.await_all_in_sync();
            let backup = cluster.backups()[random.random_range(0..2)];
            cluster.brokers[backup].restart_empty();
        }
        Step::DeleteLease => {
            cluster.await_all_in_sync();
            std::fs::remove_file(cluster.lease_file()).unwrap();
            await_true("the Lease is there again", || cluster.lease().is_some());
        }
    }
}
