//! `understudy problems`, `failovers` and `standbys`. Each covers all sets of a group.

use std::process::ExitCode;

use serde_json::{Value, json};
use understudy_text::escape;

use super::api::Api;
use super::format::{age, cell, date_time, items};
use super::grpc::Grpc;
use crate::arguments::{HealthOptions, TargetOptions};
use crate::output;

/// A heading, a field and its format.
type Column = (&'static str, &'static str, fn(&Value) -> String);

const SET: Column = ("SET", "set", cell);
const FAILOVERS: &[Column] = &[
    ("TIME", "at", time),
    ("EPOCH", "epoch", cell),
    ("FROM", "previous", |name| name.as_str().filter(|name| !name.is_empty()).unwrap_or("-").to_owned()),
    ("TO", "primary", cell),
    ("DURATION", "duration_ms", duration),
    ("REASON", "message", |text| text.as_str().unwrap_or("Not recorded").to_owned()),
];
const STANDBYS: &[Column] = &[
    ("STANDBY", "name", cell),
    ("CONNECTED", "connected", cell),
    ("COPYING", "catching_up", cell),
    ("LAG", "lag_seconds", age),
    ("BEHIND", "lag_bytes", size),
];
const BACKUPS: &[Column] = &[
    ("BACKUP STARTED", "started_at", time),
    ("BY", "user", cell),
    ("SIZE", "bytes", size),
    ("DURATION", "duration_ms", duration),
    ("OUTCOME", "outcome", cell),
    ("ERROR", "error", cell),
];
const SCHEDULES: &[Column] = &[
    ("LAST SCHEDULED", "last_scheduled", cell),
    ("LAST SUCCESS", "last_success", cell),
    ("RUNNING", "running", cell),
    ("PROBLEM", "problem", cell),
];

pub(crate) async fn problems(options: HealthOptions) -> anyhow::Result<ExitCode> {
    let report: Value = read(options.target, "problems").await.unwrap_or_else(
        |error| json!({"problems": [], "incomplete": [format!("No primary has reported: {error:#}")], "unchecked": []}),
    );
    super::print(options.json, &report, || problems_text(&report))?;
    Ok(exit_status(&report).into())
}

pub(crate) async fn failovers(options: HealthOptions) -> anyhow::Result<ExitCode> {
    print_tables(options, "failovers", &[("failovers", FAILOVERS, "No change of primary is recorded.")]).await
}

pub(crate) async fn standbys(options: HealthOptions) -> anyhow::Result<ExitCode> {
    let tables: [(&str, &[Column], &str); 3] = [
        ("standbys", STANDBYS, "No standby has connected to this primary within the last hour."),
        ("backups", BACKUPS, "The running brokers know of no backup."),
        ("schedules", SCHEDULES, "No operator has reported a backup schedule."),
    ];
    print_tables(options, "standbys", &tables).await
}

async fn read(target: TargetOptions, route: &str) -> anyhow::Result<Value> {
    let api: Api<Grpc> = Api(Grpc::new(target.try_into()?));
    api.read(&format!("/api/understudy/{route}")).await
}

/// Each table has a field of the report, its columns, and the text that replaces it if it is empty.
async fn print_tables(
    options: HealthOptions,
    route: &str,
    tables: &[(&str, &[Column], &str)],
) -> anyhow::Result<ExitCode> {
    let report: Value = read(options.target, route).await?;
    eprint!("{}", sentences("warning: the list is incomplete", &report["incomplete"]));
    let texts = tables.iter().map(|(field, columns, empty)| table(items(&report[*field]), columns, empty));
    super::print(options.json, &report, || Vec::from_iter(texts).join("\n"))
}

fn table(rows: &[Value], columns: &[Column], empty: &str) -> String {
    let Some(first) = rows.first() else { return format!("{empty}\n") };
    let columns: Vec<&Column> = first.get("set").map(|_| &SET).into_iter().chain(columns).collect();
    let mut lines: Vec<Vec<String>> = vec![columns.iter().map(|(heading, ..)| (*heading).to_owned()).collect()];
    lines.extend(rows.iter().map(|row| columns.iter().map(|(_, field, format)| format(&row[*field])).collect()));
    output::columns(&lines)
}

/// As for a Nagios plugin.
fn exit_status(report: &Value) -> u8 {
    match items(&report["problems"]) {
        [] if items(&report["incomplete"]).is_empty() => 0,
        [] => 3,
        problems if problems.iter().any(|problem| problem["severity"] == "critical") => 2,
        _ => 1,
    }
}

fn problems_text(report: &Value) -> String {
    let describe = |problem: &Value| -> String {
        let [severity, reason, message, remedy] =
            ["severity", "reason", "message", "remedy"].map(|it| text(&problem[it]));
        let set: String = problem.get("set").map(|set| format!(" in set {}", text(set))).unwrap_or_default();
        format!("{} {reason}{set}\n  {message}\n  {remedy}\n", severity.to_uppercase())
    };
    let mut parts: Vec<String> = match exit_status(report) {
        0 => vec!["No problems.\n".into()],
        3 => vec!["Status unknown.\n".into()],
        _ => items(&report["problems"]).iter().map(describe).collect(),
    };
    parts.extend([
        sentences("Checks incomplete", &report["incomplete"]),
        sentences("Not checked", &report["unchecked"]),
    ]);
    parts.retain(|part| !part.is_empty());
    parts.join("\n")
}

fn sentences(heading: &str, list: &Value) -> String {
    let lines: Vec<String> = items(list).iter().map(text).collect();
    if lines.is_empty() { String::new() } else { format!("{heading}:\n  {}\n", lines.join("\n  ")) }
}

fn text(value: &Value) -> String {
    escape(&cell(value)).into_owned()
}

fn time(millis: &Value) -> String {
    date_time(&millis.as_u64().map(|ms| ms - ms % 1000).into())
}

fn duration(millis: &Value) -> String {
    millis.as_f64().map_or_else(|| "-".into(), |ms| format!("{:.3}s", ms / 1000.0))
}

fn size(bytes: &Value) -> String {
    bytes.as_u64().map_or_else(|| "-".into(), output::mebibytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_report_without_problems_succeeds() {
        let reports = [
            json!({"unchecked": ["Gateways."]}),
            json!({"problems": [{"severity": "warning", "message": "\u{1b}[2J"}], "incomplete": ["Queues."]}),
            json!({"problems": [{"severity": "warning"}, {"severity": "critical"}]}),
            json!({"incomplete": ["Queues."]}),
        ];
        assert_eq!(reports.each_ref().map(exit_status), [0, 1, 2, 3]);
        let texts = reports.each_ref().map(problems_text);
        assert_eq!(texts[0], "No problems.\n\nNot checked:\n  Gateways.\n");
        assert!(texts[1].contains("[2J") && !texts[1].contains('\u{1b}'));
        assert_eq!(texts[3], "Status unknown.\n\nChecks incomplete:\n  Queues.\n");
    }

    #[test]
    fn an_unknown_previous_primary_looks_like_any_absent_value() {
        assert_eq!(table(&[json!({"previous": ""})], FAILOVERS, ""), table(&[json!({})], FAILOVERS, ""));
    }
}
