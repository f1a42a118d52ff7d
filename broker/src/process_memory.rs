//! Reads this process's memory limit and usage from cgroup and proc files. Unreadable files are ignored.

use std::path::{Component, Path, PathBuf};

use rustix::io::Errno;

/// The most lines read from `/proc/self/cgroup`. It has one for each hierarchy, about a dozen.
const MAX_CGROUPS: usize = 64;

/// The memory limit in bytes: the lowest of the machine's memory and the limits of all visible enclosing cgroups.
/// `None` if none can be read, or if a read has failed for lack of file descriptors or memory.
pub(crate) fn memory_limit() -> Option<u64> {
    memory_limit_under(Path::new("/"))
}

/// Reads `proc` and `sys` under `root`, which tests replace.
fn memory_limit_under(root: &Path) -> Option<u64> {
    let read = |path: PathBuf| match std::fs::read_to_string(path) {
        Err(error) if matches!(Errno::from_io_error(&error), Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM)) => None,
        result => Some(result.unwrap_or_default()),
    };
    let cgroups = read(root.join("proc/self/cgroup"))?;
    let files = cgroups.lines().take(MAX_CGROUPS).filter_map(|line| limit_files(root, line)).flatten();
    let limits: Vec<String> = files.map(read).collect::<Option<_>>()?;
    let machine = kilobytes(&read(root.join("proc/meminfo"))?, "MemTotal:");
    limits.iter().filter_map(|text| bytes(text)).chain(machine).min()
}

/// The files for one line of `/proc/self/cgroup`, `number:controllers:path`. Cgroup v2 has number 0 and no controllers.
fn limit_files(root: &Path, line: &str) -> Option<Vec<PathBuf>> {
    let mut fields = line.splitn(3, ':');
    let (number, controllers, path) = (fields.next()?, fields.next()?, fields.next()?);
    let (mount, file) = match (number, controllers) {
        ("0", "") => ("sys/fs/cgroup", "memory.max"),
        _ if controllers.split(',').any(|controller| controller == "memory") => {
            ("sys/fs/cgroup/memory", "memory.limit_in_bytes")
        }
        _ => return None,
    };
    let mount = root.join(mount);
    // In a container, the path may be the host's, while only its last part, or none of it, is mounted.
    let own = cgroup_directory(&mount, path);
    let above = own.ancestors().take_while(|directory| directory.starts_with(&mount));
    Some(above.map(|directory| directory.join(file)).collect())
}

/// The kernel's socket buffers that count against the limit of this process's own cgroup. Only cgroup v2 charges them.
pub(crate) fn socket_bytes() -> Option<u64> {
    socket_bytes_under(Path::new("/"))
}

fn socket_bytes_under(root: &Path) -> Option<u64> {
    let cgroups = std::fs::read_to_string(root.join("proc/self/cgroup")).ok()?;
    let path = cgroups.lines().take(MAX_CGROUPS).find_map(|line| line.strip_prefix("0::"))?;
    let own = cgroup_directory(&root.join("sys/fs/cgroup"), path);
    // A cgroup without a limit may hold any other programs.
    bytes(&std::fs::read_to_string(own.join("memory.max")).ok()?)?;
    let statistics = std::fs::read_to_string(own.join("memory.stat")).ok()?;
    statistics.lines().find_map(|line| line.strip_prefix("sock ")?.parse().ok())
}

fn cgroup_directory(mount: &Path, path: &str) -> PathBuf {
    mount.join(Path::new(path).components().filter(|part| matches!(part, Component::Normal(_))).collect::<PathBuf>())
}

/// Parses a cgroup limit. `max` means no limit.
fn bytes(text: &str) -> Option<u64> {
    text.trim().parse().ok().filter(|bytes| *bytes > 0)
}

/// The resident set of this process in bytes.
pub(crate) fn resident_bytes() -> Option<u64> {
    kilobytes(&std::fs::read_to_string("/proc/self/status").ok()?, "VmRSS:")
}

/// The part of the resident set that the kernel cannot reclaim. The rest is the program's code.
pub(crate) fn anonymous_bytes() -> Option<u64> {
    kilobytes(&std::fs::read_to_string("/proc/self/status").ok()?, "RssAnon:")
}

/// Finds a line such as `VmRSS: 1234 kB`, and returns its value in bytes.
fn kilobytes(text: &str, key: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(key))?;
    let number: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    number.checked_mul(1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const UNKNOWN_MEMORY_BYTES: u64 = 0;
    const MACHINE: (&str, &str) = ("proc/meminfo", "MemTotal:       16384 kB\nMemFree:        1 kB\n");

    /// The limit computed from these files.
    fn limit(files: &[(&str, &str)]) -> u64 {
        memory_limit_under(root_with(files).path()).unwrap_or(UNKNOWN_MEMORY_BYTES)
    }

    fn root_with(files: &[(&str, &str)]) -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in files {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        root
    }

    #[test]
    fn socket_memory_counts_only_in_a_cgroup_with_a_limit() {
        for (limit, expected) in [("4194304\n", Some(8192)), ("max\n", None)] {
            let statistics = ("sys/fs/cgroup/memory.stat", "anon 1\nsock_throttled 2\nsock 8192\n");
            let root = root_with(&[("proc/self/cgroup", "0::/\n"), ("sys/fs/cgroup/memory.max", limit), statistics]);
            assert_eq!(socket_bytes_under(root.path()), expected);
        }
    }

    #[test]
    fn the_limit_is_read_in_a_cgroup_namespace() {
        let own = ("proc/self/cgroup", "0::/\n");
        assert_eq!(limit(&[MACHINE, own, ("sys/fs/cgroup/memory.max", "4194304\n")]), 4 * MIB);
        assert_eq!(limit(&[MACHINE, own, ("sys/fs/cgroup/memory.max", "max\n")]), 16 * MIB);
    }

    #[test]
    fn the_lowest_limit_of_the_enclosing_cgroups_applies() {
        let own = ("proc/self/cgroup", "0::/kubepods.slice/pod1.slice/broker.scope\n");
        let limits = |pod: &'static str, container: &'static str| {
            limit(&[
                MACHINE,
                own,
                ("sys/fs/cgroup/kubepods.slice/memory.max", "max\n"),
                ("sys/fs/cgroup/kubepods.slice/pod1.slice/memory.max", pod),
                ("sys/fs/cgroup/kubepods.slice/pod1.slice/broker.scope/memory.max", container),
            ])
        };
        assert_eq!(limits("3145728\n", "5242880\n"), 3 * MIB);
        assert_eq!(limits("max\n", "5242880\n"), 5 * MIB);
    }

    #[test]
    fn version_1_has_a_hierarchy_for_memory_and_no_limit_is_a_huge_one() {
        let own = ("proc/self/cgroup", "11:cpuset:/a\n4:cpu,memory:/docker/abc\n1:name=systemd:/a\n0::/\n");
        let place = "sys/fs/cgroup/memory/docker/abc/memory.limit_in_bytes";
        assert_eq!(limit(&[MACHINE, own, (place, "2097152\n")]), 2 * MIB);
        assert_eq!(limit(&[MACHINE, own, (place, "9223372036854771712\n")]), 16 * MIB);
        // The host's path is not mounted in the container, whose own cgroup is at the root of the mount.
        assert_eq!(limit(&[MACHINE, own, ("sys/fs/cgroup/memory/memory.limit_in_bytes", "2097152\n")]), 2 * MIB);
    }

    #[test]
    fn nothing_outside_the_mount_is_read() {
        let own = ("proc/self/cgroup", "0::/../../other\n");
        assert_eq!(limit(&[MACHINE, own, ("sys/memory.max", "1\n"), ("sys/fs/other/memory.max", "1\n")]), 16 * MIB);
    }

    #[test]
    fn unreadable_files_are_ignored() {
        assert_eq!(limit(&[]), UNKNOWN_MEMORY_BYTES);
        assert_eq!(limit(&[("proc/self/cgroup", "0\nmemory\n::\n"), MACHINE]), 16 * MIB);
        let garbled = [("proc/self/cgroup", "0::/\n"), ("sys/fs/cgroup/memory.max", "-5\n"), MACHINE];
        assert_eq!(limit(&garbled), 16 * MIB);
        assert_eq!(limit(&[("proc/meminfo", "MemTotal: many kB\n")]), UNKNOWN_MEMORY_BYTES);
    }

    #[test]
    fn this_process_has_memory_and_a_limit() {
        let resident = resident_bytes().unwrap();
        assert!(resident > 0 && resident <= memory_limit().unwrap(), "{resident}");
    }
}
