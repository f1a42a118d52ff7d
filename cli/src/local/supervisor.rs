//! Starts, restarts and stops the broker processes, and notifies the elector of each start and exit.
//!
//! If this process is killed, the brokers exit by themselves (`--exit-with-parent`).

use std::fs::OpenOptions;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use understudy_record::ReplicaName;

use super::cluster_file::ClusterFile;
use super::elector::Input;
use super::events::{Event, Events};

/// A broker that exits sooner is restarted with a backoff.
const MIN_UPTIME: Duration = Duration::from_secs(1);
const MIN_BACKOFF: Duration = Duration::from_millis(100);
/// Avoids a busy loop, but retries soon after a cause such as a full disk is fixed.
const MAX_BACKOFF: Duration = Duration::from_secs(3);
/// After this many consecutive early exits, the end of the broker's log is shown.
const EARLY_EXITS_BEFORE_LOG: u32 = 3;
/// The time allowed for a graceful shutdown before SIGKILL.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
const SHOWN_LOG_BYTES: u64 = 1500;
/// Longer lines of a broker's output are split.
const MAX_LINE_BYTES: u64 = 8192;
/// Per broker. The demo sends one signal at a time.
const MAX_WAITING_SIGNALS: usize = 4;

/// How to run one broker.
#[derive(Clone, Debug)]
pub(crate) struct Launch {
    pub(crate) name: ReplicaName,
    pub(crate) program: PathBuf,
    pub(crate) arguments: Vec<String>,
    pub(crate) environment: Vec<(&'static str, String)>,
    pub(crate) log: PathBuf,
    pub(crate) output: Output,
}

/// Where a broker's output goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Output {
    Log,
    /// Also to standard error, with the broker's name before each line.
    LogAndConsole,
    /// Only to this process's own streams, unchanged.
    Console,
}

pub(crate) struct Supervisor {
    tasks: JoinSet<()>,
    signals: Vec<(ReplicaName, mpsc::Sender<SignalRequest>)>,
    stop: watch::Sender<Stop>,
}

/// `sent` receives the time of the signal, and is dropped if no process is running.
struct SignalRequest {
    signal: Signal,
    sent: oneshot::Sender<Instant>,
}

/// Which brokers must stop.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Stop {
    None,
    AllBut(ReplicaName),
    All,
}

impl Stop {
    fn concerns(&self, name: &ReplicaName) -> bool {
        match self {
            Self::None => false,
            Self::AllBut(spared) => spared != name,
            Self::All => true,
        }
    }
}

/// The recipients of process starts and exits.
#[derive(Clone)]
pub(crate) struct Listeners {
    pub(crate) elector: mpsc::Sender<Input>,
    pub(crate) events: Events,
    pub(crate) cluster_file: Arc<ClusterFileWriter>,
}

/// Keeps the process IDs in the cluster file up to date.
pub(crate) struct ClusterFileWriter {
    dir: PathBuf,
    file: Mutex<ClusterFile>,
}

impl ClusterFileWriter {
    pub(crate) fn new(dir: &Path, file: ClusterFile) -> Self {
        Self { dir: dir.into(), file: Mutex::new(file) }
    }

    /// A failure is only logged, because the cluster does not depend on the file.
    fn note_process(&self, name: &ReplicaName, pid: Option<u32>) {
        let mut file = self.file.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
        for broker in file.brokers.iter_mut().filter(|broker| broker.name == name.as_str()) {
            broker.pid = pid;
        }
        if let Err(error) = file.write(&self.dir) {
            tracing::warn!(%error, "cannot update the cluster file; its process IDs may be out of date");
        }
    }
}

impl Supervisor {
    pub(crate) fn start(launches: Vec<Launch>, listeners: &Listeners) -> Self {
        let (stop, stopped) = watch::channel(Stop::None);
        let mut tasks = JoinSet::new();
        let mut signals = Vec::new();
        for launch in launches {
            let (signal, requests) = mpsc::channel(MAX_WAITING_SIGNALS);
            signals.push((launch.name.clone(), signal));
            let task =
                BrokerTask { launch, listeners: listeners.clone(), requests, stopped: stopped.clone(), early_exits: 0 };
            tasks.spawn(task.run());
        }
        Self { tasks, signals, stop }
    }

    /// Signals a broker, which is restarted if it exits. Returns the time just before the signal, or `None` if the
    /// broker is not running.
    pub(crate) async fn signal(&self, name: &str, signal: Signal) -> Option<Instant> {
        let (_, requests) = self.signals.iter().find(|(known, _)| known.as_str() == name)?;
        let (sent, at) = oneshot::channel();
        requests.send(SignalRequest { signal, sent }).await.ok()?;
        at.await.ok()
    }

    /// Stops all brokers, `last` after the others, and kills any that exceed [`STOP_TIMEOUT`]. Stopping the primary
    /// last lets each backup leave gracefully, so the primary has no backup to wait for.
    pub(crate) async fn stop(mut self, last: Option<ReplicaName>) {
        if let Some(last) = last.filter(|last| self.signals.iter().any(|(name, _)| name == last)) {
            self.stop.send_replace(Stop::AllBut(last));
            while self.tasks.len() > 1 {
                self.tasks.join_next().await;
            }
        }
        self.stop.send_replace(Stop::All);
        while self.tasks.join_next().await.is_some() {}
    }
}

struct BrokerTask {
    launch: Launch,
    listeners: Listeners,
    requests: mpsc::Receiver<SignalRequest>,
    stopped: watch::Receiver<Stop>,
    early_exits: u32,
}

enum End {
    Died,
    Stopped,
}

impl BrokerTask {
    async fn run(mut self) {
        loop {
            let began = Instant::now();
            match self.spawn() {
                Ok(child) => match self.supervise(child).await {
                    End::Stopped => return,
                    End::Died => {}
                },
                Err(error) => {
                    let program = self.launch.program.display();
                    self.note(format!("cannot start {}: {program}: {error}", self.launch.name));
                }
            }
            self.early_exits = if began.elapsed() < MIN_UPTIME { self.early_exits + 1 } else { 0 };
            if self.early_exits == EARLY_EXITS_BEFORE_LOG && self.launch.output != Output::Console {
                self.show_log();
            }
            if let End::Stopped = self.wait_to_restart(backoff(self.early_exits)).await {
                return;
            }
        }
    }

    /// Drops signal requests meanwhile, because there is no process to receive them.
    async fn wait_to_restart(&mut self, backoff: Duration) -> End {
        let over = tokio::time::sleep(backoff);
        tokio::pin!(over);
        loop {
            tokio::select! {
                () = &mut over => return End::Died,
                Some(request) = self.requests.recv() => drop(request),
                () = asked_to_stop(&mut self.stopped, &self.launch.name) => return End::Stopped,
            }
        }
    }

    fn spawn(&self) -> io::Result<Child> {
        let mut command = Command::new(&self.launch.program);
        command.args(&self.launch.arguments).stdin(Stdio::null()).kill_on_drop(true);
        command.envs(self.launch.environment.iter().cloned());
        // A separate process group keeps Ctrl-C from reaching the brokers, so that they can be stopped in order.
        command.process_group(0);
        let log = || OpenOptions::new().create(true).append(true).open(&self.launch.log);
        match self.launch.output {
            Output::Log => command.stdout(log()?).stderr(log()?),
            Output::LogAndConsole => command.stdout(Stdio::piped()).stderr(Stdio::piped()),
            Output::Console => &mut command,
        };
        let mut child = command.spawn()?;
        if let Some(output) = child.stdout.take() {
            tokio::spawn(show(self.launch.name.clone(), output, log()?));
        }
        if let Some(output) = child.stderr.take() {
            tokio::spawn(show(self.launch.name.clone(), output, log()?));
        }
        Ok(child)
    }

    /// Runs until the process exits or is stopped.
    async fn supervise(&mut self, mut child: Child) -> End {
        let name = self.launch.name.clone();
        // The ID is present until the child has been waited for.
        let Some(pid) = child.id() else { return End::Died };
        self.notify_elector(Input::Started { name: name.clone(), pid }).await;
        self.listeners.events.emit(Event::Started { name: name.to_string(), pid });
        self.listeners.cluster_file.note_process(&name, Some(pid));
        let status = loop {
            tokio::select! {
                status = child.wait() => break status,
                Some(request) = self.requests.recv() => {
                    let at = Instant::now();
                    if send(pid, request.signal) {
                        // The requester may have stopped waiting.
                        let _ = request.sent.send(at);
                    }
                }
                () = asked_to_stop(&mut self.stopped, &self.launch.name) => {
                    stop(&mut child, pid).await;
                    return End::Stopped;
                }
            }
        };
        let noticed = Instant::now();
        self.notify_elector(Input::Ended { name: name.clone(), noticed }).await;
        let how = status.as_ref().map_or_else(|error| error.to_string(), |status| status.to_string());
        self.listeners.events.emit(Event::Ended { name: name.to_string(), pid, how });
        self.listeners.cluster_file.note_process(&name, None);
        End::Died
    }

    async fn notify_elector(&self, input: Input) {
        // The elector is gone only during shutdown.
        let _ = self.listeners.elector.send(input).await;
    }

    fn note(&self, text: String) {
        self.listeners.events.emit(Event::Note { text });
    }

    fn show_log(&self) {
        let name = &self.launch.name;
        let end = end_of(&self.launch.log).unwrap_or_else(|error| format!("(cannot read the log: {error})"));
        let log = self.launch.log.display();
        self.note(format!("{name} keeps exiting soon after it starts; the last lines of {log} are:\n{end}"));
    }
}

/// A broker that ran for at least [`MIN_UPTIME`] is restarted immediately.
fn backoff(early_exits: u32) -> Duration {
    match early_exits {
        0 => Duration::ZERO,
        n => MIN_BACKOFF.saturating_mul(1 << (n - 1).min(10)).min(MAX_BACKOFF),
    }
}

/// Also returns if the supervisor is dropped.
async fn asked_to_stop(stopped: &mut watch::Receiver<Stop>, name: &ReplicaName) {
    // The result is a lock guard, which must not be held.
    let _ = stopped.wait_for(|stop| stop.concerns(name)).await;
}

async fn stop(child: &mut Child, pid: u32) {
    // A frozen process handles SIGTERM only after SIGCONT.
    let asked = send(pid, Signal::TERM) && send(pid, Signal::CONT);
    if !asked || tokio::time::timeout(STOP_TIMEOUT, child.wait()).await.is_err() {
        // This also waits for the exit. It fails only if the process is already gone.
        let _ = child.kill().await;
    }
}

/// The process must not have been waited for, or its ID may have been reused.
fn send(pid: u32, signal: Signal) -> bool {
    let pid = i32::try_from(pid).ok().and_then(Pid::from_raw);
    pid.is_some_and(|pid| kill_process(pid, signal).is_ok())
}

/// Copies a broker's output to its log and, prefixed with its name, to standard error.
async fn show(name: ReplicaName, output: impl AsyncRead + Unpin, mut log: std::fs::File) {
    let mut output = BufReader::new(output);
    let mut line = Vec::new();
    loop {
        line.clear();
        match (&mut output).take(MAX_LINE_BYTES).read_until(b'\n', &mut line).await {
            Ok(0) | Err(_) => return,
            Ok(_) => {}
        }
        // Keep draining the pipe after a write error, or the broker would block.
        let _ = log.write_all(&line);
        let _ = writeln!(io::stderr(), "{name} | {}", String::from_utf8_lossy(line.trim_ascii_end()));
    }
}

fn end_of(log: &Path) -> io::Result<String> {
    let mut file = std::fs::File::open(log)?;
    let from = file.metadata()?.len().saturating_sub(SHOWN_LOG_BYTES);
    file.seek(SeekFrom::Start(from))?;
    let mut end = Vec::new();
    file.take(SHOWN_LOG_BYTES).read_to_end(&mut end)?;
    Ok(String::from_utf8_lossy(&end).trim_end().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Much longer than any step takes.
    const TIMEOUT: Duration = Duration::from_secs(20);

    struct Rig {
        dir: tempfile::TempDir,
        supervisor: Supervisor,
        input: mpsc::Receiver<Input>,
        reported: mpsc::Receiver<Event>,
    }

    /// Supervises one shell script in place of a broker.
    fn rig(script: &str) -> Rig {
        rig_of(&["dev-0"], script)
    }

    fn rig_of(names: &[&str], script: &str) -> Rig {
        let dir = tempfile::tempdir().unwrap();
        let (elector, input) = mpsc::channel(100);
        let (events, reported) = Events::channel();
        let file = ClusterFile {
            pid: 1,
            cluster: "dev".into(),
            set: None,
            min_in_sync: 1,
            durability: "fsync".into(),
            tls_dir: dir.path().into(),
            lease_dir: dir.path().into(),
            brokers: Vec::new(),
        };
        let launch = |name: &&str| Launch {
            name: ReplicaName::new(name),
            program: "/bin/sh".into(),
            arguments: vec!["-c".into(), script.into(), (*name).into()],
            environment: Vec::new(),
            log: dir.path().join(format!("{name}.log")),
            output: Output::Log,
        };
        let launches = names.iter().map(launch).collect();
        let listeners = Listeners { elector, events, cluster_file: Arc::new(ClusterFileWriter::new(dir.path(), file)) };
        let supervisor = Supervisor::start(launches, &listeners);
        Rig { dir, supervisor, input, reported }
    }

    impl Rig {
        async fn reported(&mut self) -> Event {
            tokio::time::timeout(TIMEOUT, self.reported.recv())
                .await
                .expect("an event in time")
                .expect("the event channel is open")
        }

        async fn input(&mut self) -> Input {
            tokio::time::timeout(TIMEOUT, self.input.recv())
                .await
                .expect("an input in time")
                .expect("the input channel is open")
        }

        async fn await_log(&self, name: &str, text: &str) {
            let log = self.dir.path().join(format!("{name}.log"));
            let logged = async {
                while !std::fs::read_to_string(&log).unwrap_or_default().contains(text) {
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
            };
            tokio::time::timeout(TIMEOUT, logged).await.expect("the script says so in time");
        }
    }

    #[tokio::test]
    async fn a_killed_broker_is_noticed_and_started_again() {
        let mut rig = rig("exec sleep 1000");
        let Event::Started { pid: first, .. } = rig.reported().await else { panic!("not started") };
        assert!(matches!(rig.input().await, Input::Started { .. }));
        assert!(rig.supervisor.signal("dev-0", Signal::KILL).await.is_some());
        assert!(matches!(rig.input().await, Input::Ended { .. }));
        let Event::Ended { pid, how, .. } = rig.reported().await else { panic!("no exit event") };
        assert_eq!(pid, first);
        assert!(how.contains("SIGKILL"), "{how}");
        let Event::Started { pid: second, .. } = rig.reported().await else { panic!("not started again") };
        assert_ne!(first, second);
        rig.supervisor.stop(None).await;
    }

    #[tokio::test]
    async fn a_crash_loop_is_reported_with_the_end_of_the_log() {
        let mut rig = rig("echo no such directory >&2; exit 3");
        let note = loop {
            if let Event::Note { text } = rig.reported().await {
                break text;
            }
        };
        assert!(note.contains("no such directory"), "{note}");
        rig.supervisor.stop(None).await;
    }

    #[tokio::test]
    async fn stopping_sends_sigterm_first() {
        let rig = rig("trap 'echo asked; exit 0' TERM; echo ready; while :; do sleep 0.01; done");
        rig.await_log("dev-0", "ready").await;
        let dir = rig.dir;
        rig.supervisor.stop(None).await;
        assert!(std::fs::read_to_string(dir.path().join("dev-0.log")).unwrap().contains("asked"));
    }

    #[tokio::test]
    async fn a_frozen_broker_is_resumed_to_handle_sigterm() {
        let rig = rig("trap 'echo asked; exit 0' TERM; echo ready; while :; do sleep 0.01; done");
        rig.await_log("dev-0", "ready").await;
        assert!(rig.supervisor.signal("dev-0", Signal::STOP).await.is_some());
        let dir = rig.dir;
        rig.supervisor.stop(None).await;
        assert!(std::fs::read_to_string(dir.path().join("dev-0.log")).unwrap().contains("asked"));
    }

    #[tokio::test]
    async fn the_primary_is_stopped_last() {
        let script = "trap 'echo $0 >> order; exit 0' TERM; echo ready; while :; do sleep 0.01; done";
        let home = tempfile::tempdir().unwrap();
        let names = ["dev-0", "dev-1", "dev-2"];
        let rig = rig_of(&names, &format!("cd {}; {script}", home.path().display()));
        for name in names {
            rig.await_log(name, "ready").await;
        }
        rig.supervisor.stop(Some(ReplicaName::new("dev-1"))).await;
        let order = std::fs::read_to_string(home.path().join("order")).unwrap();
        assert_eq!(order.lines().count(), 3, "{order}");
        assert_eq!(order.lines().last(), Some("dev-1"), "{order}");
    }

    #[tokio::test]
    async fn an_unknown_primary_is_not_waited_for() {
        let rig = rig("exec sleep 1000");
        let stop = rig.supervisor.stop(Some(ReplicaName::new("dev-7")));
        tokio::time::timeout(STOP_TIMEOUT, stop).await.expect("the brokers stop without being killed");
    }

    #[test]
    fn the_backoff_starts_at_zero_and_is_capped() {
        let delays: Vec<_> = [0, 1, 2, 3, 6, 7, u32::MAX].map(backoff).iter().map(Duration::as_millis).collect();
        assert_eq!(delays, [0, 100, 200, 400, 3000, 3000, 3000]);
    }
}
