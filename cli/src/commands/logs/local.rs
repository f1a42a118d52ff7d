//! `understudy logs --dir`: reads the log files of a local cluster. `--role all` also works after it has stopped.

use std::fs::File;
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;

use anyhow::{Context, ensure};

use super::{Line, MAX_LINE_BYTES, POLL_INTERVAL, POLLS_AFTER_ROLE_CHANGE, Plan, print};
use crate::arguments::RoleFilter;
use crate::control::Tls;
use crate::local::cluster_file::{BrokerEntry, ClusterFile};
use crate::local::query::{self, Reply};

struct Log<'a> {
    broker: &'a BrokerEntry,
    /// Where printing continues.
    offset: u64,
    /// For how many more polls it is printed, unless its broker has the role.
    polls_left: u32,
}

pub(super) async fn run(dir: &Path, plan: &Plan, follow: bool, out: &mut impl Write) -> anyhow::Result<()> {
    let file: ClusterFile = ClusterFile::read(dir)?;
    let unreadable = |broker: &BrokerEntry| format!("cannot print {}", broker.log.display());
    let mut chosen: Vec<&str> = with_role(&file, plan.role).await?;
    ensure!(follow || !chosen.is_empty(), "the cluster has no {} now; try --role all", plan.role.describe());
    let mut logs: Vec<Log<'_>> = Vec::new();
    for broker in &file.brokers {
        let tail: Option<i64> = if chosen.contains(&broker.name.as_str()) { plan.tail } else { Some(0) };
        let offset: io::Result<u64> = tail.map_or(Ok(0), |lines| start_of_tail(&broker.log, lines));
        logs.push(Log { broker, offset: offset.with_context(|| unreadable(broker))?, polls_left: 0 });
    }
    let mut reported: Option<Vec<&str>> = None;
    loop {
        if follow && reported.replace(chosen.clone()).as_ref() != Some(&chosen) {
            eprintln!("-- {} --", if chosen.is_empty() { "none".to_owned() } else { chosen.join(", ") });
        }
        for log in &mut logs {
            match log.poll(&chosen, plan.role, out) {
                Err(error) if error.kind() == ErrorKind::BrokenPipe => return Ok(()),
                outcome => outcome.with_context(|| unreadable(log.broker))?,
            }
        }
        if !follow {
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        chosen = with_role(&file, plan.role).await?;
    }
}

impl Log<'_> {
    fn poll(&mut self, chosen: &[&str], role: RoleFilter, out: &mut impl Write) -> io::Result<()> {
        if chosen.contains(&self.broker.name.as_str()) {
            self.polls_left = POLLS_AFTER_ROLE_CHANGE;
        } else if self.polls_left > 0 {
            self.polls_left -= 1;
        } else {
            // During an election nothing is skipped, so that the winner's account of it is printed.
            if !chosen.is_empty() {
                self.offset = start_of_tail(&self.broker.log, 0)?;
            }
            return Ok(());
        }
        let mut file: BufReader<File> = BufReader::new(File::open(&self.broker.log)?);
        if file.get_ref().metadata()?.len() < self.offset {
            self.offset = 0; // the file was truncated
        }
        file.seek(SeekFrom::Start(self.offset))?;
        loop {
            let mut bytes: Vec<u8> = Vec::new();
            let read: u64 = file.by_ref().take(MAX_LINE_BYTES).read_until(b'\n', &mut bytes)? as u64;
            if bytes.pop_if(|last| *last == b'\n').is_none() && read < MAX_LINE_BYTES {
                return Ok(());
            }
            self.offset += read;
            let text: String = String::from_utf8_lossy(&bytes).into_owned();
            print(out, role, &Line { pod: self.broker.name.clone(), at: None, text })?;
        }
    }
}

async fn with_role(file: &ClusterFile, role: RoleFilter) -> anyhow::Result<Vec<&str>> {
    let mut names: Vec<&str> = file.brokers.iter().map(|broker| broker.name.as_str()).collect();
    if role != RoleFilter::All {
        let replies: Vec<Reply> = query::statuses(file, &Tls::read(&file.tls_dir)?).await;
        let primary: Option<&str> = query::primary(file, &replies).map(|(broker, _)| broker.name.as_str());
        names.retain(|name| (Some(*name) == primary) == (role == RoleFilter::Primary));
    }
    Ok(names)
}

/// The offset of the last complete `lines`. Reads backwards, because a log may be large.
fn start_of_tail(path: &Path, mut lines: i64) -> io::Result<u64> {
    let file: File = File::open(path)?;
    let mut end: u64 = file.metadata()?.len();
    while end > 0 {
        let start: u64 = end.saturating_sub(MAX_LINE_BYTES);
        let mut block: Vec<u8> = vec![0; (end - start) as usize];
        file.read_exact_at(&mut block, start)?;
        for (at, _) in block.iter().enumerate().rev().filter(|(_, byte)| **byte == b'\n') {
            if lines == 0 {
                return Ok(start + at as u64 + 1);
            }
            lines -= 1;
        }
        end = start;
    }
    Ok(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tail_counts_complete_lines_across_blocks() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, format!("a\n{}\nc\nunfinished", "b".repeat(99_997))).unwrap();
        let starts = [0, 1, 2, 3, 9].map(|lines| start_of_tail(file.path(), lines).unwrap());
        assert_eq!(starts, [100_002, 100_000, 2, 0, 0]);
    }
}
