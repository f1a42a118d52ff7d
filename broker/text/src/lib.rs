//! Text that users supply. [`decode`] reads a file as editors and shells save it, and [`decode_base64`] what tools
//! encode. [`escape`] makes a name safe to print in a terminal or a log, and [`columns`] formats tables. [`url`]
//! splits AMQP URLs.
//!
//! The crate opens no files and knows no file formats.

mod base64;
mod decode;
mod escape;
mod table;
pub mod url;

pub use self::base64::decode_base64;
pub use decode::{DecodeError, decode, decode_lossy, read_line};
pub use escape::escape;
pub use table::{columns, columns_with_numbers};
