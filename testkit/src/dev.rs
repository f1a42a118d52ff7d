//! `understudy dev` as a child process.

use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

/// Dropping it sends SIGTERM and waits, so that the brokers are stopped too.
pub struct DevProcess {
    pub child: Child,
    lines: mpsc::Receiver<String>,
    timeout: Duration,
}

impl DevProcess {
    /// Adds the arguments for two brokers on free ports to a command that runs `understudy`.
    pub fn command(mut understudy: Command, dir: impl AsRef<Path>) -> Command {
        understudy.args(["dev", "--json", "--replicas=2", "--amqp-port=0", "--management-port=0", "--dir"]);
        understudy.arg(dir.as_ref()).stdin(Stdio::null());
        understudy
    }

    /// Starts a [`Self::command`]. `timeout` limits the wait for each event.
    pub fn start(command: &mut Command, timeout: Duration) -> Self {
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        let (output, (sender, lines)) = (BufReader::new(child.stdout.take().unwrap()), mpsc::channel());
        std::thread::spawn(move || output.lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));
        Self { child, lines, timeout }
    }

    /// `None` at the end of the output, or after the timeout.
    pub fn next_event(&self) -> Option<Value> {
        let line = self.lines.recv_timeout(self.timeout).ok()?;
        Some(serde_json::from_str(&line).expect("JSON on every line"))
    }

    /// Skips events up to the next one of this kind.
    pub fn find_event(&self, kind: &str) -> Option<Value> {
        std::iter::from_fn(|| self.next_event()).find(|event| event["event"] == kind)
    }

    /// The brokers' AMQP addresses in a `ready` event.
    pub fn addresses(ready: &Value) -> Vec<SocketAddr> {
        ready["brokers"].as_array().unwrap().iter().map(|it| it["amqp"].as_str().unwrap().parse().unwrap()).collect()
    }

    pub fn stop(&mut self) {
        if let Ok(None) = self.child.try_wait() {
            _ = kill_process(Pid::from_child(&self.child), Signal::TERM);
            _ = self.child.wait();
        }
    }
}

impl Drop for DevProcess {
    fn drop(&mut self) {
        self.stop();
    }
}
