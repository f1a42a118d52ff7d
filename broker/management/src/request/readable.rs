//! Makes a body readable: decompresses gzip and indents JSON. It never changes a number, a string or the order of keys.

use std::io::Read;

use flate2::bufread::MultiGzDecoder;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

/// The most that one body is decompressed to. A kilobyte of gzip can hold a megabyte.
pub(crate) const MAX_INFLATED_BYTES: usize = 4 << 20;

/// The most of one body that is decoded for display.
const MAX_SHOWN_BYTES: usize = 1 << 20;

/// Indentation grows with the square of the depth, so JSON that would grow more than this stays as it is.
const MAX_GROWTH: usize = 6;

/// Up to `limit` decompressed bytes, and whether that is the whole content. `None` unless the body starts like gzip.
pub(crate) fn inflate(body: &[u8], limit: usize) -> Option<(Vec<u8>, bool)> {
    if !body.starts_with(&[0x1f, 0x8b, 8]) {
        return None;
    }
    let mut content: Vec<u8> = Vec::new();
    let read: std::io::Result<usize> = MultiGzDecoder::new(body).take(limit as u64 + 1).read_to_end(&mut content);
    content.truncate(limit);
    Some((content, read.is_ok_and(|bytes| bytes <= limit)))
}

/// A message's field `decoded`, from up to `limit` bytes of content. `None` if there is nothing to decode.
pub(crate) fn decode(payload: &[u8], is_whole: bool, limit: usize) -> Option<Value> {
    let limit: usize = limit.min(MAX_SHOWN_BYTES);
    let string: Option<&[u8]> = amqp10_string(payload);
    let payload: &[u8] = string.unwrap_or(payload);
    let inflated: Option<(Vec<u8>, bool)> = inflate(payload, limit);
    let (content, is_cut): (&[u8], bool) = match &inflated {
        Some((content, is_all)) => (content, !is_whole || !is_all),
        None => (&payload[..payload.len().min(limit)], !is_whole || payload.len() > limit),
    };
    let text: &str = as_text(content, is_cut).filter(|text| !text.is_empty())?;
    let indented: Option<String> = indent(text, is_cut);
    let (gzip, json): (bool, bool) = (inflated.is_some(), indented.is_some());
    let text: &str = indented.as_deref().unwrap_or(text);
    (gzip || json || string.is_some()).then(|| json!({"text": text, "gzip": gzip, "json": json, "truncated": is_cut}))
}

/// The content of an `amqp-value` section that holds a string, which is how JMS sends text (AMQP 1.0, 3.2.8).
fn amqp10_string(body: &[u8]) -> Option<&[u8]> {
    match body.strip_prefix(&[0, 0x53, 0x77])? {
        [0xa1, _, text @ ..] | [0xb1, _, _, _, _, text @ ..] => Some(text),
        _ => None,
    }
}

/// If `is_cut`, the bytes may end inside a character.
pub(crate) fn as_text(bytes: &[u8], is_cut: bool) -> Option<&str> {
    match std::str::from_utf8(bytes) {
        Err(error) if is_cut && error.error_len().is_none() => std::str::from_utf8(&bytes[..error.valid_up_to()]).ok(),
        text => text.ok(),
    }
}

/// Changes only the white space between tokens.
fn indent(text: &str, is_cut: bool) -> Option<String> {
    let is_valid = || serde_json::from_str::<IgnoredAny>(text).err().is_none_or(|error| is_cut && error.is_eof());
    if !text.trim_start().starts_with(['{', '[']) || !is_valid() {
        return None;
    }
    let (mut out, mut depth, mut previous): (String, usize, char) = (String::new(), 0, ' ');
    let mut characters: std::str::Chars<'_> = text.chars();
    while let Some(token) = characters.find(|character| !character.is_ascii_whitespace()) {
        let (is_first, closes): (bool, bool) = (matches!(previous, '{' | '['), matches!(token, '}' | ']'));
        depth = (depth + usize::from(is_first)).saturating_sub(usize::from(closes));
        if is_first != closes || previous == ',' {
            out.push('\n');
            out.extend(std::iter::repeat_n("  ", depth));
        }
        out.push(token);
        match token {
            ':' => out.push(' '),
            '"' => copy_string(&mut characters, &mut out),
            _ => {}
        }
        if out.len() > MAX_GROWTH * text.len() {
            return None;
        }
        previous = token;
    }
    Some(out)
}

/// Copies up to and including the closing quote.
fn copy_string(characters: &mut std::str::Chars<'_>, out: &mut String) {
    while let Some(character) = characters.next() {
        out.push(character);
        match character {
            '\\' => out.extend(characters.next()),
            '"' => return,
            _ => {}
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn gzip(content: &[u8]) -> Vec<u8> {
        let mut packed = Vec::new();
        flate2::bufread::GzEncoder::new(content, flate2::Compression::fast()).read_to_end(&mut packed).unwrap();
        packed
    }

    #[test]
    fn indenting_keeps_every_token() {
        let text = indent(r#" {"z":[123456789012345678901234567890,1.10,{ }],"z":"\",: {\\"}"#, false).unwrap();
        let numbers = "{\n  \"z\": [\n    123456789012345678901234567890,\n    1.10,\n    {}\n  ],\n";
        assert_eq!(text, format!("{numbers}{}\n}}", r#"  "z": "\",: {\\""#));
        assert_eq!(indent(r#"["cu"#, true).unwrap(), "[\n  \"cu");
        for text in [r#"["cu"#, "[INFO] a b", "7", &("[".repeat(9000) + &"]".repeat(9000))] {
            assert_eq!(indent(text, false), None);
        }
    }

    #[test]
    fn an_amqp10_string_is_shown_as_text() {
        assert_eq!(decode(b"\0Sw\xa1\x02hi", true, 99).unwrap()["text"], "hi");
    }

    #[test]
    fn gzip_is_marked_as_truncated_if_it_is_too_long_or_damaged() {
        let packed = gzip("café".as_bytes());
        let shown = |text, truncated| Some(json!({"text": text, "gzip": true, "json": false, "truncated": truncated}));
        assert_eq!(decode(&packed, true, 5), shown("café", false));
        assert_eq!(decode(&packed, true, 4), shown("caf", true));
        assert_eq!(decode(&packed[..packed.len() - 1], true, 99), shown("café", true));
        assert_eq!([decode(&gzip(b"\xff"), true, 9), decode(b"plain", true, 9)], [None, None]);
    }
}
