//! The disk's own sequential rates, in MiB/s. These calls block, at times when nothing else is measured.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::time::Instant;

use crate::figures::mebibytes;

const BLOCK_BYTES: usize = 1 << 20;

/// Drops the files below `dir` from the page cache.
pub(super) fn uncache(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let path: PathBuf = entry?.path();
        if path.is_dir() {
            uncache(&path)?;
        } else if let Ok(file) = File::open(&path) {
            file.sync_all()?;
            drop_pages(&file)?;
        }
    }
    Ok(())
}

#[cfg(target_os = "linux")]
fn drop_pages(file: &File) -> io::Result<()> {
    Ok(rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed)?)
}

#[cfg(not(target_os = "linux"))]
fn drop_pages(_: &File) -> io::Result<()> {
    Err(io::Error::other("only Linux can drop a file from the page cache"))
}

/// Reads the files of `dir` in the order of their names. A checkpoint may delete one meanwhile.
pub(super) fn read_rate(dir: &Path) -> io::Result<f64> {
    let mut paths: Vec<PathBuf> = fs::read_dir(dir)?.flatten().map(|entry| entry.path()).collect();
    paths.sort();
    let (mut block, mut bytes, began): (Vec<u8>, u64, Instant) = (vec![0; BLOCK_BYTES], 0, Instant::now());
    for mut file in paths.iter().filter(|path| path.is_file()).flat_map(File::open) {
        while let count @ 1.. = file.read(&mut block)? {
            bytes += count as u64;
        }
    }
    Ok(mebibytes(bytes) / began.elapsed().as_secs_f64())
}

/// Writes a file, syncs it once, and deletes it.
pub(super) fn write_rate(path: &Path, bytes: u64) -> io::Result<f64> {
    let block: Vec<u8> = std::iter::repeat_with(rand::random).take(BLOCK_BYTES).collect();
    let (mut file, began): (File, Instant) = (File::create(path)?, Instant::now());
    (0..bytes.div_ceil(BLOCK_BYTES as u64)).try_for_each(|_| file.write_all(&block))?;
    file.sync_all()?;
    let rate: f64 = mebibytes(bytes) / began.elapsed().as_secs_f64();
    fs::remove_file(path).map(|()| rate)
}
