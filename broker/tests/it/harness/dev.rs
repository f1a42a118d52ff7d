//! A cluster that `understudy dev` runs, on free loopback ports.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use rustix::process::{Pid, Signal};
use serde_json::Value;
use understudy_testkit::DevProcess;

use super::command_line::command;
use super::{PATIENCE, await_some, send_signal, understudy};

pub(crate) struct Dev {
    dir: PathBuf,
    process: DevProcess,
}

impl Dev {
    /// Starts two brokers. The caller holds the [`Places`](super::Places) for them.
    pub(crate) fn start(dir: &Path, arguments: &[&str]) -> Self {
        Self::spawn(dir, arguments, Stdio::null())
    }

    /// The error of a start that must fail.
    pub(crate) fn refusal(dir: &Path, arguments: &[&str]) -> String {
        let mut dev = Self::spawn(dir, arguments, Stdio::piped());
        assert!(!await_some("`dev` exits", || dev.process.child.try_wait().unwrap()).success());
        std::io::read_to_string(dev.process.child.stderr.take().unwrap()).unwrap()
    }

    fn spawn(dir: &Path, arguments: &[&str], stderr: Stdio) -> Self {
        let process = DevProcess::start(DevProcess::command(command(), dir).args(arguments).stderr(stderr), PATIENCE);
        Self { dir: dir.into(), process }
    }

    pub(crate) fn dir(&self) -> &str {
        self.dir.to_str().unwrap()
    }

    /// Skips events up to the next one of this kind.
    #[track_caller]
    pub(crate) fn await_event(&self, kind: &str) -> Value {
        let found = self.process.find_event(kind);
        found.unwrap_or_else(|| panic!("no event {kind:?}; the first broker's log:\n{}", self.log()))
    }

    /// Waits until the cluster serves, and returns its AMQP addresses.
    #[track_caller]
    pub(crate) fn await_ready(&self) -> Vec<SocketAddr> {
        DevProcess::addresses(&self.await_event("ready"))
    }

    pub(crate) fn status(&self) -> Value {
        serde_json::from_str(&understudy(&["status", "--json", "--dir", self.dir()]).unwrap()).unwrap()
    }

    /// Signals the first broker's current process.
    pub(crate) fn signal_first(&self, signal: Signal) {
        let file: Value = serde_json::from_slice(&std::fs::read(self.dir.join("cluster.json")).unwrap()).unwrap();
        let pid = i32::try_from(file["brokers"][0]["pid"].as_i64().unwrap()).unwrap();
        send_signal(Pid::from_raw(pid).unwrap(), signal).unwrap();
    }

    pub(crate) fn log(&self) -> String {
        std::fs::read_to_string(self.dir.join("dev-0.log")).unwrap_or_default()
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        self.process.stop();
        let log = self.log();
        assert!(std::thread::panicking() || !log.contains("panicked at") && !log.contains("diverged"), "{log}");
    }
}
