//! Holds back the commands that would add to the log while the replicas' disks have no room for them.

use understudy_protocol::{ChannelId, basic};
use understudy_record::QueueId;

use crate::command::{Command, ConnectionId};
use crate::context::DiskLevel;
use crate::effect::Outputs;
use crate::error;
use crate::primary::Primary;
use crate::primary::connections::connection::Transaction;
use crate::primary::connections::origin::Origin;
use crate::primary::features::dead_letters::PendingLetters;
use crate::primary::growth::Growth;

impl Primary {
    pub(crate) fn set_disk_room(&mut self, bytes: u64, spare: u64, level: DiskLevel) {
        self.cx.disk_grants += u64::from(bytes > 0 && !self.has_disk_room());
        self.cx.disk_limit = self.state.written_bytes().saturating_add(bytes);
        self.cx.disk_end = self.state.written_bytes().saturating_add(bytes.max(spare));
        if std::mem::replace(&mut self.cx.disk_level, level) != level {
            self.review_memory();
        }
    }

    #[inline]
    pub(crate) fn waits_for_disk(&self, id: ConnectionId, channel: ChannelId, command: &Command) -> bool {
        !self.has_disk_room() && self.needs_disk_room(id, channel, command)
    }

    pub(crate) fn disk_grants(&self) -> u64 {
        self.cx.disk_grants
    }

    pub(crate) fn disk_level(&self) -> DiskLevel {
        self.cx.disk_level
    }

    /// `copies`: how often its messages will be logged. The parts of large ones are in the log already.
    pub(in crate::primary) fn check_disk_room(&self, transaction: &Transaction, copies: u64) -> Result<(), String> {
        let sizes =
            transaction.published.iter().map(|held| &held.routed.message).map(|it| it.properties.len() + it.body.len());
        match (copies * sizes.sum::<usize>() as u64, self.spare_bytes()) {
            (needed, spare) if needed > spare => Err(format!(
                "the transaction needs {needed} bytes of disk space, and {spare} are available; commit more often, or \
                 expand the volumes"
            )),
            _ => Ok(()),
        }
    }

    /// Whether the queue's first letter does not fit, after `unwritten` bytes of earlier ones. The copy of a large one continues
    /// while there is any room, because only its end frees the original.
    pub(super) fn letter_needs_disk(&mut self, id: QueueId, pending: &mut PendingLetters, unwritten: u64) -> bool {
        let first = self.state.queue(id).and_then(|queue| Some((queue, queue.entry(pending.first()?.0)?)));
        let (Some((queue, entry)), spare) = (first, self.spare_bytes()) else { return false };
        if pending.is_copying() {
            return spare == 0;
        }
        let needed: u64 = entry.bytes().into();
        if needed > spare && pending.note_lack_of_disk() {
            let object = error::queue(self.state.vhost(queue.vhost).name(), &queue.spec.name);
            let warning = format!("a dead letter waits for {needed} bytes of disk space, and {spare} are available");
            self.warnings.warn(&object, &warning, &self.cx);
        }
        unwritten + needed > spare
    }

    pub(crate) fn limit_unfinished_messages(&mut self, room: u64, out: &mut Outputs) {
        let mut sizes: Vec<(u64, Origin)> = self.uploads.unfinished(&self.connections).collect();
        sizes.sort_unstable();
        let mut total: u64 = sizes.iter().map(|(bytes, _)| bytes).sum();
        while total > room
            && let Some((bytes, origin)) = sizes.pop()
        {
            let cause: String = format!(
                "unfinished large messages need at least {total} bytes of disk space, and the volumes have room for {room}; \
                 send smaller messages or fewer at a time, or expand the volumes"
            );
            self.fail(origin, error::precondition_failed(cause).of(basic::Publish::ID), out);
            total -= bytes;
        }
    }

    pub(super) fn spare_bytes(&self) -> u64 {
        self.cx.disk_end.saturating_sub(self.state.written_bytes())
    }

    /// Packing copies a message for each of its streams, so it stops at an alarm.
    pub(super) fn may_pack(&self) -> bool {
        self.packing.is_due(&self.cx) && self.cx.disk_level == DiskLevel::Normal && self.has_disk_room()
    }

    #[inline]
    pub(super) fn has_disk_room(&self) -> bool {
        self.state.written_bytes() + self.batch.bytes() < self.cx.disk_limit
    }

    /// Without an alarm, room comes with the next commit. During one, new state is refused instead of stopping its connection.
    fn needs_disk_room(&self, id: ConnectionId, channel: ChannelId, command: &Command) -> bool {
        let connection = self.connections.get(id).filter(|it| !it.failed);
        connection.and_then(|it| it.working_channel(channel)).is_some_and(|channel| match Growth::of_command(command) {
            Growth::Messages if matches!(command, Command::TxCommit) => {
                channel.transaction().is_some_and(|it| !it.published.is_empty())
            }
            Growth::Messages => true,
            Growth::State => self.cx.disk_level == DiskLevel::Normal,
            Growth::Upkeep => false,
        })
    }
}
