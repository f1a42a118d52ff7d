//! The gateway benchmark's figures and goals.

use std::fmt;

use serde::Serialize;

use super::{GatewayError, Part};
use crate::figures::{count, mebibytes, median, number, percentile, spread};

#[derive(Clone, Debug, Default, Serialize)]
pub struct GatewayReport {
    figures: Vec<Figure>,
    /// Parts that produced no figure, each with the reason.
    failures: Vec<String>,
}

/// The result of one [`Part`].
#[derive(Clone, Debug, Serialize)]
pub struct Figure {
    part: &'static str,
    what: &'static str,
    value: f64,
    unit: &'static str,
    goal: Goal,
    met: bool,
    /// The individual measurements in order, in the same unit.
    samples: Vec<f64>,
    details: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Goal {
    Below(f64),
    AtMost(f64),
    AtLeast(f64),
}

impl GatewayReport {
    pub fn meets_goals(&self) -> bool {
        self.failures.is_empty() && self.figures.iter().all(|figure| figure.met)
    }

    pub(super) fn add(&mut self, figure: Figure) {
        self.figures.push(figure);
    }

    pub(super) fn add_failure(&mut self, part: Part, error: &GatewayError) {
        self.failures.push(format!("{}: {error}", part.name()));
    }
}

impl Figure {
    pub(super) fn pauses(part: Part, pauses_ms: Vec<f64>, confirmed: u64) -> Self {
        let [p50, p99, max] = [50, 99, 100].map(|percent| percentile(&pauses_ms, percent));
        let [p50_text, max_text] = [p50, max].map(|value| value.map_or_else(|| "-".to_owned(), number));
        let details = format!(
            "p50 {p50_text} ms, max {max_text} ms over {} {}; {} messages, 0 reconnects, 0 lost, 0 duplicates",
            pauses_ms.len(),
            part.name(),
            count(confirmed)
        );
        Self::new(part, p99, pauses_ms, details)
    }

    pub(super) fn resume(times_ms: Vec<f64>, sessions: usize, holding: usize) -> Self {
        let details = format!(
            "{} ms over {} kills; {} sessions, {} with an unacknowledged delivery",
            spread(times_ms.clone()),
            times_ms.len(),
            count(sessions as u64),
            count(holding as u64)
        );
        Self::new(Part::Sessions, percentile(&times_ms, 100), times_ms, details)
    }

    /// Each round has the rates of the two sides in messages per second.
    pub(super) fn throughput(part: Part, names: [&str; 2], rounds: &[[f64; 2]]) -> Self {
        let ratios: Vec<_> = rounds.iter().map(|[first, second]| first / second).collect();
        let [first, second] =
            [0, 1].map(|side| format!("{} {} msg/s", names[side], spread(rounds.iter().map(|it| it[side]).collect())));
        let details = format!("{} over {} rounds; {first}, {second}", spread(ratios.clone()), rounds.len());
        Self::new(part, median(ratios.clone()), ratios, details)
    }

    pub(super) fn memory(bytes_before: u64, bytes_after: u64, connections: usize) -> Self {
        let kibibytes = bytes_after.saturating_sub(bytes_before) as f64 / 1024.0 / connections as f64;
        let [before, after] = [bytes_before, bytes_after].map(|bytes| number(mebibytes(bytes)));
        let details = format!("from {before} MiB to {after} MiB with {} connections", count(connections as u64));
        Self::new(Part::Memory, Some(kibibytes), vec![kibibytes], details)
    }

    /// Without a value, the goal is missed.
    fn new(part: Part, value: Option<f64>, samples: Vec<f64>, details: String) -> Self {
        let (what, unit, goal) = match part {
            Part::Kills => ("pause after a kill, p99", "ms", Goal::Below(250.0)),
            Part::Freezes => ("pause after a freeze, p99", "ms", Goal::Below(3000.0)),
            Part::Sessions => ("all sessions work after a kill, max", "ms", Goal::AtMost(2000.0)),
            Part::Throughput => ("throughput, gateway / direct", "", Goal::AtLeast(0.9)),
            Part::Memory => ("gateway memory per idle connection", "KiB", Goal::AtMost(32.0)),
            Part::Before => ("direct throughput, now / before", "", Goal::AtLeast(0.97)),
        };
        let value = value.unwrap_or(f64::NAN);
        let met = match goal {
            Goal::Below(limit) => value < limit,
            Goal::AtMost(limit) => value <= limit,
            Goal::AtLeast(limit) => value >= limit,
        };
        Self { part: part.name(), what, value, unit, goal, met, samples, details }
    }
}

impl fmt::Display for Goal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Below(limit) => write!(f, "< {limit}"),
            Self::AtMost(limit) => write!(f, "<= {limit}"),
            Self::AtLeast(limit) => write!(f, ">= {limit}"),
        }
    }
}

impl fmt::Display for GatewayReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:<38}{:<12}goal", "measurement", "result")?;
        for Figure { what, value, unit, goal, met, details, .. } in &self.figures {
            let value = if unit.is_empty() { format!("{value:.3}") } else { format!("{} {unit}", number(*value)) };
            let (goal, verdict) = (format!("{goal} {unit}"), if *met { "met" } else { "MISSED" });
            writeln!(f, "{what:<38}{value:<12}{goal:<12}{verdict}\n  {details}")?;
        }
        self.failures.iter().try_for_each(|failure| writeln!(f, "FAILED: {failure}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_figure_is_compared_with_its_goal() {
        let one_outlier = |outlier| [vec![20.0; 99], vec![outlier]].concat();
        let cases = [
            (Figure::pauses(Part::Kills, one_outlier(900.0), 1), true),
            (Figure::pauses(Part::Kills, vec![20.0, 250.0], 1), false),
            (Figure::pauses(Part::Kills, Vec::new(), 1), false),
            (Figure::pauses(Part::Freezes, vec![2999.0], 1), true),
            (Figure::pauses(Part::Freezes, vec![3000.0], 1), false),
            (Figure::resume(vec![2000.0], 10, 1), true),
            (Figure::resume(one_outlier(2001.0), 10, 1), false),
            (Figure::throughput(Part::Throughput, ["a", "b"], &[[90.0, 100.0], [1.0, 100.0], [10.0, 10.0]]), true),
            (Figure::throughput(Part::Throughput, ["a", "b"], &[[89.0, 100.0]]), false),
            (Figure::throughput(Part::Before, ["a", "b"], &[[97.0, 100.0]]), true),
            (Figure::throughput(Part::Before, ["a", "b"], &[[96.0, 100.0]]), false),
            (Figure::memory(1 << 20, 2 << 20, 32), true),
            (Figure::memory(1 << 20, 2 << 20, 31), false),
        ];
        for (figure, met) in cases {
            assert_eq!(figure.met, met, "{figure:?}");
        }
    }

    #[test]
    fn a_missed_goal_or_a_failed_part_fails_the_run() {
        let mut report = GatewayReport::default();
        report.add(Figure::memory(0, 1 << 20, 64));
        assert!(report.meets_goals());

        let mut missed = report.clone();
        missed.add(Figure::resume(vec![2500.0], 10, 1));
        assert!(!missed.meets_goals());
        assert!(missed.to_string().contains("2500 ms     <= 2000 ms  MISSED"), "{missed}");

        report.add_failure(Part::Kills, &GatewayError::Failed("1 lost".into()));
        assert!(!report.meets_goals());
        assert!(report.to_string().ends_with("FAILED: kills: 1 lost\n"), "{report}");
    }
}
