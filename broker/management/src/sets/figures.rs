//! Identifies the copies that several sets report of one object in a spread virtual host. `model` adds up their figures.

use serde::de::DeserializeOwned;
use serde_json::Value;

use super::scope::Kind;
use crate::model::{Field, Merge, ObjectFigures, QueueView};

/// One set's copy of an object.
pub(super) trait Fragment: Merge + DeserializeOwned + Into<Value> + Send + 'static {
    /// The fields that identify it, in the order in which one broker sorts by them.
    fn identity(&self, kind: Kind) -> Vec<String>;

    /// Prepares a set's answer for merging.
    fn in_set(self, set: &str) -> Self;
}

impl Fragment for QueueView {
    fn identity(&self, _: Kind) -> Vec<String> {
        vec![self.vhost.as_str().to_owned(), self.name.as_str().to_owned()]
    }

    fn in_set(self, set: &str) -> Self {
        self.into_fragment(set)
    }
}

impl Fragment for ObjectFigures {
    fn identity(&self, kind: Kind) -> Vec<String> {
        let fields: &[&str] = match kind {
            Kind::Bindings => &["vhost", "source", "destination", "routing_key", "properties_key", "destination_type"],
            Kind::Queues | Kind::Exchanges | Kind::Vhosts | Kind::Clients => &["vhost", "name"],
        };
        fields
            .iter()
            .map(|field| self.rest.get(*field).and_then(Value::as_str).unwrap_or_default().to_owned())
            .collect()
    }

    fn in_set(self, _: &str) -> Self {
        Self { set: Field::Absent, ..self }
    }
}

/// `whole` is `None` at first. It is boxed, because a list keeps tens of thousands in a map whose nodes are half empty.
pub(super) fn add_fragment<T: Fragment>(whole: &mut Option<Box<T>>, set: &str, fragment: T) {
    match whole {
        Some(whole) => whole.merge(fragment.in_set(set)),
        None => *whole = Some(Box::new(fragment.in_set(set))),
    }
}

#[cfg(test)]
mod golden;

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;
    use crate::model::History;

    fn add_diagnosed<'a>(queue: &'a mut Option<Box<QueueView>>, set: &str, fragment: Value) -> &'a QueueView {
        let mut fragment: QueueView = from_value(fragment).unwrap();
        fragment.add_diagnosis();
        add_fragment(queue, set, fragment);
        queue.as_ref().unwrap()
    }

    #[test]
    fn histories_add_up_where_every_set_has_a_point() {
        let mut whole: History = from_value(json!({"points": [[5, 1, 0.5], [10, 2, 0.5], [15, 3, 0.5]]})).unwrap();
        whole.merge(from_value(json!({"points": [[5, 10, 1.0], [15, 30, 2.0], [20, 40, 3.0]]})).unwrap());
        assert_eq!(Value::from(whole), json!({"points": [[5, 11, 1.5], [15, 33, 2.5]]}));
    }

    #[test]
    fn a_fragmented_queue_is_diagnosed_as_a_whole() {
        let mut queue = None;
        for (fragment, reason) in [
            (json!({"messages_ready": 900}), "NoConsumers"),
            (json!({"consumers": 1, "consumer_details": [{}], "recent_rates": {"ack": 9}}), "Draining"),
            (json!({"state": "paused"}), "Paused"),
        ] {
            let diagnosis = add_diagnosed(&mut queue, "set", fragment).diagnosis.as_ref().unwrap();
            assert_eq!(diagnosis.reason.as_str(), reason);
        }
    }

    #[test]
    fn a_partly_paused_queue_names_the_sets_that_deliver() {
        let mut queue = None;
        for (set, state, is_partial) in [("a", "paused", false), ("b", "running", true), ("c", "paused", true)] {
            let fragment = json!({"state": state});
            let diagnosis = add_diagnosed(&mut queue, set, fragment).diagnosis.as_ref().unwrap();
            assert_eq!(diagnosis.message.as_str().ends_with("delivers in b."), is_partial);
        }
    }

    #[test]
    fn a_fragmented_queue_has_summed_figures_the_greatest_age_and_its_own_settings() {
        const AGE: &str = "oldest_message_age_seconds";
        let mut queue = None;
        for (set, messages, age) in [("a", 0, None), ("b", 5, Some(9)), ("c", 2, Some(4))] {
            let mut fragment = json!({"set": set, "messages": messages, "arguments": {"x-max-priority": 5}});
            age.into_iter().for_each(|age| fragment[AGE] = age.into());
            add_fragment::<QueueView>(&mut queue, set, from_value(fragment).unwrap());
        }
        let mut queue = Value::from(*queue.unwrap());
        let fragments = queue.as_object_mut().unwrap().remove("fragments").unwrap();
        assert_eq!(queue, json!({"messages": 7, AGE: 9, "arguments": {"x-max-priority": 5}}));
        let depths: Value = fragments.as_array().unwrap().iter().map(|it| json!([it["set"], it["messages"]])).collect();
        assert_eq!(depths, json!([["a", 0], ["b", 5], ["c", 2]]));
    }
}
