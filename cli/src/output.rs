//! What goes to standard output. Who reads it may have seen enough and gone (`| head`): that is no failure. It knows no formats.

use std::fmt::Display;
use std::io::{self, ErrorKind, Write};

/// As it is.
///
/// # Errors
/// If it cannot be written for another reason than that nobody reads any more.
pub(crate) fn print(text: &str) -> io::Result<()> {
    print_to(&mut io::stdout().lock(), text)
}

/// With a line break behind it.
///
/// # Errors
/// As [`print()`].
pub(crate) fn print_line(line: impl Display) -> io::Result<()> {
    print(&format!("{line}\n"))
}

fn print_to(out: &mut impl Write, text: &str) -> io::Result<()> {
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
        outcome => outcome,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Failing(ErrorKind);

    impl Write for Failing {
        fn write(&mut self, _: &[u8]) -> io::Result<usize> {
            Err(self.0.into())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_reader_that_has_gone_is_no_failure_and_a_full_disk_is() {
        assert!(print_to(&mut Failing(ErrorKind::BrokenPipe), "x").is_ok());
        assert_eq!(print_to(&mut Failing(ErrorKind::StorageFull), "x").unwrap_err().kind(), ErrorKind::StorageFull);
        let mut out = Vec::new();
        print_to(&mut out, "x\ny").unwrap();
        assert_eq!(out, b"x\ny");
    }
}
