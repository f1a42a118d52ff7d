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

/// Between two letters or digits, these continue a word, as in `order-1-b` or `1.5`.
const CONNECTORS: &[u8] = b"-_.";
const MAX_CONNECTORS: usize = 4;

/// Small numbers that most messages of a queue share. An exact search finds them only as `NAME=VALUE`.
const COMMON_NUMBERS: [&str; 4] = ["delivery_mode", "priority", "headers.x-death.count", "headers.x-delivery-count"];

pub(super) struct Pattern {
    place: Place,
    /// Text matches only as whole words, and a nested field's `NAME=VALUE` only with its path.
    is_exact: bool,
}

enum Place {
    /// A part of the routing key, of a property's or header's value, of an AMQP 1.0 envelope, or of the body. Names count
    /// only in a whole `NAME=VALUE`, because "delivery" would otherwise match every message that has a `delivery_mode`.
    All(Finder<'static>),
    Body(Finder<'static>),
    /// A whole message ID or correlation ID.
    Id(String),
    /// A header, or a field in it by a path such as `x-death.count`, with exactly this value or with any.
    Header(String, Option<String>),
}

/// A value that is not a list, among the properties or headers.
struct Field<'a> {
    /// The names from the outermost table on, joined by dots.
    path: &'a str,
    name: &'a str,
    value: &'a str,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Match,
    NoMatch,
    /// It would match if the search were not exact.
    Inexact,
    /// There is no match in the part of the body that was searched.
    Partial,
}

impl Pattern {
    pub(super) fn parse(text: &str, place: &str, is_exact: bool) -> Result<Self> {
        if !(1..=MAX_TEXT_BYTES).contains(&text.len()) {
            return Err(format!("the search text must have 1 to {MAX_TEXT_BYTES} bytes").into());
        }
        let finder: Finder<'static> = Finder::new(&text.to_ascii_lowercase()).into_owned();
        let place: Place = match (place, text.split_once('=')) {
            ("all", _) => Place::All(finder),
            ("body", _) => Place::Body(finder),
            ("id", _) => Place::Id(text.to_owned()),
            ("header", Some((name, value))) => Place::Header(name.to_owned(), Some(value.to_owned())),
            ("header", None) => Place::Header(text.to_owned(), None),
            _ => return Err(ApiError::bad_request("'in' must be 'all', 'id', 'header' or 'body'")),
        };
        Ok(Self { place, is_exact })
    }

    pub(super) fn reads_bodies(&self) -> bool {
        matches!(self.place, Place::All(_) | Place::Body(_))
    }

    /// `payload` may be only the start of the body.
    pub(super) fn judge(&self, message: &Message, envelope: Option<&[u8]>, payload: Vec<u8>) -> Verdict {
        if !self.is_exact {
            return self.place.judge(message, envelope, payload, false);
        }
        match self.place.judge(message, envelope, payload.clone(), false) {
            Verdict::Match => match self.place.judge(message, envelope, payload, true) {
                Verdict::NoMatch => Verdict::Inexact,
                verdict => verdict,
            },
            verdict => verdict,
        }
    }
}

impl Place {
    fn judge(&self, message: &Message, envelope: Option<&[u8]>, payload: Vec<u8>, is_exact: bool) -> Verdict {
        // An envelope is binary, so any byte may seem to end a word.
        let is_in_envelope: bool = !is_exact
            && matches!((self, envelope), (Self::All(finder), Some(bytes)) if contains(finder, bytes.to_vec(), false));
        if is_in_envelope || self.matches_properties(message, is_exact) {
            return Verdict::Match;
        }
        let (Self::All(finder) | Self::Body(finder)) = self else { return Verdict::NoMatch };
        let is_whole: bool = payload.len() as u64 == message.body_bytes();
        let (mut content, is_all): (Vec<u8>, bool) = inflate(&payload, MAX_INFLATED_BYTES).unwrap_or((payload, true));
        if is_exact && !(is_whole && is_all) {
            // The last word may continue in the part that was not read.
            content.truncate(content.iter().rposition(|byte| !is_in_word(*byte)).map_or(0, |last| last + 1));
        }
        let is_found: bool = match unescape(&content) {
            // The backslash of an escaped letter would seem to end a word.
            Some(text) if is_exact => contains(finder, text, true),
            text => text.is_some_and(|text| contains(finder, text, false)) || contains(finder, content, is_exact),
        };
        match (is_found, is_whole && is_all) {
            (true, _) => Verdict::Match,
            (false, true) => Verdict::NoMatch,
            (false, false) => Verdict::Partial,
        }
    }

    fn matches_properties(&self, message: &Message, is_exact: bool) -> bool {
        match self {
            Self::Body(_) => false,
            Self::All(finder) => {
                let has_name: bool = finder.needle().contains(&b'=');
                let test = |Field { path, name, value }: Field<'_>| {
                    let is = |name: &str| [name, value].join("=").as_bytes().eq_ignore_ascii_case(finder.needle());
                    let is_named: bool =
                        has_name && (is(path.strip_prefix("headers.").unwrap_or(path)) || !is_exact && is(name));
                    let needs_name: bool = is_exact && COMMON_NUMBERS.contains(&path);
                    value != TABLE && (is_named || !needs_name && contains(finder, value.into(), is_exact))
                };
                contains(finder, message.routing_key.as_bytes().to_vec(), is_exact)
                    || any_field("", &properties_to_json(message), &test)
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
            Self::Header(path, value) => {
                let test = |own: Field<'_>| own.path == path && value.as_ref().is_none_or(|value| value == own.value);
                let all: Map<String, Value> = properties_to_json(message);
                all.get("headers").and_then(Value::as_object).is_some_and(|headers| any_field("", headers, &test))
            }
        }
    }
}

fn contains(finder: &Finder<'_>, mut text: Vec<u8>, as_words: bool) -> bool {
    text.make_ascii_lowercase();
    let needle: &[u8] = finder.needle();
    let is_whole = |at: usize| {
        let is_negative: bool = text[..at].ends_with(b"-") && needle.first().is_some_and(u8::is_ascii_digit);
        !is_negative
            && !continues_word(needle.first(), text[..at].iter().rev())
            && !continues_word(needle.last(), text[at + needle.len()..].iter())
    };
    finder.find_iter(&text).any(|at| !as_words || is_whole(at))
}

/// Every character outside ASCII counts as a letter.
fn is_letter_or_digit(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || !byte.is_ascii()
}

fn is_in_word(byte: u8) -> bool {
    is_letter_or_digit(byte) || CONNECTORS.contains(&byte)
}

/// Whether the word at one edge of a match continues beyond that edge.
fn continues_word<'a>(edge: Option<&u8>, beyond: impl Iterator<Item = &'a u8>) -> bool {
    let next: Option<&u8> = beyond.take(MAX_CONNECTORS + 1).find(|byte| !CONNECTORS.contains(byte));
    edge.is_some_and(|byte| is_in_word(*byte)) && next.is_some_and(|byte| is_letter_or_digit(*byte))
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

/// `outer` is empty or ends with a dot. The decoder of properties has bounded their depth.
fn any_field(outer: &str, fields: &Map<String, Value>, test: &impl Fn(Field<'_>) -> bool) -> bool {
    fields.iter().any(|(name, value)| any_value(&[outer, name].concat(), name, value, test))
}

fn any_value(path: &str, name: &str, value: &Value, test: &impl Fn(Field<'_>) -> bool) -> bool {
    match value {
        Value::Object(fields) => {
            test(Field { path, name, value: TABLE }) || any_field(&format!("{path}."), fields, test)
        }
        Value::Array(values) if !values.is_empty() => values.iter().any(|value| any_value(path, name, value, test)),
        Value::String(value) => test(Field { path, name, value }),
        other => test(Field { path, name, value: &other.to_string() }),
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use understudy_protocol::{BasicProperties, FieldTable, FieldValue};
    use understudy_record::ShortStr;

    use super::Verdict::{Inexact, Match, NoMatch, Partial};
    use super::*;
    use crate::request::readable::tests::gzip;

    fn judge(place: &str, text: &str, body: &[u8], unread: usize) -> Verdict {
        judge_with(Pattern::parse(text, place, false).unwrap(), body, unread)
    }

    fn judge_with(pattern: Pattern, body: &[u8], unread: usize) -> Verdict {
        let death = FieldValue::Table(FieldTable::new().with("reason", "rejected"));
        let headers = FieldTable::new().with("attempt", 12).with("x-death", FieldValue::Array(vec![death]));
        let properties = BasicProperties {
            headers: Some(headers.with("trace", FieldValue::Binary(Bytes::from_static(b"\xff\x01")))),
            message_id: Some(ShortStr::from_static("urn:uuid:0a-1b")),
            correlation_id: Some(ShortStr::from_static("cart-77")),
            delivery_mode: Some(2),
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
        pattern.judge(&message, Some(b"\xa1\x07subject"), body[..body.len() - unread].to_vec())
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
            (
                "header",
                "attempt attempt=12 x-death x-death.reason x-death.reason=rejected",
                "attempt=1 attempt= 12 message_id reason reason=rejected",
            ),
        ] {
            for (texts, expected) in [(matching, Match), (others, NoMatch)] {
                texts.split(' ').for_each(|text| assert_eq!(judge(place, text, b"Lovelace", 0), expected, "{text}"));
            }
        }
    }

    #[test]
    fn an_exact_search_takes_whole_words_and_tells_of_parts() {
        let exact = |place, text, body: &str, unread| {
            judge_with(Pattern::parse(text, place, true).unwrap(), body.as_bytes(), unread)
        };
        let body = r#"/pay?tenant=12&limit=100 order-1-b costs 1.5. M\u00fcller ERR_FULL"#;
        for (texts, expected) in [
            (
                "tenant=12 ORDER-1-B 1.5 müller cart-77 eu.paid attempt=12 x-death.reason=rejected correlation_id=cart-77",
                Match,
            ),
            ("tenant=1 t=1 order-1 1-b 5 ller m ERR_ cart-7 eu reason=rejected subject", Inexact),
            ("tenant=2 attempt=1", NoMatch),
        ] {
            texts.split(' ').for_each(|text| assert_eq!(exact("all", text, body, 0), expected, "{text}"));
        }
        assert_eq!(exact("body", "order-1", "order-10 order-1", 0), Match);
        assert_eq!(exact("body", "order-1", "for order-10", 1), Partial);
        assert_eq!(exact("header", "attempt=12", "", 0), Match);
        for (text, body) in [("2", "{}"), ("order-1", "order-1--b order-1__b"), ("5", r#"{"q":-5}"#)] {
            assert_eq!(exact("all", text, body, 0), Inexact, "{text}");
        }
        assert_eq!((exact("all", "delivery_mode=2", "", 0), exact("all", "-5", "[-5]", 0)), (Match, Match));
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
