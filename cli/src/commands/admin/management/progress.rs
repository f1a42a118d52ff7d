//! Shows the progress of a long command on standard error: one line that is redrawn on a terminal, or else a line at
//! intervals.

use std::io::{IsTerminal, Write};
use std::time::{Duration, Instant};

use understudy_text::escape;

const TERMINAL_INTERVAL: Duration = Duration::from_millis(100);
/// Without a terminal, each update is a line in someone's log.
const LOG_INTERVAL: Duration = Duration::from_secs(2);

pub(super) struct Progress {
    is_terminal: bool,
    shown_at: Option<Instant>,
}

impl Progress {
    pub(super) fn new() -> Self {
        Self { is_terminal: std::io::stderr().is_terminal(), shown_at: None }
    }

    pub(super) fn show_count(&mut self, done: u64, total: u64) {
        if let Some(percent) = (u128::from(done) * 100).checked_div(total.into()) {
            self.show(&format!("moving: {done} of {total} ({percent}%)"));
        }
    }

    pub(super) fn show(&mut self, text: &str) {
        let interval = if self.is_terminal { TERMINAL_INTERVAL } else { LOG_INTERVAL };
        if self.shown_at.is_some_and(|at| at.elapsed() < interval) {
            return;
        }
        self.shown_at = Some(Instant::now());
        // Wrapping is off for the line, so that a long one can be erased too.
        let (start, end) = if self.is_terminal { ("\r\x1b[K\x1b[?7l", "\x1b[?7h") } else { ("", "\n") };
        // The command continues if the output is closed.
        _ = std::io::stderr().write_all(format!("{start}{}{end}", escape(text)).as_bytes());
    }

    pub(super) fn finish(self) {
        if self.is_terminal && self.shown_at.is_some() {
            _ = write!(std::io::stderr(), "\r\x1b[K");
        }
    }
}
