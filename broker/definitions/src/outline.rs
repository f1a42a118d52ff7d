//! Reads large JSON one member at a time. A parsed tree can take ninety times the size of its text, so only small parts are parsed.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::{Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::Value;
use serde_json::value::RawValue;

/// Far more than a definitions file has sections, or a request has fields.
const MAX_MEMBERS: usize = 256;

/// Values in one part that is parsed. They take 24 MiB at most.
const MAX_VALUES: usize = 1 << 15;

/// The members of a JSON object, unparsed.
///
/// # Errors
/// If the text is not an object, or has too many members.
pub fn members(text: &str) -> serde_json::Result<BTreeMap<String, &RawValue>> {
    struct Members;
    impl<'a> Visitor<'a> for Members {
        type Value = BTreeMap<String, &'a RawValue>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a JSON object")
        }

        fn visit_map<A: MapAccess<'a>>(self, mut map: A) -> Result<Self::Value, A::Error> {
            let mut members = BTreeMap::new();
            while let Some((name, value)) = map.next_entry()? {
                members.insert(name, value);
                if members.len() > MAX_MEMBERS {
                    return Err(A::Error::custom(format!("the object has more than {MAX_MEMBERS} fields")));
                }
            }
            Ok(members)
        }
    }
    // The parser's error would quote a string in full.
    if text.trim_start().starts_with('"') {
        return Err(serde_json::Error::custom("expected a JSON object, not a string"));
    }
    let mut parser = serde_json::Deserializer::from_str(text);
    let members = parser.deserialize_map(Members)?;
    parser.end().map(|()| members)
}

/// Parses one part.
///
/// # Errors
/// If it has too many values, or is nested too deeply.
pub fn parse_part(part: &RawValue) -> Result<Value, String> {
    let is_text = part.get().starts_with('"');
    if !is_text && part.get().bytes().filter(|byte| b",[{".contains(byte)).count() > MAX_VALUES {
        return Err(format!("it is larger than {MAX_VALUES} JSON values"));
    }
    serde_json::from_str(part.get()).map_err(|error| error.to_string())
}

/// Calls `visit` with each element until it returns `false`. Returns `false` if `list` is not a list.
pub(crate) fn for_each_element<'a>(list: &'a RawValue, visit: impl FnMut(&'a RawValue) -> bool) -> bool {
    struct Elements<F>(F);
    impl<'a, F: FnMut(&'a RawValue) -> bool> Visitor<'a> for Elements<F> {
        type Value = ();

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a list")
        }

        fn visit_seq<A: SeqAccess<'a>>(mut self, mut elements: A) -> Result<(), A::Error> {
            while elements.next_element()?.is_some_and(&mut self.0) {}
            Ok(())
        }
    }
    let is_list = list.get().starts_with('[');
    if is_list {
        // The text is valid JSON, so the only error is that elements are left.
        _ = list.deserialize_seq(Elements(visit));
    }
    is_list
}
