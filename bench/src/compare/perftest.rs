//! Runs the throughput load with RabbitMQ's PerfTest as the generator, and reads the rates that it prints each second.

use std::time::Duration;

use tokio::process::Command;
use understudy_loadgen::{ConsumerPlan, LinkError, delete_queue};

use super::report::Sample;
use super::stage::{Stage, new_queue};
use super::{Failure, Row, Side};
use crate::peers::output_of;

/// Replaces the usual warm-up, because the JVM compiles its hot code first.
const WARM_UP_SECONDS: usize = 10;
/// A shorter --duration would leave too few of PerfTest's one-second intervals.
const MIN_MEASURED_SECONDS: u64 = 10;
/// Time for the JVM to start and stop.
const EXTRA_TIME: Duration = Duration::from_secs(60);

pub(super) async fn measure(stage: &Stage<'_>, side: Side) -> Result<Sample, Failure> {
    let (peer, load) = (stage.peer(side), Row::Perftest.load());
    let (target, queue) = (peer.target(), new_queue(peer));
    let address = target.addresses.first().ok_or(LinkError::NoAddress)?;
    let seconds = WARM_UP_SECONDS as u64 + stage.plan().duration.as_secs().max(MIN_MEASURED_SECONDS);
    let mut command = Command::new("java");
    command
        // The locale decides how numbers are printed.
        .args(["-Duser.language=en", "-Duser.country=US", "-cp"])
        .arg(stage.perftest_jars().join("*"))
        .arg("com.rabbitmq.perf.PerfTest")
        .args(["--uri", &format!("amqp://{}:{}@{address}", target.user, target.password)])
        .args(["--queue", &queue.name, "--auto-delete", "false", "--flag", "persistent"])
        .args(queue.queue_type.as_ref().map(|_| "--quorum-queue"))
        .args(["--size", &load.message_bytes.to_string(), "--confirm", &load.window.to_string()])
        .args(["--qos", &ConsumerPlan::default().prefetch.to_string(), "--time", &seconds.to_string()]);
    let meter = stage.start_cpu_meter(side).await?;
    let output = output_of(&mut command, Duration::from_secs(seconds) + EXTRA_TIME).await?;

    let rates = rates_in(&output);
    let measured = rates.get(WARM_UP_SECONDS..).filter(|rates| !rates.is_empty()).ok_or_else(|| {
        let last = output.lines().last().unwrap_or("none");
        Failure::other(format!("PerfTest printed no rates after the warm-up; its last line: {last}"))
    })?;
    let mean = |at: usize| measured.iter().map(|rates| rates[at]).sum::<f64>() / measured.len() as f64;
    let mut sample = Sample::default();
    meter.finish(rates.iter().map(|[confirmed, _]| confirmed).sum(), &mut sample);
    sample.set_rates(mean(0), Some(mean(1)));
    delete_queue(&target, &queue).await?;
    Ok(sample)
}

/// The confirm and delivery rates of each interval.
fn rates_in(output: &str) -> Vec<[f64; 2]> {
    let rate = |line: &str, name: &str| line.split_once(name)?.1.split_once(" msg/s")?.0.trim().parse().ok();
    output.lines().filter_map(|line| Some([rate(line, " confirmed:")?, rate(line, " received:")?])).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_interval_lines_only() {
        let output = "id: t, starting producer #0\n\
            id: t, time 1.001 s, sent: 900 msg/s, confirmed: 400 msg/s, nacked: 0 msg/s, received: 3.5 msg/s, min/median\n\
            id: t, sending rate avg: 900 msg/s\n";
        assert_eq!(rates_in(output), [[400.0, 3.5]]);
    }
}
