//! The broker's log format: one line per event on standard error.
//!
//! Messages and fields contain names that clients and administrators chose. They are escaped here, so that no call site can
//! forget to.

use std::fmt;

use tracing_subscriber::EnvFilter;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};

/// Installs the process's logger. `RUST_LOG` overrides the default filter.
pub fn init_logging() {
    let filter = EnvFilter::try_from_default_env()
        .unwrap_or_else(|_| EnvFilter::new("info,kube_client=warn,tower=warn,h2=warn"));
    tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        .with_ansi(false)
        .fmt_fields(EscapedFields)
        .init();
}

struct EscapedFields;

impl<'writer> FormatFields<'writer> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'writer>, fields: R) -> fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&understudy_text::escape(&text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_and_fields_stay_on_one_line() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let logger = tracing_subscriber::fmt().with_writer(file.reopen().unwrap()).with_ansi(false);
        let logger = logger.without_time().with_target(false).fmt_fields(EscapedFields).finish();
        let (queue, user) = ("a\r\nERROR forged", "b\x1b[2J");
        tracing::subscriber::with_default(logger, || tracing::error!(%user, count = 1, "queue {queue} is missing"));
        let log = std::fs::read_to_string(file.path()).unwrap();
        assert_eq!(log, "ERROR queue a\\r\\nERROR forged is missing user=b\\u{1b}[2J count=1\n");
    }
}
