//! Escaping of untrusted text for terminals and logs.

use std::borrow::Cow;

/// Replaces each character that could start a line, control a terminal or reorder the displayed text with its Rust escape,
/// such as `\n` or `\u{1b}`.
///
/// Backslashes stay as they are, so that regular expressions remain readable and escaping twice changes nothing. The result
/// is therefore for display only and cannot be decoded.
pub fn escape(text: &str) -> Cow<'_, str> {
    if !text.contains(needs_escape) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        if needs_escape(character) {
            escaped.extend(character.escape_default());
        } else {
            escaped.push(character);
        }
    }
    Cow::Owned(escaped)
}

/// Control characters, the Unicode line and paragraph separators, bidirectional overrides, and the byte-order mark.
fn needs_escape(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{feff}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped_once() {
        for (text, expected) in [
            ("a\nb\r\tc", r"a\nb\r\tc"),
            ("\x1b[2J\0\x7f", r"\u{1b}[2J\u{0}\u{7f}"),
            ("\u{9b}\u{2028}\u{202e}\u{feff}", r"\u{9b}\u{2028}\u{202e}\u{feff}"),
        ] {
            assert_eq!(escape(text), expected);
            assert_eq!(escape(expected), expected);
        }
    }

    #[test]
    fn printable_text_is_unchanged() {
        let text = r#"^amq\.'größe' "注文""#;
        assert_eq!(escape(text), text);
    }
}
