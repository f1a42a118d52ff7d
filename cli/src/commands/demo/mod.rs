//! `understudy demo`: injects faults into a local cluster while a publisher and a consumer run. The load generator's
//! ledger then checks that every confirmed message was delivered exactly once, and the queue must be empty. Clients
//! that connect through the gateway must also keep their connections, and get the messages in order.

mod chaos;
mod kills;
mod logs;
mod observer;
mod report;
mod stats;

use std::process::ExitCode;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, ensure};
use tokio::signal::unix::{SignalKind, signal};
use understudy_loadgen::{Consumer, ConsumerPlan, Ledger, Publisher, PublisherPlan, QueuePlan, Target, ready_messages};
use understudy_text::escape;

use crate::arguments::{DemoOptions, DevOptions};
use crate::local::{Config, LocalCluster};
use observer::Observer;
use report::{Report, Scenario};

const QUEUE: &str = "demo";
/// A local cluster starts in a second or two on an idle machine.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// For the publisher's first confirms and the consumer's subscription.
const LOAD_START_TIMEOUT: Duration = Duration::from_secs(20);
/// Awaited before the first fault, so that it hits a cluster under load.
const FIRST_CONFIRMS: u64 = 200;
const LAST_CONFIRMS_TIMEOUT: Duration = Duration::from_secs(20);
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum number of unconfirmed messages.
const WINDOW: usize = 500;
/// Just above the brokers' 2 s timeout. Clients wait until a frozen backup is removed, and leave a frozen primary just
/// after it has been replaced, so the gaps measure the cluster and not the client.
const DIRECT_SILENCE_LIMIT: Duration = Duration::from_millis(2200);
/// A frozen broker's socket still accepts connections.
const DIRECT_ATTEMPT_LIMIT: Duration = Duration::from_millis(500);
const DIRECT_HEARTBEAT_SECONDS: u16 = 1;
/// The whole schedule is generated in advance.
const MAX_MINUTES: f64 = 24.0 * 60.0;

pub(crate) async fn run(options: DemoOptions) -> anyhow::Result<ExitCode> {
    check(&options)?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let config = Config::try_from(&dev_options(&options))?;
    let (cluster, events) = LocalCluster::start(config).await?;
    let names = cluster.names();
    let mut observer = Observer::new(events, options.json);
    let outcome = tokio::select! {
        outcome = run_scenario(&options, &cluster, &mut observer) => outcome,
        _ = terminate.recv() => Err(anyhow::anyhow!("interrupted by SIGTERM")),
        _ = interrupt.recv() => Err(anyhow::anyhow!("interrupted by SIGINT")),
    };
    let mut directory = cluster.stop().await;
    let mut report = outcome?;
    report.problems.extend(logs::errors(&directory, &names));
    if !report.is_clean() {
        observer.log(&format!("data and logs are kept in {}", directory.keep().display()));
    }
    if options.json {
        crate::output::print_line(serde_json::to_string_pretty(&report.to_json())?)?;
    } else {
        crate::output::print(&report.to_text())?;
    }
    Ok(if report.is_clean() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn check(options: &DemoOptions) -> anyhow::Result<()> {
    ensure!(options.replicas >= 2, "--replicas is {}; a failover needs at least 2 brokers", options.replicas);
    if options.chaos {
        let minutes = options.minutes;
        ensure!(
            minutes > 0.0 && minutes <= MAX_MINUTES,
            "--minutes is {minutes}; it must be more than 0 and at most {MAX_MINUTES}"
        );
        let max = understudy_loadgen::MAX_MESSAGES as f64 / f64::from(options.rate.max(1)) / 60.0;
        ensure!(
            minutes < max,
            "--minutes is {minutes}, but at --rate {} the message ledger is full after {max:.0} minutes; lower one \
             of them",
            options.rate
        );
    }
    Ok(())
}

fn dev_options(options: &DemoOptions) -> DevOptions {
    DevOptions {
        replicas: options.replicas,
        dir: options.dir.clone(),
        amqp_port: 0,
        min_in_sync: None,
        durability: options.durability,
        confirm_transient_from_memory: false,
        json: options.json,
        broker_bin: options.broker_bin.clone(),
        tls: None,
        gateway_port: options.uses_gateway().then_some(0),
        management_port: Some(0),
        broker_arguments: Vec::new(),
        verbose: options.verbose,
        group: Default::default(),
        recovery: Default::default(),
    }
}

async fn run_scenario(
    options: &DemoOptions,
    cluster: &LocalCluster,
    observer: &mut Observer,
) -> anyhow::Result<Report> {
    observer.log(&format!("starting {} brokers", options.replicas));
    observer.await_ready(READY_TIMEOUT).await?;

    let ledger = Ledger::new();
    let gateway = options.uses_gateway();
    let (target, publisher_plan) = client_settings(options, cluster);
    let publisher = Publisher::start(&ledger, target.clone(), QueuePlan::durable(QUEUE), publisher_plan);
    let consumer = Consumer::start(&ledger, target.clone(), QueuePlan::durable(QUEUE), ConsumerPlan::default());
    let running = consumer.wait_ready(LOAD_START_TIMEOUT).await
        && publisher.wait_confirmed(FIRST_CONFIRMS, LOAD_START_TIMEOUT).await;
    ensure!(
        running,
        "the load did not start within {LOAD_START_TIMEOUT:?}: {} messages confirmed, {} delivered",
        publisher.confirmed(),
        consumer.delivered()
    );
    let route = if gateway { "through the gateway" } else { "directly to the brokers" };
    observer.log(&format!("the publisher and the consumer are running, connected {route}"));

    let mut problems = Vec::new();
    let mut scenario = if options.chaos {
        let seed = options.seed.unwrap_or_else(seed_from_clock);
        let length = Duration::from_secs_f64(options.minutes * 60.0);
        let injected = chaos::run(seed, length, cluster, observer, &ledger, &publisher, &mut problems).await;
        Scenario::Chaos { seed, injected }
    } else {
        Scenario::Kills(kills::run(options, cluster, observer, &ledger, &publisher, &mut problems).await)
    };

    observer.log("stopping the publisher; waiting for the last confirms and deliveries");
    let published = publisher.stop(LAST_CONFIRMS_TIMEOUT).await;
    if published.unconfirmed > 0 {
        problems
            .push(format!("{} messages are still unconfirmed after {LAST_CONFIRMS_TIMEOUT:?}", published.unconfirmed));
    }
    if !ledger.drained(DRAIN_TIMEOUT).await {
        problems
            .push(format!("{} confirmed messages were not delivered within {DRAIN_TIMEOUT:?}", ledger.undelivered()));
    }
    let consumed = consumer.stop().await;
    problems.extend(empty_queue(&ledger, &target).await.err().map(|error| format!("{error:#}")));
    if gateway {
        // A direct client's old connection can still hold earlier messages when its new one gets later ones.
        let reordered = ledger.reordered();
        problems.extend((reordered > 0).then(|| format!("{reordered} messages were delivered out of order")));
        for (client, errors) in [("publisher", &published.errors), ("consumer", &consumed.errors)] {
            problems.extend(errors.first().map(|error| format!("the {client} saw an error: {}", escape(error))));
        }
    }
    if let Scenario::Chaos { injected, .. } = &mut scenario {
        chaos::note_gaps(injected, &ledger, &published.recoveries, &mut problems);
    }
    Ok(Report {
        scenario,
        account: ledger.account(),
        gateway,
        publisher_reconnects: published.reconnects,
        consumer_reconnects: consumed.reconnects,
        problems,
    })
}

/// Consumes what is left after every confirmed message has arrived, so that the ledger also sees copies that come last.
async fn empty_queue(ledger: &Ledger, target: &Target) -> anyhow::Result<()> {
    let (queue, deadline) = (QueuePlan::durable(QUEUE), Instant::now() + DRAIN_TIMEOUT);
    loop {
        let left = ready_messages(target, &queue).await.context("cannot check that the queue is empty")?;
        if left == 0 {
            return Ok(());
        }
        let consumer = Consumer::start(ledger, target.clone(), queue.clone(), ConsumerPlan::default());
        let has_all = consumer.wait_delivered(left, deadline.saturating_duration_since(Instant::now())).await;
        consumer.stop().await;
        ensure!(has_all && Instant::now() < deadline, "{left} messages are still in the queue after {DRAIN_TIMEOUT:?}");
    }
}

fn client_settings(options: &DemoOptions, cluster: &LocalCluster) -> (Target, PublisherPlan) {
    let plan = PublisherPlan { rate: Some(options.rate.into()), window: WINDOW, ..PublisherPlan::default() };
    if let Some(gateway) = cluster.gateway_address() {
        // Like a client without reconnect logic, it waits for a confirm indefinitely.
        let target = Target { attempt_limit: LOAD_START_TIMEOUT, ..Target::local([gateway.to_string()]) };
        return (target, PublisherPlan { silence_limit: Duration::MAX, ..plan });
    }
    let target = Target::local(cluster.amqp_addresses());
    if !options.chaos && options.freezes == 0 {
        return (target, plan);
    }
    // A direct client must detect a frozen broker by itself.
    let target = Target { attempt_limit: DIRECT_ATTEMPT_LIMIT, heartbeat_seconds: DIRECT_HEARTBEAT_SECONDS, ..target };
    (target, PublisherPlan { silence_limit: DIRECT_SILENCE_LIMIT, ..plan })
}

fn seed_from_clock() -> u64 {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::from(since_1970.subsec_micros())
}
