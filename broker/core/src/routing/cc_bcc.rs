//! The `CC` and `BCC` headers, which give a message additional routing keys. `BCC` is removed from the headers, and
//! [`bcc_storage`] stores its keys.

use std::sync::Arc;

use bytes::Bytes;
use understudy_protocol::{BasicProperties, FieldTable, FieldValue, Properties};
use understudy_record::{Message, ShortStr};

use crate::bounds::MAX_COPIES;
use crate::error::{Failure, precondition_failed};
use crate::routing::bcc_storage;

pub(crate) const CC: &str = "CC";
const BCC: &str = "BCC";

/// Returns the additional routing keys, in no particular order, and the rewritten properties if `BCC` was removed. With
/// `keep_blind`, those properties store the `BCC` keys.
///
/// # Errors
/// If either header is not an array, or they have more than [`MAX_COPIES`] keys together. Elements that are not
/// strings, or are too long for a routing key, are ignored.
pub(crate) fn of(properties: &Properties, keep_blind: bool) -> Result<(Vec<ShortStr>, Option<Bytes>), Failure> {
    if !properties.has_headers() || !may_be_in(properties.as_bytes()) {
        return Ok((Vec::new(), None));
    }
    let mut headers = properties.headers().unwrap_or_default();
    let (mut all, blind) = (keys(&headers, CC)?, keys(&headers, BCC)?);
    all.extend_from_slice(&blind);
    if all.len() > MAX_COPIES {
        let count = all.len();
        return Err(precondition_failed(format!(
            "invalid message: {count} routing keys in the headers CC and BCC, the limit is {MAX_COPIES}"
        )));
    }
    if !headers.contains(BCC) {
        return Ok((all, None));
    }
    headers.remove(BCC);
    let stripped = BasicProperties { headers: Some(headers), ..properties.decode() }.encode();
    Ok((all, Some(bcc_storage::attach(stripped.as_bytes(), if keep_blind { &blind } else { &[] }))))
}

/// Turns the stored `BCC` keys into the header again, for a message that goes to another fragment of its queue.
pub(crate) fn restore_header(message: &mut Arc<Message>) {
    let keys = bcc_storage::read(&message.properties);
    bcc_storage::hide(message);
    if !keys.is_empty() {
        let keys = FieldValue::Array(keys.iter().map(|key| FieldValue::Text(key.bytes().clone())).collect());
        let restored = Properties::from_raw(message.properties.clone()).with_header(BCC, keys);
        Arc::make_mut(message).properties = restored.as_bytes().clone();
    }
}

/// The routing keys in one header, without a limit on their number.
///
/// # Errors
/// If the header is not an array.
pub(crate) fn keys(headers: &FieldTable, header: &str) -> Result<Vec<ShortStr>, Failure> {
    let Some(value) = headers.get(header) else { return Ok(Vec::new()) };
    let listed = value.as_array().ok_or_else(|| {
        let kind = value.type_name();
        precondition_failed(format!("invalid message: {{unacceptable_type_in_header,\"{header}\",{kind}}}"))
    })?;
    let texts = listed.iter().filter(|value| matches!(value, FieldValue::Text(_))).filter_map(FieldValue::as_bytes);
    Ok(texts.filter_map(|text| ShortStr::new(text.clone())).collect())
}

/// Searches the raw bytes for a length-prefixed header name. Few messages have these headers, and the search is much
/// cheaper than decoding.
fn may_be_in(properties: &[u8]) -> bool {
    properties.windows(3).any(|octets| matches!(octets, b"\x02CC" | b"\x03BC"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(properties: &Properties) -> Result<(Vec<ShortStr>, Option<Bytes>), Failure> {
        super::of(properties, true)
    }

    fn with(headers: FieldTable) -> Properties {
        BasicProperties { headers: Some(headers), delivery_mode: Some(2), ..BasicProperties::default() }.encode()
    }

    fn list(texts: &[&'static str]) -> FieldValue {
        FieldValue::Array(texts.iter().map(|text| FieldValue::Text(Bytes::from_static(text.as_bytes()))).collect())
    }

    #[test]
    fn both_headers_route_and_one_is_taken_off() {
        let headers = FieldTable::new().with("a", 1_i32).with("CC", list(&["x", "y"])).with("BCC", list(&["z"]));
        let (keys, stripped) = of(&with(headers)).unwrap();
        assert_eq!(keys, ["x", "y", "z"].map(ShortStr::from_static));
        let stripped = Properties::from_raw(stripped.unwrap());
        assert!(stripped.is_persistent());
        assert_eq!(stripped.headers(), Some(FieldTable::new().with("a", 1_i32).with("CC", list(&["x", "y"]))));
    }

    #[test]
    fn what_is_no_text_or_too_long_counts_for_nothing() {
        let long = FieldValue::Text(Bytes::from(vec![b'k'; 256]));
        let mixed = FieldValue::Array(vec![FieldValue::I32(1), long, FieldValue::Text(Bytes::from_static(b"k"))]);
        assert_eq!(of(&with(FieldTable::new().with("CC", mixed))).unwrap(), (vec![ShortStr::from_static("k")], None));
    }

    #[test]
    fn a_header_that_is_no_list_is_refused() {
        for (header, value) in [("CC", list(&["x"])), ("BCC", list(&[]))] {
            assert!(of(&with(FieldTable::new().with(header, value))).is_ok());
        }
        let Err(failure) = of(&with(FieldTable::new().with("BCC", FieldValue::Text(Bytes::from_static(b"x"))))) else {
            panic!("it was taken")
        };
        assert!(format!("{failure:?}").contains(r#"{unacceptable_type_in_header,\"BCC\",longstr}"#), "{failure:?}");
    }

    #[test]
    fn both_headers_together_name_so_many_and_no_more() {
        let of = |cc: usize, bcc: usize| {
            let headers = FieldTable::new().with("CC", list(&vec!["k"; cc])).with("BCC", list(&vec!["k"; bcc]));
            of(&with(headers)).map(|(keys, _)| keys.len()).map_err(|failure| failure.text())
        };
        assert_eq!(of(MAX_COPIES - 1, 1), Ok(MAX_COPIES));
        let text =
            "PRECONDITION_FAILED - invalid message: 1025 routing keys in the headers CC and BCC, the limit is 1024";
        assert_eq!(of(MAX_COPIES, 1), Err(text.to_owned()));
        assert_eq!(of(0, MAX_COPIES + 1), Err(text.to_owned()));
    }

    #[test]
    fn a_value_that_looks_like_the_header_is_none() {
        let headers = FieldTable::new().with("a", FieldValue::Text(Bytes::from_static(b"\x02CC \x03BCC")));
        let properties = with(headers);
        assert!(may_be_in(properties.as_bytes()));
        assert_eq!(of(&properties).unwrap(), (Vec::new(), None));
        assert_eq!(of(&Properties::EMPTY).unwrap(), (Vec::new(), None));
    }
}
