//! The log's disk as the core sees it: how much may be written, and which messages a damaged record affects.

use std::ops::Range;

use understudy_protocol::ChannelId;
use understudy_record::{Index, ShortStr};

use crate::command::{Command, ConnectionId};
use crate::context::DiskLevel;
use crate::core::Core;
use crate::effect::Outputs;
use crate::primary::Primary;
use crate::state::holders::Holding;

/// A queue's use of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordUse {
    pub record: Index,
    pub vhost: ShortStr,
    /// The name of the exchange, if that delays the message.
    pub queue: ShortStr,
    pub is_delayed: bool,
    /// The messages of a stream that the record holds.
    pub offsets: Option<Range<u64>>,
}

impl Core {
    /// Lets publishes and packing add about `bytes` to the log from now on. A transaction or a dead letter may exceed that,
    /// but not `spare`. Declarations and annotations wait too, except in an alarm. Default: no limit.
    pub fn set_disk_room(&mut self, bytes: u64, spare: u64, level: DiskLevel) {
        self.on_primary(|primary| primary.set_disk_room(bytes, spare, level));
    }

    /// The state may grow by a fraction of this during a disk alarm.
    pub fn set_disk_watermark(&mut self, bytes: u64) {
        self.on_primary(|primary| primary.shared_mut().1.disk_watermark = bytes);
    }

    /// Why there is no room for more users, permissions, policies, parameters or virtual hosts.
    pub fn lack_of_configuration_room(&self) -> Option<String> {
        self.primary()?.check_configuration_room().err()
    }

    /// Whether the command and the connection's later ones must wait. Ask again when [`Self::disk_grants`] has changed.
    #[inline]
    pub fn waits_for_disk(&self, id: ConnectionId, channel: ChannelId, command: &Command) -> bool {
        self.primary().is_some_and(|primary| primary.waits_for_disk(id, channel, command))
    }

    /// Closes channels with 406, largest first, until the parts of unfinished messages and of open transactions take at most
    /// `room` bytes. It visits every channel.
    pub fn limit_unfinished_messages(&mut self, room: u64, out: &mut Outputs) {
        self.on_primary(|primary| primary.limit_unfinished_messages(room, out));
    }

    /// Grows whenever a primary that had no disk room gets some.
    pub fn disk_grants(&self) -> u64 {
        self.primary().map_or(0, Primary::disk_grants)
    }

    pub fn disk_level(&self) -> DiskLevel {
        self.primary().map_or(DiskLevel::Normal, Primary::disk_level)
    }

    /// The queues that hold these messages, or the large messages of which they are parts. It visits every queue, so ask for
    /// at most [`RECORDS_PER_LOOKUP`](crate::RECORDS_PER_LOOKUP) at a time.
    pub fn uses_of(&self, records: &[Index]) -> Vec<RecordUse> {
        let describe = |holding: Holding<'_>| RecordUse {
            record: holding.record,
            vhost: self.state().vhost(holding.queue.vhost).name().clone(),
            queue: holding.queue.delaying_exchange().unwrap_or(&holding.queue.spec.name).clone(),
            is_delayed: holding.queue.is_internal(),
            offsets: holding.block().map(|block| block.offset..block.end()),
        };
        self.state().holdings(records).into_iter().map(describe).collect()
    }
}
