//! `--slow-replicas`, and the file that overrides it. A slow backup holds up rolling updates, so a change must need none.
//! It is not a line of the settings file, because brokers of 0.3.0 refuse unknown lines.

use std::fs::File;
use std::io::{ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::ValueEnum;
use understudy_node::Shared;

use super::arguments::SlowReplicas;

/// The file has one word.
const MAX_BYTES: u64 = 256;

#[derive(Clone, Debug)]
pub(crate) struct SlowReplicaPolicy {
    flag: SlowReplicas,
    file: Option<PathBuf>,
}

impl SlowReplicaPolicy {
    pub(super) fn new(flag: SlowReplicas, settings_file: Option<&Path>) -> Self {
        Self { flag, file: settings_file.map(|path| path.with_file_name("slow-replicas")) }
    }

    /// Follows the file for as long as the process runs.
    pub(crate) async fn apply_to(self, shared: Arc<Shared>) {
        let Self { flag, file } = self;
        let set = move |policy: Option<SlowReplicas>| {
            shared.set_avoids_outliers(policy.unwrap_or(flag) == SlowReplicas::Avoid)
        };
        set(file.as_deref().and_then(|path| read(path).ok()?));
        let Some(path) = file else { return };
        let reload = move || read(&path).map(&set).map_err(|error| format!("{}: {error}", path.display()));
        let report = |error: &str| tracing::error!("keeping the previous policy for slow replicas: {error}");
        understudy_net::reload::reporting("the policy for slow replicas", reload, report).await;
    }
}

fn read(path: &Path) -> Result<Option<SlowReplicas>, String> {
    let mut bytes: Vec<u8> = Vec::new();
    match File::open(path).and_then(|file| file.take(MAX_BYTES).read_to_end(&mut bytes)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error.to_string()),
        Ok(_) => {
            let policy =
                understudy_text::decode(&bytes).ok().and_then(|text| SlowReplicas::from_str(text.trim(), true).ok());
            policy.map(Some).ok_or_else(|| "expected the word avoid or tolerate".into())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_is_optional_and_has_one_word() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("slow-replicas");
        assert_eq!(read(&path), Ok(None));
        for (text, expected) in [
            ("avoid", Some(SlowReplicas::Avoid)),
            ("\u{feff} Tolerate\r\n", Some(SlowReplicas::Tolerate)),
            ("no", None),
        ] {
            std::fs::write(&path, text).unwrap();
            assert_eq!(read(&path).ok(), expected.map(Some), "{text:?}");
        }
    }
}
