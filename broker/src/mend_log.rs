//! Repairs a log that does not open, with records from the other replicas. They may be in the same state after a restart of
//! the whole cluster, so this replica answers their requests meanwhile.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::net::TcpListener;
use tokio::sync::{RwLock, oneshot};
use understudy_journal::inspect::ReadOnlyDir;
use understudy_journal::{
    Bypasses, CopyRequest, DamagedStore, DirStorage, Journal, LogReader, Means, Mended, OpenError, Peers, Quarantine,
};
use understudy_lease::LeaseStore;
use understudy_node::Shared;
use understudy_record::Index;

use crate::config::Config;
use crate::open_log::{self, Membership, OpenLog};
use crate::peers::{Answer, RepairService, Tls, server_builder};

/// How long a member of the in-sync set waits for peers that do not answer.
const PEER_TIMEOUT: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(500);

/// Within this many Lease durations, an intact member becomes the primary and removes this replica from the set.
const LEASES_UNTIL_REMOVAL: u32 = 3;

pub(crate) struct Mender<'a> {
    pub(crate) config: &'a Arc<Config>,
    pub(crate) shared: &'a Arc<Shared>,
    pub(crate) lease: &'a dyn LeaseStore,
    pub(crate) peers: Arc<dyn Peers>,
}

/// `None` while the journal has the directory.
type Slot = Arc<RwLock<Option<DamagedStore>>>;

/// What follows an attempt that found no good copy.
#[derive(Debug, PartialEq, Eq)]
enum Next {
    Wait,
    LastResort,
    Resync,
}

impl Mender<'_> {
    /// Returns the last error if the log still does not open.
    pub(crate) async fn open(
        &self,
        mut damage: anyhow::Error,
        tls: &Tls,
        listener: &TcpListener,
    ) -> anyhow::Result<OpenLog> {
        let (slot, mut bypasses, began): (Slot, Bypasses, Instant) =
            (Slot::default(), Bypasses::default(), Instant::now());
        let served: Slot = slot.clone();
        let answer: Arc<Answer> = Arc::new(move |request: &_| served.blocking_read().as_ref()?.copies(request));
        let _serving: oneshot::Sender<()> = self.serve(answer, tls, listener)?;
        while let Some(file) = damage.downcast_ref().and_then(OpenError::damaged_file) {
            tracing::warn!(file, "the log does not open; looking for good copies on the other replicas");
            *slot.write().await = Some(DamagedStore::new(Arc::new(DirStorage::open(&self.config.data_dir)?)));
            let mended: anyhow::Result<Mended> = self.mend(&slot, file, began, &mut bypasses).await;
            let (store, mended): (Option<DamagedStore>, Mended) = (slot.write().await.take(), mended?);
            match mended.end.zip(store) {
                _ if mended.is_progress() => report(file, mended),
                Some((end, store)) if self.config.give_up_log_from == Some(end.record()) => {
                    tokio::task::spawn_blocking(move || store.truncate(end)).await??;
                    bypasses = Bypasses::default();
                    tracing::error!(from = %end.record(), "deleted the rest of the log because --give-up-log-from is set");
                }
                Some((end, _)) => {
                    let record: Index = end.record();
                    return Err(damage.context(format!(
                        "no reachable replica has a good copy of record {record}. Unless another replica is intact, set \
                         --give-up-log-from={record} to start without it and all later records, confirmed messages included"
                    )));
                }
                None => break,
            }
            match self.reopen(&mut bypasses).await {
                Ok(opened) => return Ok(opened),
                Err(error) => damage = error,
            }
        }
        Err(damage)
    }

    /// Damage that has destroyed the last sync mark looks like a torn tail, so confirmed records may just have been cut.
    /// A member therefore lets any other with more records be elected first.
    pub(crate) async fn yield_to_longer_log(
        &self,
        journal: &Journal,
        tls: &Tls,
        listener: &TcpListener,
    ) -> anyhow::Result<()> {
        let Some(log) = journal.log_id() else { return Ok(()) };
        let _serving: oneshot::Sender<()> = self.serve(copies(self.config, journal.reader()), tls, listener)?;
        let (from, began): (Index, Instant) = (journal.last().index.next(), Instant::now());
        tracing::info!("comparing the end of the log with the other replicas");
        let limit: Duration = PEER_TIMEOUT.min(self.config.lease_duration * LEASES_UNTIL_REMOVAL);
        while began.elapsed() < limit && open_log::membership(self.config, self.lease).await == Membership::Possible {
            let (peers, request): (Arc<dyn Peers>, CopyRequest) =
                (self.peers.clone(), CopyRequest::Records { log, from });
            // Giving up on silent peers earlier lets the longest of several torn logs go first.
            let awaits_all: bool = began.elapsed() < limit / LEASES_UNTIL_REMOVAL;
            let is_longest = move || {
                (0..peers.count()).all(|peer| peers.ask(peer, &request).map_or(!awaits_all, |it| it.is_empty()))
            };
            if tokio::task::spawn_blocking(is_longest).await? {
                break;
            }
            tokio::time::sleep(PAUSE).await;
        }
        Ok(())
    }

    /// A message whose unverified metadata makes the state inconsistent counts as destroyed.
    async fn reopen(&self, bypasses: &mut Bypasses) -> anyhow::Result<OpenLog> {
        loop {
            let opened: OpenLog = open_log::open(self.config, self.shared, bypasses.clone()).await?;
            match opened.recovered.inconsistency.as_ref().filter(|it| bypasses.distrust(it.at)) {
                Some(found) => tracing::error!("a damaged message has wrong metadata: {}", found.text),
                None => return Ok(opened),
            }
        }
    }

    async fn mend(&self, slot: &Slot, file: &str, began: Instant, bypasses: &mut Bypasses) -> anyhow::Result<Mended> {
        let mut means: Means = Means::Verified;
        loop {
            let (slot, file, peers, mut known) = (slot.clone(), file.to_owned(), self.peers.clone(), bypasses.clone());
            let attempt = move || {
                let mended = slot.blocking_read().as_ref().map(|store| store.mend(&file, &*peers, means, &mut known));
                (mended.unwrap_or_default(), known)
            };
            let (mended, known): (Mended, Bypasses) = tokio::task::spawn_blocking(attempt).await?;
            *bypasses = known;
            if mended.is_progress() || means == Means::LastResort {
                return Ok(mended);
            }
            let membership: Membership = open_log::membership(self.config, self.lease).await;
            match decide(mended, membership, began.elapsed(), self.config.lease_duration) {
                Next::Wait => tokio::time::sleep(PAUSE).await,
                Next::LastResort => means = Means::LastResort,
                Next::Resync => return Ok(Mended::default()),
            }
        }
    }

    /// Serves until the result is dropped, and then closes its connections.
    fn serve(&self, answer: Arc<Answer>, tls: &Tls, listener: &TcpListener) -> std::io::Result<oneshot::Sender<()>> {
        let listener: TcpListener = TcpListener::from_std(rustix::io::fcntl_dupfd_cloexec(listener, 0)?.into())?;
        let router = server_builder().add_service(RepairService::server(self.config.name.clone(), answer));
        let (stop, stopped) = oneshot::channel();
        tokio::spawn(router.serve_with_incoming_shutdown(tls.incoming(listener), async { _ = stopped.await }));
        Ok(stop)
    }
}

/// Answers the peers' requests for copies. A quarantined log may have a message that the primary needs for the resync.
pub(crate) fn copies(config: &Config, reader: LogReader) -> Arc<Answer> {
    let quarantine: Quarantine = Quarantine::of(&config.data_dir);
    let old: DamagedStore = DamagedStore::new(Arc::new(ReadOnlyDir::new(quarantine.path())));
    Arc::new(move |request: &CopyRequest| {
        let own: Bytes = reader.clone().copies(request).ok()?;
        // Only this request names the epochs. The answers to the others must all come from one log.
        let is_for_messages: bool = matches!(request, CopyRequest::Messages { .. });
        if is_for_messages && own.is_empty() && quarantine.path().exists() {
            old.copies(request).or(Some(own))
        } else {
            Some(own)
        }
    })
}

fn decide(mended: Mended, membership: Membership, waited: Duration, lease_duration: Duration) -> Next {
    match membership {
        // A resync could not complete without the message either.
        Membership::Outside if mended.is_damaged_on_peer => Next::LastResort,
        Membership::Outside => Next::Resync,
        _ if waited >= PEER_TIMEOUT => Next::LastResort,
        _ if mended.lacks_answer => Next::Wait,
        Membership::Possible if !mended.is_damaged_on_peer && waited < lease_duration * LEASES_UNTIL_REMOVAL => {
            Next::Wait
        }
        Membership::Possible | Membership::Alone => Next::LastResort,
    }
}

fn report(file: &str, Mended { restored, corrected, bypassed, .. }: Mended) {
    if restored + corrected > 0 {
        tracing::warn!(file, restored, corrected, "repaired the damaged log at startup; check this disk");
    }
    if bypassed > 0 {
        tracing::warn!(
            file,
            places = bypassed,
            "starting despite damage without a good copy; `understudy damage list` names any queued messages in it"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_or_a_resync_is_preferred_for_as_long_as_one_can_be_expected() {
        use Membership::*;
        use Next::*;
        for (membership, lacks_answer, is_damaged_on_peer, expected) in [
            (Outside, true, false, [Resync, Resync, Resync]),
            (Outside, true, true, [LastResort, LastResort, LastResort]),
            (Possible, false, false, [Wait, LastResort, LastResort]),
            (Possible, false, true, [LastResort, LastResort, LastResort]),
            (Possible, true, true, [Wait, Wait, LastResort]),
            (Alone, true, false, [Wait, Wait, LastResort]),
            (Alone, false, false, [LastResort, LastResort, LastResort]),
        ] {
            let mut mended = Mended::default();
            (mended.lacks_answer, mended.is_damaged_on_peer) = (lacks_answer, is_damaged_on_peer);
            let after = |seconds| decide(mended, membership, Duration::from_secs(seconds), Duration::from_secs(10));
            assert_eq!([29, 30, 60].map(after), expected, "{membership:?} {mended:?}");
        }
    }
}
