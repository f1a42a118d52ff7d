//! Tracks the primary and the in-sync set from the cluster's events, prints progress, and waits for conditions.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::bail;
use tokio::sync::mpsc;
use understudy_record::Epoch;

use crate::local::Event;

/// A restarted broker must replay its journal and catch up.
pub(super) const IN_SYNC_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) struct Observer {
    events: mpsc::Receiver<Event>,
    began: Instant,
    /// With `--json`, progress goes to standard error.
    json: bool,
    state: ClusterState,
}

#[derive(Default)]
struct ClusterState {
    ready: bool,
    primary: Option<Election>,
    in_sync: BTreeSet<String>,
    in_sync_epoch: Epoch,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Election {
    pub(crate) name: String,
    pub(crate) epoch: Epoch,
    /// The time from detecting the exit to updating the Lease, if this process ran the election.
    pub(crate) elected: Option<Duration>,
}

impl Observer {
    pub(crate) fn new(events: mpsc::Receiver<Event>, json: bool) -> Self {
        Self { events, began: Instant::now(), json, state: ClusterState::default() }
    }

    pub(crate) fn log(&self, text: &str) {
        let line = format!("{:7.2} s  {text}", self.began.elapsed().as_secs_f64());
        if self.json { eprintln!("{line}") } else { println!("{line}") }
    }

    pub(crate) fn primary(&mut self) -> Option<(String, Epoch)> {
        self.drain_events();
        self.state.primary.as_ref().map(|election| (election.name.clone(), election.epoch))
    }

    /// Whether all `count` brokers are in sync in the current epoch.
    pub(crate) fn all_in_sync(&mut self, count: usize) -> bool {
        self.drain_events();
        self.state.all_in_sync(count)
    }

    pub(crate) async fn await_ready(&mut self, within: Duration) -> anyhow::Result<()> {
        self.until("the cluster to be ready", within, |state| state.ready).await
    }

    pub(crate) async fn await_all_in_sync(&mut self, count: usize, within: Duration) -> anyhow::Result<()> {
        self.until("every broker to be in sync", within, |state| state.all_in_sync(count)).await
    }

    pub(crate) async fn await_primary_after(&mut self, epoch: Epoch, within: Duration) -> anyhow::Result<Election> {
        let newer = |state: &ClusterState| state.primary.clone().filter(|election| election.epoch > epoch);
        self.until("a new primary", within, |state| newer(state).is_some()).await?;
        newer(&self.state).ok_or_else(|| anyhow::anyhow!("the new primary is gone"))
    }

    /// Keeps handling events until `awaited` completes.
    pub(crate) async fn during<T>(&mut self, awaited: impl Future<Output = T>) -> T {
        tokio::pin!(awaited);
        loop {
            tokio::select! {
                outcome = &mut awaited => return outcome,
                Some(event) = self.events.recv() => self.handle(event),
            }
        }
    }

    async fn until(&mut self, what: &str, within: Duration, met: impl Fn(&ClusterState) -> bool) -> anyhow::Result<()> {
        let deadline = tokio::time::Instant::now() + within;
        let mut logged = false;
        loop {
            self.drain_events();
            if met(&self.state) {
                return Ok(());
            }
            if !logged {
                self.log(&format!("waiting for {what}"));
                logged = true;
            }
            match tokio::time::timeout_at(deadline, self.events.recv()).await {
                Ok(Some(event)) => self.handle(event),
                Ok(None) => bail!("the cluster stopped while waiting for {what}"),
                Err(_) => bail!("timed out after {within:?} waiting for {what}: {}", self.state.to_text()),
            }
        }
    }

    fn drain_events(&mut self) {
        while let Ok(event) = self.events.try_recv() {
            self.handle(event);
        }
    }

    fn handle(&mut self, event: Event) {
        match &event {
            Event::Ready { .. } => {}
            _ => self.log(&format!("  {}", event.to_text())),
        }
        self.state.fold(event);
    }
}

impl ClusterState {
    fn fold(&mut self, event: Event) {
        match event {
            Event::Ready { .. } => self.ready = true,
            Event::Primary { name, epoch, elected, .. } => {
                self.primary = Some(Election { name, epoch, elected: elected.map(|elected| elected.within) });
            }
            Event::InSync { names, epoch } => {
                self.in_sync = names.into_iter().collect();
                self.in_sync_epoch = epoch;
            }
            Event::Started { .. } | Event::Serving { .. } | Event::Ended { .. } | Event::Note { .. } => {}
            Event::StandbyPorts { .. } | Event::Standby { .. } | Event::OfSet { .. } | Event::Removed => {}
        }
    }

    fn all_in_sync(&self, count: usize) -> bool {
        let epoch = self.primary.as_ref().map(|election| election.epoch);
        self.in_sync.len() == count && Some(self.in_sync_epoch) == epoch
    }

    fn to_text(&self) -> String {
        let primary = self.primary.as_ref().map_or("none", |election| election.name.as_str());
        let in_sync: Vec<_> = self.in_sync.iter().map(String::as_str).collect();
        format!("the primary is {primary} and the in-sync set is [{}]", in_sync.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn primary(name: &str, epoch: u64) -> Event {
        Event::Primary { name: name.into(), epoch: Epoch(epoch), reason: "test".into(), elected: None }
    }

    fn in_sync(names: &[&str], epoch: u64) -> Event {
        Event::InSync { names: names.iter().map(ToString::to_string).collect(), epoch: Epoch(epoch) }
    }

    #[tokio::test]
    async fn the_in_sync_set_of_an_earlier_epoch_does_not_count() {
        let (events, receiver) = mpsc::channel(10);
        let mut observer = Observer::new(receiver, true);
        for event in [primary("dev-0", 1), in_sync(&["dev-0", "dev-1"], 1), primary("dev-1", 2)] {
            events.try_send(event).unwrap();
        }
        assert_eq!(observer.primary(), Some(("dev-1".into(), Epoch(2))));
        let error = observer.await_all_in_sync(2, Duration::from_millis(1)).await.unwrap_err().to_string();
        assert!(error.contains("the primary is dev-1"), "{error}");
        events.try_send(in_sync(&["dev-1"], 2)).unwrap();
        events.try_send(in_sync(&["dev-0", "dev-1"], 2)).unwrap();
        observer.await_all_in_sync(2, Duration::from_secs(20)).await.unwrap();
    }

    #[tokio::test]
    async fn a_new_primary_needs_a_higher_epoch() {
        let (events, receiver) = mpsc::channel(10);
        let mut observer = Observer::new(receiver, true);
        events.try_send(primary("dev-0", 4)).unwrap();
        assert!(observer.await_primary_after(Epoch(4), Duration::from_millis(1)).await.is_err());
        events.try_send(primary("dev-0", 5)).unwrap();
        assert_eq!(observer.await_primary_after(Epoch(4), Duration::from_secs(20)).await.unwrap().epoch, Epoch(5));
    }
}
