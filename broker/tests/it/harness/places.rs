//! Limits how many brokers the tests run at once, and how long one test may keep them.

use std::cell::Cell;
use std::io::Write;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Condvar, Mutex, PoisonError};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

/// Broker processes that may run at once on each processor. More would overload a slow machine.
const PLACES: usize = 3;
/// The same for the optimised programs in `TEST_BIN_DIR`.
const OPTIMISED_PLACES: usize = 6;

/// A test that holds its places for longer is considered hung. Other tests wait for them, so the whole run is ended.
const TIME_LIMIT: Duration = Duration::from_secs(600);

/// Held while waiting, so that tests with few brokers cannot keep overtaking one with many.
static NEXT: Mutex<()> = Mutex::new(());
static TAKEN: Mutex<usize> = Mutex::new(0);
static GIVEN_BACK: Condvar = Condvar::new();

thread_local! {
    static HELD: Cell<usize> = const { Cell::new(0) };
}

/// Permission to run a number of brokers.
#[derive(Debug)]
pub(crate) struct Places {
    count: usize,
    /// Dropping it stops the watchdog.
    _watched: mpsc::Sender<()>,
}

impl Places {
    /// Waits for free places. A test that holds some already does not wait, because two such tests would deadlock.
    pub(crate) fn take(count: usize) -> Self {
        let is_first = HELD.replace(HELD.get() + count) == 0;
        let each = if std::env::var_os("TEST_BIN_DIR").is_some() { OPTIMISED_PLACES } else { PLACES };
        let places = each * std::thread::available_parallelism().map_or(2, |it| it.get().max(2));
        let _next = is_first.then(|| NEXT.lock().unwrap_or_else(PoisonError::into_inner));
        let taken = TAKEN.lock().unwrap_or_else(PoisonError::into_inner);
        let mut taken = GIVEN_BACK
            .wait_while(taken, |taken| is_first && *taken + count > places)
            .unwrap_or_else(PoisonError::into_inner);
        *taken += count;
        Self { count, _watched: start_watchdog() }
    }
}

impl Drop for Places {
    fn drop(&mut self) {
        HELD.set(HELD.get().saturating_sub(self.count));
        *TAKEN.lock().unwrap_or_else(PoisonError::into_inner) -= self.count;
        GIVEN_BACK.notify_all();
    }
}

fn start_watchdog() -> mpsc::Sender<()> {
    let test = std::thread::current().name().unwrap_or("without a name").to_owned();
    let (watched, ended) = mpsc::channel();
    std::thread::spawn(move || {
        if ended.recv_timeout(TIME_LIMIT) == Err(RecvTimeoutError::Timeout) {
            // The output of `eprintln!` is captured, and would be lost.
            _ = writeln!(std::io::stderr(), "\ntest {test} did not end within {} s", TIME_LIMIT.as_secs());
            terminate_children();
            std::process::exit(101);
        }
    });
    watched
}

/// An exit runs no destructors, so gateways and `understudy dev` would keep running. Only Linux lists the children.
fn terminate_children() {
    for thread in std::fs::read_dir("/proc/self/task").into_iter().flatten().flatten() {
        let children = std::fs::read_to_string(thread.path().join("children")).unwrap_or_default();
        for child in children.split_whitespace().filter_map(|pid| Pid::from_raw(pid.parse().ok()?)) {
            _ = kill_process(child, Signal::TERM);
        }
    }
}
