//! The directory of a local cluster: its lock and the names of its files.

use std::fs::{self, File, TryLockError};
use std::path::{Path, PathBuf};

use understudy_journal::FileLock;
use understudy_record::ReplicaName;

use super::config::{CLUSTER, ConfigError, MAX_REPLICAS};

/// The cluster's directory. Dropping it releases the lock and deletes a temporary directory.
#[derive(Debug)]
pub(crate) struct Directory {
    path: PathBuf,
    _lock: FileLock,
    temporary: Option<tempfile::TempDir>,
}

impl Directory {
    pub(super) fn given(path: &Path) -> Result<Self, ConfigError> {
        let unusable = |source| ConfigError::Directory { path: path.into(), source };
        fs::create_dir_all(path).map_err(unusable)?;
        // Brokers get absolute paths, which do not depend on their working directory.
        let path = path.canonicalize().map_err(unusable)?;
        let lock = lock(&path)?;
        Ok(Self { path, _lock: lock, temporary: None })
    }

    /// `None` while `understudy dev` runs in the directory. The result keeps it from starting.
    pub(crate) fn if_unused(path: &Path) -> anyhow::Result<Option<Self>> {
        match Self::given(path) {
            Err(ConfigError::InUse(_)) => Ok(None),
            locked => Ok(Some(locked?)),
        }
    }

    pub(super) fn temporary() -> Result<Self, ConfigError> {
        let temporary = tempfile::Builder::new()
            .prefix("understudy-dev-")
            .tempdir()
            .map_err(|source| ConfigError::Directory { path: std::env::temp_dir(), source })?;
        let path = temporary.path().to_path_buf();
        Ok(Self { _lock: lock(&path)?, path, temporary: Some(temporary) })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn tls(&self) -> PathBuf {
        self.path.join("tls")
    }

    /// The certificates for AMQP over TLS.
    pub(crate) fn amqps(&self) -> PathBuf {
        self.path.join("amqps")
    }

    /// The certificates for remote standbys.
    pub(crate) fn standby_tls(&self) -> PathBuf {
        self.path.join("standby-tls")
    }

    /// The certificates for the group port.
    pub(crate) fn group_tls(&self) -> PathBuf {
        self.path.join("group-tls")
    }

    /// Whether a cluster has left a Lease or a broker's data here.
    pub(crate) fn has_cluster(&self) -> bool {
        let stores = (0..MAX_REPLICAS).map(|n| self.path.join(format!("{CLUSTER}-{n}")));
        stores.chain([self.lease()]).any(|path| path.exists())
    }

    pub(crate) fn lease(&self) -> PathBuf {
        self.path.join("lease")
    }

    pub(super) fn data(&self, broker: &ReplicaName) -> PathBuf {
        self.path.join(broker.as_str())
    }

    /// Prevents the deletion of a temporary directory.
    pub(crate) fn keep(&mut self) -> &Path {
        if let Some(temporary) = &mut self.temporary {
            temporary.disable_cleanup(true);
        }
        &self.path
    }

    pub(crate) fn log(&self, broker: &ReplicaName) -> PathBuf {
        self.path.join(format!("{broker}.log"))
    }
}

fn lock(dir: &Path) -> Result<FileLock, ConfigError> {
    let path = dir.join("dev.lock");
    let unusable = |source| ConfigError::Directory { path: path.clone(), source };
    let file = File::options().create(true).truncate(false).write(true).open(&path).map_err(unusable)?;
    match FileLock::try_acquire(&file) {
        Ok(lock) => Ok(lock),
        Err(TryLockError::WouldBlock) => Err(ConfigError::InUse(dir.into())),
        Err(TryLockError::Error(source)) => Err(unusable(source)),
    }
}
