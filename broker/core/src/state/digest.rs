//! Renders the replicated state as text and as a hash, which are equal on all replicas that have applied the same
//! records. Also checks the state's invariants.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Write};

use understudy_record::{BasePiece, Index, KeyedBy, QueueId, Record, VhostId};

use crate::collections::slots::Slots;
use crate::queue::Queue;
use crate::queue::rules::QueueRules;
use crate::routing::dedup_keys::Keys;
use crate::routing::exchange::Exchange;
use crate::state::{QueueCounts, State};
use crate::work::Work;

impl State {
    /// `whole` includes unreplicated messages.
    pub(crate) fn text(&self, whole: bool) -> String {
        self.text_without(whole, &BTreeSet::new())
    }

    /// The same as if no message had ever reached the queues `empty`.
    pub(crate) fn text_without(&self, whole: bool, empty: &BTreeSet<QueueId>) -> String {
        let mut text = String::new();
        self.describe(whole, empty, &mut text).expect("writing to a string cannot fail");
        text
    }

    pub(crate) fn digest(&self) -> u64 {
        let mut digest = Fnv(0xcbf2_9ce4_8422_2325);
        self.describe(false, &BTreeSet::new(), &mut digest).expect("writing to a digest cannot fail");
        digest.0
    }

    pub(crate) fn assert_consistent(&self, is_loading: impl Fn(QueueId) -> bool) {
        self.queues.assert_consistent();
        self.queues.values().for_each(|queue| queue.assert_ahead_consistent(is_loading(queue.id)));
        let names: usize = self.vhosts.iter().map(|vhost| vhost.queue_ids().count()).sum();
        assert_eq!(self.queues.len(), names, "each queue has one name");
        for queue in self.queues.values() {
            let named = self.vhosts.get(queue.vhost).and_then(|vhost| match queue.delaying_exchange() {
                Some(exchange) => vhost.delay_queue(exchange),
                None => vhost.names.get(&queue.spec.name).copied(),
            });
            assert_eq!(named, Some(queue.id), "its virtual host knows it by its name");
            let settings = self.vhost(queue.vhost).policies.of_queue(&queue.spec, &Work::default());
            assert_eq!(queue.policies, settings.to_applied(), "the policies of queue {}", queue.id);
            let rules =
                if queue.is_internal() { self.delay_rules(queue) } else { QueueRules::of_queue(&queue.spec, settings) };
            assert_eq!(queue.rules, rules, "the rules of queue {}", queue.id);
        }
        let mut counts = QueueCounts::default();
        self.queues.values().for_each(|queue| counts.add(queue));
        assert_eq!(self.counts, counts, "queues by feature");
        assert_eq!(self.remembered, self.count_keys(), "keys that are remembered");
        let deleted = || self.deleted.iter().flat_map(Slots::iter).map(|(index, entry)| (Index(index), entry));
        self.tally.assert_consistent(self.queues.values().flat_map(Queue::entries).chain(deleted()));
        self.parts.assert_consistent(self.queues.values().flat_map(Queue::entries).chain(deleted()));
        self.evictable.assert_consistent(self.queues.values());
    }

    /// Recounts the deduplication keys, for the consistency check.
    fn count_keys(&self) -> usize {
        let queues = self.queues.values().filter_map(|queue| queue.keys.as_deref());
        let exchanges = self.vhosts.iter().flat_map(|vhost| vhost.exchanges.values());
        queues.chain(exchanges.filter_map(|exchange| exchange.keys.as_deref())).map(Keys::len).sum()
    }

    /// `whole` includes unreplicated messages.
    fn describe(&self, whole: bool, empty: &BTreeSet<QueueId>, out: &mut impl Write) -> fmt::Result {
        writeln!(out, "last index {}", self.last_index)?;
        for piece in self.topology() {
            let (vhost, piece) = piece.in_vhost();
            let queue = match &piece {
                BasePiece::Keys { of: KeyedBy::Queue(queue), .. } => Some(*queue),
                BasePiece::Stream(record) => Some(record.queue),
                BasePiece::Record(Record::Annotations { queue, .. } | Record::Defer { queue, .. }) => Some(*queue),
                BasePiece::Rejections { rejections } => rejections.first().map(|rejection| rejection.queue),
                _ => None,
            };
            if queue.is_some_and(|queue| empty.contains(&queue)) {
                continue;
            }
            if vhost != VhostId::DEFAULT {
                write!(out, "in {vhost} ")?;
            }
            match piece {
                BasePiece::Exchange(spec) => writeln!(out, "{spec:?}")?,
                BasePiece::Queue { id, spec } => writeln!(out, "{id} {spec:?}")?,
                BasePiece::Binding(binding) => writeln!(out, "{binding:?}")?,
                BasePiece::Vhost { id, spec } => writeln!(out, "{id} {spec:?}")?,
                BasePiece::Admin(change) => writeln!(out, "{change:?}")?,
                BasePiece::Keys { of, keys } => writeln!(out, "{of:?} remembers {keys:?}")?,
                BasePiece::Parts { parts, .. } => writeln!(out, "unclaimed {parts:?}")?,
                BasePiece::Rejections { rejections } => writeln!(out, "{rejections:?}")?,
                BasePiece::Record(record) => writeln!(out, "{record:?}")?,
                BasePiece::Marks { .. }
                | BasePiece::MarksBegin { .. }
                | BasePiece::Consumed { .. }
                | BasePiece::Session(_)
                | BasePiece::Stream(_)
                | BasePiece::Branch(_)
                | BasePiece::Tracked { .. } => {
                    writeln!(out, "{piece:?}")?;
                }
                _ => {}
            }
        }
        for vhost in self.vhosts.iter() {
            let built_in = vhost.exchanges.values().filter(|exchange| exchange.is_built_in()).count();
            debug_assert_eq!(built_in, Exchange::built_in(vhost.id.0).count(), "built-in exchanges are never deleted");
        }
        let mut queues: Vec<_> = self.queues.values().filter(|queue| !empty.contains(&queue.id)).collect();
        queues.sort_by_key(|queue| queue.id);
        let mut large: BTreeMap<Index, u32> = BTreeMap::new();
        for queue in queues.into_iter().filter(|queue| whole || queue.is_replicated()) {
            for (index, entry) in queue.entries().filter(|(_, entry)| whole || !entry.is_unreplicated()) {
                if entry.is_large() {
                    *large.entry(index).or_default() += 1;
                }
                write!(out, "{} holds {index} x{} of {} bytes", queue.id, entry.delivery_count, entry.bytes())?;
                let (priority, expires) = (queue.priority_of(index), queue.expires(index));
                writeln!(out, ", priority {priority}, expires {expires:?}")?;
                if entry.is_unreplicated() {
                    writeln!(out, "unreplicated")?;
                }
                if let Some(reason) = queue.retained.reason(index) {
                    writeln!(out, "retained as {}", reason.name())?;
                }
                if let Some(key) = queue.keys.as_ref().and_then(|keys| keys.of(index)) {
                    writeln!(out, "{key:?}")?;
                }
            }
        }
        for (index, held) in large {
            let parts = self.parts.of(index);
            writeln!(out, "{index} in {held} queues has {parts:?}")?;
        }
        for seen in &self.seen {
            writeln!(out, "{seen:?}")?;
        }
        for staged in &self.staged {
            let targets = staged.targets.iter().filter(|queue| whole || !self.is_unreplicated(**queue));
            let targets = targets.filter(|queue| !empty.contains(queue));
            writeln!(out, "staged {} for {:?}", staged.index, targets.collect::<Vec<_>>())?;
        }
        Ok(())
    }
}

/// 64-bit FNV-1a. Unlike the standard hasher, it is stable across processes and versions.
struct Fnv(u64);

impl Write for Fnv {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.0 = text.bytes().fold(self.0, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3));
        Ok(())
    }
}
