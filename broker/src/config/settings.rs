//! The settings file: one `name=value` line for each setting that can change without a restart. Missing settings come
//! from the flags. The file is polled and compared by content, because the kubelet replaces it.

use std::path::PathBuf;
use std::time::Duration;

use tokio::sync::watch;
use understudy_node::Settings;

use super::Peers;

/// The file has three settings and some comments, so a larger one must be the wrong file.
const MAX_BYTES: u64 = 64 << 10;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingsError {
    #[error("cannot read --settings-file {}: {what}", path.display())]
    Read { path: PathBuf, what: String },
    #[error("{}, line {line}: {what}; expected replicas=N, min-in-sync=N or consumer-timeout-ms=N", path.display())]
    Line { path: PathBuf, line: usize, what: String },
    #[error("{}: min-in-sync is {min_in_sync}; it must be between 1 and the number of replicas, {replicas}", path.display())]
    MinInSync { path: PathBuf, min_in_sync: usize, replicas: usize },
}

#[derive(Clone, Debug)]
pub struct SettingsFile {
    pub(super) path: PathBuf,
    pub(super) cluster: String,
    pub(super) peers: Peers,
    /// The settings from the flags.
    pub(super) options: Settings,
}

impl SettingsFile {
    pub(super) fn read(&self) -> Result<Settings, SettingsError> {
        let read_error = |what: String| SettingsError::Read { path: self.path.clone(), what };
        let size = std::fs::metadata(&self.path).map_err(|error| read_error(error.to_string()))?.len();
        if size > MAX_BYTES {
            return Err(read_error(format!("it has {size} bytes, more than {MAX_BYTES}")));
        }
        let bytes = std::fs::read(&self.path).map_err(|error| read_error(error.to_string()))?;
        self.parse(&understudy_text::decode(&bytes).map_err(|error| read_error(error.to_string()))?)
    }

    fn parse(&self, text: &str) -> Result<Settings, SettingsError> {
        let mut settings = self.options.clone();
        for (place, line) in text.lines().enumerate() {
            let line_error = |what: String| SettingsError::Line { path: self.path.clone(), line: place + 1, what };
            let line = line.trim();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let Some((name, value)) = line.split_once('=') else { return Err(line_error("missing =".into())) };
            let number: u32 = value
                .trim()
                .parse()
                .map_err(|_| line_error(format!("{value:?} is not a number from 0 to 4294967295")))?;
            match name.trim() {
                // The same range as in a `BrokerCluster` spec.
                "replicas" if !(1..=9).contains(&number) => {
                    return Err(line_error(format!("replicas is {number}; it must be between 1 and 9")));
                }
                "replicas" => settings.replicas = self.peers.replicas(&self.cluster, number as usize),
                "min-in-sync" => settings.min_in_sync = number as usize,
                "consumer-timeout-ms" => settings.consumer_timeout = Duration::from_millis(number.into()),
                other => return Err(line_error(format!("unknown setting {other:?}"))),
            }
        }
        let (min_in_sync, replicas) = (settings.min_in_sync, settings.replicas.len());
        match min_in_sync == 0 || min_in_sync > replicas {
            true => Err(SettingsError::MinInSync { path: self.path.clone(), min_in_sync, replicas }),
            false => Ok(settings),
        }
    }

    /// Reloads the file for as long as the process runs, and sends changed settings to `current`.
    pub(crate) async fn reload_on_change(self, current: watch::Sender<Settings>) {
        let reload = move || -> Result<(), SettingsError> {
            let settings = self.read()?;
            if current.send_if_modified(|current| std::mem::replace(current, settings) != *current) {
                tracing::info!(settings = ?*current.borrow(), "reloaded the settings file {}", self.path.display());
            }
            Ok(())
        };
        let report =
            |error: &str| tracing::error!("cannot reload the settings file; keeping the previous settings: {error}");
        understudy_net::reload::reporting("the settings file", reload, report).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file() -> SettingsFile {
        let peers = Peers::Pattern("{name}.nodes:1".into());
        let options = Settings {
            replicas: peers.replicas("orders", 3),
            min_in_sync: 2,
            consumer_timeout: Duration::from_secs(60),
        };
        SettingsFile { path: "settings".into(), cluster: "orders".into(), peers, options }
    }

    #[test]
    fn the_file_overrides_only_the_settings_that_it_names() {
        let settings = file().parse("# by the operator\nreplicas = 5\n\nmin-in-sync=3\n").unwrap();
        assert_eq!((settings.replicas.len(), settings.min_in_sync), (5, 3));
        assert_eq!(settings.replicas[4].as_str(), "orders-4");
        assert_eq!(settings.consumer_timeout, Duration::from_secs(60));
        assert_eq!(file().parse("consumer-timeout-ms=0").unwrap().consumer_timeout, Duration::ZERO);
    }

    #[test]
    fn an_invalid_setting_is_reported_with_its_line() {
        for (text, expected) in [
            ("replicas", "line 1: missing ="),
            ("\nreplicas=many", "line 2: \"many\" is not a number"),
            ("replicas=0", "line 1: replicas is 0"),
            ("replicas=4000000000", "line 1: replicas is 4000000000"),
            ("min-in-sync=-1", "line 1:"),
            ("min_in_sync=1", "line 1: unknown setting \"min_in_sync\""),
            ("min-in-sync=0", "min-in-sync is 0; it must be between 1 and the number of replicas, 3"),
            ("replicas=1", "min-in-sync is 2; it must be between 1 and the number of replicas, 1"),
        ] {
            let error = file().parse(text).unwrap_err().to_string();
            assert!(error.contains(expected), "{text:?}: {error}");
        }
    }
}
