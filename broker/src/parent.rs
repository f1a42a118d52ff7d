//! `--exit-with-parent`: a broker started by `understudy dev` exits with it, even if that process is killed.

use std::time::Duration;

/// How often the parent is checked. An orphaned broker is harmless for this long.
const INTERVAL: Duration = Duration::from_millis(200);

/// Exits once the parent process ID changes, which shows that the original parent has exited.
pub(crate) fn exit_when_parent_ends() {
    let parent = std::os::unix::process::parent_id();
    std::thread::spawn(move || {
        loop {
            if std::os::unix::process::parent_id() != parent {
                tracing::info!("exiting because the parent process has exited");
                std::process::exit(0);
            }
            std::thread::sleep(INTERVAL);
        }
    });
}
