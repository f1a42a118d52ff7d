//! Joins the sets' problems, failovers, standbys or backups. Each set answers with an object of lists.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::gather::{OPTIONAL_SET_TIMEOUT, read_json};
use super::{Asked, Routed};
use crate::response::{self, Response};
use crate::state::problems::{Problem, Reason, rank};

type Lists = BTreeMap<String, Vec<Value>>;

impl Routed<'_> {
    pub(super) async fn reports(&self) -> Response {
        let (mut whole, mut unreachable): (Lists, Vec<(&str, String)>) = Default::default();
        for (set, answer) in self.ask_all(Asked::Directly, OPTIONAL_SET_TIMEOUT).await {
            let part: Result<Value, String> = match answer {
                Ok(response) if set == self.members.own && !response.status().is_success() => return response,
                Ok(response) => read_json(set, response).await,
                Err(cause) => Err(cause),
            };
            let part: Value = part.unwrap_or_else(|cause| {
                unreachable.push((set, cause));
                json!({"incomplete": ["It does not answer."]})
            });
            add(&mut whole, set, part);
        }
        if let Some(problems) = whole.get_mut("problems") {
            for (set, cause) in unreachable {
                problems.retain(|it| it["reason"] != "GroupDegraded" || it["object"]["name"] != set);
                let problem: Problem = Reason::SetUnreachable.with(format!("No primary of set {set} answers"));
                let problem = problem.caused_by(Some(&cause)).about("set", set).to_json(self.call.user());
                problems.extend(problem.map(|problem| in_set(problem, set)));
            }
            rank(problems, self.call.user());
        }
        for (list, time) in [("failovers", "at"), ("backups", "started_at")] {
            if let Some(events) = whole.get_mut(list) {
                events.sort_by_key(|event| std::cmp::Reverse(event[time].as_u64()));
            }
        }
        response::json(&json!(whole))
    }
}

fn add(whole: &mut Lists, set: &str, part: Value) {
    let Value::Object(fields) = part else { return };
    for (name, items) in fields {
        let Value::Array(items) = items else { continue };
        let is_common: bool = name == "unchecked";
        let list: &mut Vec<Value> = whole.entry(name).or_default();
        for item in items {
            if !is_common {
                list.push(in_set(item, set));
            } else if !list.contains(&item) {
                list.push(item);
            }
        }
    }
}

fn in_set(mut item: Value, set: &str) -> Value {
    match &mut item {
        Value::Object(fields) => _ = fields.insert("set".into(), set.into()),
        Value::String(sentence) => *sentence = format!("Set {set}: {sentence}"),
        _ => {}
    }
    item
}
