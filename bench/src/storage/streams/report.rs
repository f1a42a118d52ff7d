//! The results: one row for each figure, with a value for each round.

use std::fmt;

use serde::Serialize;

use crate::figures::{median, number, spread};

#[derive(Clone, Debug, Default, Serialize)]
pub struct StreamsReport {
    rows: Vec<Row>,
}

impl StreamsReport {
    pub fn meets_goals(&self) -> bool {
        self.rows.iter().all(Row::meets_goal)
    }
}

/// Applies to the median of the rounds.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(in crate::storage) enum Goal {
    AtLeast(f64),
    Under(f64),
}

#[derive(Clone, Debug, Serialize)]
struct Row {
    name: String,
    values: Vec<f64>,
    goal: Option<Goal>,
}

impl Row {
    fn meets_goal(&self) -> bool {
        median(self.values.clone()).is_some_and(|value| match self.goal {
            Some(Goal::AtLeast(limit)) => value >= limit,
            Some(Goal::Under(limit)) => value < limit,
            None => true,
        })
    }
}

/// Builds the report, and shows each value as progress.
pub(in crate::storage) struct Recorder<'a> {
    report: StreamsReport,
    progress: &'a mut dyn FnMut(String),
}

impl<'a> Recorder<'a> {
    pub(in crate::storage) fn new(progress: &'a mut dyn FnMut(String)) -> Self {
        Self { report: StreamsReport::default(), progress }
    }

    pub(in crate::storage) fn add(&mut self, name: &str, value: f64, goal: Option<Goal>) {
        (self.progress)(format!("{name}: {}", number(value)));
        match self.report.rows.iter_mut().find(|row| row.name == name) {
            Some(row) => row.values.push(value),
            None => self.report.rows.push(Row { name: name.to_owned(), values: vec![value], goal }),
        }
    }

    /// Adds two named rates, and the ratio of the first to the second.
    pub(in crate::storage) fn compare(&mut self, name: &str, rates: [(&str, f64); 2], min_ratio: Option<f64>) {
        let [(first, dividend), (second, divisor)] = rates;
        self.add(&format!("{name}, {first}, msg/s"), dividend, None);
        self.add(&format!("{name}, {second}, msg/s"), divisor, None);
        self.add(&format!("{name}, {first} / {second}"), dividend / divisor, min_ratio.map(Goal::AtLeast));
    }

    pub(in crate::storage) fn finish(self) -> StreamsReport {
        self.report
    }
}

impl fmt::Display for StreamsReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let width = self.rows.iter().map(|row| row.name.len()).max().unwrap_or(0);
        for row in &self.rows {
            write!(f, "{:width$}  {}", row.name, spread(row.values.clone()))?;
            let verdict = if row.meets_goal() { "met" } else { "MISSED" };
            match row.goal {
                Some(Goal::AtLeast(limit)) => writeln!(f, "; goal of at least {limit}: {verdict}")?,
                Some(Goal::Under(limit)) => writeln!(f, "; goal of under {limit}: {verdict}")?,
                None => writeln!(f)?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_ratio_decides_and_a_rival_without_messages_is_no_win() {
        for (rivals, is_met) in [([4.0, 5.0, 9.0], true), ([4.0, 6.0, 9.0], false), ([0.0; 3], false)] {
            let mut progress = drop;
            let mut recorder = Recorder::new(&mut progress);
            for rival in rivals {
                recorder.compare("replay", [("ours", 10.0), ("theirs", rival)], Some(2.0));
            }
            assert_eq!(recorder.finish().meets_goals(), is_met, "{rivals:?}");
        }
    }
}
