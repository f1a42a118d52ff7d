//! Shows the progress of a long command on standard error.
//!
//! A terminal gets one line with the elapsed time, which a thread redraws, so it also advances while a request hangs. If
//! steps are nested, the line shows the outermost one. Other outputs get a line at intervals, or nothing.

use std::collections::BTreeMap;
use std::io::{IsTerminal, Write};
use std::sync::{Mutex, MutexGuard, Once, PoisonError};
use std::time::{Duration, Instant};

use understudy_text::escape;

/// A step that ends sooner shows nothing.
const DELAY: Duration = Duration::from_millis(400);
const REDRAW_INTERVAL: Duration = Duration::from_millis(100);
/// Without a terminal, each update is a line in someone's log.
const SHOW_INTERVAL: Duration = Duration::from_secs(2);
const UPDATE_INTERVAL: Duration = Duration::from_secs(5);
const ERASE: &str = "\r\x1b[K";

static LINE: Mutex<Line> = Mutex::new(Line::new());

/// One step of a command. Its line is erased when this is dropped.
pub(crate) struct Progress {
    /// Its key in the terminal's line; `None` without a terminal.
    step: Option<u64>,
    began: Instant,
    reported: Option<Instant>,
}

impl Progress {
    pub(crate) fn new() -> Self {
        static REDRAWING: Once = Once::new();
        let began: Instant = Instant::now();
        let step: Option<u64> = std::io::stderr().is_terminal().then(|| {
            // The command also works without the thread.
            REDRAWING.call_once(|| _ = std::thread::Builder::new().spawn(redraw));
            line().begin(began)
        });
        Self { step, began, reported: None }
    }

    /// A step that is shown only on a terminal.
    pub(crate) fn on_terminal(text: &str) -> Self {
        let progress: Self = Self::new();
        progress.describe(text);
        progress
    }

    /// Changes the text on a terminal, and prints nothing elsewhere.
    pub(crate) fn describe(&self, text: &str) {
        if let Some(step) = self.step {
            line().describe(step, text);
        }
    }

    /// Without a terminal, prints the first text at once and later ones at intervals.
    pub(crate) fn show(&mut self, text: &str) {
        if self.step.is_some() || self.reported.is_none_or(|at| at.elapsed() >= SHOW_INTERVAL) {
            self.report(text);
        }
    }

    pub(crate) fn show_count(&mut self, done: u64, total: u64) {
        if let Some(percent) = (u128::from(done) * 100).checked_div(total.into()) {
            self.show(&format!("moving: {done} of {total} ({percent}%)"));
        }
    }

    /// For frequent calls. Without a terminal, a short step prints nothing.
    pub(crate) fn update(&mut self, text: impl FnOnce() -> String) {
        let is_due: bool = match self.step {
            Some(_) => self.reported.is_none_or(|at| at.elapsed() >= REDRAW_INTERVAL),
            None => self.reported.unwrap_or(self.began).elapsed() >= UPDATE_INTERVAL,
        };
        if is_due {
            self.report(&text());
        }
    }

    /// Without a terminal, prints every text.
    pub(crate) fn report(&mut self, text: &str) {
        self.reported = Some(Instant::now());
        if self.step.is_some() { self.describe(text) } else { write(&format!("{}\n", escape(text))) }
    }

    pub(crate) fn finish(self) {
        drop(self);
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if let Some(step) = self.step {
            write(line().end(step));
        }
    }
}

/// Keeps the line off the terminal while `print` runs, which must not use a [`Progress`].
pub(crate) fn suspend<T>(print: impl FnOnce() -> T) -> T {
    let mut line: MutexGuard<'_, Line> = line();
    write(line.erase());
    print()
}

/// The terminal's line. Its methods return what to write.
struct Line {
    /// When each step began, and its text. The outermost is first.
    steps: BTreeMap<u64, (Instant, String)>,
    drawn: Option<u64>,
}

impl Line {
    const fn new() -> Self {
        Self { steps: BTreeMap::new(), drawn: None }
    }

    fn begin(&mut self, now: Instant) -> u64 {
        let step: u64 = self.steps.last_key_value().map_or(0, |(last, _)| last + 1);
        self.steps.insert(step, (now, String::new()));
        step
    }

    fn describe(&mut self, step: u64, text: &str) {
        self.steps.entry(step).and_modify(|(_, shown)| *shown = escape(text).into_owned());
    }

    fn draw(&mut self, now: Instant) -> Option<String> {
        let (step, (began, text)) = self.steps.iter().find(|(_, (_, text))| !text.is_empty())?;
        let elapsed: Duration = Some(now.duration_since(*began)).filter(|elapsed| *elapsed >= DELAY)?;
        self.drawn = Some(*step);
        // Wrapping is off for the line, so that a long one can be erased too.
        Some(format!("{ERASE}\x1b[?7l[{} s] {text}\x1b[?7h", elapsed.as_secs()))
    }

    fn end(&mut self, step: u64) -> &'static str {
        self.steps.remove(&step);
        if self.drawn == Some(step) { self.erase() } else { "" }
    }

    fn erase(&mut self) -> &'static str {
        self.drawn.take().map_or("", |_| ERASE)
    }
}

fn line() -> MutexGuard<'static, Line> {
    LINE.lock().unwrap_or_else(PoisonError::into_inner)
}

fn redraw() {
    loop {
        std::thread::sleep(REDRAW_INTERVAL);
        write(&line().draw(Instant::now()).unwrap_or_default());
    }
}

/// The command continues if the output is closed.
fn write(text: &str) {
    _ = std::io::stderr().write_all(text.as_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_outermost_step_is_drawn_after_a_delay_and_erased_at_its_end() {
        let (mut line, now) = (Line::new(), Instant::now());
        let (outer, inner) = (line.begin(now), line.begin(now));
        line.describe(inner, "waiting");
        assert_eq!(line.draw(now), None);
        assert!(line.draw(now + DELAY).unwrap().contains("[0 s] waiting"));
        line.describe(outer, "purging a\nb");
        assert!(line.draw(now + Duration::from_secs(3)).unwrap().contains(r"[3 s] purging a\nb"));
        assert_eq!([line.end(inner), line.end(outer), line.erase()], ["", ERASE, ""]);
        assert_eq!(line.draw(now + DELAY), None);
    }
}
