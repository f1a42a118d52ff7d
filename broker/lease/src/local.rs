//! The Lease as a file that the brokers of one machine share (`understudy dev`). Not for network file systems.
//!
//! ```text
//! lease.json   the Lease and its version; replaced by a rename, so it is always complete
//! lease.lock   empty; locked exclusively during a compare-and-swap, and released if the process dies
//! lease.new-*  the next Lease before its rename
//! ```
//!
//! A writer creates its new file, removes all others, compares the version, and renames. Of two writers, at least one thus
//! removes the other's file or sees its result. The lock only keeps them from defeating each other, so a writer does not wait
//! long for a frozen holder.

use std::fs::{self, File, TryLockError};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use async_trait::async_trait;
use futures::stream::{BoxStream, StreamExt, unfold};
use serde::{Deserialize, Serialize};
use understudy_election::{Incarnation, Lease, LeaseParts, MAX_MEMBERS, Renewal, Stored, Version};
use understudy_record::version::ClusterVersion;
use understudy_record::{Epoch, Identity, Member};

use crate::{LeaseError, LeaseStore, SwapError, addresses, continuity};

/// How often a watch reads the file, which bounds the delay that it adds to a failover. Reading a few hundred bytes
/// from the page cache 200 times a second costs almost nothing.
const POLL: Duration = Duration::from_millis(5);

/// How long a writer waits for the lock before it continues without it. A running writer holds it for microseconds.
const LOCK_TIMEOUT: Duration = Duration::from_millis(200);

/// The pause between two attempts to take the lock.
const LOCK_RETRY: Duration = Duration::from_millis(1);

/// The largest valid file: enough for the largest in-sync set with long names. A larger file is damaged.
const MAX_FILE_BYTES: usize = MAX_MEMBERS * 1_024 + 1_024;

const FILE: &str = "lease.json";
const LOCK: &str = "lease.lock";
const NEW: &str = "lease.new-";

/// Numbers the writes of this process, so that no two of them share a temporary file.
static WRITES: AtomicU64 = AtomicU64::new(0);

/// A lease store in a local directory.
#[derive(Clone, Debug)]
pub struct LocalLease {
    dir: PathBuf,
}

/// The content of `lease.json`. `incarnation` is chosen at random on creation and `counter` counts the writes, so a
/// recreated Lease never repeats a version of the deleted one.
#[derive(Default, Serialize, Deserialize)]
struct OnDisk {
    incarnation: u64,
    counter: u64,
    // A blank Lease has none of the following fields.
    #[serde(skip_serializing_if = "Option::is_none")]
    holder: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    epoch: Option<u64>,
    /// The highest epoch that may have been assigned. Defaults to `epoch`.
    #[serde(skip_serializing_if = "Option::is_none")]
    given: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    in_sync: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    duration_ms: Option<u64>,
    /// Defaults to 1, for a Lease that predates cluster versions.
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster_version: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    renewed_us: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    continuity: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    addresses: Option<String>,
}

impl LocalLease {
    /// The first write creates the directory if necessary.
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self { dir: dir.into() }
    }

    async fn write(&self, expected: Option<Version>, next: OnDisk) -> Result<Version, SwapError> {
        let dir = self.dir.clone();
        let written = tokio::task::spawn_blocking(move || compare_and_swap(&dir, expected.as_ref(), &next)).await;
        written.unwrap_or_else(|error| Err(SwapError::Unknown { why: error.to_string() }))
    }
}

#[async_trait]
impl LeaseStore for LocalLease {
    async fn read(&self) -> Result<Stored, LeaseError> {
        read(&self.dir)
    }

    async fn create(&self) -> Result<Version, SwapError> {
        self.write(None, OnDisk { incarnation: rand::random(), counter: 1, ..OnDisk::default() }).await
    }

    async fn swap(&self, expected: &Version, lease: &Lease) -> Result<Version, SwapError> {
        self.write(Some(expected.clone()), successor(expected, lease)?).await
    }

    fn watch(&self) -> BoxStream<'static, Result<Stored, LeaseError>> {
        unfold((self.dir.clone(), None), |(dir, last)| async move {
            loop {
                let bytes = read_file(&dir);
                if last.as_ref() != Some(&bytes) {
                    return Some((bytes.clone().and_then(decode_file), (dir, Some(bytes))));
                }
                tokio::time::sleep(POLL).await;
            }
        })
        .boxed()
    }
}

fn read(dir: &Path) -> Result<Stored, LeaseError> {
    read_file(dir).and_then(decode_file)
}

fn read_file(dir: &Path) -> Result<Option<Vec<u8>>, LeaseError> {
    // This blocks too briefly to need a thread; see `POLL`.
    match fs::read(dir.join(FILE)) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(LeaseError::Unavailable { why: format!("{}: {error}", dir.join(FILE).display()) }),
    }
}

fn decode_file(bytes: Option<Vec<u8>>) -> Result<Stored, LeaseError> {
    bytes.map_or(Ok(Stored::Absent), |bytes| decode(&bytes))
}

fn compare_and_swap(dir: &Path, expected: Option<&Version>, next: &OnDisk) -> Result<Version, SwapError> {
    let refused = |what: &str, error: io::Error| SwapError::Refused { why: format!("{what}: {error}") };
    fs::create_dir_all(dir).map_err(|error| refused("cannot create the directory", error))?;
    let version = next.version();
    // Write and sync first, so that the lock is held only for a read and a rename.
    let new = NewFile::write(dir, next).map_err(|error| refused("cannot write the new Lease", error))?;
    let lock: Option<File> = lock(&dir.join(LOCK))?;
    let compare = || match read(dir) {
        Ok(current) if current.version() == expected => Ok(()),
        Ok(_) => Err(SwapError::Conflict),
        Err(error) => Err(SwapError::Refused { why: error.to_string() }),
    };
    // A writer that cannot succeed must not defeat the others.
    compare()?;
    new.remove_others(dir).map_err(|error| refused("cannot remove another writer's file", error))?;
    compare()?;
    new.rename_to(&dir.join(FILE)).map_err(|error| refused("cannot replace the Lease file", error))?;
    drop(lock);
    // Other processes already see the rename, but it may not survive a power failure until the directory is synced. If
    // that fails, the outcome is unknown (rule 3).
    let synced = File::open(dir).and_then(|dir| dir.sync_all());
    synced.map_err(|error| SwapError::Unknown { why: format!("cannot sync the directory: {error}") })?;
    Ok(version)
}

/// The file content that replaces the version `expected`.
fn successor(expected: &Version, lease: &Lease) -> Result<OnDisk, SwapError> {
    let now_us = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_micros();
    let next = parse_version(expected).and_then(|(incarnation, counter)| Some((incarnation, counter.checked_add(1)?)));
    let refused = || SwapError::Refused { why: format!("{expected} is not a version of this store") };
    let (incarnation, counter) = next.ok_or_else(refused)?;
    Ok(OnDisk {
        incarnation,
        counter,
        holder: lease.holder().map(ToString::to_string),
        epoch: Some(lease.epoch().0),
        given: (lease.given() > lease.epoch()).then_some(lease.given().0),
        in_sync: Some(lease.in_sync().iter().map(ToString::to_string).collect()),
        cluster_version: Some(lease.cluster_version().0),
        duration_ms: Some(u64::try_from(lease.duration().as_millis()).unwrap_or(u64::MAX)),
        renewed_us: Some(i64::try_from(now_us).unwrap_or(i64::MAX)),
        continuity: Some(continuity::encode(lease)),
        addresses: addresses::encode(lease, expected.incarnation()),
    })
}

fn parse_version(version: &Version) -> Option<(u64, u64)> {
    Some((u64::from_str_radix(version.incarnation().as_str(), 16).ok()?, version.revision().parse().ok()?))
}

fn decode(bytes: &[u8]) -> Result<Stored, LeaseError> {
    let malformed = |field, why: String| LeaseError::Malformed { field, why };
    if bytes.len() > MAX_FILE_BYTES {
        return Err(malformed(FILE, format!("{} bytes, more than {MAX_FILE_BYTES}", bytes.len())));
    }
    let on_disk: OnDisk = serde_json::from_slice(bytes).map_err(|error| malformed(FILE, error.to_string()))?;
    let version = on_disk.version();
    let OnDisk { holder, epoch, given, in_sync, duration_ms, cluster_version, renewed_us, continuity, .. } = on_disk;
    // The Lease is blank only if all of these are missing. If some remain, it is validated and may be damaged.
    if holder.is_none() && epoch.is_none() && given.is_none() && in_sync.is_none() {
        return Ok(Stored::Blank(version));
    }
    let missing = |field| move || malformed(field, "missing".to_owned());
    let holder = holder.as_deref().map(str::parse::<Identity>).transpose();
    let in_sync = in_sync.ok_or_else(missing("in_sync"))?;
    let in_sync = in_sync.iter().map(|member| member.parse::<Member>()).collect::<Result<_, _>>();
    let parts = LeaseParts {
        holder: holder.map_err(|error| malformed("holder", error.to_string()))?,
        epoch: epoch.map(Epoch).ok_or_else(missing("epoch"))?,
        given: given.map(Epoch),
        in_sync: in_sync.map_err(|error| malformed("in_sync", error.to_string()))?,
        duration: duration_ms.map(Duration::from_millis).ok_or_else(missing("duration_ms"))?,
        cluster_version: cluster_version.map_or(ClusterVersion::FIRST, ClusterVersion),
        renewed: renewed_us.map(Renewal),
    };
    let lease = Lease::from_parts(parts).map_err(|error| malformed(FILE, error.to_string()))?;
    let lease = addresses::decode(lease, on_disk.addresses.as_deref(), version.incarnation());
    Ok(Stored::Held(continuity::decode(lease, continuity.as_deref(), "continuity")?, version))
}

/// `None` if another writer keeps the lock.
fn lock(path: &Path) -> Result<Option<File>, SwapError> {
    let refused = |why: String| SwapError::Refused { why: format!("cannot lock {}: {why}", path.display()) };
    let file = File::options().create(true).truncate(false).write(true).open(path);
    let file = file.map_err(|error| refused(error.to_string()))?;
    let deadline = Instant::now() + LOCK_TIMEOUT;
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(Some(file)),
            Err(TryLockError::WouldBlock) if Instant::now() < deadline => std::thread::sleep(LOCK_RETRY),
            Err(TryLockError::WouldBlock) => return Ok(None),
            Err(TryLockError::Error(error)) => return Err(refused(error.to_string())),
        }
    }
}

/// A temporary file with the next Lease. It is removed on drop unless it was renamed.
struct NewFile {
    path: PathBuf,
}

impl NewFile {
    fn write(dir: &Path, next: &OnDisk) -> io::Result<Self> {
        let number = WRITES.fetch_add(1, Ordering::Relaxed);
        let new = Self { path: dir.join(format!("{NEW}{}-{number}", std::process::id())) };
        let mut file = File::create(&new.path)?;
        file.write_all(&serde_json::to_vec_pretty(next)?)?;
        file.sync_all()?;
        Ok(new)
    }

    /// Their writers have crashed, or will fail to rename them. A writer that has lost its own file leaves the others alone.
    fn remove_others(&self, dir: &Path) -> io::Result<()> {
        for entry in fs::read_dir(dir)? {
            let entry: fs::DirEntry = entry?;
            if entry.file_name().to_string_lossy().starts_with(NEW)
                && entry.path() != self.path
                && self.path.try_exists()?
                && let Err(error) = fs::remove_file(entry.path())
                && error.kind() != io::ErrorKind::NotFound
            {
                return Err(error);
            }
        }
        Ok(())
    }

    fn rename_to(&self, path: &Path) -> io::Result<()> {
        fs::rename(&self.path, path)
    }
}

impl Drop for NewFile {
    fn drop(&mut self) {
        // Fails harmlessly if the file was renamed.
        _ = fs::remove_file(&self.path);
    }
}

impl OnDisk {
    fn version(&self) -> Version {
        Version::new(Incarnation::new(format!("{:x}", self.incarnation)), self.counter.to_string())
    }
}
