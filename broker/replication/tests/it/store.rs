//! A backup's journal without a disk. It keeps only the positions, and refuses what the real journal refuses.

use understudy_record::{BasePiece, Frame, FrameKind, Index};
use understudy_replication::Session;

#[derive(Clone, Copy, Debug, Default)]
struct Log {
    last: Index,
    /// The index that the log must reach before its snapshot is complete.
    floor: Option<Index>,
}

#[derive(Debug, Default)]
pub(crate) struct Store {
    log: Log,
    /// A new log beside the old one, while a snapshot arrives.
    building: Option<Log>,
}

#[derive(Clone, Debug)]
pub(crate) enum Command {
    Append(Session, Vec<Frame>),
    Barrier(Session),
    Truncate(Index),
    BeginBase,
    CompleteBase(Session),
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Report {
    Durable(Session, Index),
    BaseCompleted(Session),
}

impl Log {
    fn append(&mut self, frame: &Frame) {
        match frame.kind {
            FrameKind::Record => {
                assert_eq!(frame.position.index, self.last.next(), "the log has no gap");
                self.last = frame.position.index;
            }
            FrameKind::Base => match frame.decode_base().unwrap() {
                BasePiece::Start { sync_point, .. } => *self = Self { last: sync_point.index, floor: None },
                BasePiece::End { floor } => self.floor = Some(floor),
                _ => assert!(self.last > Index(0), "a snapshot begins with its start"),
            },
        }
    }
}

impl Store {
    /// Discards an incomplete snapshot.
    pub(crate) fn crash(&mut self) {
        self.building = None;
    }

    pub(crate) fn execute(&mut self, commands: impl Iterator<Item = Command>) -> Vec<Report> {
        let mut reports = Vec::new();
        for command in commands {
            let log = self.building.as_mut().unwrap_or(&mut self.log);
            match command {
                Command::Append(session, frames) => {
                    frames.iter().for_each(|frame| log.append(frame));
                    reports.push(Report::Durable(session, log.last));
                }
                Command::Barrier(session) => reports.push(Report::Durable(session, log.last)),
                Command::Truncate(after) => log.last = log.last.min(after),
                Command::BeginBase => self.building = Some(Log::default()),
                Command::CompleteBase(session) => {
                    self.log = self.building.take().expect("a completed snapshot was begun");
                    let Log { last, floor } = self.log;
                    assert!(floor.is_some_and(|floor| last >= floor), "the log ends at {last}, its floor is {floor:?}");
                    reports.push(Report::BaseCompleted(session));
                }
            }
        }
        reports
    }
}
