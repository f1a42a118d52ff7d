//! The checks that each replica makes of its own process.

use std::collections::VecDeque;
use std::time::Duration;

use understudy_journal::DamageReport;

use super::{Findings, Problem, Reason, span};
use crate::state::host::{NodeReport, ProcessFacts};

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
const CATCH_UP_STUCK: Duration = Duration::from_secs(600);
const EXPIRY_WARNING_SECONDS: i64 = 14 * 86_400;

/// The free space is extrapolated by 4 hours, from at least 15 and at most 60 readings that are a minute apart.
const DISK_HORIZON_SECONDS: f64 = 4.0 * 3600.0;
const MIN_DISK_READINGS: usize = 15;
const MAX_DISK_READINGS: usize = 60;

/// Times are the process's uptime.
#[derive(Default)]
pub(super) struct ProcessChecks {
    inconsistencies: (u64, Duration),
    damage_found: (u64, Duration),
    catch_up_bytes_left: (u64, Duration),
    disk_free: VecDeque<(Duration, u64)>,
    /// The most seconds that a certificate for clients has had left, which estimates their lifetime.
    longest_validity: i64,
}

impl ProcessChecks {
    pub(super) fn run(&mut self, name: &str, report: &NodeReport, facts: &ProcessFacts, unix_seconds: i64) -> Findings {
        let now: Duration = Duration::from_millis(report.uptime_ms);
        let mut found: Findings = self.certificates(name, report, facts, unix_seconds);
        let mut add = |reason: Reason, state: &str, cause: Option<&str>| {
            found.problems.push(reason.with(format!("{name} {state}")).caused_by(cause));
        };
        if unchanged_for(&mut self.inconsistencies, facts.inconsistencies, now).is_some_and(|time| time < HOUR) {
            add(Reason::Inconsistency, "diverged from its primary within the last hour", None);
        }
        let left: u64 = report.catch_up.as_ref().map_or(0, |it| it.bytes.saturating_sub(it.bytes_done));
        if unchanged_for(&mut self.catch_up_bytes_left, left, now).is_some_and(|time| time >= CATCH_UP_STUCK) {
            add(Reason::CatchUpStuck, "has made no progress in its catch-up for 10 minutes", None);
        }
        if self.is_disk_filling(report.disk_free_bytes, now) && !report.disk_alarm {
            add(Reason::DiskFilling, "will fill its volume within 4 hours at the recent rate", None);
        }
        if let Some(why) = &facts.needs_upgrade {
            add(Reason::UpgradeNeeded, "runs a release that is incompatible with its cluster", Some(why));
        }
        // The first fetch takes a moment.
        for issuer in facts.issuers_without_keys.iter().filter(|_| now >= MINUTE) {
            add(Reason::TokenKeysMissing, &format!("has no keys for {issuer} tokens, and refuses them"), None);
        }
        if facts.is_certificate_unusable {
            add(Reason::CertificateUnusable, "cannot load its new certificate for clients, and uses the old one", None);
        }
        Findings { problems: found.problems.into_iter().map(|problem| problem.about("node", name)).collect(), ..found }
    }

    pub(super) fn damage(&mut self, name: &str, damage: DamageReport, uptime: Duration) -> Option<Problem> {
        let state: &str = match unchanged_for(&mut self.damage_found, damage.found_total, uptime)? {
            _ if damage.files > 0 => "has damaged files that are not repaired yet",
            time if time < HOUR => "has found and repaired damage on its disk within the last hour",
            _ => return None,
        };
        Some(Reason::StoreDamaged.with(format!("{name} {state}")).about("node", name))
    }

    fn certificates(&mut self, name: &str, report: &NodeReport, facts: &ProcessFacts, unix_seconds: i64) -> Findings {
        let mut found: Findings = Findings::default();
        for (which, end) in &facts.peer_certificates {
            found.problems.extend(expiry(&format!("The {which} certificate of {name}"), *end, unix_seconds));
        }
        let Some(end) = report.certificate_expires else { return found };
        let left: i64 = end.saturating_sub(unix_seconds);
        self.longest_validity = self.longest_validity.max(left);
        match expiry(&format!("The certificate that {name} presents to clients"), end, unix_seconds) {
            // Issuers renew when a third of the lifetime remains, which may be much less than 14 days.
            Some(problem) if left < self.longest_validity / 10 * 3 => found.problems.push(problem),
            Some(problem) => {
                found.unchecked.push(format!("{}. Whether its renewal is late is unknown.", problem.message))
            }
            None => {}
        }
        found
    }

    /// Fits a line by least squares, as Prometheus's `predict_linear` does.
    fn is_disk_filling(&mut self, free: u64, now: Duration) -> bool {
        if free > 0 && self.disk_free.back().is_none_or(|(at, _)| now >= *at + MINUTE) {
            self.disk_free.push_back((now, free));
            self.disk_free.drain(..self.disk_free.len().saturating_sub(MAX_DISK_READINGS));
        }
        if self.disk_free.len() < MIN_DISK_READINGS {
            return false;
        }
        let mean = |term: &dyn Fn(f64, f64) -> f64| -> f64 {
            let terms = self.disk_free.iter().map(|(at, free)| term(at.as_secs_f64(), *free as f64));
            terms.sum::<f64>() / self.disk_free.len() as f64
        };
        let (time, bytes): (f64, f64) = (mean(&|x, _| x), mean(&|_, y| y));
        let slope: f64 = mean(&|x, y| (x - time) * (y - bytes)) / mean(&|x, _| (x - time).powi(2));
        bytes + slope * (now.as_secs_f64() + DISK_HORIZON_SECONDS - time) < 0.0
    }
}

/// Both times are in Unix seconds.
pub(super) fn expiry(subject: &str, end: i64, now: i64) -> Option<Problem> {
    let state: String = match end.saturating_sub(now) {
        EXPIRY_WARNING_SECONDS.. => return None,
        ..=0 => "has expired".to_owned(),
        left => format!("expires in {}", span(left.unsigned_abs())),
    };
    Some(Reason::CertificateExpires.with(format!("{subject} {state}")))
}

/// `None` while the value is 0.
fn unchanged_for(known: &mut (u64, Duration), value: u64, now: Duration) -> Option<Duration> {
    if known.0 != value {
        *known = (value, now);
    }
    (value > 0).then(|| now.saturating_sub(known.1))
}

#[cfg(test)]
mod tests {
    use super::super::reasons_of;
    use super::*;
    use crate::state::host::Progress;

    /// The first and the last of 100 minutes in which the problem is found.
    fn minutes(reason: &str, change: fn(u64, &mut NodeReport, &mut ProcessFacts)) -> Option<(u64, u64)> {
        let mut checks = ProcessChecks::default();
        let found = Vec::from_iter((0..100).filter(|minute| {
            let mut report = NodeReport { uptime_ms: minute * 60_000, ..NodeReport::default() };
            let mut facts = ProcessFacts::default();
            change(*minute, &mut report, &mut facts);
            reasons_of(&checks.run("a", &report, &facts, *minute as i64 * 60).problems) == [reason]
        }));
        Some((*found.first()?, *found.last()?))
    }

    fn copied(bytes_done: u64) -> Option<Progress> {
        Some(Progress { bytes: 1000, bytes_done, ..Progress::default() })
    }

    #[test]
    fn each_check_has_the_threshold_of_its_alert() {
        assert_eq!(minutes("Inconsistency", |at, _, it| it.inconsistencies = (at >= 5).into()), Some((5, 64)));
        assert_eq!(minutes("CatchUpStuck", |at, it, _| it.catch_up = copied(at.min(20))), Some((30, 99)));
        assert_eq!(minutes("DiskFilling", |at, it, _| it.disk_free_bytes = 3005 - 10 * at), Some((61, 99)));
        assert_eq!(minutes("DiskFilling", |_, it, _| it.disk_free_bytes = 1), None);
        assert_eq!(minutes("UpgradeNeeded", |_, _, it| it.needs_upgrade = Some("old".into())), Some((0, 99)));
        assert_eq!(minutes("TokenKeysMissing", |_, _, it| it.issuers_without_keys.push("oidc".into())), Some((1, 99)));
        assert_eq!(minutes("CertificateUnusable", |_, _, it| it.is_certificate_unusable = true), Some((0, 99)));
        assert_eq!(minutes("CertificateExpires", |_, it, _| it.certificate_expires = Some(6000)), Some((71, 99)));
        let peer = minutes("CertificateExpires", |_, _, it| it.peer_certificates.push(("a".into(), 14 * 86_400 + 60)));
        assert_eq!(peer, Some((2, 99)));
    }
}
