//! Describes what an import or a single change would do. It names the fields that would change, and never shows a password
//! or a hash. Of a parameter it shows only the other brokers that its links would reach.

use std::collections::{BTreeMap, HashMap};

use serde::Serialize;
use serde_json::{Value, json};
use understudy_proto::admin_change::Change;
use understudy_proto::admin_outcome::Kind;
use understudy_proto::limit_change::Of;
use understudy_proto::{AdminOutcome, Definitions};

use crate::Plan;
use crate::plan::shorten;
use crate::risks::{Links, Situation, StartedLink, lock_outs};

/// Entries that are listed for each outcome. Further ones are only counted.
const MAX_LISTED: usize = 500;

/// The fields of an entry that identify it within its section.
const IDENTITY: [&str; 5] = ["vhost", "user", "name", "component", "exchange"];

/// The fields whose old and new values may be shown.
const PUBLIC: [&str; 8] = ["tags", "configure", "write", "read", "pattern", "apply-to", "priority", "definition"];

/// What changes would do, for serialising.
#[derive(Debug, Default, Serialize)]
pub struct Preview {
    counts: BTreeMap<Outcome, usize>,
    entries: Vec<Line>,
}

/// In the order in which they need attention.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
enum Outcome {
    Invalid,
    Refused,
    Differs,
    /// A queue would lose messages.
    Discards,
    /// A link would begin to take another broker's messages.
    Drains,
    /// The caller, or every administrator, would lose access.
    LocksOut,
    /// Any other link would begin to reach another broker.
    Connects,
    Deleted,
    Changed,
    Created,
    Ignored,
    Unchanged,
}

#[derive(Debug, Serialize)]
struct Line {
    outcome: Outcome,
    subject: String,
    detail: String,
}

/// Settings in the format of a file, by section and identity.
struct Settings(HashMap<String, Value>);

impl Preview {
    /// `outcomes` are those that the plan's changes would have.
    pub fn new(plan: Plan, outcomes: Vec<AdminOutcome>, situation: Situation) -> Self {
        let mut preview: Self = Self::default();
        preview.add_risks(&plan, &outcomes, &situation);
        let current: Settings = Settings::new(situation.current);
        plan.refused().iter().for_each(|line| preview.add(Outcome::Invalid, line, String::new()));
        plan.not_taken().iter().for_each(|line| preview.add(Outcome::Ignored, line, String::new()));
        for ((subject, change), result) in plan.into_named_changes().into_iter().zip(outcomes) {
            if matches!(result.kind(), Kind::Changed | Kind::Unchanged) && !result.why.is_empty() {
                preview.add(Outcome::Ignored, &subject, result.why.clone());
            }
            let (outcome, detail): (Outcome, String) = match result.kind() {
                Kind::Changed => current.effect_of(change),
                Kind::Unchanged => (Outcome::Unchanged, String::new()),
                Kind::Differs => (Outcome::Differs, result.why),
                Kind::Refused | Kind::Incomplete | Kind::Unspecified => (Outcome::Refused, result.why),
            };
            preview.add(outcome, &subject, detail);
        }
        preview.entries.sort_by_key(|line| line.outcome);
        preview
    }

    /// Adds the queues whose messages the import would discard, each with that effect.
    #[must_use]
    pub fn with_discards(mut self, queues: Vec<(String, String)>) -> Self {
        queues.into_iter().for_each(|(queue, effect)| self.add(Outcome::Discards, &queue, effect));
        self.entries.sort_by_key(|line| line.outcome);
        self
    }

    fn add_risks(&mut self, plan: &Plan, outcomes: &[AdminOutcome], situation: &Situation) {
        let effective = plan.named_changes().iter().zip(outcomes).filter(|(_, it)| it.kind() == Kind::Changed);
        let (subjects, changes): (Vec<&String>, Vec<&Change>) = effective.map(|((name, it), _)| (name, it)).unzip();
        let links: Links<'_> = Links::new(situation, &changes);
        for (subject, change) in subjects.into_iter().zip(&changes) {
            if let Some(StartedLink { drains, effect }) = links.started_by(change) {
                self.add(if drains { Outcome::Drains } else { Outcome::Connects }, subject, effect);
            }
        }
        for (subject, effect) in lock_outs(situation, &changes) {
            self.add(Outcome::LocksOut, &subject, effect.to_owned());
        }
    }

    fn add(&mut self, outcome: Outcome, subject: &str, detail: String) {
        let count: &mut usize = self.counts.entry(outcome).or_default();
        *count += 1;
        if *count <= MAX_LISTED {
            self.entries.push(Line { outcome, subject: subject.to_owned(), detail: shorten(detail) });
        }
    }
}

impl Settings {
    fn new(definitions: Definitions) -> Self {
        let mut all: HashMap<String, Value> = HashMap::new();
        for (section, entries) in crate::describe(definitions).as_object_mut().into_iter().flatten() {
            all.extend(entries.as_array_mut().into_iter().flatten().map(|entry| (key(section, entry), entry.take())));
        }
        Self(all)
    }

    /// For a change that has an effect.
    fn effect_of(&self, change: Change) -> (Outcome, String) {
        let mut wanted: Definitions = Definitions::default();
        match change {
            Change::DeleteUser(_) | Change::ClearPolicy(_) => return (Outcome::Deleted, String::new()),
            Change::SetTags(_) => return (Outcome::Changed, String::new()),
            Change::SetGlobalParameter(it) if it.value.is_empty() => return (Outcome::Deleted, String::new()),
            Change::SetParameter(it) if it.value.is_empty() => return (Outcome::Deleted, String::new()),
            Change::SetLimit(it) if it.value.is_none() => return (Outcome::Deleted, String::new()),
            Change::SetLimit(it) => return (self.setting_of(it.of), String::new()),
            Change::SetDefaultQueueType(it) => return (self.setting_of(Some(Of::Vhost(it.vhost))), String::new()),
            Change::AddVhost(it) => wanted.vhosts.push(it),
            Change::PutUser(it) => wanted.users.push(it),
            Change::SetPermission(it) => wanted.permissions.push(it),
            Change::SetTopicPermission(it) => wanted.topic_permissions.push(it),
            Change::SetPolicy(it) => wanted.policies.push(it),
            Change::SetParameter(it) => wanted.parameters.push(it),
            Change::SetGlobalParameter(it) => wanted.global_parameters.push(it),
            // An import never changes an existing exchange, queue or binding.
            _ => return (Outcome::Created, String::new()),
        }
        let changed: Option<String> =
            Self::new(wanted).0.iter().find_map(|(key, new)| Some(differences(self.0.get(key)?, new)));
        changed.map_or((Outcome::Created, String::new()), |detail| (Outcome::Changed, detail))
    }

    /// A limit or a default changes its owner, unless the file creates that too.
    fn setting_of(&self, owner: Option<Of>) -> Outcome {
        let (section, name): (&str, String) = match owner {
            Some(Of::Vhost(name)) => ("vhosts", name),
            Some(Of::User(name)) => ("users", name),
            None => return Outcome::Changed,
        };
        if self.0.contains_key(&key(section, &json!({"name": name}))) { Outcome::Changed } else { Outcome::Created }
    }
}

fn key(section: &str, entry: &Value) -> String {
    format!("{section}{:?}", IDENTITY.map(|field| entry[field].as_str()))
}

fn differences(old: &Value, new: &Value) -> String {
    let differs = |field: &&str| old[*field] != new[*field];
    let public = PUBLIC.into_iter().filter(differs).map(|it| format!("{it} from {} to {}", old[it], new[it]));
    let password: &str =
        if new["password_hash"] == "" { "the password is removed" } else { "the password is replaced" };
    public.chain(differs(&"password_hash").then(|| password.to_owned())).collect::<Vec<String>>().join("; ")
}
