//! Formats a summary as text: warnings first, then the cluster with a tree of its replicas.

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use understudy_text::escape;

use super::model::{Condition, Failover, Membership, Replica, Summary};
use crate::output::columns;

/// Display options.
#[derive(Clone, Copy, Debug)]
pub(crate) struct View {
    /// The reference time for ages.
    pub(crate) now: OffsetDateTime,
    pub(crate) colour: bool,
    /// Show all recorded failovers instead of only the last.
    pub(crate) failovers: bool,
}

#[cfg(test)]
impl View {
    pub(crate) fn plain() -> Self {
        Self { now: OffsetDateTime::UNIX_EPOCH, colour: false, failovers: false }
    }
}

#[derive(Clone, Copy)]
enum Style {
    Plain,
    Bold,
    Good,
    Warning,
    Bad,
}

impl View {
    /// Escapes the text, and colours it if colours are on.
    fn paint(&self, paint: Style, text: &str) -> String {
        let text = escape(text);
        let code = match paint {
            Style::Plain => return text.into_owned(),
            Style::Bold => "1",
            Style::Good => "32",
            Style::Warning => "33",
            Style::Bad => "31",
        };
        if self.colour && !text.is_empty() { format!("\x1b[{code}m{text}\x1b[0m") } else { text.into_owned() }
    }

    /// Formats an age such as `3 min`. Returns `None` for a missing or invalid time.
    fn age(&self, moment: Option<&String>) -> Option<String> {
        let moment = OffsetDateTime::parse(moment?, &Rfc3339).ok()?;
        let seconds = (self.now - moment).whole_seconds().max(0);
        Some(match seconds {
            0..120 => format!("{seconds} s"),
            120..7_200 => format!("{} min", seconds / 60),
            7_200..172_800 => format!("{} h", seconds / 3_600),
            _ => format!("{} d", seconds / 86_400),
        })
    }
}

impl Summary {
    pub(crate) fn to_text(&self, view: &View) -> String {
        let mut text = self.warnings(view);
        if !text.is_empty() {
            text.push('\n');
        }
        text.push_str(&self.heading(view));
        text.push_str(&self.branches(view));
        let good: Vec<&str> = self.conditions.iter().filter(|c| self.is_good(c)).map(|c| c.kind.as_str()).collect();
        let mut more: String = self.remote.to_lines().iter().map(|line| format!("{}\n", escape(line))).collect();
        if let Some(Membership { name, set }) = &self.group {
            let (name, set) = (escape(name), escape(set));
            more.push_str(&format!("Set {set} of group {name}; `understudy group status` shows all sets\n"));
        }
        if !good.is_empty() {
            more.push_str(&format!("Conditions OK: {}\n", good.join(", ")));
        }
        if view.failovers {
            more.push_str(&self.failover_table());
        } else if let Some(last) = &self.last_failover {
            more.push_str(&format!("Last change of primary: {}\n", escape(&last.to_text(view))));
        }
        if !more.is_empty() {
            text.push_str(&format!("\n{more}"));
        }
        text
    }

    /// Problems and active overrides.
    fn warnings(&self, view: &View) -> String {
        let mut text = String::new();
        let mut add = |paint: Style, what: &str, more: &str| {
            text.push_str(&format!("{}{}\n", view.paint(paint, what), escape(more)));
        };
        let bad: Vec<&Condition> = self.conditions.iter().filter(|condition| !self.is_good(condition)).collect();
        let mut printed: Vec<(&str, &str)> = Vec::new();
        for condition in &bad {
            let about = (condition.reason.as_str(), condition.message.as_str());
            if printed.contains(&about) {
                continue; // already printed with an earlier condition
            }
            printed.push(about);
            let alike: Vec<String> = bad
                .iter()
                .filter(|other| (other.reason.as_str(), other.message.as_str()) == about)
                .map(|other| format!("{} {}", other.kind, other.status))
                .collect();
            let age = view.age(condition.since.as_ref()).map(|age| format!(", for {age}")).unwrap_or_default();
            let message = if condition.message.is_empty() { String::new() } else { format!(": {}", condition.message) };
            let paint = if condition.status == "Unknown" { Style::Warning } else { Style::Bad };
            add(paint, &format!("! {}", alike.join(", ")), &format!(" ({}{age}){message}", condition.reason));
        }
        if let Some(reason) = &self.confirms_held {
            add(Style::Bad, "! Confirms are held", &format!(": {reason}"));
        }
        if let Some(reason) = &self.publishers_blocked {
            add(Style::Bad, "! Publishers are blocked", &format!(": {reason}"));
        }
        if let Some(note) = &self.note {
            add(Style::Warning, "! Status may be out of date", &format!(": {note}"));
        }
        let overrides = &self.overrides;
        if overrides.paused {
            add(Style::Warning, "* Paused", ": reconciliation is suspended; failover still works");
        }
        if overrides.hibernated {
            add(Style::Warning, "* Hibernated", ": the pods are stopped and all data is kept");
        }
        if overrides.maintenance {
            add(
                Style::Warning,
                "* Maintenance",
                ": rolling updates and switchovers to the preferred primary are suspended",
            );
        }
        if !overrides.fenced.is_empty() {
            let fenced = overrides.fenced.join(", ");
            add(Style::Warning, "* Fenced", &format!(": {fenced}; excluded from the primary role and the in-sync set"));
        }
        text
    }

    /// Whether a condition has its healthy value, or an unhealthy one that hibernation explains.
    fn is_good(&self, condition: &Condition) -> bool {
        let wanted = match condition.kind.as_str() {
            "Progressing" | "Reconciling" | "Stalled" => "False",
            _ => "True",
        };
        let intended = self.overrides.hibernated && (condition.reason == "Hibernated" || condition.status == "Unknown");
        condition.status == wanted || intended || self.is_expected(condition)
    }

    fn is_expected(&self, condition: &Condition) -> bool {
        let reason = condition.reason.as_str();
        (self.overrides.hibernated && reason == "NoPrimary")
            || (self.remote.is_standby() && ["Standby", "NoPrimary", "NoLease"].contains(&reason))
    }

    fn heading(&self, view: &View) -> String {
        if self.remote.is_standby() {
            return format!("{}  standby of another cluster\n", view.paint(Style::Bold, &self.cluster));
        }
        let mut parts = match &self.primary {
            Some(primary) => vec![format!("primary {primary}")],
            None => vec![view.paint(Style::Bad, "no primary")],
        };
        parts.extend(self.epoch.map(|epoch| format!("epoch {epoch}")));
        parts.extend(self.cluster_version.map(|version| format!("version {version}")));
        let all = self.replicas.len();
        if all > 0 {
            let text = format!("{} of {all} in sync", self.in_sync.len());
            parts.push(view.paint(if self.in_sync.len() < all { Style::Warning } else { Style::Good }, &text));
        }
        let unknown: Vec<&str> = self
            .in_sync
            .iter()
            .filter(|name| self.replicas.iter().all(|replica| replica.name != **name))
            .map(String::as_str)
            .collect();
        if !unknown.is_empty() {
            parts.push(format!("also in sync: {}", unknown.join(", ")));
        }
        format!("{}  {}\n", view.paint(Style::Bold, &self.cluster), parts.join(", "))
    }

    fn branches(&self, view: &View) -> String {
        let rows: Vec<_> = self.replicas.iter().map(|replica| replica.cells(&self.overrides.fenced)).collect();
        let columns = rows.first().map_or(0, Vec::len);
        let width = |column: usize| rows.iter().map(|row| row[column].1.chars().count()).max().unwrap_or(0);
        let widths: Vec<usize> = (0..columns).map(width).collect();
        let mut text = String::new();
        for (at, (replica, row)) in self.replicas.iter().zip(&rows).enumerate() {
            let is_last = at + 1 == rows.len();
            let (branch, beside) = if is_last { ("└── ", "    ") } else { ("├── ", "│   ") };
            // Omit empty columns and trailing padding.
            let last = row.iter().rposition(|(_, cell)| !cell.is_empty()).unwrap_or(0);
            let cells = row.iter().zip(&widths).take(last + 1).filter(|(_, width)| **width > 0);
            let mut cells: Vec<String> = cells
                .map(|((paint, cell), width)| {
                    let padding = " ".repeat(width - cell.chars().count());
                    format!("{}{padding}", view.paint(*paint, cell))
                })
                .collect();
            if let Some(cell) = cells.last_mut() {
                *cell = cell.trim_end().to_owned();
            }
            text.push_str(&format!("{branch}{}\n", cells.join("  ")));
            let indent = format!("{beside}{}", " ".repeat(widths[0] + 2));
            if let Some(catch_up) = replica.catch_up {
                text.push_str(&format!("{indent}{}  {}\n", catch_up.to_bar(), catch_up.to_text()));
            }
            for more in replica.message.iter().chain(&replica.alarms) {
                text.push_str(&format!("{indent}{}\n", view.paint(Style::Warning, more)));
            }
        }
        text
    }

    fn failover_table(&self) -> String {
        if self.failovers.is_empty() {
            return "No changes of primary are recorded\n".into();
        }
        let head = ["EPOCH", "SERVING SINCE", "FROM", "TO", "DETECT", "ELECT", "PROMOTE", "ROUTE", "REASON"];
        let mut rows = vec![head.map(str::to_owned).to_vec()];
        for failover in &self.failovers {
            let ms = |part: Option<u64>| part.map_or_else(|| "-".into(), |ms| format!("{ms} ms"));
            rows.push(vec![
                failover.epoch.map_or_else(|| "-".into(), |epoch| epoch.to_string()),
                failover.moment().cloned().unwrap_or_else(|| "-".into()),
                failover.from.clone().unwrap_or_else(|| "-".into()),
                failover.to.clone(),
                ms(failover.detect_ms),
                ms(failover.elect_ms),
                ms(failover.promote_ms),
                ms(failover.route_ms),
                failover.reason.clone(),
            ]);
        }
        columns(&rows)
    }
}

impl Replica {
    /// Name, role, in-sync state, position, lag and address.
    fn cells(&self, fenced: &[String]) -> Vec<(Style, String)> {
        let role = match self.role.to_ascii_lowercase().as_str() {
            "primary" => Style::Bold,
            "unreachable" | "absent" | "ended" => Style::Bad,
            "backup" | "standby" => Style::Plain,
            _ => Style::Warning,
        };
        let set = match (self.in_sync, fenced.contains(&self.name)) {
            _ if self.role == "standby" => (Style::Plain, ""),
            (true, _) => (Style::Good, "in sync"),
            (false, true) => (Style::Warning, "fenced"),
            (false, false) => (Style::Warning, "not in sync"),
        };
        let lag = self.lag.map(|lag| format!("lag {lag}")).unwrap_or_default();
        let position = self.position.as_ref().map(|position| format!("at {position}")).unwrap_or_default();
        vec![
            (Style::Plain, self.name.clone()),
            (role, self.role.clone()),
            (set.0, set.1.to_owned()),
            (Style::Plain, position),
            (Style::Plain, lag),
            (Style::Plain, self.amqp.clone().unwrap_or_default()),
        ]
    }
}

impl Failover {
    fn moment(&self) -> Option<&String> {
        self.serving_at.as_ref().or(self.elected_at.as_ref()).or(self.noticed_at.as_ref())
    }

    fn to_text(&self, view: &View) -> String {
        let from = self.from.as_deref().unwrap_or("none");
        let epoch = self.epoch.map(|epoch| format!(", epoch {epoch}")).unwrap_or_default();
        let age = view.age(self.moment()).map(|age| format!(", {age} ago")).unwrap_or_default();
        let parts = [
            ("detect", self.detect_ms),
            ("elect", self.elect_ms),
            ("promote", self.promote_ms),
            ("route", self.route_ms),
        ];
        let parts: Vec<String> = parts.into_iter().filter_map(|(part, ms)| Some(format!("{part} {}", ms?))).collect();
        let parts = if parts.is_empty() { String::new() } else { format!(" ({} ms)", parts.join(", ")) };
        format!("from {from} to {}{epoch}{age}: {}{parts}", self.to, self.reason)
    }
}

#[cfg(test)]
mod tests;
