//! Adds up the values that several sets report for one field.

use serde_json::{Map, Value};

use super::{Field, rounded};

pub(crate) trait Merge {
    /// Adds another set's share.
    fn merge(&mut self, other: Self);
}

impl Merge for u64 {
    fn merge(&mut self, other: Self) {
        *self = self.saturating_add(other);
    }
}

/// Rates have one decimal.
impl Merge for f64 {
    fn merge(&mut self, other: Self) {
        *self = rounded(*self + other);
    }
}

impl<T> Merge for Vec<T> {
    fn merge(&mut self, other: Self) {
        self.extend(other);
    }
}

impl<T: Merge> Merge for Field<T> {
    fn merge(&mut self, other: Self) {
        match (self, other) {
            (Self::Present(sum), Self::Present(other)) => sum.merge(other),
            (Self::Present(_), Self::Null) | (_, Self::Absent) => {}
            (sum, other) => *sum = other,
        }
    }
}

/// For tables that hold only figures, such as `message_stats`. Sums numbers, joins lists, and does both inside objects, so it
/// also covers the counters of later releases. Other values stay as they are.
impl Merge for Value {
    fn merge(&mut self, other: Self) {
        match (self, other) {
            (sum @ Self::Null, other) => *sum = other,
            (Self::Array(sum), Self::Array(other)) => sum.merge(other),
            (Self::Object(sum), Self::Object(other)) => sum.merge(other),
            (sum @ Self::Number(_), other @ Self::Number(_)) => {
                *sum = match sum.as_u64().zip(other.as_u64()) {
                    Some((one, other)) => one.saturating_add(other).into(),
                    None => rounded(sum.as_f64().unwrap_or(0.0) + other.as_f64().unwrap_or(0.0)).into(),
                }
            }
            _ => {}
        }
    }
}

impl Merge for Map<String, Value> {
    fn merge(&mut self, other: Self) {
        for (field, value) in other {
            match (field == "samples", self.entry(field).or_insert(Value::Null), value) {
                (true, Value::Array(sum), Value::Array(other)) => add_samples(sum, other),
                (_, sum, value) => sum.merge(value),
            }
        }
    }
}

/// Sets sample at the same interval, newest first, so samples at the same position are less than one interval apart. The sum
/// ends with the shorter history, because a step in it would look like traffic.
fn add_samples(sum: &mut Vec<Value>, other: Vec<Value>) {
    sum.truncate(other.len());
    for (sum, other) in sum.iter_mut().zip(other) {
        sum.get_mut("sample").into_iter().for_each(|sample| sample.merge(other["sample"].clone()));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn figures_add_up() {
        let sample = |sample, timestamp| json!({"sample": sample, "timestamp": timestamp});
        for (mut sum, other, expected) in [
            (json!(1), json!(2), json!(3)),
            (json!({"rate": 0.1}), json!({"rate": 0.2}), json!({"rate": 0.3})),
            (json!({"rate": -2.0}), json!({"rate": 0.5}), json!({"rate": -1.5})),
            (json!({"a": "running"}), json!({"b": "running"}), json!({"a": "running", "b": "running"})),
            (json!([1]), json!([2]), json!([1, 2])),
            (json!(1), json!("text"), json!(1)),
            (
                json!({"samples": [sample(3, 30), sample(2, 20), sample(1, 10)]}),
                json!({"samples": [sample(50, 31), sample(40, 21)]}),
                json!({"samples": [sample(53, 30), sample(42, 20)]}),
            ),
        ] {
            sum.merge(other);
            assert_eq!(sum, expected);
        }
    }
}
