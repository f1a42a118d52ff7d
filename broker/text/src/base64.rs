//! Base64 as other tools write it: wrapped into lines, with or without padding, in either alphabet.

use base64::engine::DecodePaddingMode;
use base64::engine::general_purpose::{GeneralPurpose, GeneralPurposeConfig};
use base64::{Engine, alphabet};

const UNPADDED: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::RequireNone),
);

/// `None` if the text is not Base64.
pub fn decode_base64(text: &str) -> Option<Vec<u8>> {
    let standard = |byte| match byte {
        b'-' => b'+',
        b'_' => b'/',
        byte => byte,
    };
    let digits = text.trim_end_matches(|it: char| it == '=' || it.is_ascii_whitespace()).bytes();
    UNPADDED.decode(digits.filter(|byte| !byte.is_ascii_whitespace()).map(standard).collect::<Vec<_>>()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ordinary_variations_are_accepted() {
        for text in ["+/8A/w==", "+/8A/w", "-_8A_w", " +/8A\r\n/w==\n"] {
            assert_eq!(decode_base64(text), Some(vec![0xfb, 0xff, 0, 0xff]), "{text:?}");
        }
        for text in ["!", "A", "AA==AA=="] {
            assert_eq!(decode_base64(text), None, "{text}");
        }
    }
}
