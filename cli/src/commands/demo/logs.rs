//! Searches the brokers' logs for errors and panics.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};

use understudy_record::ReplicaName;

use crate::local::Directory;

/// Per broker. The first errors usually explain the rest.
const MAX_SHOWN: usize = 10;
/// Longer lines are searched in pieces.
const MAX_LINE_BYTES: u64 = 8192;

pub(crate) fn errors(directory: &Directory, brokers: &[String]) -> Vec<String> {
    let mut found = Vec::new();
    for name in brokers {
        match File::open(directory.log(&ReplicaName::new(name))).and_then(|log| errors_in(BufReader::new(log))) {
            Ok(errors) => found.extend(errors.into_iter().map(|line| format!("{name} logged an error: {line}"))),
            Err(error) => found.push(format!("cannot read the log of {name}: {error}")),
        }
    }
    found
}

fn errors_in(mut log: impl BufRead) -> io::Result<Vec<String>> {
    let mut errors = Vec::new();
    let mut line = Vec::new();
    while errors.len() < MAX_SHOWN {
        line.clear();
        if (&mut log).take(MAX_LINE_BYTES).read_until(b'\n', &mut line)? == 0 {
            break;
        }
        let text = String::from_utf8_lossy(&line);
        if text.contains(" ERROR ") || text.contains("panicked at") {
            errors.push(text.trim_end().to_string());
        }
    }
    Ok(errors)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_and_panics_are_found_and_warnings_are_not() {
        let log = "12:00 WARN a: late\n12:01 ERROR b: lost\nthread 'core' panicked at x.rs:1:1\nERRORS 0\n";
        assert_eq!(errors_in(log.as_bytes()).unwrap(), ["12:01 ERROR b: lost", "thread 'core' panicked at x.rs:1:1"]);
        let endless = " ERROR x\n".repeat(MAX_SHOWN * 2);
        assert_eq!(errors_in(endless.as_bytes()).unwrap().len(), MAX_SHOWN);
    }
}
