//! Formats the API's JSON values. A missing field is shown as `-`, so that other broker versions still give output.

use serde_json::Value;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use understudy_text::escape;

/// Formats a value for a table cell. `output::columns` escapes it.
pub(super) fn cell(value: &Value) -> String {
    match value {
        Value::Null => "-".into(),
        Value::Object(fields) if fields.is_empty() => "-".into(),
        Value::String(text) if text.is_empty() => "''".into(),
        Value::String(text) => text.clone(),
        Value::Bool(true) => "yes".into(),
        Value::Bool(false) => "no".into(),
        other => other.to_string(),
    }
}

/// Formats seconds with two units at most, such as `3h12m`.
pub(super) fn age(seconds: &Value) -> String {
    match seconds.as_f64().map(|seconds| seconds as u64) {
        None => "-".into(),
        Some(s @ ..60) => format!("{s}s"),
        Some(s @ 60..3600) => format!("{}m{}s", s / 60, s % 60),
        Some(s @ 3600..86_400) => format!("{}h{}m", s / 3600, s % 3600 / 60),
        Some(s) => format!("{}d{}h", s / 86_400, s % 86_400 / 3600),
    }
}

/// Formats milliseconds since 1970 as `queue peek --since` takes them.
pub(super) fn date_time(millis: &Value) -> String {
    let format =
        |ms: i64| OffsetDateTime::from_unix_timestamp_nanos(i128::from(ms) * 1_000_000).ok()?.format(&Rfc3339).ok();
    millis.as_i64().and_then(format).unwrap_or_else(|| "-".into())
}

pub(super) fn size(bytes: &Value) -> String {
    match bytes.as_u64() {
        None => "-".into(),
        Some(bytes) if bytes < 1 << 30 => crate::output::mebibytes(bytes),
        Some(bytes) => format!("{:.1} GiB", bytes as f64 / f64::from(1 << 30)),
    }
}

pub(super) fn rate(per_second: &Value) -> String {
    per_second.as_f64().map_or_else(|| "-".into(), |rate| format!("{rate:.1}/s"))
}

/// Returns `1 message` or `2 messages`.
pub(super) fn count(number: u64, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

pub(super) fn branch_count(number: u64) -> String {
    format!("{number} XA branch{}", if number == 1 { "" } else { "es" })
}

pub(super) fn items(array: &Value) -> &[Value] {
    array.as_array().map_or(&[], Vec::as_slice)
}

/// Formats a JSON document. JSON allows some characters that control a terminal, so these get `\u` escapes too.
pub(super) fn json(value: &Value) -> String {
    let mut text = String::new();
    for character in format!("{value:#}\n").chars() {
        if character > '~' && escape(character.encode_utf8(&mut [0; 4])).starts_with('\\') {
            for unit in character.encode_utf16(&mut [0; 2]) {
                text.push_str(&format!("\\u{unit:04x}"));
            }
        } else {
            text.push(character);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn ages_have_two_units() {
        let ages = [json!(null), json!(59.9), json!(60), json!(3725), json!(90_000)];
        assert_eq!(ages.each_ref().map(age), ["-", "59s", "1m0s", "1h2m", "1d1h"]);
    }

    #[test]
    fn json_is_safe_for_a_terminal_and_keeps_its_value() {
        let value = json!("\u{1b}\u{7f}\u{9b}\u{202e}é");
        let text = json(&value);
        assert_eq!(text, "\"\\u001b\\u007f\\u009b\\u202eé\"\n");
        assert_eq!(serde_json::from_str::<Value>(&text).unwrap(), value);
    }
}
