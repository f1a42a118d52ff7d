//! Tests that the alerts and the dashboard use valid PromQL, and refer to metrics and documentation sections that
//! exist. Tests that need promtool or a scrape are ignored unless `make monitoring-check` runs them, with the paths in
//! `PROMTOOL` and `SCRAPE`.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use expect_test::expect_file;
use serde_json::Value;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn read(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

fn rules() -> Vec<Value> {
    let object: Value = serde_yaml::from_str(&read("manifests/monitoring/rules.yaml")).unwrap();
    let groups = object["spec"]["groups"].as_array().unwrap();
    groups.iter().flat_map(|group| group["rules"].as_array().unwrap().clone()).collect()
}

fn dashboard() -> Value {
    serde_json::from_str(&read("manifests/monitoring/dashboard.json")).unwrap()
}

/// The expressions of all panels and annotations, with Grafana's interval variables substituted.
fn dashboard_expressions() -> Vec<String> {
    fn walk(value: &Value, found: &mut Vec<String>) {
        match value {
            Value::Object(fields) => {
                found.extend(fields.get("expr").and_then(Value::as_str).map(str::to_owned));
                fields.values().for_each(|field| walk(field, found));
            }
            Value::Array(items) => items.iter().for_each(|item| walk(item, found)),
            _ => {}
        }
    }
    let mut found = Vec::new();
    walk(&dashboard(), &mut found);
    found.iter().map(|text| text.replace("$__rate_interval", "1m").replace("$__range", "1h")).collect()
}

fn metrics_in(text: &str) -> BTreeSet<String> {
    let word = |c: char| !(c.is_ascii_alphanumeric() || c == '_');
    text.split(word).filter(|word| word.starts_with("understudy_")).map(str::to_owned).collect()
}

/// The anchor that GitHub generates for a heading.
fn anchor(heading: &str) -> String {
    let kept = heading.trim().to_lowercase();
    kept.chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c)).map(|c| if c == ' ' { '-' } else { c }).collect()
}

#[test]
fn every_alert_has_a_description_a_runbook_and_a_test() {
    let troubleshooting = read("docs/troubleshooting.md");
    let anchors: BTreeSet<String> = troubleshooting
        .lines()
        .filter(|line| line.starts_with('#'))
        .map(|line| anchor(line.trim_start_matches('#')))
        .collect();
    let tests = read("manifests/monitoring/rules.test.yaml");
    let rules = rules();
    assert!(rules.len() >= 16);
    for rule in &rules {
        let name = rule["alert"].as_str().unwrap();
        for text in ["summary", "description", "runbook_url"] {
            assert!(rule["annotations"][text].as_str().is_some_and(|text| !text.is_empty()), "{name} has no {text}");
        }
        assert!(["critical", "warning"].contains(&rule["labels"]["severity"].as_str().unwrap()), "{name}");
        let (page, section) = rule["annotations"]["runbook_url"].as_str().unwrap().split_once('#').unwrap();
        assert!(page.ends_with("/docs/troubleshooting.md"), "{name}: {page}");
        assert!(anchors.contains(section), "{name}: docs/troubleshooting.md has no section {section}");
        assert!(troubleshooting.contains(name), "docs/troubleshooting.md does not name {name}");
        assert!(tests.contains(&format!("alertname: {name}\n")), "{name} is not tested");
    }
}

/// GKE and OpenShift overwrite `namespace` and `cluster`, so these alone would merge clusters.
#[test]
fn clusters_are_identified_by_labels_that_no_platform_reserves() {
    for rule in rules() {
        let (expression, text) = (rule["expr"].as_str().unwrap(), rule.to_string());
        for (_, rest) in [" by (", " on ("]
            .iter()
            .flat_map(|clause| expression.match_indices(clause))
            .map(|(at, _)| expression.split_at(at))
        {
            let labels = rest.split(')').next().unwrap();
            assert!(
                !labels.contains("cluster") || labels.contains("(broker_namespace, broker_cluster"),
                "{expression}"
            );
            assert!(!labels.starts_with(" on ") || !labels.contains(" namespace"), "{expression}");
        }
        assert!(!text.contains("$labels.namespace") && !text.contains("$labels.cluster"), "{text}");
    }
    let dashboard = dashboard().to_string().replace("broker_namespace=", "").replace("broker_cluster=", "");
    assert!(!dashboard.contains("namespace=") && !dashboard.contains("cluster="));
}

/// Each reason must appear in `docs/troubleshooting.md`.
#[test]
fn every_reason_of_a_condition_is_explained() {
    let troubleshooting = read("docs/troubleshooting.md");
    let sources = [
        "operator/src/status/conditions.rs",
        "operator/src/reconcile/failures.rs",
        "operator/src/model/backups.rs",
        "operator/src/model/rollout.rs",
        "operator/src/model/replacement.rs",
        "operator/src/status/pods.rs",
        "operator/src/status/remote.rs",
        "operator/src/status/shared_store.rs",
        "operator/src/status/warnings.rs",
    ];
    let conditions: BTreeSet<&str> =
        ["Available", "Durable", "Ready", "Progressing", "ControlPlaneReachable", "Stalled", "Reconciling", "Delete"]
            .into();
    let mut reasons = BTreeSet::new();
    for source in sources.map(read) {
        let code = source.split("#[cfg(test)]").next().unwrap().to_owned();
        let quoted = code.split('"').skip(1).step_by(2);
        let is_word = |text: &&str| {
            text.len() > 3
                && text.starts_with(|c: char| c.is_ascii_uppercase())
                && text.chars().all(|c| c.is_ascii_alphanumeric())
        };
        reasons.extend(quoted.filter(is_word).map(str::to_owned));
    }
    let election = read("broker/election/src/reason.rs");
    for name in ["WaitReason", "BlockedReason"] {
        let start = election.find(&format!("impl {name} {{")).unwrap();
        let body = &election[start..start + election[start..].find("\n}\n").unwrap()];
        reasons.extend(body.split('"').skip(1).step_by(2).map(str::to_owned));
    }
    reasons.retain(|reason| !conditions.contains(reason.as_str()) && reason != "StatefulSet");
    assert!(reasons.len() > 30, "{reasons:?}");
    let unexplained: Vec<_> =
        reasons.iter().filter(|reason| !troubleshooting.contains(&format!("`{reason}`"))).collect();
    assert_eq!(unexplained, Vec::<&String>::new(), "add them to docs/troubleshooting.md");
}

#[test]
#[ignore = "needs a scrape"]
fn every_referenced_metric_exists() {
    let scrape = std::fs::read_to_string(std::env::var("SCRAPE").expect("use `make monitoring-check`")).unwrap();
    let mut known: BTreeSet<&str> =
        scrape.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next()).collect();
    // The scraped brokers have no standby and no token issuer, so these come from the scrape of the unit test.
    let complete = std::fs::read_to_string(std::env::var("UNDERSTUDY_BROKER_METRICS").unwrap()).unwrap();
    for metric in ["understudy_observer_lag_seconds", "understudy_standby_lag_seconds", "understudy_token_keys"] {
        assert!(complete.contains(&format!("# TYPE {metric} ")), "the broker does not define {metric}");
        known.insert(metric);
    }
    let asked = metrics_in(&rules().iter().map(|rule| rule["expr"].as_str().unwrap().to_owned()).collect::<String>());
    let shown = metrics_in(&(dashboard_expressions().join("\n") + &dashboard()["templating"].to_string()));
    assert!(asked.len() >= 12 && shown.len() >= 20, "{asked:?} {shown:?}");
    for metric in asked.union(&shown) {
        let name = metric.strip_suffix("_bucket").unwrap_or(metric);
        assert!(known.contains(name), "{metric} is in no scrape");
    }
    for metric in metrics_in(&read("docs/troubleshooting.md")).union(&metrics_in(&read("docs/monitoring.md"))) {
        assert!(
            known.iter().any(|known| known.starts_with(metric.as_str())),
            "{metric} of the documentation is in no scrape"
        );
    }
}

const METRICS_HEAD: &str = "<!-- Generated from the metric definitions by `make generate`; do not edit. -->

# Metrics

Brokers serve Prometheus metrics at `/metrics` on port 15692, and the operator on port 8080. See
[Monitoring](monitoring.md) for scraping, alerts and the dashboard.

- A metric with labels appears once it has a value. The `understudy_amqps_` metrics appear only with TLS for clients.
- A broker has the `understudy_group_` metrics only as a set of a [group](groups.md).
- A [gateway](gateway.md) serves its metrics on `--http-listen`. Its `amqps_` metrics appear only with `--tls-listen`.
- The label `follower` is the name of a backup. Only `rabbitmq_global_` metrics have the label `protocol`.
- The operator repeats the labels `cluster` and `namespace` as `broker_cluster` and `broker_namespace`.
- A histogram is exported as `_bucket`, `_sum` and `_count` series.
";

/// The unit tests `metrics::tests` of the broker, the gateway and the operator write the scrapes, which contain every metric.
#[test]
#[ignore = "needs the scrapes of `make generate` or `make monitoring-check`"]
fn the_metric_reference_is_current() {
    let mut text = METRICS_HEAD.to_owned();
    for (title, variable) in [
        ("Broker", "UNDERSTUDY_BROKER_METRICS"),
        ("Gateway", "UNDERSTUDY_GATEWAY_METRICS"),
        ("Operator", "UNDERSTUDY_OPERATOR_METRICS"),
    ] {
        let scrape = std::fs::read_to_string(std::env::var(variable).expect("use `make generate`")).unwrap();
        write!(text, "\n## {title}\n\n| Metric | Type | Labels | Description |\n| --- | --- | --- | --- |\n").unwrap();
        let mut rows: Vec<MetricRow> = Vec::new();
        for row in scrape.split("# HELP ").skip(1).map(metric_row) {
            // RabbitMQ has several names for some values. They share a row.
            let is_alias = |it: &&mut MetricRow| it.help == row.help && it.kind == row.kind;
            match rows.iter_mut().find(is_alias).filter(|_| row.names.starts_with("`rabbitmq_")) {
                Some(first) => {
                    write!(first.names, ", {}", row.names).unwrap();
                    first.labels.extend(row.labels);
                }
                None => rows.push(row),
            }
        }
        for MetricRow { names, kind, labels, help } in rows {
            writeln!(text, "| {names} | {kind} | {} | {help}. |", labels.join(", ")).unwrap();
        }
    }
    expect_file![root().join("docs/metrics.md")].assert_eq(&text);
}

struct MetricRow<'a> {
    names: String,
    kind: &'a str,
    labels: Vec<String>,
    help: &'a str,
}

/// Parses one metric family of a scrape: its help line, its type line and its samples.
fn metric_row(family: &str) -> MetricRow<'_> {
    let mut lines = family.lines();
    let (name, help) = lines.next().unwrap().split_once(' ').unwrap();
    let (_, kind) = lines.next().unwrap().rsplit_once(' ').unwrap();
    let (_, pairs) = lines.next().unwrap().split_once('{').unwrap_or_default();
    let labels = pairs.split(',').filter_map(|pair| Some(pair.split_once('=')?.0));
    let labels = labels.filter(|label| !matches!(*label, "le" | "broker_cluster" | "broker_namespace"));
    let labels: Vec<String> = labels.map(|label| format!("`{label}`")).collect();
    MetricRow { names: format!("`{name}`"), kind, labels, help: help.trim_end_matches('.') }
}

#[test]
#[ignore = "needs promtool"]
fn prometheus_understands_the_dashboard() {
    let mut text = "groups:\n  - name: dashboard\n    rules:\n".to_owned();
    for (number, expression) in dashboard_expressions().iter().enumerate() {
        writeln!(text, "      - record: panel_{number}\n        expr: {}", Value::from(expression.as_str())).unwrap();
    }
    let file = std::env::temp_dir().join(format!("understudy-dashboard-{}.yaml", std::process::id()));
    std::fs::write(&file, text).unwrap();
    let promtool = std::env::var("PROMTOOL").expect("use `make monitoring-check`");
    let output = Command::new(promtool).args(["check", "rules"]).arg(&file).output().unwrap();
    std::fs::remove_file(&file).unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
