//! Runs the `understudy` command line against a test cluster, by writing the `cluster.json` that `understudy dev`
//! would.

use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use serde_json::json;

use super::{Cluster, loopback};

impl Cluster {
    /// Returns the command's output, followed by its error output if it fails.
    pub(crate) fn understudy(&self, arguments: &[&str]) -> Result<String, String> {
        self.understudy_with(arguments, "")
    }

    /// Also writes `input` to the command's standard input.
    pub(crate) fn understudy_with(&self, arguments: &[&str], input: &str) -> Result<String, String> {
        let dir = self.root.path();
        let brokers = self.brokers.iter().map(|broker| {
            let settings = &broker.settings;
            json!({
                "name": settings.name, "pid": broker.pid(), "amqp": loopback(settings.amqp),
                "grpc": loopback(settings.grpc), "http": loopback(settings.http), "data_dir": settings.data,
                "log": settings.log,
            })
        });
        let file = json!({
            "pid": std::process::id(), "cluster": "test", "min_in_sync": 2, "durability": "fsync",
            "tls_dir": dir.join("tls"), "lease_dir": dir.join("lease"), "brokers": brokers.collect::<Vec<_>>(),
        });
        std::fs::write(dir.join("cluster.json"), file.to_string()).unwrap();
        run(command().args(arguments).arg("--dir").arg(dir), input)
    }
}

/// Runs a command that names its own cluster, or needs none. Returns its output, or else also its errors.
pub(crate) fn understudy(arguments: &[&str]) -> Result<String, String> {
    run(command().args(arguments), "")
}

pub(super) fn command() -> Command {
    Command::new(program("understudy"))
}

/// The broker of this build, even with `TEST_BIN_DIR`. Unlike a static release, it honours `LD_PRELOAD`.
pub(crate) fn debug_broker() -> PathBuf {
    env!("CARGO_BIN_EXE_understudy-broker").into()
}

/// A program of this build, or of the build in `TEST_BIN_DIR`.
pub(crate) fn program(name: &str) -> PathBuf {
    let own = || debug_broker().with_file_name(name);
    let program = std::env::var_os("TEST_BIN_DIR").map_or_else(own, |dir| PathBuf::from(dir).join(name));
    assert!(program.exists(), "{} does not exist: `cargo build --workspace` builds it", program.display());
    program
}

pub(super) fn run(command: &mut Command, input: &str) -> Result<String, String> {
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    // A command that reads no input may already have exited.
    _ = child.stdin.take().unwrap().write_all(input.as_bytes());
    let output = child.wait_with_output().unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    match output.status.success() {
        true => Ok(text(&output.stdout)),
        false => Err(text(&output.stdout) + &text(&output.stderr)),
    }
}
