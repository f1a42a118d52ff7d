//! Limits the disk writes of one process, with cgroups of version 1 or 2.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::peers::PeerError;

/// About what a cloud volume allows once its burst credit is spent.
const WRITES_PER_SECOND: u32 = 100;
const ROOT: &str = "/sys/fs/cgroup";

/// Dropping it returns the process to its former cgroup.
pub(super) struct Throttle {
    pid: u32,
    former: PathBuf,
    cgroup: PathBuf,
}

impl Throttle {
    /// Applies to the disk that holds `dir`.
    pub(super) fn begin(pid: u32, dir: &Path) -> Result<Self, PeerError> {
        Self::try_begin(pid, dir).map_err(|error| {
            PeerError::other(format!(
                "cannot throttle the disk of {}: {error}; this row needs Linux, root, and a --dir on a block device",
                dir.display()
            ))
        })
    }

    fn try_begin(pid: u32, dir: &Path) -> io::Result<Self> {
        let (disk, current): (String, String) = (disk_of(dir)?, fs::read_to_string(format!("/proc/{pid}/cgroup"))?);
        let (root, marker, file, limit): (PathBuf, &str, &str, &str) = match current.contains(":blkio:") {
            true => (Path::new(ROOT).join("blkio"), ":blkio:/", "blkio.throttle.write_iops_device", ""),
            false => (ROOT.into(), "0::/", "io.max", "wiops="),
        };
        let (_, former) = current.lines().find_map(|line| line.split_once(marker)).ok_or(io::ErrorKind::NotFound)?;
        let cgroup: PathBuf = root.join(format!("understudy-bench-{pid}"));
        fs::create_dir(&cgroup)?;
        let throttle: Self = Self { pid, former: root.join(former), cgroup };
        fs::write(throttle.cgroup.join(file), format!("{} {limit}{WRITES_PER_SECOND}", disk.trim()))?;
        throttle.move_to(&throttle.cgroup).map(|()| throttle)
    }

    fn move_to(&self, cgroup: &Path) -> io::Result<()> {
        fs::write(cgroup.join("cgroup.procs"), self.pid.to_string())
    }
}

impl Drop for Throttle {
    fn drop(&mut self) {
        _ = self.move_to(&self.former); // the process may have exited
        if let Err(error) = fs::remove_dir(&self.cgroup) {
            eprintln!("cannot remove the cgroup {}: {error}; remove it with rmdir", self.cgroup.display());
        }
    }
}

/// `MAJOR:MINOR` of the whole disk, since a partition cannot be throttled.
fn disk_of(dir: &Path) -> io::Result<String> {
    let device: rustix::fs::Dev = fs::metadata(dir)?.dev() as _;
    let path: PathBuf = format!("/sys/dev/block/{}:{}", rustix::fs::major(device), rustix::fs::minor(device)).into();
    fs::read_to_string(path.join(if path.join("partition").exists() { "../dev" } else { "dev" }))
}
