//! One broker process: starting it, reading its log and metrics, signalling it and stopping it.

use std::fs::File;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::ops::{Deref, DerefMut};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal};
use tempfile::TempDir;
use understudy_proto::launch::{Flags, LeaseStore, Peers, Size};

use super::{Client, Places, await_some, await_true, free_ports, send_signal, write_certificates};

/// An answer over HTTP takes microseconds, except from a process that is stopped.
const HTTP_TIMEOUT: Duration = Duration::from_millis(500);

/// The number of log lines that a failed test prints.
const LAST_LINES: usize = 40;

/// The startup settings of a broker. Each test overrides the ones it needs.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    /// The broker executable.
    pub(crate) program: PathBuf,
    pub(crate) name: String,
    pub(crate) cluster: String,
    pub(crate) amqp: u16,
    pub(crate) grpc: u16,
    pub(crate) http: u16,
    pub(crate) data: PathBuf,
    pub(crate) lease: PathBuf,
    pub(crate) tls: PathBuf,
    pub(crate) log: PathBuf,
    /// Every replica with its gRPC port.
    pub(crate) peers: Vec<(String, u16)>,
    /// Replaces the addresses in `peers`.
    pub(crate) peer_pattern: Option<String>,
    pub(crate) min_in_sync: usize,
    pub(crate) lease_duration_ms: u64,
    pub(crate) backup_timeout_ms: u64,
    /// Short, so that the scrub compares the replicas in every test.
    pub(crate) scrub_interval_ms: u64,
    /// Set by tests that expect divergence. It fails any other test.
    pub(crate) may_differ: bool,
    /// `None`: `--open-guest`.
    pub(crate) users_file: Option<PathBuf>,
    /// Disables the plaintext AMQP listener.
    pub(crate) tls_only: bool,
    pub(crate) extra: Vec<String>,
    /// A wrapper command that executes the broker, for example to enter a namespace.
    pub(crate) through: Vec<String>,
}

impl Settings {
    /// The only replica of a cluster, under `root`.
    pub(crate) fn single(root: &Path) -> Self {
        let [amqp, grpc, http] = free_ports();
        let name = "solo-0".to_owned();
        Self {
            program: super::program("understudy-broker"),
            cluster: "test".to_owned(),
            peers: vec![(name.clone(), grpc)],
            log: root.join("solo-0.log"),
            data: root.join("data"),
            lease: root.join("lease"),
            tls: root.join("tls"),
            peer_pattern: None,
            min_in_sync: 1,
            lease_duration_ms: 1500,
            backup_timeout_ms: 800,
            scrub_interval_ms: 200,
            may_differ: false,
            users_file: None,
            tls_only: false,
            extra: Vec::new(),
            through: Vec::new(),
            name,
            amqp,
            grpc,
            http,
        }
    }

    fn command(&self) -> Command {
        let program = self.program.to_str().expect("the build's directory has a name of text");
        let mut line = self.through.iter().map(String::as_str).chain([program]);
        let mut command = Command::new(line.next().expect("the broker's own path at least"));
        command.args(line);
        let listed = || Peers::Listed(self.peers.iter().map(|(name, port)| (name.clone(), loopback(*port))).collect());
        let flags = Flags {
            name: &self.name,
            cluster: &self.cluster,
            data_dir: &self.data,
            amqp: (!self.tls_only).then(|| loopback(self.amqp)),
            grpc: loopback(self.grpc),
            http: loopback(self.http),
            peers: self.peer_pattern.clone().map_or_else(listed, Peers::Pattern),
            size: Size::Fixed { replicas: self.peers.len(), min_in_sync: self.min_in_sync },
            durability: None,
            lease: LeaseStore::Local(&self.lease),
            lease_duration: Duration::from_millis(self.lease_duration_ms),
            backup_timeout: Duration::from_millis(self.backup_timeout_ms),
            stall_timeout: None,
            tls_dir: &self.tls,
            users_file: self.users_file.as_deref(),
        };
        command.args(flags.arguments()).arg(format!("--scrub-interval-ms={}", self.scrub_interval_ms));
        // Most tests freeze a backup to hold commits, or expect exact sets on a busy machine. The flag overrides this.
        command.env("UNDERSTUDY_SLOW_REPLICAS", "tolerate");
        command.args(&self.extra).arg("--exit-with-parent");
        command
    }

    /// Spawns the process without waiting for it to be ready. Its output is appended to the log file.
    pub(crate) fn start(&self) -> Broker {
        let log = File::options().create(true).append(true).open(&self.log).unwrap();
        let mut command = self.command();
        command.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
        let child = command.spawn().unwrap();
        Broker { settings: self.clone(), child, ended: None }
    }

    /// Starts a broker that must exit with a nonzero code. Returns the last line of its log, which must be an error.
    #[track_caller]
    pub(crate) fn fails(&self) -> String {
        let mut broker = self.start();
        let status = broker.await_end();
        let log = broker.log();
        assert!(!status.success(), "it ended with {status}:\n{log}");
        assert!(status.code().is_some(), "it ended by a signal, {status}:\n{log}");
        let errors: Vec<_> = log.lines().filter(|line| line.contains(" ERROR ")).collect();
        let last = log.lines().last().unwrap_or_default();
        assert_eq!(errors.last(), Some(&last), "the last line is no error:\n{log}");
        last.to_owned()
    }
}

pub(crate) fn loopback(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

/// A single replica, with the directory it lives in.
pub(crate) struct Single {
    broker: Broker,
    pub(crate) root: TempDir,
    _places: Places,
}

impl Single {
    /// Ready on return.
    pub(crate) fn start() -> Self {
        Self::start_with(|_| {})
    }

    pub(crate) fn start_with(change: impl FnOnce(&mut Settings)) -> Self {
        let places = Places::take(1);
        let root = tempfile::tempdir().unwrap();
        write_certificates(&root.path().join("tls"));
        let mut settings = Settings::single(root.path());
        change(&mut settings);
        let broker = settings.start();
        broker.await_ready();
        Self { broker, root, _places: places }
    }

    pub(crate) fn client(&self) -> Client {
        Client::guest(self.amqp())
    }
}

impl Deref for Single {
    type Target = Broker;

    fn deref(&self) -> &Broker {
        &self.broker
    }
}

impl DerefMut for Single {
    fn deref_mut(&mut self) -> &mut Broker {
        &mut self.broker
    }
}

/// A running process. Dropping it kills the process and checks that it did not panic.
#[derive(Debug)]
pub(crate) struct Broker {
    pub(crate) settings: Settings,
    child: Child,
    ended: Option<ExitStatus>,
}

impl Broker {
    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    pub(crate) fn amqp(&self) -> SocketAddr {
        loopback(self.settings.amqp)
    }

    pub(crate) fn log(&self) -> String {
        let bytes = std::fs::read(&self.settings.log).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    #[track_caller]
    pub(crate) fn await_log(&self, text: &str) {
        await_true(&format!("{} says {text:?} in its log", self.settings.name), || self.log().contains(text));
    }

    /// The body of an answer with status 200.
    pub(crate) fn http(&self, path: &str) -> Option<String> {
        let mut stream = TcpStream::connect_timeout(&loopback(self.settings.http), HTTP_TIMEOUT).ok()?;
        // The metrics take longer the more queues there are.
        stream.set_read_timeout(Some(if path == "/metrics" { 10 * HTTP_TIMEOUT } else { HTTP_TIMEOUT })).ok()?;
        write!(stream, "GET {path} HTTP/1.0\r\n\r\n").ok()?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).ok()?;
        let (head, body) = answer.split_once("\r\n\r\n")?;
        head.contains(" 200 ").then(|| body.to_owned())
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.http("/readyz").is_some()
    }

    #[track_caller]
    pub(crate) fn await_ready(&self) {
        await_true(&format!("{} is ready; its log:\n{}", self.settings.name, self.log()), || self.is_ready());
    }

    /// Reads a Prometheus metric, named without the `understudy_` prefix.
    pub(crate) fn metric(&self, name: &str) -> Option<u64> {
        let text = self.http("/metrics")?;
        let line = text.lines().find_map(|line| line.strip_prefix(&format!("understudy_{name} ")))?;
        line.parse::<f64>().ok().map(|value| value as u64)
    }

    #[track_caller]
    pub(crate) fn await_metric(&self, name: &str, value: u64) {
        await_true(&format!("{} has {name} at {value}", self.settings.name), || self.metric(name) == Some(value));
    }

    pub(crate) fn signal(&self, signal: Signal) {
        let pid = i32::try_from(self.child.id()).ok().and_then(Pid::from_raw).expect("a process id");
        // The process may already have exited. If that is unexpected, the test's later checks fail.
        _ = send_signal(pid, signal);
    }

    /// Sends SIGKILL and waits for the process to exit.
    pub(crate) fn kill(&mut self) {
        self.signal(Signal::KILL);
        self.ended.get_or_insert(self.child.wait().unwrap());
    }

    /// Sends SIGSTOP, and returns when every thread has stopped.
    pub(crate) fn freeze(&self) {
        self.signal(Signal::STOP);
    }

    pub(crate) fn thaw(&self) {
        self.signal(Signal::CONT);
    }

    pub(crate) fn terminate(&self) {
        self.signal(Signal::TERM);
    }

    pub(crate) fn has_ended(&mut self) -> bool {
        if self.ended.is_none() {
            self.ended = self.child.try_wait().unwrap();
        }
        self.ended.is_some()
    }

    #[track_caller]
    pub(crate) fn await_end(&mut self) -> ExitStatus {
        let name = self.settings.name.clone();
        await_some(&format!("{name} has ended"), || {
            self.has_ended();
            self.ended
        })
    }

    /// Kills the broker and starts it again on the same data.
    pub(crate) fn restart(&mut self) {
        self.kill();
        let child = self.settings.start();
        *self = child;
    }

    /// Restarts the broker without its data, as after the loss of its disk.
    pub(crate) fn restart_empty(&mut self) {
        self.kill();
        std::fs::remove_dir_all(&self.settings.data).unwrap();
        self.restart();
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        if !self.has_ended() {
            self.kill();
        }
        if std::thread::panicking() {
            let log = self.log();
            let lines: Vec<_> = log.lines().collect();
            let last = &lines[lines.len().saturating_sub(LAST_LINES)..];
            eprintln!("--- the log of {}, its end:\n{}", self.settings.name, last.join("\n"));
        } else {
            let log = self.log();
            assert!(!log.contains("panicked at"), "{} panicked:\n{log}", self.settings.name);
            let differs = log.contains("the state has diverged from the primary's");
            assert!(!differs || self.settings.may_differ, "{} differs from its primary:\n{log}", self.settings.name);
        }
    }
}
