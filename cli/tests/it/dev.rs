//! Runs `understudy dev` with shell scripts in place of brokers, to test how it starts, restarts and stops them.
//! Failover with real brokers is tested in the broker crate.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use serde_json::Value;
use understudy_testkit::DevProcess;

/// Much longer than any step takes.
const TIMEOUT: Duration = Duration::from_secs(30);

fn script(dir: &Path, text: &str) -> PathBuf {
    let path = dir.join("broker");
    std::fs::write(&path, format!("#!/bin/sh\n{text}\n")).unwrap();
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).unwrap();
    path
}

fn dev(dir: &Path, broker: &Path) -> Command {
    let mut command = DevProcess::command(Command::new(env!("CARGO_BIN_EXE_understudy")), dir.join("cluster"));
    command.arg("--broker-bin").arg(broker);
    command
}

fn start(dir: &Path, broker: &Path) -> DevProcess {
    DevProcess::start(dev(dir, broker).stderr(Stdio::null()), TIMEOUT)
}

/// Reads the next event, which must be `started`, and returns the broker's name and process ID.
fn next_started(dev: &DevProcess) -> (String, u32) {
    let event = dev.next_event().expect("an event in time");
    assert_eq!(event["event"], "started", "{event}");
    (event["name"].as_str().unwrap().into(), event["pid"].as_u64().unwrap().try_into().unwrap())
}

fn process(pid: u32) -> Pid {
    Pid::from_raw(pid.try_into().unwrap()).unwrap()
}

fn signal(pid: u32, signal: Signal) {
    kill_process(process(pid), signal).unwrap();
}

fn runs(pid: u32) -> bool {
    test_kill_process(process(pid)).is_ok()
}

fn await_end(pid: u32) {
    let deadline = Instant::now() + TIMEOUT;
    while runs(pid) {
        assert!(Instant::now() < deadline, "process {pid} still runs");
        std::thread::sleep(Duration::from_millis(10));
    }
}

#[test]
fn brokers_are_started_restarted_and_stopped() {
    let dir = tempfile::tempdir().unwrap();
    let broker = script(dir.path(), "exec sleep 300");
    let mut dev = start(dir.path(), &broker);
    let mut started = [next_started(&dev), next_started(&dev)];
    started.sort();
    assert_eq!(started.each_ref().map(|(name, _)| name.as_str()), ["dev-0", "dev-1"]);

    signal(started[0].1, Signal::KILL);
    let (name, pid) = next_started(&dev);
    assert_eq!(name, "dev-0");
    assert_ne!(pid, started[0].1);
    let file: Value = serde_json::from_slice(&std::fs::read(dir.path().join("cluster/cluster.json")).unwrap()).unwrap();
    assert_eq!(file["brokers"].as_array().unwrap().len(), 2);

    signal(dev.child.id(), Signal::TERM);
    assert!(dev.child.wait().unwrap().success());
    await_end(pid);
    await_end(started[1].1);
    assert!(dev.next_event().is_none(), "no further events");
}

#[test]
fn a_restart_reuses_the_directory() {
    let dir = tempfile::tempdir().unwrap();
    let broker = script(dir.path(), "exec sleep 300");
    let key = || std::fs::read(dir.path().join("cluster/tls/tls.key")).unwrap();
    let mut first = start(dir.path(), &broker);
    next_started(&first);
    let before = key();
    signal(first.child.id(), Signal::INT);
    assert!(first.child.wait().unwrap().success());
    let second = start(dir.path(), &broker);
    next_started(&second);
    assert_eq!(key(), before);
}

#[test]
fn invalid_options_are_reported_and_nothing_is_started() {
    let dir = tempfile::tempdir().unwrap();
    let broker = script(dir.path(), "exec sleep 300");
    let refused = |arguments: &[&str]| {
        let output = dev(dir.path(), &broker).args(arguments).output().unwrap();
        assert_eq!(output.status.code(), Some(1), "{arguments:?}");
        assert!(output.stdout.is_empty(), "{arguments:?}");
        String::from_utf8(output.stderr).unwrap()
    };
    assert!(refused(&["--min-in-sync", "3"]).contains("between 1 and the number of replicas, 2"));
    let running = start(dir.path(), &broker);
    next_started(&running);
    assert!(refused(&[]).contains("is in use by another `understudy dev`"));
}

/// As with `| head`.
#[test]
fn a_closed_pipe_is_not_an_error() {
    let dir = tempfile::tempdir().unwrap();
    let broker = script(dir.path(), "exec sleep 300");
    let running = start(dir.path(), &broker);
    next_started(&running);
    next_started(&running);
    let cluster = dir.path().join("cluster");
    let cluster = cluster.to_str().unwrap();
    for arguments in [
        &["status", "--dir", cluster][..],
        &["status", "--dir", cluster, "--json"],
        &["completion", "bash"],
        &["__complete", ""],
    ] {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let mut command = Command::new(env!("CARGO_BIN_EXE_understudy"));
        let output = command.args(arguments).stdout(writer).stderr(Stdio::piped()).spawn().unwrap();
        let output = output.wait_with_output().unwrap();
        let complaint = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success() && complaint.is_empty(), "{arguments:?}: {}: {complaint}", output.status);
    }
}
