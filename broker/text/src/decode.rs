//! Decoding of text files: UTF-8, or UTF-16 with a byte-order mark.

use std::io::{self, BufRead, ErrorKind};

use encoding_rs::{Encoding, UTF_8};

const BYTE_ORDER_MARK: char = '\u{feff}';

/// Why bytes are not text. The message names no content, because the file may hold secrets.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    #[error("line {line} is not valid {encoding}; save the file as UTF-8")]
    Invalid { line: usize, encoding: &'static str },
    #[error("the file has zero bytes, as in UTF-32 or in UTF-16 without a byte-order mark; save it as UTF-8")]
    ZeroBytes,
}

/// Returns the text of a file without byte-order marks. Lines end with LF or CRLF, as [`str::lines`] expects.
///
/// # Errors
/// If the bytes are not text in one of those encodings.
pub fn decode(bytes: &[u8]) -> Result<String, DecodeError> {
    let (text, encoding, has_errors) = UTF_8.decode(bytes);
    let text: String = normalize(&text)?;
    if has_errors {
        let line: usize = text.lines().take_while(|line| !line.contains(char::REPLACEMENT_CHARACTER)).count() + 1;
        return Err(DecodeError::Invalid { line, encoding: encoding.name() });
    }
    Ok(text)
}

/// Like [`decode`], but replaces what is invalid. For PEM files, whose comments may be in any 8-bit encoding.
///
/// # Errors
/// If the text has zero bytes.
pub fn decode_lossy(bytes: &[u8]) -> Result<String, DecodeError> {
    normalize(&UTF_8.decode(bytes).0)
}

/// Reads and decodes the first line, without its line ending. UTF-8 input is not read beyond that line, so a terminal or an
/// open pipe does not block. The caller bounds `input`.
///
/// # Errors
/// If reading fails, or with [`ErrorKind::InvalidData`] if [`decode`] does.
pub fn read_line(mut input: impl BufRead) -> io::Result<String> {
    let mut bytes = Vec::new();
    input.read_until(b'\n', &mut bytes)?;
    if Encoding::for_bom(&bytes).is_some_and(|(encoding, _)| encoding != UTF_8) {
        // In UTF-16 that byte is only half of a character, and not necessarily of a line feed.
        input.read_to_end(&mut bytes)?;
    }
    let text = decode(&bytes).map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
    Ok(text.lines().next().unwrap_or_default().trim_end_matches('\r').to_owned())
}

/// Removes byte-order marks from the start of every line, because concatenated files (a certificate chain) have one each.
/// In a file without any LF, CR is the line ending.
fn normalize(text: &str) -> Result<String, DecodeError> {
    if text.contains('\0') {
        return Err(DecodeError::ZeroBytes);
    }
    let text: String = text.split_inclusive('\n').map(|line| line.trim_start_matches(BYTE_ORDER_MARK)).collect();
    Ok(if text.contains('\n') { text } else { text.replace('\r', "\n") })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The text in every supported encoding.
    fn encodings(text: &str) -> Vec<Vec<u8>> {
        let marked = format!("\u{feff}{text}");
        let utf16 = |bytes: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(bytes).collect();
        vec![text.into(), marked.clone().into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)]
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
            (&b"a\ngr\xf6\xdfe"[..], DecodeError::Invalid { line: 2, encoding: "UTF-8" }),
            (b"\xff\xfea\0b", DecodeError::Invalid { line: 1, encoding: "UTF-16LE" }),
            (b"\xff\xfe\x3d\xd8a\0", DecodeError::Invalid { line: 1, encoding: "UTF-16LE" }),
            (b"\xff\xfe\0\0a\0\0\0", DecodeError::ZeroBytes),
            (b"g\0r\0\xf6\0", DecodeError::ZeroBytes),
            (b"\0\0\0a", DecodeError::ZeroBytes),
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
