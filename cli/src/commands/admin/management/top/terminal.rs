//! Takes over the terminal, and restores it after an exit, an error, a signal or a panic.

use std::io;
use std::mem::ManuallyDrop;
use std::process::ExitCode;

use anyhow::Context;
use ratatui::backend::CrosstermBackend;
use ratatui::crossterm::event::{self, Event, KeyEvent};
use ratatui::crossterm::terminal::{EnterAlternateScreen, LeaveAlternateScreen, disable_raw_mode, enable_raw_mode};
use ratatui::crossterm::{cursor, execute};
use ratatui::{DefaultTerminal, Frame};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc;

const SIGNALS: [SignalKind; 4] =
    [SignalKind::hangup(), SignalKind::interrupt(), SignalKind::quit(), SignalKind::terminate()];
/// Further keys wait in the terminal's own buffer.
const MAX_WAITING_EVENTS: usize = 64;

pub(super) enum Input {
    Key(KeyEvent),
    /// With the status that a shell reports for it.
    Signal(ExitCode),
    /// For example a change of size.
    Other,
}

pub(super) struct Terminal {
    /// Its destructor would panic after a hangup, when it reports that it cannot show the cursor.
    output: ManuallyDrop<DefaultTerminal>,
    events: mpsc::Receiver<io::Result<Event>>,
    signals: Vec<Signal>,
}

impl Terminal {
    pub(super) fn open() -> io::Result<Self> {
        let (sender, events) = mpsc::channel(MAX_WAITING_EVENTS);
        let signals: Vec<Signal> = SIGNALS.into_iter().map(signal).collect::<io::Result<_>>()?;
        let output: DefaultTerminal = ratatui::Terminal::new(CrosstermBackend::new(io::stdout()))?;
        let terminal: Self = Self { output: ManuallyDrop::new(output), events, signals };
        // A release build aborts on a panic, without running destructors.
        let report = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            restore();
            report(panic);
        }));
        enable_raw_mode()?;
        execute!(io::stdout(), EnterAlternateScreen)?;
        std::thread::Builder::new().spawn(move || while sender.blocking_send(event::read()).is_ok() {})?;
        Ok(terminal)
    }

    /// Waiting keys are handled first, so that a held key does not queue up frames.
    pub(super) fn draw(&mut self, render: impl FnOnce(&mut Frame<'_>)) -> io::Result<()> {
        if self.events.is_empty() { self.output.draw(render).map(drop) } else { Ok(()) }
    }

    pub(super) async fn input(&mut self) -> anyhow::Result<Input> {
        let signalled = futures::future::select_all(self.signals.iter_mut().map(|signal| Box::pin(signal.recv())));
        tokio::select! {
            biased;
            (_, at, _) = signalled => Ok(Input::Signal(ExitCode::from(128 + SIGNALS[at].as_raw_value() as u8))),
            event = self.events.recv() => {
                let event: Event = event.context("cannot read the terminal")??;
                Ok(event.as_key_press_event().map_or(Input::Other, Input::Key))
            }
        }
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        restore();
    }
}

/// Errors mean that the terminal is gone.
fn restore() {
    _ = disable_raw_mode();
    _ = execute!(io::stdout(), LeaveAlternateScreen, cursor::Show);
}
