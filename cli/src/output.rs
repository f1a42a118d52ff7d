//! Writes to standard output and formats tables. A closed pipe, as with `| head`, is not an error.

use std::fmt::Display;
use std::io::{self, ErrorKind, Write};

pub(crate) use understudy_text::columns;

use crate::progress;

pub(crate) fn print(text: &str) -> io::Result<()> {
    progress::suspend(|| print_to(&mut io::stdout().lock(), text))
}

pub(crate) fn warn(text: &str) {
    progress::suspend(|| eprintln!("warning: {}", understudy_text::escape(text)));
}

pub(crate) fn print_line(line: impl Display) -> io::Result<()> {
    print(&format!("{line}\n"))
}

/// Printed after a restore and a promotion.
pub(crate) const LINKS_PAUSED: &str = "any shovels, federation links and proxies are stopped in the new cluster; once the original \
                                       cluster runs none of them, start them with `understudy link resume`";

pub(crate) fn mebibytes(bytes: u64) -> String {
    format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20))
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
    fn a_closed_pipe_is_ignored_but_a_full_disk_is_an_error() {
        assert!(print_to(&mut Failing(ErrorKind::BrokenPipe), "x").is_ok());
        assert_eq!(print_to(&mut Failing(ErrorKind::StorageFull), "x").unwrap_err().kind(), ErrorKind::StorageFull);
        let mut out = Vec::new();
        print_to(&mut out, "x\ny").unwrap();
        assert_eq!(out, b"x\ny");
    }
}
