//! `understudy dev`: runs a local cluster and prints its events until SIGINT or SIGTERM.

mod restore;

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

use crate::arguments::DevOptions;
use crate::local::registry::Registration;
use crate::local::{Config, Event, Events, LocalCluster, LocalStandby};

/// Limits the wait for the last events to be printed, in case the output is blocked.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) async fn run(options: DevOptions) -> anyhow::Result<ExitCode> {
    let config = match &options.recovery.restore {
        None => Config::try_from(&options)?,
        Some(file) => {
            let (config, restored) = restore::restore(&options, file).await?;
            eprintln!("restored {}", restored.describe());
            if let Some(warning) = restored.warning() {
                eprintln!("warning: {warning}");
            }
            eprintln!("{}", crate::output::LINKS_PAUSED);
            config
        }
    };
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let stop = async {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        eprintln!("stopping");
    };
    let (events, reported) = Events::channel();
    let dir: &Path = config.first.dir().path();
    let _registration: Option<Registration> = Registration::new(dir)
        .inspect_err(|error| {
            crate::output::warn(&format!("other commands will need --dir to find this cluster: {error}"))
        })
        .ok();
    let printer = print_events(reported, options.json, dir.to_owned());
    run_until(stop, config, events).await?;
    // All senders are gone, so the printer ends unless its output is blocked.
    let deadline = Instant::now() + FLUSH_TIMEOUT;
    while !printer.is_finished() && Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    Ok(ExitCode::SUCCESS)
}

async fn run_until(stop: impl Future<Output = ()>, config: Config, events: Events) -> anyhow::Result<()> {
    tokio::pin!(stop);
    if let Some(standby) = LocalStandby::start(&config.first, events.clone())? {
        let is_promoted = tokio::select! {
            () = standby.await_promotion() => true,
            () = &mut stop => false,
        };
        standby.stop().await;
        if !is_promoted {
            return Ok(());
        }
    }
    let cluster = LocalCluster::start_with(config, events).await?;
    stop.await;
    cluster.stop().await;
    Ok(())
}

/// Prints events until all senders are dropped. Runs on its own thread because standard output may block.
fn print_events(mut events: mpsc::Receiver<Event>, json: bool, dir: PathBuf) -> std::thread::JoinHandle<()> {
    std::thread::spawn(move || {
        while let Some(event) = events.blocking_recv() {
            // The cluster keeps running if the output is closed.
            let _ = match (json, event.to_json()) {
                (true, Some(line)) => writeln!(std::io::stdout().lock(), "{line}"),
                (true, None) => writeln!(std::io::stderr().lock(), "{}", event.to_text()),
                (false, _) if matches!(event, Event::Ready { .. }) => {
                    let hint: &str = "Commands such as `understudy top` find this cluster by themselves, or with --dir";
                    writeln!(std::io::stdout().lock(), "{}{hint} {}", event.to_text(), dir.display())
                }
                (false, _) => writeln!(std::io::stdout().lock(), "{}", event.to_text()),
            };
        }
    })
}
