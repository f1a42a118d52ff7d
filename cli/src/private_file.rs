//! Writes files that hold keys or password hashes.

use std::fs::{self, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

const OWNER_ONLY: u32 = 0o600;

/// Replaces the file atomically. It is never readable by others, and a failure leaves the old file intact. Pipes and
/// devices are written to directly.
pub(crate) fn write(path: &Path, text: &str) -> io::Result<()> {
    if fs::metadata(path).is_ok_and(|there| !there.is_file() && !there.is_dir()) {
        return OpenOptions::new().write(true).open(path)?.write_all(text.as_bytes());
    }
    // Replace a symbolic link's target, not the link.
    let path = fs::canonicalize(path).unwrap_or_else(|_| path.to_path_buf());
    let name = path.file_name().ok_or_else(|| io::Error::new(ErrorKind::InvalidInput, "the path has no file name"))?;
    let temporary = path.with_file_name(format!(".{}.new", name.to_string_lossy()));
    match fs::remove_file(&temporary) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let written = OpenOptions::new().write(true).create_new(true).mode(OWNER_ONLY).open(&temporary);
    let written = written.and_then(|mut file| file.write_all(text.as_bytes()).and_then(|()| file.sync_all()));
    let replaced = written.and_then(|()| fs::rename(&temporary, &path));
    if replaced.is_err() {
        _ = fs::remove_file(&temporary); // the first error is the one to report
    }
    replaced
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    #[test]
    fn new_and_replaced_files_are_readable_only_by_the_owner() {
        let dir = tempfile::tempdir().unwrap();
        let [new, old, link] = ["new", "old", "link"].map(|name| dir.path().join(name));
        fs::write(&old, "a longer text than comes").unwrap();
        fs::set_permissions(&old, fs::Permissions::from_mode(0o644)).unwrap();
        for path in [&new, &old] {
            write(path, "hashes").unwrap();
            assert_eq!(fs::read_to_string(path).unwrap(), "hashes");
            assert_eq!(fs::metadata(path).unwrap().permissions().mode() & 0o777, 0o600, "{}", path.display());
        }
        symlink(&old, &link).unwrap();
        write(&link, "by a link").unwrap();
        assert_eq!(fs::read_to_string(&old).unwrap(), "by a link");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 3, "nothing unfinished is left");
        write(Path::new("/dev/null"), "nobody reads it").unwrap();
    }

    #[test]
    fn a_failed_write_keeps_the_old_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("earlier");
        fs::write(&path, "earlier").unwrap();
        // A directory occupies the temporary file's name.
        fs::create_dir(dir.path().join(".earlier.new")).unwrap();
        write(&path, "later").unwrap_err();
        assert_eq!(fs::read_to_string(&path).unwrap(), "earlier");
        write(dir.path(), "a folder").unwrap_err();
        assert!(path.is_file());
    }
}
