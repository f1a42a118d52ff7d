//! Statistics on the injected faults and the delays they caused, as a table and as JSON.

use std::time::{Duration, Instant};

use serde::Serialize;

use crate::commands::demo::stats::{ms, percentile};
use crate::output::columns;

#[derive(Clone, Debug)]
pub(crate) struct InjectedFault {
    pub(crate) at: Instant,
    pub(crate) broker: String,
    pub(crate) role: Role,
    pub(crate) effect: Effect,
    /// All brokers were running and in sync, and no other fault occurred before the next confirm.
    pub(crate) alone: bool,
    /// The time until the first confirm of a message sent after the fault.
    pub(crate) gap: Option<Duration>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Primary,
    Backup,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    Killed,
    /// `replaced`: another broker was the primary when this one resumed.
    Stopped {
        replaced: bool,
    },
}

impl Role {
    pub(crate) fn describe(self) -> &'static str {
        match self {
            Self::Primary => "the primary",
            Self::Backup => "a backup",
        }
    }
}

impl Effect {
    pub(crate) fn describe(self) -> &'static str {
        match self {
            Self::Killed => "killed",
            Self::Stopped { .. } => "frozen",
        }
    }
}

/// Clears `alone` on both faults if one occurred before the cluster had recovered from the other.
pub(crate) fn note_overlaps(injected: &mut [InjectedFault]) {
    for at in 1..injected.len() {
        let (before, rest) = injected.split_at_mut(at);
        let Some(this) = rest.first_mut() else { continue };
        for earlier in before {
            let over = earlier.gap.map(|gap| earlier.at + gap);
            if over.is_none_or(|over| over >= this.at) {
                earlier.alone = false;
                this.alone = false;
            }
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
enum Class {
    PrimaryKilled,
    PrimaryStoppedAndReplaced,
    PrimaryStoppedAndKept,
    BackupKilled,
    BackupStopped,
}

const CLASSES: [Class; 5] = [
    Class::PrimaryKilled,
    Class::PrimaryStoppedAndReplaced,
    Class::PrimaryStoppedAndKept,
    Class::BackupKilled,
    Class::BackupStopped,
];

impl Class {
    fn of(injected: &InjectedFault) -> Self {
        match (injected.role, injected.effect) {
            (Role::Primary, Effect::Killed) => Self::PrimaryKilled,
            (Role::Primary, Effect::Stopped { replaced: true }) => Self::PrimaryStoppedAndReplaced,
            (Role::Primary, Effect::Stopped { replaced: false }) => Self::PrimaryStoppedAndKept,
            (Role::Backup, Effect::Killed) => Self::BackupKilled,
            (Role::Backup, Effect::Stopped { .. }) => Self::BackupStopped,
        }
    }

    fn describe(self) -> &'static str {
        match self {
            Self::PrimaryKilled => "primary killed",
            Self::PrimaryStoppedAndReplaced => "primary frozen, failed over",
            Self::PrimaryStoppedAndKept => "primary frozen, resumed in time",
            Self::BackupKilled => "backup killed",
            Self::BackupStopped => "backup frozen",
        }
    }
}

/// One row for each class of fault, alone and overlapping, and one for all failovers.
pub(crate) fn table(seed: u64, injected: &[InjectedFault]) -> String {
    let mut rows =
        vec![["FAULT", "OVERLAP", "COUNT", "MIN", "MEDIAN", "P90", "P99", "MAX"].map(str::to_string).to_vec()];
    for class in CLASSES {
        for alone in [true, false] {
            let of_it = injected.iter().filter(|injected| Class::of(injected) == class && injected.alone == alone);
            rows.extend(row(class.describe(), if alone { "no" } else { "yes" }, of_it));
        }
    }
    let lost = |class| matches!(class, Class::PrimaryKilled | Class::PrimaryStoppedAndReplaced);
    rows.extend(row("all failovers", "", injected.iter().filter(|injected| lost(Class::of(injected)))));
    format!(
        "\n{} faults, --seed {seed}. Time from each fault to the first confirm of a message sent after it, in \
         ms:\n\n{}\n",
        injected.len(),
        columns(&rows)
    )
}

fn row<'a>(what: &str, overlap: &str, injected: impl Iterator<Item = &'a InjectedFault>) -> Option<Vec<String>> {
    let gap = Gaps::of(injected)?;
    let count = gap.count.to_string();
    let figures = [gap.min, gap.median, gap.p90, gap.p99, gap.max].map(|ms| format!("{ms:.0}"));
    Some([what.to_string(), overlap.to_string(), count].into_iter().chain(figures).collect())
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct JsonChaos<'a> {
    seed: u64,
    faults: Vec<JsonFault<'a>>,
    gaps: Vec<JsonGaps>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct JsonFault<'a> {
    broker: &'a str,
    fault: Class,
    alone: bool,
    gap_ms: Option<f64>,
}

#[derive(Serialize)]
struct JsonGaps {
    fault: Class,
    alone: bool,
    #[serde(flatten)]
    gaps: Gaps,
}

/// In milliseconds.
#[derive(Serialize)]
struct Gaps {
    count: usize,
    min: f64,
    median: f64,
    p90: f64,
    p99: f64,
    max: f64,
}

impl Gaps {
    fn of<'a>(injected: impl Iterator<Item = &'a InjectedFault>) -> Option<Self> {
        let mut gaps: Vec<_> = injected.filter_map(|injected| injected.gap).collect();
        gaps.sort_unstable();
        let at = |percent| percentile(&gaps, percent).map(ms);
        let (min, max) = (ms(*gaps.first()?), ms(*gaps.last()?));
        Some(Self { count: gaps.len(), min, median: at(50)?, p90: at(90)?, p99: at(99)?, max })
    }
}

pub(crate) fn to_json(seed: u64, injected: &[InjectedFault]) -> JsonChaos<'_> {
    let mut gaps = Vec::new();
    for fault in CLASSES {
        for alone in [true, false] {
            let of_it = injected.iter().filter(|injected| Class::of(injected) == fault && injected.alone == alone);
            gaps.extend(Gaps::of(of_it).map(|gaps| JsonGaps { fault, alone, gaps }));
        }
    }
    let faults = injected
        .iter()
        .map(|injected| JsonFault {
            broker: &injected.broker,
            fault: Class::of(injected),
            alone: injected.alone,
            gap_ms: injected.gap.map(ms),
        })
        .collect();
    JsonChaos { seed, faults, gaps }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    /// A fault in a healthy cluster. `at` and `gap` are in milliseconds.
    fn injected_at(began: Instant, role: Role, effect: Effect, at: u64, gap: u64) -> InjectedFault {
        InjectedFault {
            at: began + Duration::from_millis(at),
            broker: "dev-0".into(),
            role,
            effect,
            alone: true,
            gap: Some(Duration::from_millis(gap)),
        }
    }

    fn some() -> Vec<InjectedFault> {
        let began = Instant::now();
        let mut all = vec![
            injected_at(began, Role::Primary, Effect::Killed, 0, 30),
            injected_at(began, Role::Primary, Effect::Killed, 1000, 40),
            injected_at(began, Role::Primary, Effect::Stopped { replaced: true }, 2000, 2100),
            injected_at(began, Role::Backup, Effect::Killed, 2500, 1600),
            injected_at(began, Role::Primary, Effect::Stopped { replaced: false }, 9000, 50),
            injected_at(began, Role::Backup, Effect::Stopped { replaced: true }, 10_000, 2000),
        ];
        note_overlaps(&mut all);
        all
    }

    #[test]
    fn overlapping_faults_are_not_alone() {
        assert_eq!(
            some().iter().map(|injected| injected.alone).collect::<Vec<_>>(),
            [true, true, false, false, true, true]
        );
    }

    #[test]
    fn the_table() {
        expect![[r#"

            6 faults, --seed 7. Time from each fault to the first confirm of a message sent after it, in ms:

            FAULT                            OVERLAP  COUNT  MIN   MEDIAN  P90   P99   MAX
            primary killed                   no       2      30    30      40    40    40
            primary frozen, failed over      yes      1      2100  2100    2100  2100  2100
            primary frozen, resumed in time  no       1      50    50      50    50    50
            backup killed                    yes      1      1600  1600    1600  1600  1600
            backup frozen                    no       1      2000  2000    2000  2000  2000
            all failovers                             3      30    40      2100  2100  2100

        "#]]
        .assert_eq(&table(7, &some()));
    }

    #[test]
    fn the_json_has_each_fault_and_the_same_figures() {
        let all = some();
        let json = serde_json::to_value(to_json(7, &all)).unwrap();
        assert_eq!(json["seed"], 7);
        assert_eq!(json["faults"][2]["fault"], "primaryStoppedAndReplaced");
        assert_eq!(json["faults"][2]["gapMs"], 2100.0);
        assert_eq!(json["gaps"][0]["fault"], "primaryKilled");
        assert_eq!((&json["gaps"][0]["count"], &json["gaps"][0]["max"]), (&2.into(), &40.0.into()));
    }
}
