//! Compares the maximum throughput of two targets, alternating between them.

use understudy_loadgen::{LoadPlan, QueuePlan, Target, run_load};

use super::{Figure, GatewayError, GatewayPlan, Part};

/// The figure is the first side's rate relative to the second's.
pub(super) async fn compare(
    part: Part,
    plan: &GatewayPlan,
    sides: &[(&str, Target); 2],
    progress: &mut impl FnMut(String),
) -> Result<Figure, GatewayError> {
    let mut rounds = Vec::new();
    for round in 1..=plan.rounds {
        let mut rates = [0.0; 2];
        // The order changes, so that neither side always pays for the other's pending disk writes.
        for side in [round % 2, 1 - round % 2] {
            let (name, target) = &sides[side];
            let load = LoadPlan::new(QueuePlan::durable(format!("{name}-{round}")), plan.duration);
            rates[side] = rate(name, target, &load).await?;
            progress(format!("{}: round {round} of {}, {name}: {:.0} msg/s", part.name(), plan.rounds, rates[side]));
        }
        rounds.push(rates);
    }
    Ok(Figure::throughput(part, [sides[0].0, sides[1].0], &rounds))
}

/// Messages per second that are both confirmed and delivered, so that a growing backlog does not count.
async fn rate(name: &str, target: &Target, load: &LoadPlan) -> Result<f64, GatewayError> {
    let report = run_load(target, load).await?;
    let rate = report.confirmed_rate.min(report.delivered_rate);
    let faults = report.reconnects + report.unconfirmed + report.account.lost + report.account.repeated();
    if faults > 0 || !report.errors.is_empty() || rate <= 0.0 {
        return Err(GatewayError::Failed(format!("the load `{name}` did not run cleanly:\n{report}")));
    }
    Ok(rate)
}
