//! Text that users supply. [`decode`] reads a file as editors and shells save it; [`escape`] makes a name safe to print in a
//! terminal or a log.
//!
//! The crate opens no files and knows no file formats.

mod decode;
mod escape;

pub use decode::{DecodeError, decode, decode_lossy, read_line};
pub use escape::escape;
