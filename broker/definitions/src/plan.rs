//! The changes that a definitions file asks for, and the report on what became of them.

use std::cmp::Reverse;

use serde::de::Error as _;
use serde_json::{Map, Value};
use understudy_proto::admin_change::Change;
use understudy_proto::admin_outcome::Kind;
use understudy_proto::{AdminChange, AdminOutcome};

use crate::links::Reach;
use crate::{HashedPassword, PlainPassword, PlainPasswords, Report, members, sections};

/// Invalid entries that are listed, and separately those without effect. Further ones are only counted.
const MAX_LINES: usize = 10_000;

/// Enough for a binding with the longest names.
const MAX_LINE_BYTES: usize = 2048;

/// What a file asks for.
#[derive(Debug, Default)]
pub struct Plan {
    /// Each change with its name in the report.
    changes: Vec<(String, Change)>,
    /// Invalid entries. They fail the import.
    refused: Vec<String>,
    /// Entries and fields that have no effect in this broker. They do not fail the import.
    not_taken: Vec<String>,
    /// Lines beyond [`MAX_LINES`], of each of the two.
    omitted: [usize; 2],
    unhashed: Vec<PlainPassword>,
    plain_passwords: PlainPasswords,
}

/// How a file is read.
#[derive(Clone, Copy, Debug)]
pub struct Reading<'a> {
    pub(crate) vhost: &'a str,
    pub(crate) has_open_guest: bool,
    pub(crate) is_confined: bool,
    pub(crate) max_entries: usize,
}

impl<'a> Reading<'a> {
    /// `vhost` applies to entries that name no virtual host. `has_open_guest`: the built-in `guest` user exists; it is deleted if
    /// the file brings users.
    pub fn new(vhost: &'a str, has_open_guest: bool) -> Self {
        Self { vhost, has_open_guest, is_confined: false, max_entries: usize::MAX }
    }

    /// Puts every entry into this virtual host, and takes nothing that could reach beyond it.
    pub fn within(vhost: &'a str) -> Self {
        Self { is_confined: true, ..Self::new(vhost, false) }
    }

    /// Refuses a file with more entries.
    #[must_use]
    pub fn with_max_entries(self, max_entries: usize) -> Self {
        Self { max_entries, ..self }
    }
}

/// Reads a file in UTF-8 or UTF-16, and hashes its plain passwords. [`Reading::new`] explains the arguments.
///
/// # Errors
/// If the file is not text, or not a JSON object.
pub fn plan(text: &[u8], vhost: &str, has_open_guest: bool) -> Result<Plan, serde_json::Error> {
    let mut plan = plan_unhashed(text, Reading::new(vhost, has_open_guest))?;
    for password in plan.take_passwords() {
        let hashed = password.hash(None).map_err(serde_json::Error::custom)?;
        plan.plain_passwords.insert(hashed.hash.clone(), password.password);
        plan.set_password(hashed);
    }
    Ok(plan)
}

/// As [`plan`], but a user with a plain password has none until the caller [hashes](Plan::take_passwords) it.
///
/// # Errors
/// If the file is not text, or not a JSON object.
pub fn plan_unhashed(text: &[u8], reading: Reading<'_>) -> Result<Plan, serde_json::Error> {
    let text = understudy_text::decode(text).map_err(serde_json::Error::custom)?;
    let mut plan = sections::read(members(&text)?, reading);
    for (lines, omitted) in [&mut plan.refused, &mut plan.not_taken].into_iter().zip(plan.omitted) {
        lines.extend((omitted > 0).then(|| format!("{omitted} more, which are not listed")));
    }
    Ok(plan)
}

/// As [`plan`], for a file that is parsed already.
pub fn plan_sections(sections: Map<String, Value>, vhost: &str, has_open_guest: bool) -> Plan {
    let planned = plan(Value::Object(sections).to_string().as_bytes(), vhost, has_open_guest);
    planned.unwrap_or_else(|error| Plan { refused: vec![error.to_string()], ..Plan::default() })
}

/// Cuts a line of the report, which may quote any amount of the file.
pub(crate) fn shorten(mut line: String) -> String {
    if line.len() > MAX_LINE_BYTES {
        line.truncate(line.floor_char_boundary(MAX_LINE_BYTES));
        line.push('…');
        line.shrink_to_fit();
    }
    line
}

impl Plan {
    /// One change that no file can ask for. `subject` is its name in a report.
    pub fn of(subject: String, change: Change) -> Self {
        Self { changes: vec![(shorten(subject), change)], ..Self::default() }
    }

    /// Makes the links that would begin to reach another broker wait for `understudy link resume`. Returns whether there are
    /// links to other brokers.
    pub fn stop_remote_links(&mut self) -> bool {
        let mut has_any: bool = false;
        for (_, change) in &mut self.changes {
            if let Change::SetParameter(it) = change
                && Reach::of(&it.component, &it.value).is_some()
            {
                *change = Change::SetStoppedParameter(std::mem::take(it));
                has_any = true;
            }
        }
        has_any
    }

    /// The invalid entries, one line each.
    pub fn refused(&self) -> &[String] {
        &self.refused
    }

    /// Hash each, and pass the result to [`Self::set_password`].
    pub fn take_passwords(&mut self) -> Vec<PlainPassword> {
        std::mem::take(&mut self.unhashed)
    }

    pub fn set_password(&mut self, HashedPassword { change, hash }: HashedPassword) {
        if let Some((_, Change::PutUser(user))) = self.changes.get_mut(change) {
            user.password_hash = hash;
        }
    }

    /// The same as [`Self::changes`], without copying all at once.
    pub fn batches(&self, size: usize) -> impl Iterator<Item = Vec<AdminChange>> {
        let wrap = |(_, change): &(String, Change)| AdminChange { change: Some(change.clone()) };
        self.changes.chunks(size).map(move |batch| batch.iter().map(wrap).collect())
    }

    pub(crate) fn not_taken(&self) -> &[String] {
        &self.not_taken
    }

    /// A policy can shield a queue from one of lower priority that drops messages, so it must be set before that one.
    /// Operator policies stay before the others.
    pub(crate) fn order_policies(&mut self) {
        let rank = |(_, change): &(String, Change)| match change {
            Change::SetPolicy(it) => Some(Reverse((it.operator, it.priority))),
            _ => None,
        };
        let places: Vec<usize> = (0..self.changes.len()).filter(|at| rank(&self.changes[*at]).is_some()).collect();
        let mut policies: Vec<(String, Change)> = places.iter().map(|at| self.changes[*at].clone()).collect();
        policies.sort_by_key(rank);
        places.into_iter().zip(policies).for_each(|(at, policy)| self.changes[at] = policy);
    }

    pub(crate) fn named_changes(&self) -> &[(String, Change)] {
        &self.changes
    }

    pub(crate) fn into_named_changes(self) -> Vec<(String, Change)> {
        self.changes
    }

    pub(crate) fn len(&self) -> usize {
        self.changes.len()
    }

    pub(crate) fn push(&mut self, subject: String, change: Change) {
        self.changes.push((shorten(subject), change));
    }

    pub(crate) fn refuse(&mut self, line: String) {
        if self.refused.len() < MAX_LINES { self.refused.push(shorten(line)) } else { self.omitted[0] += 1 }
    }

    pub(crate) fn skip(&mut self, line: String) {
        if self.not_taken.len() < MAX_LINES { self.not_taken.push(shorten(line)) } else { self.omitted[1] += 1 }
    }

    /// For the user of the next change.
    pub(crate) fn expect_password(&mut self, user: String, password: String) {
        self.unhashed.push(PlainPassword { change: self.changes.len(), user, password });
    }

    pub(crate) fn user_names(&self) -> impl Iterator<Item = &str> {
        self.changes.iter().filter_map(|(_, change)| match change {
            Change::PutUser(user) => Some(user.name.as_str()),
            _ => None,
        })
    }

    /// Apply these to [`Self::changes`] before sending them, or unchanged passwords count as changed.
    pub fn plain_passwords(&self) -> &PlainPasswords {
        &self.plain_passwords
    }

    /// In an order in which each finds what it needs.
    pub fn changes(&self) -> Vec<AdminChange> {
        self.changes.iter().map(|(_, change)| AdminChange { change: Some(change.clone()) }).collect()
    }

    /// `outcomes`: of the changes, in their order.
    pub fn report(self, outcomes: Vec<AdminOutcome>) -> Report {
        let sent = self.changes.len();
        self.report_of(outcomes, sent)
    }

    /// As [`Self::report`], where only the first `sent` changes have gone out. What was sent and has no outcome may be made.
    pub fn report_of(self, outcomes: Vec<AdminOutcome>, sent: usize) -> Report {
        let mut report = Report { refused: self.refused, not_taken: self.not_taken, ..Report::default() };
        let mut outcomes = outcomes.into_iter();
        for (at, (what, _)) in self.changes.into_iter().enumerate() {
            let Some(outcome) = outcomes.next() else {
                let without = if at < sent { &mut report.unanswered } else { &mut report.not_sent };
                without.push(what);
                continue;
            };
            if matches!(outcome.kind(), Kind::Changed | Kind::Unchanged) && !outcome.why.is_empty() {
                report.not_taken.push(format!("{what}: {}", outcome.why));
            }
            match outcome.kind() {
                Kind::Changed => report.changed += 1,
                Kind::Unchanged => report.unchanged += 1,
                Kind::Incomplete => report.unanswered.push(format!("{what}: {}", outcome.why)),
                Kind::Differs => report.differs.push(format!("{what}: {}", outcome.why)),
                Kind::Refused | Kind::Unspecified => report.refused.push(format!("{what}: {}", outcome.why)),
            }
        }
        report
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    struct Planned {
        changes: Vec<String>,
        refused: Vec<String>,
        not_taken: Vec<String>,
    }

    fn planned(file: &Value) -> Planned {
        let Plan { changes, refused, not_taken, .. } = plan(file.to_string().as_bytes(), "/", true).unwrap();
        Planned { changes: changes.into_iter().map(|(what, _)| what).collect(), refused, not_taken }
    }

    #[test]
    fn what_needs_something_comes_after_it_and_users_end_the_open_guest() {
        let Planned { changes, refused, not_taken } = planned(&json!({
            "bindings": [{"source": "x", "vhost": "v", "destination": "q", "destination_type": "queue"}],
            "queues": [{"name": "q", "vhost": "v"}],
            "policies": [{"name": "p", "vhost": "v", "pattern": "", "definition": {"max-length": 1}}],
            "parameters": [{
                "component": "operator_policy", "name": "o", "vhost": "v",
                "value": {"pattern": "^a", "apply-to": "queues", "priority": 3, "definition": [["max-length", 1]]},
            }],
            "exchanges": [{"name": "x", "vhost": "v", "type": "direct"}],
            "permissions": [{"user": "u", "vhost": "v", "configure": "", "write": "", "read": ""}],
            "users": [{"name": "u", "password": "secret", "tags": "administrator, monitoring"}],
            "vhosts": [{"name": "v", "limits": {"max-queues": -1}}],
        }));
        assert_eq!(
            changes,
            [
                "vhost 'v'",
                "max-queues of vhost 'v'",
                "user 'u'",
                "removal of the built-in user 'guest', which the imported users replace",
                "permission of user 'u' in vhost 'v'",
                "operator policy 'o' in vhost 'v'",
                "policy 'p' in vhost 'v'",
                "exchange 'x' in vhost 'v'",
                "queue 'q' in vhost 'v'",
                "binding of queue 'q' to exchange 'x' with key '' in vhost 'v'",
            ]
        );
        assert_eq!((refused, not_taken), (Vec::new(), Vec::new()));
    }

    #[test]
    fn a_guest_of_the_files_own_is_put_in_the_others_place() {
        let users = json!({"users": [{"name": "guest", "password_hash": "", "tags": []}]});
        assert_eq!(planned(&users).changes, ["user 'guest'"]);
        assert_eq!(planned(&json!({"users": []})).changes, [""; 0]);
    }

    /// An entry that is lost is refused; a plugin's parameter, or a queue that its client declares anew, is only not taken.
    #[test]
    fn what_is_not_known_is_named_and_the_rest_is_taken() {
        let Planned { changes, refused, not_taken } = planned(&json!({
            "rabbit_version": "3.10.8",
            "policies": [{"name": "ha", "vhost": "/", "pattern": "", "definition": 1}],
            "parameters": [
                {"component": "mqtt-retained", "name": "up", "vhost": "/", "value": {}},
                {"component": "vhost-limits", "name": "limits", "vhost": "/", "value": {"max-queues": 3, "max-foo": 1}},
                {"component": "vhost-limits", "vhost": "v", "value": {"max-queues": "many", "max-connections": 2}},
            ],
            "global_parameters": [{"name": "cluster_name", "value": "c"}],
            "users": [
                {"name": "old", "password_hash": "x", "hashing_algorithm": "rabbit_password_hashing_md5", "tags": ""},
                {"no name": 1},
            ],
            "queues": [{"name": "amq.gen-x", "vhost": "/"}, {"name": "q", "arguments": {"n": 1}}],
            "bindings": {"a": 1},
            "shovels": [],
        }));
        let taken = [
            "max-queues of vhost '/'",
            "max-connections of vhost 'v'",
            "global parameter 'cluster_name'",
            "queue 'q' in vhost '/'",
        ];
        assert_eq!(changes, taken);
        assert_eq!(
            refused,
            [
                "user 'old': unsupported password hashing algorithm rabbit_password_hashing_md5",
                "entry 2 of 'users': field 'name' is missing",
                "limit max-queues of vhost 'v' must be an integer, not \"many\"",
                "policy 'ha' in vhost '/': field 'definition' must be an object",
                "section 'bindings' must be a list",
            ]
        );
        assert_eq!(
            not_taken,
            [
                "parameter 'up' of component 'mqtt-retained' in vhost '/' has no effect: this broker has no such \
                 component",
                "limit max-foo of vhost '/' has no effect: it is unknown",
                "queue 'amq.gen-x' in vhost '/' has no effect: clients declare server-named queues again when they \
                 connect",
                "section 'shovels' has no effect: it is unknown",
            ]
        );
        assert!(plan(b"[]", "/", true).is_err());
        assert!(plan(b"{", "/", true).is_err());
    }

    #[test]
    fn the_delivery_limit_that_rabbitmq_4_applies_by_default_is_named() {
        let queues = json!([
            {"name": "a", "arguments": {"x-queue-type": "quorum"}}, {"name": "b", "type": "quorum"}, {"name": "c"},
            {"name": "d", "arguments": {"x-queue-type": "quorum", "x-delivery-limit": -1}},
        ]);
        for (version, product, warns) in
            [("4.2.5", "RabbitMQ", true), ("3.13.7", "RabbitMQ", false), ("4.2.5", "Understudy", false)]
        {
            let lines =
                planned(&json!({"rabbit_version": version, "product_name": product, "queues": queues})).not_taken;
            assert_eq!(lines.len(), usize::from(warns), "{lines:?}");
            assert!(
                lines.iter().all(|line| line.contains("to quorum queue 'a' in vhost '/' and 1 more:")),
                "{lines:?}"
            );
        }
    }

    #[test]
    fn a_delivery_limit_of_rabbitmq_4_3_is_named_unless_a_retry_type_spares_nacks() {
        let limit = json!({"x-queue-type": "quorum", "x-delivery-limit": 2});
        let retried = json!({"x-delivery-limit": 2, "x-delayed-retry-type": "all", "x-delayed-retry-min": 5});
        let queues = json!([
            {"name": "a", "arguments": limit}, {"name": "b", "arguments": retried},
            {"name": "c", "arguments": {"x-delivery-limit": -1}},
        ]);
        let policies = json!([{"name": "p", "pattern": "", "definition": {"delivery-limit": 5}}]);
        for (version, warns) in [("4.2.5", false), ("4.3.0", true), ("4.10.1", true), ("5.0.0", true)] {
            let lines = planned(&json!({"rabbit_version": version, "queues": queues, "policies": policies})).not_taken;
            assert_eq!(lines.len(), usize::from(warns), "{lines:?}");
            assert!(lines.iter().all(|it| it.contains("limit of policy 'p' in vhost '/' and 1 more")), "{lines:?}");
        }
    }

    #[test]
    fn policies_are_set_from_the_highest_priority_down() {
        let policy = |name: &str, priority: i64| json!({"name": name, "pattern": "", "priority": priority});
        let file = json!({"policies": [policy("strict", 0), policy("lenient", 5)]});
        assert_eq!(planned(&file).changes, ["policy 'lenient' in vhost '/'", "policy 'strict' in vhost '/'"]);
    }

    #[test]
    fn a_report_counts_and_names() {
        let file = json!({"vhosts": [{"name": "a"}, {"name": "b"}, {"name": "c"}], "global_parameters": [{"name": "p"}, {"name": "q"}]});
        let outcome = |kind: Kind, why: &str| AdminOutcome { kind: kind.into(), why: why.into() };
        let outcomes = vec![
            outcome(Kind::Changed, ""),
            outcome(Kind::Differs, "it is another"),
            outcome(Kind::Refused, "too many"),
            outcome(Kind::Unchanged, "it has no effect"),
            outcome(Kind::Refused, "too long"),
        ];
        let report = plan(file.to_string().as_bytes(), "/", false).unwrap().report(outcomes);
        assert!(!report.is_clean());
        assert_eq!(
            report.to_string(),
            "differs: vhost 'b': it is another\nrefused: vhost 'c': too many\nrefused: global parameter 'q': too long\n\
             not taken: global parameter 'p': it has no effect\n1 changed, 1 unchanged, 1 differ, 2 refused, 1 not taken\n"
        );
    }

    #[test]
    fn an_import_that_lost_an_entry_is_not_clean() {
        let report = |file: Value, outcomes: &[Kind]| {
            let outcomes = outcomes.iter().map(|kind| AdminOutcome { kind: (*kind).into(), why: String::new() });
            plan(file.to_string().as_bytes(), "/", false).unwrap().report(outcomes.collect())
        };
        let harmless = json!({"vhosts": [{"name": "a"}], "global_parameters": [{"name": "p"}], "shovels": []});
        assert!(report(harmless, &[Kind::Changed, Kind::Unchanged]).is_clean());
        let hash = "rabbit_password_hashing_md5";
        for lost in [
            json!({"users": [{"name": "a", "password_hash": "x", "hashing_algorithm": hash}]}),
            json!({"users": [{"name": 1}]}),
            json!({"queues": {"q": {}}}),
            json!({"queues": [{"name": "q", "arguments": {"x".repeat(256): 1}}]}),
        ] {
            let report = report(lost.clone(), &[]);
            assert!(!report.is_clean() && report.refused.len() == 1 && report.not_taken.is_empty(), "{lost}");
        }
    }

    #[test]
    fn what_was_not_answered_and_what_was_not_sent_is_told_apart() {
        let file = json!({"vhosts": [{"name": "a"}, {"name": "b"}, {"name": "c"}, {"name": "d"}]});
        let planned = || plan(file.to_string().as_bytes(), "/", false).unwrap();
        let made = || vec![AdminOutcome { kind: Kind::Changed.into(), ..AdminOutcome::default() }];
        let report = planned().report_of(made(), 3);
        assert!(!report.is_clean());
        assert_eq!(
            report.to_string(),
            "no answer: vhost 'b'\nno answer: vhost 'c'\nnot sent: vhost 'd'\n\
             1 changed, 0 unchanged, 0 differ, 0 refused, 0 not taken, 2 without an answer, 1 not sent\n"
        );
        // A broker that answers fewer than it was asked.
        assert!(!planned().report(made()).is_clean());
    }
}
