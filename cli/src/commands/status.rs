//! `understudy status`: prints a cluster's summary as text or JSON, once or continuously.

use std::io::{IsTerminal, Write};
use std::process::ExitCode;
use std::time::Duration;

use understudy_text::escape;

use crate::arguments::StatusOptions;
use crate::kubernetes::Kubernetes;
use crate::output;
use crate::summary::{self, Summary, View};

/// The refresh interval of `--watch`, about as fast as anyone can read.
const INTERVAL: Duration = Duration::from_millis(500);

pub(crate) async fn run(options: StatusOptions) -> anyhow::Result<ExitCode> {
    if let Some(dir) = &options.dir {
        return show(&options, async || summary::local::summary(dir).await).await;
    }
    let kubernetes = Kubernetes::connect(&options.kube_options).await?;
    show(&options, async || summary::kubernetes::summary(&kubernetes, options.name.as_deref()).await).await
}

async fn show(options: &StatusOptions, read: impl AsyncFn() -> anyhow::Result<Summary>) -> anyhow::Result<ExitCode> {
    let view = || View { now: time::OffsetDateTime::now_utc(), colour: wants_colour(), failovers: options.failovers };
    let summary = read().await?; // with --watch too, so that a wrong name is an error
    if options.watch {
        watch(read, view).await?;
    } else if options.as_json() {
        output::print_line(serde_json::to_string_pretty(&summary)?)?;
    } else {
        output::print(&summary.to_text(&view()))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// See no-color.org.
fn wants_colour() -> bool {
    std::io::stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
}

/// Redraws the status on a terminal; otherwise prints one line for each change. Errors are printed and retried.
async fn watch(read: impl AsyncFn() -> anyhow::Result<Summary>, view: impl Fn() -> View) -> anyhow::Result<()> {
    let is_terminal = std::io::stdout().is_terminal();
    let mut shown = String::new();
    loop {
        let text = match read().await {
            Ok(summary) if is_terminal => summary.to_text(&view()),
            Ok(summary) => summary.to_line(),
            Err(error) => format!("{}\n", escape(&format!("{error:#}"))),
        };
        if text != shown {
            let mut out = std::io::stdout().lock();
            let drawn = if is_terminal { write!(out, "{}{text}", erase(&shown)) } else { write!(out, "{text}") };
            if drawn.and_then(|()| out.flush()).is_err() {
                return Ok(()); // the output was closed
            }
            shown = text;
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// The escape sequence that erases text that was just printed.
fn erase(shown: &str) -> String {
    match shown.lines().count() {
        0 => String::new(),
        lines => format!("\x1b[{lines}A\x1b[J"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_printed_line_is_erased() {
        assert_eq!(erase(""), "");
        assert_eq!(erase("a\nb\n"), "\x1b[2A\x1b[J");
    }
}
