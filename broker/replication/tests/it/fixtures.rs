//! Shared fixtures, chiefly a primary whose two in-sync backups have acknowledged its first record.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use understudy_record::version::{ClusterVersion, VersionRange};
use understudy_record::*;
use understudy_replication::*;

pub(crate) fn at(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

pub(crate) fn id(n: u64, process: u64) -> Identity {
    Identity { name: ReplicaName::new(&format!("r{n}")), store: StoreId(n.into()), process: ProcessId(process) }
}

pub(crate) fn set(numbers: &[u64], replicated: bool) -> InSyncSet {
    numbers.iter().map(|n| id(*n, *n).member(replicated)).collect()
}

pub(crate) fn config(replicated_only: bool) -> PrimaryConfig {
    PrimaryConfig {
        me: id(1, 1),
        min_in_sync: 2,
        replicated_only,
        backup_timeout: at(2000),
        stall_timeout: at(10_000),
        lease_duration: at(5000),
        automatic_promotion: true,
        resume_records: 50,
        knows: VersionRange::OWN,
        version: ClusterVersion::OLDEST,
        max_catch_ups: 1,
    }
}

/// The log of a new store.
pub(crate) fn empty_log() -> RecoveredLog {
    RecoveredLog {
        cluster_version: ClusterVersion::OLDEST,
        known_epoch: Epoch(0),
        history: History::default(),
        first: Index(1),
        floor: Index(0),
        applied: Index(0),
        pending: Default::default(),
        damaged: false,
    }
}

pub(crate) fn frame(index: u64, bytes: usize, committed: u64) -> Frame {
    let message = Message {
        exchange: ShortStr::EMPTY,
        routing_key: ShortStr::EMPTY,
        properties: Bytes::new(),
        persistent: true,
        parts: None,
        body: Body::new(Bytes::from(vec![0; bytes])),
    };
    Frame::record(
        Position { epoch: Epoch(1), index: Index(index) },
        Index(committed),
        &Record::Publish { targets: vec![QueueId(Index(1))], message },
        &mut BytesMut::new(),
    )
}

pub(crate) fn hello(n: u64, process: u64, history: History) -> Hello {
    Hello {
        follower: id(n, process),
        epoch: Epoch(1),
        history,
        first: Index(1),
        floor: Index(0),
        clean: true,
        half_base: None,
        lacks_room: false,
        knows: VersionRange::OWN,
    }
}

pub(crate) fn three_in_sync() -> (Primary, Vec<PrimaryOutput>) {
    let log = OwnLog { history: History::default(), first: Index(1), durable: Index(0) };
    let mut p = Primary::new(at(0), config(false), Epoch(1), log, set(&[1, 2, 3], false));
    let mut out = Vec::new();
    p.handle_lease_held(at(0), &mut out);
    p.handle_appended(at(0), &[frame(1, 10, 0)], &mut out);
    p.handle_durable(at(0), Epoch(1), Index(1), &mut out);
    for n in [2, 3] {
        p.handle_hello(at(1), StreamId(n), &hello(n, n, History::default()), 0, &mut out);
        p.handle_acknowledge(
            at(2),
            StreamId(n),
            Acknowledge { epoch: Epoch(1), durable: Index(1), received: Index(1) },
            &mut out,
        );
    }
    assert_eq!(p.committed(), Index(1));
    (p, out)
}

pub(crate) fn ack(p: &mut Primary, now: u64, n: u64, index: u64, out: &mut Vec<PrimaryOutput>) {
    p.handle_acknowledge(
        at(now),
        StreamId(n),
        Acknowledge { epoch: Epoch(1), durable: Index(index), received: Index(index) },
        out,
    );
}
