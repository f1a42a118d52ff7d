//! The pause that a publisher and a consumer behind the gateway see when the primary fails.

use std::time::Duration;

use understudy_loadgen::{Consumer, ConsumerPlan, Ledger, Publisher, PublisherPlan, QueuePlan, Target};

use super::faults::Fault;
use super::{Figure, GatewayError, Part};
use crate::figures::{milliseconds, number};
use crate::peers::{DevCluster, Gateway};

/// Messages per second: far below the maximum, so that no backlog is measured.
const RATE: u64 = 1000;
/// Confirms before each fault. At [`RATE`], each broker then runs for more than a second between two of its kills, so
/// `understudy dev` restarts it without a backoff.
const CONFIRMS_BETWEEN_FAULTS: u64 = 500;
/// For each step. It is ten times the largest goal.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A pause lasts from the signal until a message sent after it is confirmed and one is delivered. The measurement
/// fails if the clients notice anything else.
pub(super) async fn measure(
    fault: Fault,
    count: usize,
    cluster: &DevCluster,
    gateway: &Gateway,
    progress: &mut impl FnMut(String),
) -> Result<Figure, GatewayError> {
    let part = if fault == Fault::Kill { Part::Kills } else { Part::Freezes };
    let (ledger, queue) = (Ledger::new(), QueuePlan::durable("pauses"));
    let target = Target { attempt_limit: TIMEOUT, ..gateway.target() };
    let plan = PublisherPlan { rate: Some(RATE), silence_limit: Duration::MAX, ..PublisherPlan::default() };
    let consumer = Consumer::start(&ledger, target.clone(), queue.clone(), ConsumerPlan::default());
    let publisher = Publisher::start(&ledger, target, queue, plan);
    if !consumer.wait_ready(TIMEOUT).await {
        return Err(timed_out("the consumer did not start"));
    }

    let mut pauses = Vec::new();
    for round in 1..=count {
        if !publisher.wait_confirmed(publisher.confirmed() + CONFIRMS_BETWEEN_FAULTS, TIMEOUT).await {
            return Err(timed_out(&format!("before fault {round}, the publisher got too few confirms")));
        }
        let injected = fault.inject(cluster)?;
        let at = injected.at();
        ledger.note_failure(at);
        let (confirmed, delivered) = tokio::join!(publisher.recovery(at, TIMEOUT), consumer.recovery(at, TIMEOUT));
        let confirmed = confirmed.ok_or_else(|| timed_out(&format!("after fault {round}, nothing was confirmed")))?;
        let delivered = delivered.ok_or_else(|| timed_out(&format!("after fault {round}, nothing was delivered")))?;
        let pause = milliseconds(confirmed.max(delivered));
        progress(format!("{}: {round} of {count}: paused for {} ms", part.name(), number(pause)));
        pauses.push(pause);
        injected.repair(cluster).await?;
    }

    let published = publisher.stop(TIMEOUT).await;
    // The account counts what remains as lost.
    ledger.drained(TIMEOUT).await;
    let consumed = consumer.stop().await;
    let account = ledger.account();
    let reconnects = published.reconnects + consumed.reconnects;
    let error = published.errors.iter().chain(&consumed.errors).next();
    if reconnects + published.unconfirmed + account.lost + account.repeated() > 0 || error.is_some() {
        return Err(GatewayError::Failed(format!(
            "the failovers were not transparent: {reconnects} reconnects, {} unconfirmed, {} lost, {} duplicates{}",
            published.unconfirmed,
            account.lost,
            account.repeated(),
            error.map(|error| format!("; first error: {error}")).unwrap_or_default()
        )));
    }
    Ok(Figure::pauses(part, pauses, account.confirmed))
}

fn timed_out(what: &str) -> GatewayError {
    GatewayError::Failed(format!("{what} within {} s", TIMEOUT.as_secs()))
}
