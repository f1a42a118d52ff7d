//! Repairs a log that does not open, with records from the other replicas. They may be in the same state after a restart of
//! the whole cluster, so this replica answers their requests meanwhile.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::net::TcpListener;
use tokio::sync::{RwLock, oneshot};
use understudy_journal::{DamagedStore, DirStorage, Journal, OpenError, Peers};
use understudy_lease::LeaseStore;
use understudy_node::{Recovered, Shared};

use crate::config::Config;
use crate::open_log;
use crate::peers::{RepairService, Tls, server_builder};

/// How long a member of the in-sync set waits for peers that do not answer.
const PATIENCE: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(500);

pub(crate) struct Mender<'a> {
    pub(crate) config: &'a Arc<Config>,
    pub(crate) shared: &'a Arc<Shared>,
    pub(crate) lease: &'a dyn LeaseStore,
    pub(crate) peers: Arc<dyn Peers>,
}

/// `None` while the journal has the directory.
type Slot = Arc<RwLock<Option<DamagedStore>>>;

impl Mender<'_> {
    /// Returns the last error if the log still does not open.
    pub(crate) async fn open(
        &self,
        mut damage: anyhow::Error,
        tls: &Tls,
        listener: &TcpListener,
    ) -> anyhow::Result<(Journal, Recovered)> {
        let (slot, began): (Slot, Instant) = (Slot::default(), Instant::now());
        let _serving: oneshot::Sender<()> = self.serve(slot.clone(), tls, listener)?;
        while let Some(OpenError::Damaged { segment, .. }) = damage.downcast_ref() {
            *slot.write().await = DamagedStore::open(Arc::new(DirStorage::open(&self.config.data_dir)?));
            let mended: usize = self.mend(&slot, segment, began).await;
            *slot.write().await = None;
            if mended == 0 {
                break;
            }
            tracing::warn!(segment, items = mended, "repaired the damaged log at startup; check this disk");
            match open_log::open(self.config, self.shared).await {
                Ok(opened) => return Ok(opened),
                Err(error) => damage = error,
            }
        }
        Err(damage)
    }

    async fn mend(&self, slot: &Slot, segment: &str, began: Instant) -> usize {
        loop {
            let (slot, segment, peers) = (slot.clone(), segment.to_owned(), self.peers.clone());
            let attempt = move || slot.blocking_read().as_ref().map_or(Some(0), |store| store.mend(&segment, &*peers));
            match tokio::task::spawn_blocking(attempt).await {
                Ok(None) if began.elapsed() < PATIENCE && !open_log::is_dispensable(self.config, self.lease).await => {
                    tokio::time::sleep(PAUSE).await;
                }
                mended => return mended.ok().flatten().unwrap_or(0),
            }
        }
    }

    /// Serves until the result is dropped, and then closes its connections.
    fn serve(&self, slot: Slot, tls: &Tls, listener: &TcpListener) -> std::io::Result<oneshot::Sender<()>> {
        let listener: TcpListener = TcpListener::from_std(rustix::io::fcntl_dupfd_cloexec(listener, 0)?.into())?;
        let answer = Arc::new(move |request: &_| slot.blocking_read().as_ref()?.copies(request));
        let router = server_builder().add_service(RepairService::server(self.config.name.clone(), answer));
        let (stop, stopped) = oneshot::channel();
        tokio::spawn(router.serve_with_incoming_shutdown(tls.incoming(listener), async { _ = stopped.await }));
        Ok(stop)
    }
}
