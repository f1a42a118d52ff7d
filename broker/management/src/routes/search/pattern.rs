//! Decides whether a message matches a search. It compares the text that the API shows.

use memchr::memmem::Finder;
use serde_json::{Map, Value};
use understudy_record::Message;

use crate::error::{ApiError, Result};
use crate::request::message::properties_to_json;
use crate::request::readable::{MAX_INFLATED_BYTES, inflate};

/// Far longer than an ID or a phrase, and short enough for a URL.
const MAX_TEXT_BYTES: usize = 1024;

/// Stands for the value of a header that is a table.
const TABLE: &str = "{…}";

pub(super) enum Pattern {
    /// A part of the routing key, of a property's or header's value, of an AMQP 1.0 envelope, or of the body. Names count
    /// only in a whole `NAME=VALUE`, because "delivery" would otherwise match every message that has a `delivery_mode`.
    All(Finder<'static>),
    Body(Finder<'static>),
    /// A whole message ID or correlation ID.
    Id(String),
    /// A header at any depth, with exactly this value or with any.
    Header(String, Option<String>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Match,
    NoMatch,
    /// There is no match in the part of the body that was searched.
    Partial,
}

impl Pattern {
    pub(super) fn parse(text: &str, place: &str) -> Result<Self> {
        if !(1..=MAX_TEXT_BYTES).contains(&text.len()) {
            return Err(format!("the search text must have 1 to {MAX_TEXT_BYTES} bytes").into());
        }
        let finder: Finder<'static> = Finder::new(&text.to_ascii_lowercase()).into_owned();
        match (place, text.split_once('=')) {
            ("all", _) => Ok(Self::All(finder)),
            ("body", _) => Ok(Self::Body(finder)),
            ("id", _) => Ok(Self::Id(text.to_owned())),
            ("header", Some((name, value))) => Ok(Self::Header(name.to_owned(), Some(value.to_owned()))),
            ("header", None) => Ok(Self::Header(text.to_owned(), None)),
            _ => Err(ApiError::bad_request("'in' must be 'all', 'id', 'header' or 'body'")),
        }
    }

    pub(super) fn reads_bodies(&self) -> bool {
        matches!(self, Self::All(_) | Self::Body(_))
    }

    /// `payload` may be only the start of the body.
    pub(super) fn judge(&self, message: &Message, envelope: Option<&[u8]>, payload: Vec<u8>) -> Verdict {
        let is_in_envelope: bool =
            matches!((self, envelope), (Self::All(finder), Some(bytes)) if contains(finder, bytes.to_vec()));
        if is_in_envelope || self.matches_properties(message) {
            return Verdict::Match;
        }
        let (Self::All(finder) | Self::Body(finder)) = self else { return Verdict::NoMatch };
        let is_whole: bool = payload.len() as u64 == message.body_bytes();
        let (content, is_all): (Vec<u8>, bool) = inflate(&payload, MAX_INFLATED_BYTES).unwrap_or((payload, true));
        let is_in_unescaped: bool = unescape(&content).is_some_and(|text| contains(finder, text));
        match (is_in_unescaped || contains(finder, content), is_whole && is_all) {
            (true, _) => Verdict::Match,
            (false, true) => Verdict::NoMatch,
            (false, false) => Verdict::Partial,
        }
    }

    fn matches_properties(&self, message: &Message) -> bool {
        match self {
            Self::Body(_) => false,
            Self::All(finder) => {
                let has_name: bool = finder.needle().contains(&b'=');
                let test = |name: &str, value: &str| {
                    let is_named: bool =
                        has_name && [name, value].join("=").as_bytes().eq_ignore_ascii_case(finder.needle());
                    value != TABLE && (is_named || contains(finder, value.into()))
                };
                contains(finder, message.routing_key.as_bytes().to_vec())
                    || any_field(&properties_to_json(message), &test)
            }
            Self::Id(id) => {
                let all: Value = properties_to_json(message).into();
                // AMQP 1.0 IDs that do not fit into the properties are in these headers, and a UUID has a prefix.
                let headers: &Value = &all["headers"];
                [&all["message_id"], &all["correlation_id"], &headers["x-message-id"], &headers["x-correlation-id"]]
                    .into_iter()
                    .filter_map(Value::as_str)
                    .any(|own| own == id || own.strip_prefix("urn:uuid:") == Some(id))
            }
            Self::Header(name, value) => {
                let test = |own: &str, text: &str| own == name && value.as_ref().is_none_or(|value| value == text);
                let all: Map<String, Value> = properties_to_json(message);
                all.get("headers").and_then(Value::as_object).is_some_and(|headers| any_field(headers, &test))
            }
        }
    }
}

fn contains(finder: &Finder<'_>, mut text: Vec<u8>) -> bool {
    text.make_ascii_lowercase();
    finder.find(&text).is_some()
}

/// Resolves the JSON escapes of printable characters, which many encoders use by default. `None` without a backslash.
fn unescape(mut rest: &[u8]) -> Option<Vec<u8>> {
    memchr::memchr(b'\\', rest)?;
    let mut text: Vec<u8> = Vec::with_capacity(rest.len());
    while let Some(at) = memchr::memchr(b'\\', rest) {
        let (plain, escape): (&[u8], &[u8]) = rest.split_at(at);
        let units = escape.chunks_exact(6).map_while(code_unit);
        let (character, length): (char, usize) = match (char::decode_utf16(units).next(), escape.get(1)) {
            (Some(Ok(character)), _) => (character, 6 * character.len_utf16()),
            (_, Some(byte @ (b'"' | b'/' | b'\\'))) => (char::from(*byte), 2),
            _ => ('\\', 1),
        };
        text.extend_from_slice(plain);
        text.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
        rest = &escape[length..];
    }
    text.extend_from_slice(rest);
    Some(text)
}

fn code_unit(escape: &[u8]) -> Option<u16> {
    u16::from_str_radix(std::str::from_utf8(escape.strip_prefix(b"\\u")?).ok()?, 16).ok()
}

/// Tests each name and value. The decoder of properties has bounded their depth.
fn any_field(fields: &Map<String, Value>, test: &impl Fn(&str, &str) -> bool) -> bool {
    fields.iter().any(|(name, value)| any_value(name, value, test))
}

fn any_value(name: &str, value: &Value, test: &impl Fn(&str, &str) -> bool) -> bool {
    match value {
        Value::Object(fields) => test(name, TABLE) || any_field(fields, test),
        Value::Array(values) if !values.is_empty() => values.iter().any(|value| any_value(name, value, test)),
        Value::String(text) => test(name, text),
        other => test(name, &other.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use understudy_protocol::{BasicProperties, FieldTable, FieldValue};
    use understudy_record::ShortStr;

    use super::Verdict::{Match, NoMatch, Partial};
    use super::*;
    use crate::request::readable::tests::gzip;

    fn judge(place: &str, text: &str, body: &[u8], unread: usize) -> Verdict {
        let death = FieldValue::Table(FieldTable::new().with("reason", "rejected"));
        let headers = FieldTable::new().with("attempt", 12).with("x-death", FieldValue::Array(vec![death]));
        let properties = BasicProperties {
            headers: Some(headers.with("trace", FieldValue::Binary(Bytes::from_static(b"\xff\x01")))),
            message_id: Some(ShortStr::from_static("urn:uuid:0a-1b")),
            correlation_id: Some(ShortStr::from_static("cart-77")),
            ..Default::default()
        };
        let message = Message {
            exchange: ShortStr::EMPTY,
            routing_key: ShortStr::from_static("eu.paid"),
            properties: properties.encode().as_bytes().clone(),
            persistent: false,
            parts: None,
            body: Bytes::copy_from_slice(body).into(),
        };
        Pattern::parse(text, place).unwrap().judge(
            &message,
            Some(b"\xa1\x07subject"),
            body[..body.len() - unread].to_vec(),
        )
    }

    #[test]
    fn ids_and_headers_match_exactly_and_text_matches_in_part() {
        for (place, matching, others) in [
            (
                "all",
                "LOVELACE subject eu.pa cart-7 attempt=12 Reason=rejected /wE=",
                "babbage attempt=1 tempt=12 id=cart-77 /gE= message head reason …",
            ),
            ("body", "love", "cart-77 subject eu.paid"),
            ("id", "cart-77 0a-1b urn:uuid:0a-1b", "cart-7 Lovelace"),
            ("header", "attempt attempt=12 x-death reason=rejected", "attempt=1 attempt= 12 message_id"),
        ] {
            for (texts, expected) in [(matching, Match), (others, NoMatch)] {
                texts.split(' ').for_each(|text| assert_eq!(judge(place, text, b"Lovelace", 0), expected, "{text}"));
            }
        }
    }

    #[test]
    fn text_is_found_through_json_escapes() {
        let body = br#"["M\u00FCller","a\/b","\ud83d\ude00!","\\u0071"] \ud83d \u12\"#;
        for text in ["müller", r"\u00fc", "a/b", "\u{1f600}!"] {
            assert_eq!(judge("body", text, body, 0), Match, "{text}");
        }
        assert_eq!(judge("body", "q", body, 0), NoMatch);
    }

    #[test]
    fn a_body_that_is_searched_in_part_is_not_reported_as_a_miss() {
        assert_eq!(judge("body", "end", b"the end", 1), Partial);
        assert_eq!(judge("id", "end", b"the end", 7), NoMatch);
        assert_eq!(judge("body", "end", &[gzip(b"the e"), gzip(b"nd")].concat(), 0), Match);
        let bomb = [gzip(&[0; MAX_INFLATED_BYTES / 64]).repeat(64), gzip(b"end")].concat();
        assert_eq!(judge("body", "end", &bomb, 0), Partial);
    }
}
