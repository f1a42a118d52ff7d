//! Decoding of text files: UTF-8 or UTF-16, with or without a byte-order mark.

use std::io::{self, BufRead, ErrorKind};

const BYTE_ORDER_MARK: char = '\u{feff}';

/// Why bytes are not text. The message names no content, because the file may hold secrets.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    #[error("line {line} is not valid UTF-8; save the file as UTF-8")]
    InvalidUtf8 { line: usize },
    #[error("the file starts as UTF-16 but is not valid UTF-16; save it as UTF-8")]
    InvalidUtf16,
    #[error("the file is encoded as UTF-32; save it as UTF-8")]
    Utf32,
}

#[derive(Clone, Copy)]
enum Encoding {
    Utf8,
    /// With the function that reads a code unit in the file's byte order.
    Utf16(fn([u8; 2]) -> u16),
    Utf32,
}

/// Returns the text of a file without byte-order marks. Lines end with LF or CRLF, as [`str::lines`] expects.
///
/// # Errors
/// If the bytes are neither UTF-8 nor UTF-16.
pub fn decode(bytes: &[u8]) -> Result<String, DecodeError> {
    match encoding(bytes) {
        Encoding::Utf8 => str::from_utf8(bytes).map(normalize).map_err(|error| {
            let line = bytes[..error.valid_up_to()].split(|byte| *byte == b'\n').count();
            DecodeError::InvalidUtf8 { line }
        }),
        Encoding::Utf16(unit) => {
            let (pairs, []) = bytes.as_chunks::<2>() else { return Err(DecodeError::InvalidUtf16) };
            let text: Result<String, _> = char::decode_utf16(pairs.iter().copied().map(unit)).collect();
            text.map(|text| normalize(&text)).map_err(|_| DecodeError::InvalidUtf16)
        }
        Encoding::Utf32 => Err(DecodeError::Utf32),
    }
}

/// Like [`decode`], but replaces invalid UTF-8. For PEM files, whose comments may be in any 8-bit encoding.
///
/// # Errors
/// If the bytes are UTF-32 or invalid UTF-16.
pub fn decode_lossy(bytes: &[u8]) -> Result<String, DecodeError> {
    match decode(bytes) {
        Err(DecodeError::InvalidUtf8 { .. }) => Ok(normalize(&String::from_utf8_lossy(bytes))),
        decoded => decoded,
    }
}

/// Reads and decodes the first line, without its line ending. UTF-8 input is not read beyond that line, so a terminal or an
/// open pipe does not block. The caller bounds `input`.
///
/// # Errors
/// If reading fails, or with [`ErrorKind::InvalidData`] if [`decode`] does.
pub fn read_line(mut input: impl BufRead) -> io::Result<String> {
    let mut bytes = Vec::new();
    input.read_until(b'\n', &mut bytes)?;
    if matches!(encoding(&bytes), Encoding::Utf16(_)) {
        // In UTF-16 that byte is only half of a character, and not necessarily of a line feed.
        input.read_to_end(&mut bytes)?;
    }
    let text = decode(&bytes).map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
    Ok(text.lines().next().unwrap_or_default().trim_end_matches('\r').to_owned())
}

/// Without a byte-order mark, the zero bytes of an ASCII first character reveal UTF-16 and UTF-32.
fn encoding(bytes: &[u8]) -> Encoding {
    match bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] | [1..=0x7f, 0, 0, 0, ..] | [0, 0, 0, 1..=0x7f, ..] => {
            Encoding::Utf32
        }
        [0xff, 0xfe, ..] | [1..=0x7f, 0, ..] => Encoding::Utf16(u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, 1..=0x7f, ..] => Encoding::Utf16(u16::from_be_bytes),
        _ => Encoding::Utf8,
    }
}

/// Removes byte-order marks from the start of every line, because concatenated files (a certificate chain) have one each.
/// In a file without any LF, CR is the line ending.
fn normalize(text: &str) -> String {
    let text: String = text.split_inclusive('\n').map(|line| line.trim_start_matches(BYTE_ORDER_MARK)).collect();
    if text.contains('\n') { text } else { text.replace('\r', "\n") }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The text in every supported encoding.
    fn encodings(text: &str) -> Vec<Vec<u8>> {
        let both = [text.to_owned(), format!("\u{feff}{text}")];
        let encode = |text: &String| {
            let utf16 = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect();
            [text.as_bytes().to_vec(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)]
        };
        both.iter().flat_map(encode).collect()
    }

    #[test]
    fn every_encoding_and_line_ending_gives_the_same_lines() {
        for ending in ["\n", "\r\n", "\r"] {
            for bytes in encodings(&format!("größe{ending}🐇{ending}")) {
                assert_eq!(decode(&bytes).unwrap().lines().collect::<Vec<_>>(), ["größe", "🐇"], "{bytes:?}");
            }
        }
        assert_eq!(decode(b"").unwrap(), "");
    }

    #[test]
    fn concatenated_files_lose_every_byte_order_mark() {
        assert_eq!(decode("\u{feff}a\r\n\u{feff}b\u{feff}\n".as_bytes()).unwrap(), "a\r\nb\u{feff}\n");
    }

    #[test]
    fn other_encodings_are_named() {
        for (bytes, expected) in [
            (&b"a\ngr\xf6\xdfe"[..], DecodeError::InvalidUtf8 { line: 2 }),
            (b"\xff\xfea\0b", DecodeError::InvalidUtf16),
            (b"\xff\xfe\x3d\xd8a\0", DecodeError::InvalidUtf16),
            (b"\xff\xfe\0\0a\0\0\0", DecodeError::Utf32),
            (b"\0\0\0a", DecodeError::Utf32),
        ] {
            assert_eq!(decode(bytes), Err(expected));
        }
        assert_eq!(decode_lossy(b"\xef\xbb\xbfgr\xf6\nb").unwrap(), "gr\u{fffd}\nb");
    }

    #[test]
    fn the_first_line_is_read_in_every_encoding() {
        // U+010A contains the byte of a line feed in UTF-16.
        for text in ["s\u{10a} t", "s\u{10a} t\n", "s\u{10a} t\r\nnext\r\n"] {
            for bytes in encodings(text) {
                assert_eq!(read_line(bytes.as_slice()).unwrap(), "s\u{10a} t", "{bytes:?}");
            }
        }
        let mut input = &b"first\nsecond"[..];
        assert_eq!(read_line(&mut input).unwrap(), "first");
        assert_eq!(input, b"second");
    }
}
