//! Runs the manual's commands in an empty directory. Only their ports are changed.

use std::cell::RefCell;
use std::collections::HashMap;
use std::fs::File;
use std::io::Write;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

use regex::{Captures, Regex};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::{NamedTempFile, TempDir};
use understudy_protocol::ClientConfig;

use crate::harness::{Bucket, Client, Places, await_some, await_true, free_ports, loopback};

pub(super) struct Shell {
    dir: TempDir,
    /// The first of ten free ports, for each ten ports of the manual.
    ports: RefCell<HashMap<u16, u16>>,
    bucket: Bucket,
    _places: Places,
}

/// A command that runs until it is dropped.
pub(super) struct Running {
    child: Child,
    output: NamedTempFile,
}

impl Shell {
    pub(super) fn new(brokers: usize) -> Self {
        let places = Places::take(brokers);
        Self { dir: tempfile::tempdir().unwrap(), ports: RefCell::default(), bucket: Bucket::start(), _places: places }
    }

    /// Returns the standard output.
    #[track_caller]
    pub(super) fn run(&self, line: &str) -> String {
        succeeded(line, self.command("sh").args(["-c", &self.with_ports(line)]).output().unwrap())
    }

    /// Runs the command on a terminal, and answers its question with yes.
    #[track_caller]
    pub(super) fn confirm(&self, line: &str) {
        let mut script = self.command("script");
        script.args(["-qec", &self.with_ports(line), "/dev/null"]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = script.spawn().unwrap();
        let mut keyboard = child.stdin.take().unwrap();
        keyboard.write_all(b"y\n").unwrap();
        assert!(succeeded(line, child.wait_with_output().unwrap()).contains("[y/N]"), "{line}");
    }

    /// Runs the command as if in another terminal.
    pub(super) fn start(&self, line: &str) -> Running {
        let output = NamedTempFile::new().unwrap();
        let file = File::options().append(true).open(output.path()).unwrap();
        let mut command = self.command("sh");
        command.args(["-c", &format!("exec {}", self.with_ports(line))]).stdout(file.try_clone().unwrap()).stderr(file);
        Running { child: command.spawn().unwrap(), output }
    }

    /// Checks that `understudy` accepts the arguments of these commands. They then fail, because there is no kubeconfig.
    #[track_caller]
    pub(super) fn check_arguments(&self, lines: &[&str]) {
        for line in
            lines.iter().map(|line| line.trim_start_matches("kubectl ")).filter(|it| it.starts_with("understudy "))
        {
            let output = self.command("sh").args(["-c", line]).output().unwrap();
            assert_eq!(output.status.code(), Some(1), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        }
    }

    /// Waits until a broker serves on the manual's `port`.
    #[track_caller]
    pub(super) fn client(&self, port: u16) -> Client {
        let address = self.address(port);
        await_some(&format!("port {port} serves"), || Client::connect(address, ClientConfig::default()).ok())
    }

    pub(super) fn address(&self, port: u16) -> SocketAddr {
        let block =
            || std::iter::repeat_with(free_ports::<10>).find(|it| it[9].checked_sub(it[0]) == Some(9)).unwrap()[0];
        loopback(*self.ports.borrow_mut().entry(port / 10).or_insert_with(block) + port % 10)
    }

    fn with_ports(&self, line: &str) -> String {
        let mut line = line.to_owned();
        let is_dev = line.starts_with("understudy dev ");
        for (flag, default) in [("--amqp-port", 5672), ("--management-port", 0)] {
            if is_dev && !line.contains(flag) {
                line = format!("{line} {flag} {default}");
            }
        }
        let replace = |found: &Captures| format!("{}{}", &found[1], self.address(found[2].parse().unwrap()).port());
        Regex::new(r"(-port |127\.0\.0\.1:)([0-9]{4,5})").unwrap().replace_all(&line, replace).into_owned()
    }

    fn command(&self, program: &str) -> Command {
        let built = Path::new(env!("CARGO_BIN_EXE_understudy-broker")).parent().map(PathBuf::from);
        let path =
            built.into_iter().chain(std::env::split_paths(&std::env::var_os("PATH").unwrap()).collect::<Vec<_>>());
        let mut command = Command::new(program);
        command.current_dir(self.dir.path()).stdin(Stdio::null()).env_clear().envs(self.bucket.variables());
        command.env("PATH", std::env::join_paths(path).unwrap()).env("HOME", self.dir.path());
        command.env("KUBECONFIG", self.dir.path().join("no-kubeconfig"));
        command
    }
}

#[track_caller]
fn succeeded(line: &str, output: Output) -> String {
    let [stdout, stderr] = [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    assert!(output.status.success(), "{line}\n{stdout}{stderr}");
    stdout
}

impl Running {
    #[track_caller]
    pub(super) fn await_output(self, text: &str) -> Self {
        await_true(&format!("the command prints {text:?}"), || self.output().contains(text));
        self
    }

    fn output(&self) -> String {
        std::fs::read_to_string(self.output.path()).unwrap_or_default()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        _ = kill_process(Pid::from_child(&self.child), Signal::TERM);
        _ = self.child.wait();
        if std::thread::panicking() {
            eprintln!("{}", self.output());
        }
    }
}
