//! Reads the fields of one entry in a definitions file, or of an HTTP request. It accepts the spellings that exports, templates and scripts produce.
//! An error names the field and never quotes its value, which may be a password.

use serde_json::{Map, Value};

/// Features that RabbitMQ exports as `false` when they are off. Nothing is lost by ignoring them then.
const OFF_WHEN_FALSE: [&str; 2] = ["exclusive", "tracing"];

/// The fields that have not been read yet. A field that is `null` counts as omitted.
#[derive(Default)]
pub struct Entry(Map<String, Value>);

impl Entry {
    pub fn new(mut fields: Map<String, Value>) -> Self {
        fields.retain(|_, value| !value.is_null());
        Self(fields)
    }

    pub fn text(&mut self, field: &str) -> Result<String, String> {
        self.optional_text(field)?.ok_or_else(|| format!("field '{field}' is missing"))
    }

    pub fn text_or(&mut self, field: &str, default: &str) -> Result<String, String> {
        Ok(self.optional_text(field)?.unwrap_or_else(|| default.to_owned()))
    }

    pub fn optional_text(&mut self, field: &str) -> Result<Option<String>, String> {
        self.read(field, "a string", |value| if let Value::String(text) = value { Some(text) } else { None })
    }

    /// Any JSON value. Like the other methods, it also finds the field if its words are joined in another way.
    pub fn optional_value(&mut self, field: &str) -> Option<Value> {
        self.0.remove(field).or_else(|| {
            let mut spellings = ["_", "-", ""].into_iter().filter(|_| field.contains(['_', '-']));
            spellings.find_map(|joint| self.0.remove(&field.replace(['_', '-'], joint)))
        })
    }

    pub fn flag_or(&mut self, field: &str, default: bool) -> Result<bool, String> {
        Ok(self.optional_flag(field)?.unwrap_or(default))
    }

    /// A boolean, or one in quotes.
    pub fn optional_flag(&mut self, field: &str) -> Result<Option<bool>, String> {
        let parse = |value: Value| value.as_bool().or_else(|| value.as_str()?.to_ascii_lowercase().parse().ok());
        self.read(field, "true or false", parse)
    }

    pub fn integer_or(&mut self, field: &str, default: i64) -> Result<i64, String> {
        Ok(self.read(field, "an integer", |value| integer(&value))?.unwrap_or(default))
    }

    /// An object, or a list of `[name, value]` pairs, as Erlang and PHP write one. Empty if omitted.
    pub fn table(&mut self, field: &str) -> Result<Map<String, Value>, String> {
        let pair = |pair: &Value| match pair.as_array()?.as_slice() {
            [Value::String(name), value] => Some((name.clone(), value.clone())),
            _ => None,
        };
        let parse = |value| match value {
            Value::Object(table) => Some(table),
            Value::Array(pairs) => pairs.iter().map(pair).collect(),
            _ => None,
        };
        Ok(self.read(field, "an object", parse)?.unwrap_or_default())
    }

    /// A list, or one string with commas, as older RabbitMQ versions write tags.
    pub fn tags(&mut self) -> Result<Option<Vec<String>>, String> {
        self.read("tags", "a list of strings", |value| {
            let tags: Vec<&str> = match &value {
                Value::Array(tags) => tags.iter().map(Value::as_str).collect::<Option<_>>()?,
                Value::String(tags) => tags.split(',').collect(),
                _ => return None,
            };
            Some(tags.into_iter().map(str::trim).filter(|tag| !tag.is_empty()).map(str::to_owned).collect())
        })
    }

    /// Adds the fields of the table in `field` to this entry. The entry's own fields take precedence, and one that is
    /// overruled stays unread. RabbitMQ writes `undefined` for a field that it has no value for.
    pub fn flatten(&mut self, field: &str) -> Result<(), String> {
        for (name, value) in Self::new(self.table(field)?).0 {
            let is_overruled = self.0.get(&name).is_some_and(|own| *own != value && own != "undefined");
            self.0.insert(if is_overruled { format!("{field}.{name}") } else { name }, value);
        }
        Ok(())
    }

    /// Marks all remaining fields as read, for an entry that is reported as a whole.
    pub(crate) fn discard(&mut self) {
        self.0.clear();
    }

    /// The names of the fields that nothing has read.
    pub fn unread(self) -> impl Iterator<Item = String> {
        let is_off = |name: &str, value: &Value| OFF_WHEN_FALSE.contains(&name) && *value == Value::Bool(false);
        self.0.into_iter().filter(move |(name, value)| !is_off(name, value)).map(|(name, _)| name)
    }

    fn read<T>(
        &mut self,
        field: &str,
        expected: &str,
        parse: impl FnOnce(Value) -> Option<T>,
    ) -> Result<Option<T>, String> {
        let parsed = self.optional_value(field).map(parse);
        parsed.map(|parsed| parsed.ok_or_else(|| format!("field '{field}' must be {expected}"))).transpose()
    }
}

/// An integer, or one in quotes.
pub(crate) fn integer(value: &Value) -> Option<i64> {
    value.as_i64().or_else(|| value.as_str()?.parse().ok())
}
