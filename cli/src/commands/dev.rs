//! `understudy dev`: runs a local cluster and prints its events until SIGINT or SIGTERM.

use std::io::Write;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

use crate::arguments::DevOptions;
use crate::local::{Config, Event, LocalCluster};

/// Limits the wait for the last events to be printed, in case the output is blocked.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) async fn run(options: DevOptions) -> anyhow::Result<ExitCode> {
    let config = Config::try_from(&options)?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let (cluster, events) = LocalCluster::start(config).await?;
    let printer = print_events(events, options.json);
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    eprintln!("stopping");
    cluster.stop().await;
    // All senders are gone, so the printer ends unless its output is blocked.
    let deadline = Instant::now() + FLUSH_TIMEOUT;
    while !printer.is_finished() && Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints events until all senders are dropped. Runs on its own thread because standard output may block.
fn print_events(mut events: mpsc::Receiver<Event>, json: bool) -> std::thread::JoinHandle<()> {
    std::thread::spawn(move || {
        while let Some(event) = events.blocking_recv() {
            // The cluster keeps running if the output is closed.
            let _ = match (json, event.to_json()) {
                (true, Some(line)) => writeln!(std::io::stdout().lock(), "{line}"),
                (true, None) => writeln!(std::io::stderr().lock(), "{}", event.to_text()),
                (false, _) => writeln!(std::io::stdout().lock(), "{}", event.to_text()),
            };
        }
    })
}
