//! Signals to the processes of a test.

use rustix::process::{Pid, Signal, kill_process};

use super::await_true;

/// After SIGSTOP, it returns only when every thread has stopped. The kernel hands that signal to one thread, and the others
/// keep answering until that thread is scheduled.
pub(crate) fn send_signal(pid: Pid, signal: Signal) -> rustix::io::Result<()> {
    kill_process(pid, signal)?;
    if signal == Signal::STOP {
        await_true("the process has stopped", || {
            let tasks = std::fs::read_dir(format!("/proc/{}/task", pid.as_raw_nonzero())).unwrap();
            let mut states = tasks.flatten().filter_map(|task| std::fs::read_to_string(task.path().join("stat")).ok());
            states.all(|stat| stat.rsplit_once(") ").is_some_and(|(_, rest)| rest.starts_with('T')))
        });
    }
    Ok(())
}
