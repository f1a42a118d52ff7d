use bytes::Bytes;
use understudy_protocol::FieldTable;
use understudy_record::Body;
use understudy_record::HeldMessage;

use super::*;
use crate::queue::snapshot::Arrival;

fn message() -> Message {
    let body = Body::new(Bytes::from_static(b"four"));
    Message {
        exchange: ShortStr::EMPTY,
        routing_key: ShortStr::EMPTY,
        properties: Bytes::new(),
        persistent: true,
        parts: None,
        body,
    }
}

fn queue(indexes: impl IntoIterator<Item = u64>) -> Queue {
    let name = ShortStr::from_static("q");
    let spec = QueueSpec {
        name,
        durable: true,
        exclusive: false,
        auto_delete: false,
        replicate: Replicate::All,
        deduplicates: false,
        arguments: Bytes::new(),
    };
    let mut queue = Queue::new(VhostId::DEFAULT, QueueId(Index(1)), spec);
    indexes.into_iter().for_each(|index| queue.push(Index(index), Entry::resident(Arc::new(message()), 4), 0, None));
    queue
}

fn hand_out(queue: &mut Queue) -> Option<u64> {
    let index = queue.peek()?.0;
    queue.hand_out(index);
    queue.assert_consistent();
    Some(index.0)
}

/// A requeued message returns to its original position.
#[test]
fn what_comes_back_goes_to_its_old_place() {
    let mut queue = queue([2, 3, 5]);
    assert_eq!((hand_out(&mut queue), hand_out(&mut queue)), (Some(2), Some(3)));
    queue.give_back(Index(3), &BTreeMap::new());
    queue.give_back(Index(2), &BTreeMap::new());
    assert_eq!((queue.ready(), queue.unacked()), (3, 0));
    assert_eq!((hand_out(&mut queue), hand_out(&mut queue)), (Some(2), Some(3)));
    assert_eq!(queue.entries().next().unwrap().1.delivery_count, 1);
    assert_eq!((hand_out(&mut queue), hand_out(&mut queue)), (Some(5), None));
    assert!(queue.remove(Index(3)).is_some() && queue.remove(Index(3)).is_none());
    queue.assert_consistent();
    assert_eq!((queue.ready(), queue.unacked(), queue.bytes()), (0, 2, 8));
}

#[test]
fn a_purge_spares_what_is_handed_out() {
    let mut queue = queue([2, 3, 4, 9]);
    hand_out(&mut queue);
    let except = queue.unacked_indexes();
    let mut gone = Vec::new();
    queue.purge(Index(4), &except, |index, _| gone.push(index.0));
    assert_eq!(gone, [3, 4]);
    queue.assert_consistent();
    assert_eq!((queue.ready(), queue.unacked()), (1, 1));
}

fn arrive(queue: &mut Queue, index: u64, delivery_count: u32) -> Arrival {
    let message = HeldMessage { index: Index(index), delivery_count, bytes: 4, ..HeldMessage::default() };
    queue.arrive(message, None, false)
}

/// A record about a snapshot message that has not arrived yet takes effect when the message arrives.
#[test]
fn early_records_wait_for_their_messages() {
    let spec = queue([]).spec;
    let mut queue = Queue::awaiting_backlog(VhostId::DEFAULT, QueueId(Index(1)), spec, Index(10));
    queue.push(Index(12), Entry::stored(4, 0, false), 0, None);
    queue.remove(Index(7));
    queue.give_back(Index(6), &BTreeMap::new());
    queue.purge(Index(4), &[Index(3)], |_, _| {});
    assert_eq!(arrive(&mut queue, 9, 0), Arrival::Added(4));
    assert_eq!(arrive(&mut queue, 9, 0), Arrival::OutOfPlace, "twice");
    assert_eq!(arrive(&mut queue, 7, 0), Arrival::AlreadyGone);
    assert_eq!(arrive(&mut queue, 6, 2), Arrival::Added(4));
    assert_eq!(arrive(&mut queue, 4, 0), Arrival::AlreadyGone);
    assert_eq!(arrive(&mut queue, 3, 0), Arrival::Added(4));
    queue.backlog_done();
    assert_eq!(arrive(&mut queue, 2, 0), Arrival::OutOfPlace, "after the end");
    let counts: Vec<_> = queue.entries().map(|(index, entry)| (index.0, entry.delivery_count)).collect();
    assert_eq!(counts, [(3, 0), (6, 3), (9, 0), (12, 0)]);
    queue.assert_consistent();
}

/// A requeued message keeps its position within its priority.
#[test]
fn the_highest_priority_comes_first() {
    let mut spec = queue([]).spec;
    spec.arguments = FieldTable::new().with("x-max-priority", 5).to_bytes().slice(4..);
    let mut queue = Queue::new(VhostId::DEFAULT, QueueId(Index(1)), spec);
    for (index, priority) in [(2, 0), (3, 5), (4, 200), (5, 1), (6, 0)] {
        queue.push(Index(index), Entry::stored(4, 0, false), priority, None);
    }
    assert_eq!(queue.entries().map(|(index, _)| index.0).collect::<Vec<_>>(), [2, 3, 4, 5, 6]);
    let newest: Vec<_> = queue.entries_down_from(Index(6)).map(|(index, _)| index.0).collect();
    assert_eq!(newest, [5, 4, 3, 2]);
    assert_eq!(queue.entries_from(Index(4)).map(|(index, _)| index.0).collect::<Vec<_>>(), [4, 5, 6]);
    assert_eq!((hand_out(&mut queue), hand_out(&mut queue), hand_out(&mut queue)), (Some(3), Some(4), Some(5)));
    queue.give_back(Index(5), &BTreeMap::new());
    queue.give_back(Index(3), &BTreeMap::new());
    assert_eq!((hand_out(&mut queue), hand_out(&mut queue), hand_out(&mut queue)), (Some(3), Some(5), Some(2)));
    assert_eq!((queue.ready(), queue.unacked_indexes().len(), queue.priority_of(Index(4))), (1, 4, 5));
    assert!(queue.remove(Index(4)).is_some() && queue.remove(Index(4)).is_none());
    queue.hand_out_from_start();
    queue.assert_consistent();
    assert_eq!(queue.peek_least().map(|(index, _)| index), Some(Index(2)));
}
