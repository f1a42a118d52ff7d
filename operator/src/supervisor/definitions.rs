//! Imports the definitions file from its ConfigMap, once per version. The primary applies the changes and replicates
//! them like any others.

use std::time::Duration;

use understudy_crds::DefinitionsStatus;
use understudy_definitions::{Plan, Report, plan};
use understudy_proto as wire;
use understudy_record::ReplicaName;

use super::context::{Context, timestamp};
use super::observe::Observer;
use super::observe::peer::Command;
use super::observe::peers::Peers;

/// Delay after a failed import.
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// The virtual host of entries that name none.
const DEFAULT_VHOST: &str = "/";
/// Limits on the report that is kept in the status.
const MAX_LINES: usize = 20;
const MAX_LINE_CHARS: usize = 200;

#[derive(Default)]
pub(crate) struct Definitions {
    /// The import in progress.
    sent: Option<Sent>,
    retry_at: Duration,
    last: Option<DefinitionsStatus>,
}

struct Sent {
    to: ReplicaName,
    hash: String,
    plan: Plan,
}

impl Definitions {
    pub(crate) fn new(cx: &Context) -> Self {
        Self { last: cx.assignment.status.as_ref().and_then(|status| status.definitions.clone()), ..Self::default() }
    }

    /// The result of the last import.
    pub(crate) fn last(&self) -> Option<&DefinitionsStatus> {
        self.last.as_ref()
    }

    pub(crate) fn wakes_at(&self) -> Duration {
        self.retry_at
    }

    /// The old primary may never reply. Imports are idempotent, so the whole file is sent to the new one.
    pub(crate) fn handle_new_term(&mut self) {
        self.sent = None;
    }

    /// Sends the file to the serving primary, unless this version has been imported.
    pub(crate) fn step(&mut self, cx: &Context, observer: &Observer, peers: &Peers) {
        let now = cx.now();
        let Some(given) = cx.assignment.target.definitions.clone() else {
            // Keep the result if the ConfigMap is only missing for now.
            if cx.cluster().definitions.is_none() {
                self.last = None;
            }
            return;
        };
        let Some(holder) = observer.holder().filter(|_| observer.serving(now).is_some()) else { return };
        let is_done = self.last.as_ref().is_some_and(|last| last.hash == given.hash);
        if is_done || self.sent.is_some() || now < self.retry_at || cx.cluster().orders.paused {
            return;
        }
        match plan(given.text.as_bytes(), DEFAULT_VHOST, false) {
            Ok(plan) => {
                if peers.send(holder, Command::Administer(plan.changes(), plan.plain_passwords().clone())) {
                    self.sent = Some(Sent { to: holder.clone(), hash: given.hash, plan });
                }
            }
            Err(error) => {
                let text = format!("not a valid definitions file, so nothing was imported: {error}");
                cx.events.warning("DefinitionsRefused", "Import", text.clone());
                self.last = Some(DefinitionsStatus {
                    hash: given.hash,
                    at: timestamp(),
                    changed: 0,
                    unchanged: 0,
                    problems: vec![shortened(&text)],
                });
            }
        }
    }

    pub(crate) fn handle_reply(
        &mut self,
        cx: &Context,
        by: &ReplicaName,
        result: Result<Vec<wire::AdminOutcome>, String>,
    ) {
        let Some(Sent { hash, plan, .. }) = self.sent.take_if(|sent| sent.to == *by) else { return };
        match result {
            Ok(outcomes) => {
                let report = plan.report(outcomes);
                let note = report.to_string().trim_end().to_owned();
                match report.is_clean() {
                    true => cx.events.normal("DefinitionsImported", "Import", note),
                    false => cx.events.warning("DefinitionsDiffer", "Import", note),
                }
                self.last = Some(summarize(hash, report));
            }
            Err(why) => {
                tracing::warn!(cluster = %cx.cluster().name, why, "failed to import the definitions; retrying");
                self.retry_at = cx.now() + RETRY_AFTER;
            }
        }
    }
}

fn summarize(hash: String, report: Report) -> DefinitionsStatus {
    let Report { changed, unchanged, .. } = report;
    let mut problems: Vec<String> = report.lines().map(|line| shortened(&line)).collect();
    if problems.len() > MAX_LINES {
        let rest = problems.len() - MAX_LINES;
        problems.truncate(MAX_LINES);
        problems.push(format!("and {rest} more"));
    }
    let number = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
    DefinitionsStatus { hash, at: timestamp(), changed: number(changed), unchanged: number(unchanged), problems }
}

fn shortened(line: &str) -> String {
    line.chars().take(MAX_LINE_CHARS).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_report_is_truncated_with_a_count_of_omitted_lines() {
        let report =
            Report { changed: 2, refused: (0..30).map(|n| format!("queue {n}: no")).collect(), ..Report::default() };
        let status = summarize("h".into(), report);
        assert_eq!((status.changed, status.problems.len()), (2, 21));
        assert_eq!(
            (status.problems[0].as_str(), status.problems[20].as_str()),
            ("refused: queue 0: no", "and 10 more")
        );
    }
}
