//! Runs the first broker of a local cluster as a standby of another cluster, until it is promoted.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use time::OffsetDateTime;
use tokio::sync::mpsc;
use understudy_journal::StandbyState;
use understudy_journal::inspect::ReadOnlyDir;
use understudy_text::escape;

use super::cluster_file::ClusterFile;
use super::supervisor::{ClusterFileWriter, Listeners, Supervisor};
use super::{Event, Events, SetConfig, query};
use crate::control::Tls;

/// Part of the time that a promotion takes.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The status is read every so many polls, because each read opens a connection.
const POLLS_PER_STATUS: u32 = 5;

pub(crate) struct LocalStandby {
    supervisor: Supervisor,
    store: ReadOnlyDir,
    file: ClusterFile,
    tls: Tls,
    events: Events,
}

impl LocalStandby {
    /// Returns `None` if the cluster is not a standby, or is one no longer.
    pub(crate) fn start(config: &SetConfig, events: Events) -> anyhow::Result<Option<Self>> {
        let (dir, store) = (config.dir.path().display(), ReadOnlyDir::new(&config.first_store()));
        let read = StandbyState::read(&store);
        let state = read.as_ref().ok().copied().flatten();
        let Some(launch) = config.standby_launch() else {
            ensure!(
                state != Some(StandbyState::Following),
                "{dir} holds a standby. Start it with --replica-of; to serve from it, then run `understudy promote`"
            );
            return Ok(None);
        };
        if config.first_store().join("store").exists() {
            read.context("cannot start the standby")?;
        }
        match state {
            Some(StandbyState::Promoted) => return Ok(None),
            // Without a Lease, the broker tells whether its store is unused.
            None if config.dir.lease().exists() => bail!(
                "{dir} holds a cluster's own data, so it cannot be a standby. If it was promoted, start it without \
                 --replica-of. To follow another cluster, choose an empty --dir"
            ),
            Some(StandbyState::Following) | None => {}
        }
        config.ensure_certificates(OffsetDateTime::now_utc())?;
        let mut file = config.cluster_file();
        file.brokers.truncate(1);
        // No elector listens.
        let (elector, _) = mpsc::channel(1);
        let cluster_file = Arc::new(ClusterFileWriter::new(config.dir.path(), file.clone()));
        let tls = Tls::read(&file.tls_dir)?;
        let supervisor = Supervisor::start(vec![launch], &Listeners { elector, events: events.clone(), cluster_file });
        Ok(Some(Self { supervisor, store, file, tls, events }))
    }

    /// Reports the standby's state until its promotion is on the disk.
    pub(crate) async fn await_promotion(&self) {
        let (mut has_followed, mut reported) = (false, String::new());
        for poll in (0..POLLS_PER_STATUS).cycle() {
            tokio::time::sleep(POLL_INTERVAL).await;
            if let Ok(Some(StandbyState::Promoted)) = StandbyState::read(&self.store) {
                return self.events.emit(Event::Note { text: "the standby was promoted; starting all brokers".into() });
            }
            if poll > 0 {
                continue;
            }
            let status = query::statuses(&self.file, &self.tls).await.into_iter().flatten().next();
            let Some(standby) = status.and_then(|status| status.standby) else { continue };
            if standby.problem != reported {
                let text = if standby.problem.is_empty() {
                    "connected to the source".into()
                } else {
                    escape(&standby.problem)
                };
                self.events.emit(Event::Note { text: text.into_owned() });
                reported = standby.problem;
            }
            if standby.lag.is_some() && !std::mem::replace(&mut has_followed, true) {
                self.file.brokers.iter().for_each(|broker| {
                    self.events.emit(Event::Standby { name: broker.name.clone(), http: broker.http })
                });
            }
        }
    }

    /// Lets the standby answer the request that promoted it, and stops it.
    pub(crate) async fn stop(self) {
        self.supervisor.stop(None).await;
    }
}
