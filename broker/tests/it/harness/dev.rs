//! A cluster that `understudy dev` runs, on free loopback ports.

use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::sync::mpsc;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::command_line::command;
use super::{PATIENCE, await_some, understudy};

pub(crate) struct Dev {
    dir: PathBuf,
    child: Child,
    events: mpsc::Receiver<Value>,
}

impl Dev {
    /// Starts two brokers. The caller holds the [`Places`](super::Places) for them.
    pub(crate) fn start(dir: &Path, arguments: &[&str]) -> Self {
        let mut command = command();
        command.args(Self::arguments(dir, arguments)).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut child = command.spawn().unwrap();
        let (lines, (sender, events)) = (BufReader::new(child.stdout.take().unwrap()).lines(), mpsc::channel());
        std::thread::spawn(move || {
            lines.map_while(Result::ok).try_for_each(|line| sender.send(serde_json::from_str(&line).unwrap()))
        });
        Self { dir: dir.into(), child, events }
    }

    /// The error of a start that must fail.
    pub(crate) fn refusal(dir: &Path, arguments: &[&str]) -> String {
        let mut command = command();
        command.args(Self::arguments(dir, arguments)).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut dev = Self { dir: dir.into(), child: command.spawn().unwrap(), events: mpsc::channel().1 };
        assert!(!await_some("`dev` exits", || dev.child.try_wait().unwrap()).success());
        std::io::read_to_string(dev.child.stderr.take().unwrap()).unwrap()
    }

    fn arguments<'a>(dir: &'a Path, more: &[&'a str]) -> Vec<&'a str> {
        let fixed =
            ["dev", "--json", "--replicas=2", "--amqp-port=0", "--management-port=0", "--dir", dir.to_str().unwrap()];
        [&fixed[..], more].concat()
    }

    pub(crate) fn dir(&self) -> &str {
        self.dir.to_str().unwrap()
    }

    /// Skips events up to the next one of this kind.
    #[track_caller]
    pub(crate) fn await_event(&self, kind: &str) -> Value {
        let found = std::iter::from_fn(|| self.events.recv_timeout(PATIENCE).ok()).find(|event| event["event"] == kind);
        found.unwrap_or_else(|| panic!("no event {kind:?}; the first broker's log:\n{}", self.log()))
    }

    /// Waits until the cluster serves, and returns its AMQP addresses.
    #[track_caller]
    pub(crate) fn await_ready(&self) -> Vec<SocketAddr> {
        let ready = self.await_event("ready");
        ready["brokers"]
            .as_array()
            .unwrap()
            .iter()
            .map(|broker| broker["amqp"].as_str().unwrap().parse().unwrap())
            .collect()
    }

    pub(crate) fn status(&self) -> Value {
        serde_json::from_str(&understudy(&["status", "--json", "--dir", self.dir()]).unwrap()).unwrap()
    }

    /// Signals the first broker's current process.
    pub(crate) fn signal_first(&self, signal: Signal) {
        let file: Value = serde_json::from_slice(&std::fs::read(self.dir.join("cluster.json")).unwrap()).unwrap();
        let pid = i32::try_from(file["brokers"][0]["pid"].as_i64().unwrap()).unwrap();
        kill_process(Pid::from_raw(pid).unwrap(), signal).unwrap();
    }

    pub(crate) fn log(&self) -> String {
        std::fs::read_to_string(self.dir.join("dev-0.log")).unwrap_or_default()
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        if let Ok(None) = self.child.try_wait() {
            _ = kill_process(Pid::from_child(&self.child), Signal::TERM);
            _ = self.child.wait();
        }
        let log = self.log();
        assert!(std::thread::panicking() || !log.contains("panicked at") && !log.contains("diverged"), "{log}");
    }
}
