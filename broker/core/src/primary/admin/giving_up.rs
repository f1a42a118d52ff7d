//! Removes messages of which no replica has a good copy, when an administrator says so.
//!
//! A stream's offsets have no gaps. Each of its messages is therefore replaced by an empty one that says what has happened.

use std::collections::{BTreeMap, BTreeSet};

use understudy_protocol::{BasicProperties, FieldTable};
use understudy_record::stream::{StreamBlock, pack_chunk};
use understudy_record::{Body, Index, Message, QueueId, Settled, ShortStr};

use crate::balance::Departure;
use crate::command::ConnectionId;
use crate::effect::Outputs;
use crate::error;
use crate::primary::Primary;
use crate::primary::connections::connection::Connection;
use crate::primary::connections::reply::Reply;
use crate::primary::features::streams::packing::{NewBlock, write_blocks};

const LOST_HEADER: &str = "x-understudy-lost";

impl Primary {
    /// Leaves the messages that are in memory, that a session or a prepared branch holds, or whose virtual host is not served.
    pub(super) fn give_up(&mut self, records: &[Index], out: &mut Outputs) {
        let holdings = self.state.holdings(records).into_iter().filter(|it| self.served(it.queue.vhost).is_ok());
        let messages: BTreeMap<(QueueId, Index), Option<StreamBlock>> = holdings
            .filter(|it| !it.queue.is_held() && !it.is_in_memory())
            .map(|it| ((it.queue.id, it.message), it.block()))
            .collect();
        self.state.work().add(self.state.queues().len() + messages.len());
        let holders = self.connections.iter().filter(|(_, it)| handed_out(it).any(|it| messages.contains_key(&it)));
        let holders: BTreeSet<ConnectionId> = holders.map(|(id, _)| id).collect();
        if !holders.is_empty() {
            let reason: String =
                "an administrator has given up a damaged message that this connection had taken".into();
            self.close_connections(|id, _| holders.contains(&id), error::connection_forced(reason), out);
        }
        self.write_settled(out);
        for ((id, index), block) in messages {
            let Some(queue) = self.state.queue(id) else { continue };
            let is_letter: bool = self.dead_letters.is_pending(id, index) || queue.retained.entry(index).is_some();
            let record: Index = match block {
                Some(block) => {
                    let replaced = Settled { queue: id, dequeued: vec![index], requeued: Vec::new() };
                    let new = NewBlock { queue: id, block, message: tombstones(block) };
                    write_blocks(vec![new], None, vec![replaced], &mut self.state, out)
                }
                None if is_letter || queue.is_ready(index) || queue.is_waiting(index) => {
                    self.retries.forget(id, [index]);
                    self.state.write_dequeue(id, vec![index], Departure::GivenUp, out)
                }
                None => continue,
            };
            self.dead_letters.wake(id);
            self.note_published(id, record);
        }
    }
}

fn handed_out(connection: &Connection) -> impl Iterator<Item = (QueueId, Index)> {
    connection.channels().values().flat_map(|channel| {
        let gets = channel.replies().iter().filter_map(Reply::loading_get).map(|get| (get.queue, get.index));
        channel.deliveries.iter().map(|it| (it.queue, it.index)).chain(gets)
    })
}

fn tombstones(block: StreamBlock) -> Message {
    let headers: Option<FieldTable> = Some(FieldTable::new().with(LOST_HEADER, true));
    let one = Message {
        exchange: ShortStr::EMPTY,
        routing_key: ShortStr::EMPTY,
        properties: BasicProperties { headers, ..BasicProperties::default() }.encode().as_bytes().clone(),
        persistent: true,
        parts: None,
        body: Body::default(),
    };
    let single: StreamBlock = StreamBlock::new(block.index, block.offset, 1, block.time_ms);
    if block.is_chunk() { pack_chunk(&vec![(single, &one); block.count as usize]) } else { one }
}
