//! `understudy top`: a live view of a cluster. It only reads.
//!
//! [`polling`] makes the requests in tasks of its own, so keys work while one hangs. [`screen`] and [`view`] hold the state
//! and handle keys without any I/O, and [`draw`] renders that state.

mod draw;
mod polling;
mod reading;
mod screen;
mod terminal;
#[cfg(test)]
mod tests;
mod view;

use std::io::{self, IsTerminal};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::ensure;

use crate::arguments::TopOptions;
use polling::Poller;
use screen::Screen;
use terminal::{Input, Terminal};

/// The age of stale data is shown in seconds.
const REDRAW_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) async fn run(TopOptions { vhost, set, interval, target }: TopOptions) -> anyhow::Result<ExitCode> {
    ensure!(
        io::stdin().is_terminal() && io::stdout().is_terminal() && std::env::var("TERM").as_deref() != Ok("dumb"),
        "top needs an interactive terminal; in a script, use `understudy problems` or `understudy queue list`"
    );
    let mut screen: Screen = Screen::new(vhost.as_deref(), set.as_deref());
    let mut poller: Poller = Poller::connect(target.try_into()?, Duration::from_secs(interval)).await?;
    let mut terminal: Terminal = Terminal::open()?;
    loop {
        poller.follow(screen.paths());
        terminal.draw(|frame| draw::screen(frame, &screen, Instant::now()))?;
        tokio::select! {
            input = terminal.input() => match input? {
                Input::Key(key) if screen.handle_key(key).is_break() => return Ok(ExitCode::SUCCESS),
                Input::Signal(code) => return Ok(code),
                Input::Key(_) | Input::Other => {}
            },
            update = poller.next() => screen.handle_update(update?, Instant::now()),
            () = tokio::time::sleep(REDRAW_INTERVAL) => {}
        }
    }
}
