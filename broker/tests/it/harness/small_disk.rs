//! A disk that a test can fill: a tmpfs in a mount namespace that ends with the test.

use std::io::{BufRead, BufReader, Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// A mount namespace with a small disk at one directory; it lives as long as its first process.
pub(crate) struct SmallDisk {
    holder: Child,
}

impl SmallDisk {
    /// Returns `None` and reports the test as skipped if the disk cannot be mounted, as in a container without user namespaces.
    ///
    /// # Panics
    /// In the same situation if `CI` is set: CI must run every test.
    pub(crate) fn mount(at: &Path, megabytes: u32) -> Option<Self> {
        let cause = match Self::try_mount(at, megabytes) {
            Ok(disk) => return Some(disk),
            Err(cause) => format!("cannot mount a tmpfs ({cause}); install util-linux and allow user namespaces"),
        };
        assert!(std::env::var_os("CI").is_none_or(|value| value.is_empty()), "{cause}");
        // The test harness captures `eprintln!` and discards it when the test returns normally.
        _ = writeln!(std::io::stderr(), "\nSKIPPED {}: {cause}", std::thread::current().name().unwrap());
        None
    }

    fn try_mount(at: &Path, megabytes: u32) -> std::io::Result<Self> {
        let script = format!(
            "mount -t tmpfs -o size={megabytes}m tmpfs '{}' && echo mounted && exec sleep infinity",
            at.display()
        );
        let mut unshare = Command::new("unshare");
        unshare.args(["--mount", "--user", "--map-root-user", "sh", "-c", &script]);
        unshare.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut disk = Self { holder: unshare.spawn()? };
        let mut output = String::new();
        BufReader::new(disk.holder.stdout.take().expect("it is piped")).read_line(&mut output)?;
        if output.trim() == "mounted" {
            return Ok(disk);
        }
        disk.holder.stderr.take().expect("it is piped").read_to_string(&mut output)?;
        Err(std::io::Error::other(output.trim()))
    }

    /// The wrapper command that runs a program in the disk's namespace.
    pub(crate) fn enter(&self) -> Vec<String> {
        let target = format!("--target={}", self.holder.id());
        ["nsenter", &target, "--user", "--mount", "--preserve-credentials"].map(String::from).into()
    }

    /// The path by which this process reaches a file on the disk.
    pub(crate) fn outside(&self, path: &Path) -> PathBuf {
        format!("/proc/{}/root{}", self.holder.id(), path.display()).into()
    }

    pub(crate) fn resize(&self, at: &Path, megabytes: u32) {
        let options = format!("remount,size={megabytes}m");
        // The current options name the owner by an ID that is invalid inside the user namespace, unless it is root's.
        self.run(&["mount", "--options-mode=ignore", "-o", &options, &at.display().to_string()]);
    }

    /// Takes up space with a file of zeros. A size of 0 removes the file.
    pub(crate) fn put_file(&self, path: &Path, megabytes: u32) {
        let path = path.display().to_string();
        if megabytes == 0 {
            return self.run(&["rm", &path]);
        }
        self.run(&["dd", "if=/dev/zero", &format!("of={path}"), "bs=1M", &format!("count={megabytes}"), "status=none"]);
    }

    /// Takes up all free space.
    pub(crate) fn fill(&self, path: &Path) {
        self.run(&[
            "sh",
            "-c",
            r#"LC_ALL=C cat /dev/zero 2>&1 >"$0" | grep -q 'No space'"#,
            &path.display().to_string(),
        ]);
    }

    fn run(&self, line: &[&str]) {
        let enter = self.enter();
        let status = Command::new(&enter[0]).args(&enter[1..]).args(line).status().unwrap();
        assert!(status.success(), "{line:?} in the namespace of a small disk: {status}");
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        _ = self.holder.kill();
        _ = self.holder.wait();
    }
}
