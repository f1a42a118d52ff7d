//! Writes batches of publishes to streams. A batch is written before anything else happens, so the order of commands is kept,
//! and its streams, channels and session still exist.

use understudy_record::variant::{Variant, is_broken};
use understudy_record::{Index, Stamp};

use crate::command::{Command, Restore, SessionCommand};
use crate::effect::Outputs;
use crate::primary::Primary;
use crate::primary::connections::confirms::ConfirmGate;
use crate::primary::connections::origin::Origin;
use crate::primary::connections::rules::ClientRules;
use crate::primary::features::streams::batch::BatchedPublish;
use crate::primary::features::streams::packing::{NewBlock, write_blocks};
use crate::routing::batch::RoutedMessage;
use crate::routing::delay::adjust_delay;

impl Primary {
    pub(crate) fn has_batch(&self) -> bool {
        !self.batch.is_empty()
    }

    /// A publish writes the batch itself, if it cannot join it.
    #[inline]
    pub(crate) fn write_batch_before(&mut self, origin: Origin, command: &Command, out: &mut Outputs) {
        if self.has_batch() && !may_follow_batch(origin.connection.rules(), command) {
            self.write_batch(out);
        }
    }

    #[inline]
    pub(crate) fn write_batch(&mut self, out: &mut Outputs) {
        if self.has_batch() {
            self.write_publishes_of_batch(out);
        }
    }

    pub(in crate::primary) fn add_to_batch(&mut self, origin: Origin, mut routed: RoutedMessage, out: &mut Outputs) {
        adjust_delay(&mut routed.message, self.cx.time.wall_ms);
        self.arm_publish_stamp(origin);
        let stamp = self.state.take_armed_stamp();
        if stamp.as_ref().is_some_and(|stamp| self.batch.has_other_session(stamp)) {
            self.write_batch(out);
        }
        if self.batch.add(BatchedPublish { origin, routed, stamp }, &self.state) {
            self.write_batch(out);
        }
    }

    fn write_publishes_of_batch(&mut self, out: &mut Outputs) {
        // It may be written as single messages, which take less room than was set aside.
        self.cx.disk_grants += u64::from(!self.has_disk_room());
        let batch = std::mem::take(&mut self.batch);
        let blocks = batch.blocks(&self.state, self.cx.time.wall_ms);
        let publishes = batch.into_publishes();
        let decision = blocks.map(|blocks| self.write_batched_blocks(blocks, &publishes, out));
        for BatchedPublish { origin, routed, stamp } in publishes {
            let index = decision.unwrap_or_else(|| {
                stamp.into_iter().for_each(|stamp| self.state.arm_stamp(stamp));
                self.write_publish(routed, out)
            });
            self.connections.confirm_after(origin, ConfirmGate { index, from_memory: false });
        }
    }

    /// Returns the record with which they take effect.
    fn write_batched_blocks(
        &mut self,
        blocks: Vec<NewBlock>,
        publishes: &[BatchedPublish],
        out: &mut Outputs,
    ) -> Index {
        let mut stamps = publishes.iter().filter_map(|publish| publish.stamp.as_ref());
        let stamp = if is_broken(Variant::StampStartOfBatch) { stamps.next() } else { stamps.next_back() };
        // A link's receipts take force together. Other publishes have no outcome.
        let outcomes = publishes.iter().filter_map(|publish| publish.stamp.as_ref()).flat_map(|it| &it.outcomes);
        let stamp = stamp.map(|stamp| Stamp { outcomes: outcomes.cloned().collect(), ..stamp.clone() });
        let counts = Vec::from_iter(blocks.iter().map(|it| (it.queue, u64::from(it.block.count))));
        let first = write_blocks(blocks, stamp, Vec::new(), &mut self.state, out);
        self.transactions.note_written(first, self.state.last_index());
        for ((id, count), index) in counts.into_iter().zip(first.0..) {
            self.activity.routed += count;
            self.state.queue(id).into_iter().for_each(|queue| queue.traffic.add_published(count));
            self.note_published(id, Index(index));
        }
        self.state.last_index()
    }
}

fn may_follow_batch(rules: ClientRules, command: &Command) -> bool {
    match command {
        _ if rules.bypasses_routing => false,
        // A link announces each publish with a claim for the tag 0, which changes only its connection.
        Command::Session(SessionCommand::Restore(Restore::Claims { claims, .. })) => {
            rules.uses_receipts && matches!(claims[..], [only] if only.tag.0 == 0)
        }
        command => matches!(command, Command::BasicPublish(_)),
    }
}
