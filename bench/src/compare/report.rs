//! Collects the measurements, computes per-round ratios, and formats them as a table or as JSON.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::Serialize;
use understudy_loadgen::{Account, LoadReport};

use super::curve::{self, Point, plot};
use super::rows::{Goal, Metric};
use super::{CompareError, Comparison, Failover, Round, Row, Side};
use crate::figures::{count, median, number, spread};

const LABEL_WIDTH: usize = 30;
const COLUMN_WIDTH: usize = 12;

/// The results of all rounds. Its JSON has the fields of [`Comparison`], and `samples`, `results` and `notes`.
#[derive(Debug, Default)]
pub struct Report {
    samples: Vec<Placed>,
    notes: Vec<String>,
    rabbitmq_version: Option<String>,
    first_error: Option<CompareError>,
}

#[derive(Debug, Serialize)]
struct Placed {
    round: usize,
    row: Row,
    side: Side,
    #[serde(flatten)]
    sample: Sample,
}

/// The result of one side on one row in one round.
#[derive(Debug, Default, Serialize)]
pub(super) struct Sample {
    metrics: BTreeMap<Metric, f64>,
    ledger: Totals,
    /// A sample with a warning meets no goal.
    warnings: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    curve: Vec<Point>,
    #[serde(skip_serializing_if = "Option::is_none")]
    load: Option<LoadReport>,
    #[serde(skip_serializing_if = "Option::is_none")]
    failover: Option<Failover>,
}

#[derive(Clone, Copy, Debug, Default, Serialize)]
struct Totals {
    confirmed: u64,
    lost: u64,
    duplicated: u64,
    redelivered: u64,
}

/// This build's metric in each round, divided by that of `relative_to` if that is set.
#[derive(Debug, Serialize)]
struct Outcome {
    row: Row,
    metric: Metric,
    relative_to: Option<Side>,
    rounds: Vec<f64>,
    median: Option<f64>,
    goal: Option<Goal>,
    /// `None` without a goal, or if a side was not measured.
    verdict: Option<Verdict>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Verdict {
    Met,
    Missed,
    /// A measurement failed or has a warning.
    Invalid,
}

impl Sample {
    pub(super) fn get(&self, metric: Metric) -> Option<f64> {
        self.metrics.get(&metric).copied()
    }

    /// Ignores a missing value and the result of a division by zero.
    pub(super) fn set(&mut self, metric: Metric, value: impl Into<Option<f64>>) {
        self.metrics.extend(value.into().filter(|value| value.is_finite()).map(|value| (metric, value)));
    }

    /// `delivered` is `None` for a side without a consumer.
    pub(super) fn set_rates(&mut self, confirmed: f64, delivered: Option<f64>) {
        self.set(Metric::Rate, confirmed.min(delivered.unwrap_or(confirmed)));
        self.set(Metric::ConfirmedRate, confirmed);
        self.set(Metric::DeliveredRate, delivered);
        self.set(Metric::DeliveredShare, delivered.map(|delivered| delivered / confirmed));
    }

    pub(super) fn set_load(&mut self, load: LoadReport) {
        self.add_account(&load.account);
        self.warnings.extend(load.errors.first().cloned());
        if load.unconfirmed > 0 {
            self.warn(format!("{} messages were never confirmed", load.unconfirmed));
        }
        self.load = Some(load);
    }

    pub(super) fn set_failover(&mut self, failover: Failover) {
        self.set(Metric::GapMs, failover.gap_ms);
        self.add_account(&failover.account);
        self.failover = Some(failover);
    }

    pub(super) fn add_point(&mut self, point: Point) {
        self.curve.push(point);
    }

    pub(super) fn add_account(&mut self, account: &Account) {
        let &Account { confirmed, lost, duplicated, redelivered, .. } = account;
        self.ledger.add(Totals { confirmed, lost, duplicated, redelivered });
        if !account.is_clean() {
            self.warn(format!("{lost} confirmed messages were not delivered, and {duplicated} were duplicated"));
        }
    }

    /// Takes over the ledger and the warnings of another load in the same measurement.
    pub(super) fn add_checks_of(&mut self, other: Self) {
        self.ledger.add(other.ledger);
        self.warnings.extend(other.warnings);
    }

    pub(super) fn warn(&mut self, warning: String) {
        self.warnings.push(warning);
    }

    /// One line for the progress output.
    pub(super) fn summary(&self, row: Row) -> String {
        let shown = [row.headline(), Metric::ServerCpuUs].into_iter();
        let figures = shown.filter_map(|metric| Some(format!("{}: {}", metric.label(), figure(self.get(metric)?))));
        figures.chain(self.warnings.iter().cloned()).collect::<Vec<_>>().join("; ")
    }
}

impl Totals {
    fn add(&mut self, other: Self) {
        self.confirmed += other.confirmed;
        self.lost += other.lost;
        self.duplicated += other.duplicated;
        self.redelivered += other.redelivered;
    }
}

impl Report {
    /// The plot of [`Row::Curve`]; it has no curves if that row was not measured.
    pub fn svg(&self) -> String {
        plot::svg(&self.curves())
    }

    /// The error of the first measurement that failed.
    pub fn take_error(&mut self) -> Option<CompareError> {
        self.first_error.take()
    }

    /// The results of Understudy and RabbitMQ on the two [`super::SHAPES`] and the failover.
    pub fn comparison(&self) -> Comparison {
        let round = |side, round| Round {
            // Loads are identified by position, so the second is omitted without the first.
            loads: [Row::Throughput, Row::Latency]
                .into_iter()
                .map_while(|row| self.sample(row, side, round)?.load.clone())
                .collect(),
            failover: self.sample(Row::Kill, side, round).and_then(|sample| sample.failover.clone()),
        };
        let sides = self.sides().into_iter().filter(|side| matches!(side, Side::Understudy | Side::Rabbitmq));
        let peers = sides.map(|side| (side.name(), (1..=self.rounds()).map(|number| round(side, number)).collect()));
        Comparison { peers: peers.collect(), rabbitmq_version: self.rabbitmq_version.clone() }
    }

    pub(super) fn add(&mut self, round: usize, row: Row, side: Side, outcome: Result<Sample, CompareError>) {
        let sample = outcome.unwrap_or_else(|error| {
            let warnings = vec![format!("failed: {error}")];
            self.first_error.get_or_insert(error);
            Sample { warnings, ..Sample::default() }
        });
        self.samples.push(Placed { round, row, side, sample });
    }

    pub(super) fn note(&mut self, note: String) {
        self.notes.push(note);
    }

    pub(super) fn set_rabbitmq_version(&mut self, version: Option<String>) {
        self.rabbitmq_version = version;
    }

    fn rounds(&self) -> usize {
        self.samples.iter().map(|placed| placed.round).max().unwrap_or(0)
    }

    fn rows(&self) -> BTreeSet<Row> {
        self.samples.iter().map(|placed| placed.row).collect()
    }

    fn sides(&self) -> BTreeSet<Side> {
        self.samples.iter().map(|placed| placed.side).collect()
    }

    fn sample(&self, row: Row, side: Side, round: usize) -> Option<&Sample> {
        let found = self.samples.iter().find(|placed| (placed.row, placed.side, placed.round) == (row, side, round));
        found.map(|placed| &placed.sample)
    }

    fn samples(&self, row: Row, side: Side) -> impl Iterator<Item = &Sample> {
        (1..=self.rounds()).filter_map(move |round| self.sample(row, side, round))
    }

    fn is_measured(&self, row: Row, side: Side) -> bool {
        self.samples(row, side).next().is_some()
    }

    fn curves(&self) -> Vec<(Side, Vec<Point>)> {
        let rounds = |side| self.samples(Row::Curve, side).map(|sample| sample.curve.as_slice()).collect::<Vec<_>>();
        let sides = self.sides().into_iter().filter(|side| self.is_measured(Row::Curve, *side));
        sides.map(|side| (side, curve::combine(&rounds(side)))).collect()
    }

    /// The ratio to each other measured side, and every goal of the row.
    fn outcomes(&self, row: Row) -> Vec<Outcome> {
        if !self.is_measured(row, Side::Understudy) {
            return Vec::new();
        }
        let goals = row.goals().iter();
        let others = self.sides().into_iter().filter(|side| *side != Side::Understudy && self.is_measured(row, *side));
        let mut wanted: BTreeMap<_, _> = others.map(|side| ((Some(side), row.headline()), None)).collect();
        wanted.extend(goals.map(|&(metric, relative_to, goal)| ((relative_to, metric), Some(goal))));
        wanted.into_iter().map(|((relative_to, metric), goal)| self.outcome(row, metric, relative_to, goal)).collect()
    }

    fn outcome(&self, row: Row, metric: Metric, relative_to: Option<Side>, goal: Option<Goal>) -> Outcome {
        let value = |side, round| self.sample(row, side, round)?.get(metric);
        let ratio =
            |round| Some(value(Side::Understudy, round)? / relative_to.map_or(Some(1.0), |to| value(to, round))?);
        let rounds: Vec<f64> = (1..=self.rounds()).filter_map(ratio).filter(|ratio| ratio.is_finite()).collect();
        let median = median(rounds.clone());
        let mut samples = relative_to.into_iter().chain([Side::Understudy]).flat_map(|side| self.samples(row, side));
        let is_valid = rounds.len() == self.rounds() && samples.all(|sample| sample.warnings.is_empty());
        let verdict = goal.filter(|_| relative_to.is_none_or(|side| self.is_measured(row, side))).map(|goal| {
            match median.filter(|_| is_valid) {
                Some(median) if goal.is_met_by(median) => Verdict::Met,
                Some(_) => Verdict::Missed,
                None => Verdict::Invalid,
            }
        });
        Outcome { row, metric, relative_to, rounds, median, goal, verdict }
    }

    fn write_row(&self, row: Row, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "\n{}: {}", row.name(), row.title())?;
        let of_row = self.samples.iter().filter(|placed| placed.row == row);
        let metrics: BTreeSet<_> = of_row.flat_map(|placed| placed.sample.metrics.keys().copied()).collect();
        for metric in metrics {
            // In and out are listed separately only where they are expected to differ.
            let is_detail = matches!(metric, Metric::ConfirmedRate | Metric::DeliveredRate | Metric::DeliveredShare);
            if is_detail && row != Row::Small {
                continue;
            }
            write!(f, "  {:<LABEL_WIDTH$}", metric.label())?;
            for side in self.sides() {
                let value = median(self.samples(row, side).filter_map(|sample| sample.get(metric)).collect());
                write!(f, "{:>COLUMN_WIDTH$}", value.map_or_else(|| "-".to_owned(), figure))?;
            }
            writeln!(f)?;
        }
        self.outcomes(row).iter().try_for_each(|outcome| writeln!(f, "{outcome}"))?;
        if row == Row::Curve { plot::text(&self.curves(), f) } else { Ok(()) }
    }

    fn write_checks(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for side in self.sides() {
            let mut totals = Totals::default();
            self.samples
                .iter()
                .filter(|placed| placed.side == side)
                .for_each(|placed| totals.add(placed.sample.ledger));
            let Totals { confirmed, lost, duplicated, redelivered } = totals;
            if confirmed > 0 {
                let name = side.name();
                writeln!(
                    f,
                    "{name}: {confirmed} confirmed, {lost} lost, {duplicated} duplicated, {redelivered} redelivered"
                )?;
            }
        }
        for Placed { round, row, side, sample } in &self.samples {
            for warning in &sample.warnings {
                writeln!(f, "WARNING: round {round}, {}, {}: {warning}", row.name(), side.name())?;
            }
        }
        Ok(())
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:<width$}", format!("medians; rounds: {}", self.rounds()), width = LABEL_WIDTH + 2)?;
        self.sides().iter().try_for_each(|side| write!(f, "{:>COLUMN_WIDTH$}", side.name()))?;
        writeln!(f)?;
        self.rows().into_iter().try_for_each(|row| self.write_row(row, f))?;
        writeln!(f)?;
        self.write_checks(f)?;
        if let Some(version) = &self.rabbitmq_version {
            writeln!(f, "RabbitMQ version: {version}")?;
        }
        self.notes.iter().try_for_each(|note| writeln!(f, "{note}"))
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let label = self.relative_to.map_or(self.metric.label().to_owned(), |side| format!("ratio to {}", side.name()));
        let line = format!("  {:<LABEL_WIDTH$}  {:<24}", format!("=> {label}"), spread(self.rounds.clone()));
        let Some(goal) = self.goal else { return f.write_str(line.trim_end()) };
        let verdict = match self.verdict {
            Some(Verdict::Met) => "met",
            Some(Verdict::Missed) => "MISSED",
            Some(Verdict::Invalid) => "INVALID, see below",
            None => "not measured",
        };
        let metric = self.relative_to.map_or(String::new(), |_| format!(" ({})", self.metric.label()));
        write!(f, "{line}  goal {goal}: {verdict}{metric}")
    }
}

impl Serialize for Report {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct Json<'a> {
            #[serde(flatten)]
            comparison: Comparison,
            samples: &'a [Placed],
            results: Vec<Outcome>,
            notes: &'a [String],
        }
        let results = self.rows().into_iter().flat_map(|row| self.outcomes(row)).collect();
        Json { comparison: self.comparison(), samples: &self.samples, results, notes: &self.notes }
            .serialize(serializer)
    }
}

fn figure(value: f64) -> String {
    if value >= 1000.0 { count(value.round() as u64) } else { number(value) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(confirmed_rate: f64, delivered_rate: f64) -> Sample {
        let mut sample = Sample::default();
        sample.set_rates(confirmed_rate, Some(delivered_rate));
        sample.set_load(LoadReport { confirmed_rate, delivered_rate, ..LoadReport::default() });
        sample
    }

    /// One pair of rates for each round: this build's and the release's.
    fn report(rounds: &[(f64, f64)]) -> Report {
        let mut report = Report::default();
        for (round, &(ours, released)) in (1..).zip(rounds) {
            report.add(round, Row::Throughput, Side::Understudy, Ok(sample(ours, ours)));
            report.add(round, Row::Throughput, Side::Released, Ok(sample(released, released)));
        }
        report
    }

    fn line(report: &Report, start: &str) -> String {
        let text = report.to_string();
        let line = text.lines().find(|line| line.contains(start)).unwrap_or_else(|| panic!("no {start} in {text}"));
        line.split_whitespace().collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_goal_is_judged_by_the_median_of_the_per_round_ratios() {
        let missed = report(&[(3000.0, 2000.0), (1000.0, 1000.0), (9000.0, 1000.0)]);
        assert_eq!(line(&missed, "throughput, msg/s"), "throughput, msg/s 3,000 1,000");
        assert_eq!(
            line(&missed, "to released"),
            "=> ratio to released 1.50 (1.00 to 9.00) goal at least 1.8: MISSED (throughput, msg/s)"
        );
        assert_eq!(
            line(&missed, "to rabbitmq"),
            "=> ratio to rabbitmq - goal at least 15: not measured (throughput, msg/s)"
        );
        assert!(line(&report(&[(2.0, 1.0)]), "to released").contains(": met ("));
    }

    #[test]
    fn a_backlog_does_not_count_as_throughput() {
        assert_eq!(sample(100.0, 60.0).get(Metric::Rate), Some(60.0));
    }

    #[test]
    fn a_lost_message_or_a_failed_round_meets_no_goal() {
        let mut lossy = report(&[(9.0, 1.0)]);
        lossy.samples[0].sample.add_account(&Account { confirmed: 5, lost: 1, ..Account::default() });
        assert!(line(&lossy, "to released").contains("INVALID"));
        assert!(line(&lossy, "WARNING").contains("1 confirmed messages were not delivered"));

        let mut failed = report(&[(9.0, 1.0)]);
        failed.add(2, Row::Throughput, Side::Understudy, Err(CompareError::Interrupted));
        assert!(line(&failed, "to released").contains("INVALID"));
        assert!(failed.take_error().is_some());
    }

    #[test]
    fn json_keeps_the_released_fields() {
        let mut report = report(&[(9.0, 1.0)]);
        report.add(1, Row::Latency, Side::Understudy, Ok(sample(7.0, 7.0)));
        report.add(1, Row::Latency, Side::Rabbitmq, Ok(sample(3.0, 3.0)));
        let json = serde_json::to_value(&report).unwrap();
        assert_eq!(json["peers"][0][0], "understudy");
        assert_eq!(json["peers"][0][1][0]["loads"][1]["confirmed_rate"], 7.0);
        assert_eq!(json["peers"][1], serde_json::json!(["rabbitmq", [{"loads": [], "failover": null}]]));
        assert_eq!(json["samples"][0]["metrics"]["rate"], 9.0);
        assert_eq!(json["results"][0]["verdict"], "met");
    }
}
