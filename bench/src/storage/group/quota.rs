//! CPU quotas for single processes, with cgroups of version 1 or 2.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// The period that Kubernetes uses for CPU limits.
const PERIOD_MICROSECONDS: u32 = 100_000;
const ROOT: &str = "/sys/fs/cgroup";

/// Dropping it removes its cgroups, which works once their processes have exited.
pub(super) struct Quotas {
    parent: PathBuf,
    /// Microseconds of CPU time in each period.
    quota: u32,
    created: Vec<PathBuf>,
}

impl Quotas {
    /// Each process gets `percent` hundredths of a CPU.
    pub(super) fn new(parent: Option<&Path>, percent: u32) -> Self {
        let version_1 = Path::new(ROOT).join("cpu");
        let root = if version_1.join("cpu.cfs_quota_us").exists() { version_1 } else { ROOT.into() };
        Self {
            parent: parent.map_or(root, Into::into),
            quota: PERIOD_MICROSECONDS / 100 * percent,
            created: Vec::new(),
        }
    }

    /// Moves a process into a new cgroup of its own.
    pub(super) fn limit(&mut self, pid: u32) -> Result<(), String> {
        let cgroup = self.parent.join(format!("understudy-bench-{}-{pid}", std::process::id()));
        self.create(&cgroup, pid).map_err(|error| {
            format!(
                "cannot set a CPU quota in {}: {error}; run as root, or pass --cgroup with a writable cgroup whose \
                 children have the cpu controller",
                cgroup.display()
            )
        })
    }

    fn create(&mut self, cgroup: &Path, pid: u32) -> io::Result<()> {
        fs::create_dir(cgroup)?;
        self.created.push(cgroup.into());
        if cgroup.join("cpu.max").exists() {
            fs::write(cgroup.join("cpu.max"), format!("{} {PERIOD_MICROSECONDS}", self.quota))?;
        } else if cgroup.join("cpu.cfs_quota_us").exists() {
            fs::write(cgroup.join("cpu.cfs_period_us"), PERIOD_MICROSECONDS.to_string())?;
            fs::write(cgroup.join("cpu.cfs_quota_us"), self.quota.to_string())?;
        } else {
            return Err(io::Error::other("it has no cpu controller"));
        }
        fs::write(cgroup.join("cgroup.procs"), pid.to_string())
    }
}

impl Drop for Quotas {
    fn drop(&mut self) {
        for cgroup in &self.created {
            if let Err(error) = fs::remove_dir(cgroup) {
                eprintln!("cannot remove the cgroup {}: {error}; remove it with rmdir", cgroup.display());
            }
        }
    }
}
