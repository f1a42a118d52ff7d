//! Reloads configuration files by polling, which works both when the kubelet swaps a symlink and when a file is
//! written in place. The callers compare contents and write the log lines, so each keeps its own log target.

use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(2);

/// Calls `reload` on a blocking thread every two seconds, until it panics or the runtime stops. `what` names the files.
pub async fn periodically(what: &str, mut reload: impl FnMut() + Send + 'static) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        let once = move || {
            reload();
            reload
        };
        reload = match tokio::task::spawn_blocking(once).await {
            Ok(reload) => reload,
            Err(error) if error.is_cancelled() => return,
            Err(error) => {
                return tracing::error!("stopped reloading {what}; restart the process to load a new one: {error}");
            }
        };
    }
}

/// Like [`periodically`], and passes errors to `report`. An error that repeats is reported once.
pub async fn reporting<E: ToString>(
    what: &str,
    mut reload: impl FnMut() -> Result<(), E> + Send + 'static,
    report: fn(&str),
) {
    let mut previous = None;
    let reload = move || {
        let error = reload().err().map(|error| error.to_string());
        if let Some(error) = error.as_deref().filter(|_| error != previous) {
            report(error);
        }
        previous = error;
    };
    periodically(what, reload).await;
}
