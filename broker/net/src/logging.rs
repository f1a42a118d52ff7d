//! A process's log: one line per event on standard error, as text or JSON.
//!
//! Messages and fields contain names that clients and administrators chose. They are escaped here, so that no call site can
//! forget to.

use std::fmt;

use clap::ValueEnum;
use tracing::{Dispatch, Event, Subscriber};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields, MakeWriter};
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// One human-readable line per event.
    Text,
    /// One JSON object per line, with the keys timestamp, level, fields and target.
    Json,
}

/// Installs the process's logger with the text format.
pub fn init_logging() {
    init_logging_as(LogFormat::Text);
}

/// Installs the process's logger. `RUST_LOG` overrides the default filter.
pub fn init_logging_as(format: LogFormat) {
    let filter = EnvFilter::try_from_default_env()
        .unwrap_or_else(|_| EnvFilter::new("info,kube_client=warn,tower=warn,h2=warn"));
    logger(format, filter, std::io::stderr).init();
}

fn logger<W>(format: LogFormat, filter: EnvFilter, writer: W) -> Dispatch
where
    W: for<'writer> MakeWriter<'writer> + Send + Sync + 'static,
{
    let builder = tracing_subscriber::fmt().with_env_filter(filter).with_writer(writer).with_ansi(false);
    match format {
        LogFormat::Text => builder.fmt_fields(EscapedFields).finish().into(),
        LogFormat::Json => builder.json().map_event_format(EscapedJson).finish().into(),
    }
}

struct EscapedFields;

impl<'writer> FormatFields<'writer> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'writer>, fields: R) -> fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&understudy_text::escape(&text))
    }
}

/// JSON requires escapes only for ASCII control characters. This also escapes the others that the text format does,
/// such as line separators and bidirectional overrides. The decoded values do not change.
struct EscapedJson<F>(F);

impl<S, N, F> FormatEvent<S, N> for EscapedJson<F>
where
    S: Subscriber + for<'span> LookupSpan<'span>,
    N: for<'writer> FormatFields<'writer> + 'static,
    F: FormatEvent<S, N>,
{
    fn format_event(&self, context: &FmtContext<'_, S, N>, mut writer: Writer<'_>, event: &Event<'_>) -> fmt::Result {
        let mut line = String::new();
        self.0.format_event(context, Writer::new(&mut line), event)?;
        for character in line.trim_end_matches('\n').chars() {
            let mut buffer = [0; 4];
            let text: &str = character.encode_utf8(&mut buffer);
            if understudy_text::escape(text) == text {
                writer.write_str(text)?;
            } else {
                text.encode_utf16().try_for_each(|unit| write!(writer, "\\u{unit:04x}"))?;
            }
        }
        writeln!(writer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUEUE: &str = "a\r\nERROR forged";
    const USER: &str = "b\x1b[2J\u{9b}\u{2028}\u{202e}é";

    fn logged(format: LogFormat) -> String {
        let file = tempfile::NamedTempFile::new().unwrap();
        let logger = logger(format, EnvFilter::new("info"), file.reopen().unwrap());
        tracing::dispatcher::with_default(&logger, || {
            tracing::error!(target: "test", user = %USER, count = 1, "queue {QUEUE} is missing");
        });
        std::fs::read_to_string(file.path()).unwrap()
    }

    #[test]
    fn messages_and_fields_stay_on_one_line() {
        let log = logged(LogFormat::Text);
        let (_timestamp, event) = log.split_once(' ').unwrap();
        assert_eq!(
            event,
            "ERROR test: queue a\\r\\nERROR forged is missing user=b\\u{1b}[2J\\u{9b}\\u{2028}\\u{202e}é count=1\n"
        );
    }

    #[test]
    fn json_is_one_escaped_line_that_decodes_to_the_original_text() {
        let log = logged(LogFormat::Json);
        let line = log.strip_suffix('\n').unwrap();
        assert_eq!(understudy_text::escape(line), line);
        let mut event: serde_json::Value = serde_json::from_str(line).unwrap();
        assert!(event.as_object_mut().unwrap().remove("timestamp").unwrap().is_string());
        let fields = serde_json::json!({"message": format!("queue {QUEUE} is missing"), "user": USER, "count": 1});
        assert_eq!(event, serde_json::json!({"level": "ERROR", "fields": fields, "target": "test"}));
    }
}
