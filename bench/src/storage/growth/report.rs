//! The growth benchmark's figures and goals.

use std::fmt;

use serde::Serialize;

use crate::figures::{count, number};

pub(super) const IDLE: &str = "idle";
pub(super) const CATCH_UP: &str = "catch-up";

/// Ten times the size may cost this many times the CPU.
const GROWTH_GOAL: f64 = 12.0;
const STALL_GOAL_MS: f64 = 50.0;
/// Of one core.
const IDLE_SHARE_GOAL: f64 = 0.02;
const CATCH_UP_GOAL_MS: f64 = 15_000.0;

/// One operation at one size.
#[derive(Clone, Debug, Serialize)]
pub struct Measurement {
    pub operation: &'static str,
    pub size: usize,
    /// Of the primary's core thread.
    pub cpu_ms: f64,
    pub wall_ms: f64,
    /// The most CPU time that the core thread spent while another client waited for one answer.
    pub stall_ms: Option<f64>,
    /// How much the primary's resident memory grew.
    pub retained_bytes: Option<u64>,
    pub failover: bool,
}

#[derive(Clone, Debug, Serialize)]
pub struct GrowthReport {
    measurements: Vec<Measurement>,
    missed_goals: Vec<String>,
}

impl GrowthReport {
    pub(super) fn new(measurements: Vec<Measurement>) -> Self {
        let missed = measurements.iter().flat_map(|it| it.missed_goals(growth_of(it, &measurements)));
        Self { missed_goals: missed.collect(), measurements }
    }

    pub fn meets_goals(&self) -> bool {
        self.missed_goals.is_empty()
    }
}

/// The CPU time relative to the same operation at a tenth of the size.
fn growth_of(large: &Measurement, all: &[Measurement]) -> Option<f64> {
    let small = all.iter().find(|small| small.operation == large.operation && small.size * 10 == large.size)?;
    Some(large.cpu_ms / small.cpu_ms)
}

impl Measurement {
    fn missed_goals(&self, growth: Option<f64>) -> Vec<String> {
        let share = self.cpu_ms / self.wall_ms;
        let missed = [
            self.failover.then(|| "a failover".to_owned()),
            growth.filter(|it| *it > GROWTH_GOAL).map(|it| format!("{} times the CPU, goal {GROWTH_GOAL}", number(it))),
            self.stall_ms.filter(|it| *it > STALL_GOAL_MS).map(|it| format!("stall {it:.0} ms, goal {STALL_GOAL_MS}")),
            (self.operation == IDLE && share > IDLE_SHARE_GOAL)
                .then(|| format!("{} % of a core, goal {}", number(share * 100.0), IDLE_SHARE_GOAL * 100.0)),
            (self.operation == CATCH_UP && self.wall_ms > CATCH_UP_GOAL_MS)
                .then(|| format!("{:.0} ms, goal {CATCH_UP_GOAL_MS}", self.wall_ms)),
        ];
        let named = |what| format!("{} at {}: {what}", self.operation, count(self.size as u64));
        missed.into_iter().flatten().map(named).collect()
    }
}

impl fmt::Display for Measurement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let stall = self.stall_ms.map_or_else(|| "-".to_owned(), number);
        let (size, cpu, wall) = (count(self.size as u64), number(self.cpu_ms), number(self.wall_ms));
        write!(f, "{:<28}{size:>9}{cpu:>10}{wall:>10}{stall:>10}", self.operation)
    }
}

impl fmt::Display for GrowthReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{:<28}{:>9}{:>10}{:>10}{:>10}{:>8}",
            "operation", "size", "CPU ms", "wall ms", "stall ms", "growth"
        )?;
        for measurement in &self.measurements {
            let growth = growth_of(measurement, &self.measurements).map_or_else(|| "-".to_owned(), number);
            let retained = measurement.retained_bytes.map(|bytes| bytes / measurement.size as u64 / 1024);
            let retained = retained.map(|kibibytes| format!("  {kibibytes} KiB each")).unwrap_or_default();
            writeln!(f, "{measurement}{growth:>8}{retained}")?;
        }
        self.missed_goals.iter().try_for_each(|missed| writeln!(f, "missed: {missed}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn measured(operation: &'static str, size: usize, cpu_ms: f64, stall_ms: f64) -> Measurement {
        let stall_ms = Some(stall_ms);
        Measurement { operation, size, cpu_ms, wall_ms: 16_000.0, stall_ms, retained_bytes: None, failover: false }
    }

    #[test]
    fn names_each_goal_that_is_missed() {
        assert!(GrowthReport::new(vec![measured("a", 10, 1.0, 50.0), measured("a", 100, 12.0, 1.0)]).meets_goals());
        let report = GrowthReport::new(vec![
            measured("a", 10, 1.0, 51.0),
            measured("a", 100, 13.0, 1.0),
            measured(IDLE, 100, 480.0, 1.0),
            Measurement { failover: true, ..measured(CATCH_UP, 100, 1.0, 1.0) },
        ]);
        let expected = [
            "a at 10: stall 51 ms, goal 50",
            "a at 100: 13.0 times the CPU, goal 12",
            "idle at 100: 3.00 % of a core, goal 2",
            "catch-up at 100: a failover",
            "catch-up at 100: 16000 ms, goal 15000",
        ];
        assert_eq!(report.missed_goals, expected);
    }
}
