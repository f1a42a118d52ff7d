//! A backup fetches many small queues in one request.

use std::collections::VecDeque;

use bytes::BytesMut;
use understudy_record::version::{ClusterVersion, VersionRange};
use understudy_record::{BacklogCursor, BasePiece, Epoch, Frame, Index, Position, QueueId};
use understudy_replication::{
    Backlog, BacklogQueue, Backup, BackupConfig, BackupOutput, Base, RecoveredLog, Resume, SyncId, Welcome,
};

use crate::fixtures::{at, empty_log, id};

const EPOCH: Epoch = Epoch(1);
const SYNC_POINT: Position = Position { epoch: EPOCH, index: Index(1_000_000) };

struct CatchUp {
    backup: Backup,
    /// Requests that have not been answered.
    requests: VecDeque<Vec<QueueId>>,
    is_complete: bool,
}

impl CatchUp {
    /// `queues` gives each queue's number of messages and bytes.
    fn begin(queues: impl IntoIterator<Item = (u64, u64)>) -> Self {
        let config =
            BackupConfig { knows: VersionRange::OWN, me: id(2, 2), replicated_only: false, backup_timeout: at(2000) };
        let log = RecoveredLog { known_epoch: EPOCH, ..empty_log() };
        let backup = Backup::new(at(0), config, log);
        let mut catch_up = Self { backup, requests: VecDeque::new(), is_complete: false };
        catch_up.connect(Resume::Base);
        let epochs = vec![Position::new(EPOCH, Index(1))];
        let start = BasePiece::Start { sync_point: SYNC_POINT, epochs, in_sync: vec![] };
        let frames = vec![Frame::base(SYNC_POINT, Index(0), &start, &mut BytesMut::new())];
        let queue = |(id, (messages, bytes))| BacklogQueue { queue: QueueId(Index(id)), messages, bytes };
        let queues = (1..).zip(queues).map(queue).collect();
        let base = Base { epoch: EPOCH, sync_id: SyncId(1), sync_point: SYNC_POINT, frames, queues };
        catch_up.step(|backup, out| backup.handle_base(at(1), base, out).unwrap());
        catch_up
    }

    fn connect(&mut self, resume: Resume) {
        let welcome = Welcome { epoch: EPOCH, primary: id(1, 1), version: ClusterVersion::OLDEST, resume };
        self.backup.handle_connected(at(1));
        self.step(|backup, out| backup.handle_welcome(at(1), welcome, out).unwrap());
    }

    fn step(&mut self, step: impl FnOnce(&mut Backup, &mut Vec<BackupOutput>)) {
        let mut out = Vec::new();
        step(&mut self.backup, &mut out);
        for output in out {
            match output {
                BackupOutput::Fetch { queues, .. } => {
                    self.requests.push_back(queues.into_iter().map(|(queue, _)| queue).collect());
                }
                BackupOutput::CompleteBase(_) => self.is_complete = true,
                _ => {}
            }
        }
        assert!(self.requests.len() <= 4, "{} requests at once", self.requests.len());
    }

    fn answer(&mut self, queue: QueueId) {
        let (from, as_of, frames) = (BacklogCursor::START, SYNC_POINT.index, Vec::new());
        let backlog =
            Backlog { sync_id: SyncId(1), queue, from, next: from, as_of, frames, messages: 1, bytes: 1, done: true };
        self.step(|backup, out| backup.handle_backlog(at(2), backlog, out).unwrap());
    }

    /// Answers every request and returns the number of queues in each.
    fn finish(mut self) -> Vec<usize> {
        let mut sizes = Vec::new();
        while let Some(queues) = self.requests.pop_front() {
            assert!(!self.is_complete);
            sizes.push(queues.len());
            queues.into_iter().for_each(|queue| self.answer(queue));
        }
        assert!(self.is_complete);
        sizes
    }
}

#[test]
fn a_hundred_thousand_small_queues_take_two_hundred_requests() {
    let sizes = CatchUp::begin(std::iter::repeat_n((1, 4), 100_000)).finish();
    assert_eq!((sizes.len(), sizes.iter().sum::<usize>()), (196, 100_000));
}

#[test]
fn large_queues_share_a_request_too() {
    assert_eq!(CatchUp::begin([(0, 0); 600]).finish(), [512, 88]);
    assert_eq!(CatchUp::begin([(1, 1), (9_000, 1 << 30), (1, 1)]).finish(), [3]);
}

#[test]
fn an_interrupted_request_resumes_with_its_unfinished_queues() {
    let mut catch_up = CatchUp::begin([(1, 4); 600]);
    (1..=100).for_each(|queue| catch_up.answer(QueueId(Index(queue))));
    catch_up.requests.clear();
    catch_up.step(|backup, out| backup.handle_disconnected(at(3), true, out));
    catch_up.connect(Resume::SameBase(SyncId(1)));
    assert_eq!(catch_up.finish(), [412, 88]);
}
