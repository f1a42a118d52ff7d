//! The users file, with one `name:hash` per line. It is read again every few seconds and compared by content, because
//! the kubelet replaces the file. Changes apply to new logins. An invalid file leaves the previous users in effect.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use argon2::password_hash::PasswordHash;
use tokio::sync::watch;

/// The limit on users in the file, which is meant for one cluster and not as a user directory.
const MAX_USERS: usize = 10_000;

#[derive(Debug, thiserror::Error)]
pub(crate) enum UsersError {
    #[error("cannot read the users file {}: {source}", path.display())]
    Read { path: PathBuf, source: std::io::Error },
    #[error("{}, line {line}: {what}; each line is name:hash with the hash in PHC form ($argon2id$…)", path.display())]
    Line { path: PathBuf, line: usize, what: String },
    #[error("{} contains no users; add at least one", path.display())]
    Empty { path: PathBuf },
}

#[derive(Clone)]
pub(super) struct UsersFile {
    path: PathBuf,
    current: watch::Sender<Arc<HashMap<String, String>>>,
}

impl UsersFile {
    /// # Errors
    /// If the file is unreadable, invalid or has no users.
    pub(super) fn read(path: &Path) -> Result<Self, UsersError> {
        Ok(Self { path: path.to_owned(), current: watch::Sender::new(Arc::new(read(path)?)) })
    }

    /// The password hashes by user name.
    pub(super) fn users(&self) -> Arc<HashMap<String, String>> {
        self.current.borrow().clone()
    }

    /// Reloads the file for as long as the process runs.
    pub(super) async fn reload_on_change(&self) {
        let file = self.clone();
        let reload = move || -> Result<(), UsersError> {
            if file.take(read(&file.path)?) {
                tracing::info!(target: super::LOG_TARGET, "reloaded the users file {}", file.path.display());
            }
            Ok(())
        };
        let report = |error: &str| tracing::error!(target: super::LOG_TARGET, "cannot reload the users file; keeping the previous users: {error}");
        understudy_net::reload::reporting("the users file", reload, report).await;
    }

    fn take(&self, users: HashMap<String, String>) -> bool {
        self.current.send_if_modified(|current| {
            let changed = **current != users;
            if changed {
                *current = Arc::new(users);
            }
            changed
        })
    }
}

fn read(path: &Path) -> Result<HashMap<String, String>, UsersError> {
    // Any other empty file is more likely a mistake.
    if path == Path::new("/dev/null") {
        return Ok(HashMap::new());
    }
    let text = std::fs::read(path).and_then(|bytes| understudy_text::decode(&bytes).map_err(std::io::Error::other));
    parse(path, &text.map_err(|source| UsersError::Read { path: path.into(), source })?)
}

fn parse(path: &Path, text: &str) -> Result<HashMap<String, String>, UsersError> {
    let mut users = HashMap::new();
    for (place, line) in text.lines().enumerate() {
        let line_error = |what: &str| UsersError::Line { path: path.into(), line: place + 1, what: what.into() };
        let line = line.trim();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let (name, hash) = line.split_once(':').ok_or_else(|| line_error("missing colon"))?;
        let parsed = PasswordHash::new(hash).map_err(|error| line_error(&error.to_string()))?;
        if !parsed.algorithm.as_str().starts_with("argon2") {
            return Err(line_error(&format!("{} is not argon2", parsed.algorithm)));
        }
        if name.is_empty() || users.insert(name.to_owned(), hash.to_owned()).is_some() {
            return Err(line_error("the user name is empty or a duplicate"));
        }
        if users.len() > MAX_USERS {
            return Err(line_error("too many users"));
        }
    }
    if users.is_empty() { Err(UsersError::Empty { path: path.into() }) } else { Ok(users) }
}

#[cfg(test)]
impl UsersFile {
    pub(super) fn of(text: &str) -> Self {
        let users = parse(Path::new("users"), text).unwrap();
        Self { path: "users".into(), current: watch::Sender::new(Arc::new(users)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_applied_and_reported_once() {
        let file = UsersFile::of("anna:$argon2id$v=19$m=16,t=1,p=1$c29tZXNhbHQ$OSdFbP0HzjsOSdFbP0HzjsAA");
        let other =
            parse(Path::new("users"), "bob:$argon2id$v=19$m=16,t=1,p=1$c29tZXNhbHQ$OSdFbP0HzjsOSdFbP0HzjsAA").unwrap();
        assert!(file.users().contains_key("anna"));
        assert!(file.take(other.clone()) && !file.take(other));
        assert!(file.users().contains_key("bob") && !file.users().contains_key("anna"));
    }

    #[test]
    fn an_invalid_file_is_refused_with_its_line_number() {
        let good = "$argon2id$v=19$m=16,t=1,p=1$c29tZXNhbHQ$OSdFbP0HzjsOSdFbP0HzjsAA";
        for (text, expected) in [
            ("anna", "line 1: missing colon"),
            ("\nanna:plain", "line 2:"),
            (&format!("anna:{good}\nanna:{good}"), "line 2: the user name is empty or a duplicate"),
            ("# nobody", "contains no users"),
        ] {
            let error = parse(Path::new("users"), text).unwrap_err().to_string();
            assert!(error.contains(expected), "{text:?}: {error}");
        }
    }
}
