//! Prepares the data directory on a volume that may have been mounted for RabbitMQ.

use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::{anyhow, bail};
use rustix::fs::Access;
use rustix::process::geteuid;

use crate::arguments::DIRECTORY_VARIABLE;
use crate::output;

pub(super) fn prepare(dir: &Path) -> anyhow::Result<()> {
    let is_node = |path: &PathBuf| path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"rabbit@"));
    let nodes: Vec<PathBuf> = dir.parent().into_iter().flat_map(entries).filter(is_node).collect();
    let mounts: String = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    let is_mounted = |node: &&PathBuf| mounts.lines().any(|line| line.split(' ').nth(4) == node.to_str());
    // Some compose files keep only the directory of RabbitMQ's node. Data beside it would be lost with the container.
    match Vec::from_iter(nodes.iter().filter(is_mounted))[..] {
        _ if dir.exists() => {}
        [] => {}
        [node] => link(dir, &node.join("understudy"))?,
        [node, ..] => {
            bail!("several volumes are mounted; choose one with {DIRECTORY_VARIABLE}={}/understudy", node.display())
        }
    }
    fs::create_dir_all(dir).and_then(|()| check_access(dir, 2)).map_err(|error| unwritable(dir, &error))?;
    let has_data =
        |node: &&PathBuf| entries(node).any(|path| !path.ends_with("understudy") && !path.ends_with("lost+found"));
    if let Some(node) = nodes.iter().filter(|node| node.is_dir()).find(has_data) {
        let node = node.display();
        output::warn(&format!("RabbitMQ's data in {node} is neither read nor changed; its messages are not served"));
    }
    Ok(())
}

/// Other commands find the data by the same path as without the link.
fn link(dir: &Path, target: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(target).map_err(|error| unwritable(target, &error))?;
    std::os::unix::fs::symlink(target, dir).map_err(|error| unwritable(dir, &error))
}

/// Writes no file, so that a full volume is not mistaken for a wrong owner. A run as root leaves files of its own.
fn check_access(path: &Path, depth: u32) -> io::Result<()> {
    rustix::fs::access(path, Access::READ_OK | Access::WRITE_OK)?;
    let mut inner = entries(path).filter(|it| depth > 0 && !it.ends_with("lost+found"));
    // Another container's broker may be deleting files.
    inner.try_for_each(|it| check_access(&it, depth - 1).or_else(|error| if it.exists() { Err(error) } else { Ok(()) }))
}

fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path())
}

fn unwritable(dir: &Path, error: &io::Error) -> anyhow::Error {
    let user: u32 = geteuid().as_raw();
    anyhow!(
        "user {user} cannot write to {} or its files: {error}. Use a named volume at /var/lib/rabbitmq, give the mounted \
         directory to this user with `chown -R {user}`, or run the container as the directory's owner with --user",
        dir.display()
    )
}
