//! Scrubs, which detect divergence between replicas. The primary periodically logs digests of a slice of its state
//! ([`Scrub`](understudy_record::Record::Scrub)), computed from the entries themselves. Each backup that applies the
//! record computes the same digests and compares them. A divergence is kept until the caller takes it and decides how
//! to react.
//!
//! Only records change the state, and each does so at once, so the primary's state always matches its log up to the
//! last record: acknowledgements that wait for their record have changed nothing. Digests exclude everything that is
//! not logged, such as which messages are delivered, in memory or temporarily returned.
//!
//! A state built from a snapshot may reflect later records until it has applied the log up to the snapshot's floor.
//! Nothing is compared until then.

use std::collections::VecDeque;

use understudy_record::{
    Admin, Binding, Destination, ExchangeKind, ExchangeSpec, Index, Permission, PolicySpec, QueueId, QueueSpec,
    ShortStr, StateDigest, TopicPermission, UserSpec, VhostId, VhostSpec,
};

use crate::bounds::SCRUB_QUEUES;
use crate::queue::Queue;
use crate::queue::entry::Entry;
use crate::queue::stream::Stream;
use crate::state::State;
use crate::state::branches::Branch;
use crate::state::divergence::Difference;

/// Visiting a queue costs about as much as visiting this many messages.
const QUEUE_WORK: u64 = 16;

/// One pass over the whole state, slice by slice. Queues declared during a pass are left to the next one.
#[derive(Debug)]
pub struct ScrubPass {
    topology: bool,
    queues: VecDeque<QueueId>,
    /// The first queue's messages below this index have been covered.
    from: Index,
    work: u64,
    done: u64,
}

impl ScrubPass {
    pub fn is_done(&self) -> bool {
        !self.topology && self.queues.is_empty()
    }

    /// The completed fraction, from 0 to 1, relative to the size of the state when the pass began.
    pub fn progress(&self) -> f64 {
        if self.is_done() { 1.0 } else { self.done.min(self.work) as f64 / self.work as f64 }
    }
}

impl State {
    /// Starts a pass, oldest queue first.
    pub(crate) fn begin_scrub(&self) -> ScrubPass {
        let queues = VecDeque::from(self.queues.ids());
        let work = 1 + queues.len() as u64 * QUEUE_WORK + self.queues.depth().replicated as u64;
        ScrubPass { topology: true, queues, from: Index(0), work, done: 0 }
    }

    pub(crate) fn next_slice(&self, pass: &mut ScrubPass, max_messages: usize) -> Vec<StateDigest> {
        if std::mem::take(&mut pass.topology) {
            pass.done += 1;
            return vec![self.topology_digest()];
        }
        let mut digests = Vec::new();
        let mut room = max_messages.max(1);
        while room > 0
            && digests.len() < SCRUB_QUEUES
            && let Some(&id) = pass.queues.front()
        {
            let from = std::mem::take(&mut pass.from);
            // `None` if the queue was deleted after the pass began.
            let slice = self.queues.get(&id).map(|queue| self.queue_digest(queue, from, Index(u64::MAX), room));
            let Some((digest, messages)) = slice else {
                pass.queues.pop_front();
                continue;
            };
            room -= messages;
            pass.done += messages as u64;
            match digest {
                StateDigest::Queue { to, .. } if to < Index(u64::MAX) => pass.from = to,
                _ => {
                    pass.queues.pop_front();
                    pass.done += QUEUE_WORK;
                }
            }
            digests.push(digest);
        }
        digests
    }

    /// Compares the state with the digests in record `index`, which describe the primary just before that record.
    pub(crate) fn compare(&mut self, index: Index, digests: &[StateDigest]) {
        let whole = self.is_snapshot_complete() && index > self.floor;
        if !whole {
            return;
        }
        for primary in digests {
            let here = match *primary {
                StateDigest::Topology { .. } => Some(self.topology_digest()),
                StateDigest::Queue { queue, from, to, .. } => {
                    self.queues.get(&queue).map(|queue| self.queue_digest(queue, from, to, usize::MAX).0)
                }
            };
            if here != Some(*primary) {
                let name = match primary {
                    StateDigest::Topology { .. } => None,
                    StateDigest::Queue { queue, .. } => self.queues.get(queue).map(|queue| queue.spec.name.clone()),
                };
                self.divergence.get_or_insert(Difference { index, primary: *primary, here, name });
            }
        }
    }

    /// Sums the digests of all exchanges, so their order does not matter. Each takes a few dozen nanoseconds, and there
    /// are rarely more than hundreds. Built-in exchanges may differ between builds, so they count only if they are the
    /// destination of a binding. Further virtual hosts, limits, policies, users and permissions contribute only if
    /// present, so a state without them has the same digest as in versions that lack them.
    fn topology_digest(&self) -> StateDigest {
        let (mut exchanges, mut sum) = (0, 0_u64);
        for vhost in self.vhosts.iter() {
            if vhost.id != VhostId::DEFAULT {
                sum = sum.wrapping_add(Digest::default().vhost(vhost.id).vhost_spec(&vhost.spec).finish());
            }
            for exchange in vhost.exchanges.values() {
                let bound = self.bound_to(vhost.id, &Destination::Exchange(exchange.spec.name.clone()));
                let built_in = exchange.is_built_in();
                if built_in && bound == 0 {
                    continue;
                }
                exchanges += u64::from(!built_in);
                let mut digest = Digest::default().vhost(vhost.id).exchange(&exchange.spec).word(bound);
                if let Some(keys) = &exchange.keys {
                    digest = digest.word(keys.len() as u64).word(keys.sum());
                }
                sum = sum.wrapping_add(digest.finish());
            }
        }
        let parts = self.parts.unclaimed();
        let digest =
            parts.fold(Digest::default().word(sum), |digest, part| digest.word(part.index.0).word(part.bytes.into()));
        let digest =
            self.limits_and_accounts().chain(self.policies()).fold(digest, |digest, change| digest.admin(&change));
        let digest = self.unmarked_up_to.map_or(digest, |index| digest.word(index.0));
        let sessions = self.sessions.iter().map(|(id, session)| {
            let counts = [session.generation, session.sequence, session.received, session.outcome_count()];
            let words = [id.0.0, session.queues.len() as u64].into_iter().chain(counts);
            words.fold(Digest::default().bytes(&session.key.0), Digest::word).finish()
        });
        let digest = sessions.reduce(u64::wrapping_add).map_or(digest, |sum| digest.word(sum));
        let digest = self.branches.iter().fold(digest, |digest, branch| digest.branch(branch));
        let digest = self.displaced.iter().fold(digest, |digest, (queue, index)| digest.word(queue.0.0).word(index.0));
        let digest = self.seal_claimant.map_or(digest, |store| digest.bytes(&store.0.to_le_bytes()));
        StateDigest::Topology { exchanges, queues: self.queues.len() as u64, digest: digest.finish() }
    }

    /// The digest of the replicated messages in `from..to`, and the number of messages visited. It stops after `most`
    /// of those, and the digest's `to` is then the index at which the rest begins.
    fn queue_digest(&self, queue: &Queue, from: Index, to: Index, most: usize) -> (StateDigest, usize) {
        let mut digest = Digest::default();
        if from == Index(0) {
            digest = digest.vhost(queue.vhost).queue(&queue.spec);
            digest = digest.word(self.bound_to(queue.vhost, &Destination::Queue(queue.id)));
            if let Some(keys) = queue.keys.as_ref().filter(|_| queue.is_replicated()) {
                digest = digest.word(keys.len() as u64).word(keys.sum());
            }
            // Neither exists below cluster version 4, so older replicas compute the same digest.
            digest = queue.marks().fold(digest, |digest, mark| digest.word(mark.priority.into()).word(mark.up_to.0));
            digest = self.sessions.tracked_above(queue.id).map_or(digest, |above| digest.word(above.0));
            digest = queue.stream().map_or(digest, |stream| digest.stream(stream));
            if queue.had_consumer {
                digest = digest.flags([true]);
            }
            if queue.is_replicated() {
                digest = queue.rejected.keys().fold(digest, |digest, message| digest.word(message.0));
            }
        }
        let (mut visited, mut messages, mut end) = (0, 0, to);
        // The messages of an unreplicated queue exist on one replica only.
        let shared = |(index, _): &(Index, _)| *index < to && queue.is_replicated();
        for (index, entry) in queue.entries_from(from).take_while(shared) {
            if visited == most {
                end = index;
                break;
            }
            visited += 1;
            if entry.is_unreplicated() {
                continue;
            }
            digest = digest.message(index, entry);
            if let Some(expires) = queue.expires(index) {
                digest = digest.word(expires.get());
            }
            if let Some(deferral) = queue.deferral(index) {
                digest = digest.word(deferral.due_ms).word(deferral.failures.into());
            }
            if let Some(reason) = queue.retained.reason(index) {
                digest = digest.bytes(reason.name().as_bytes());
            }
            if entry.is_large() {
                let parts = self.parts.of(index).into_iter().flat_map(|parts| parts.iter());
                digest = parts.fold(digest, |digest, part| digest.word(part.index.0).word(part.bytes.into()));
            }
            messages += 1;
        }
        let (queue, digest) = (queue.id, digest.finish());
        (StateDigest::Queue { queue, from, to: end, messages, digest }, visited)
    }

    /// An order-independent digest of the bindings to `destination`. It visits each of them.
    fn bound_to(&self, vhost: VhostId, destination: &Destination) -> u64 {
        let bindings = self.bindings_to(vhost, destination).map(|binding| Digest::default().binding(binding).finish());
        bindings.fold(0, u64::wrapping_add)
    }
}

/// A 64-bit hash, computed word by word. Each step is a bijection of the previous value and, for a fixed previous
/// value, of the word, so two sequences that differ in one word never collide. Its values are stored in logs, so the
/// algorithm must never change.
#[derive(Clone, Copy, Debug, Default)]
struct Digest(u64);

impl Digest {
    /// The rotation moves the high half, which depends on all earlier input, to the low half. Adding the golden ratio
    /// keeps zeros from staying zero.
    fn word(self, word: u64) -> Self {
        let mixed = (self.0 ^ word).wrapping_add(0x9e37_79b9_7f4a_7c15);
        Self(mixed.wrapping_mul(0xff51_afd7_ed55_8ccd).rotate_left(32))
    }

    /// Murmur3's finalizer.
    fn finish(self) -> u64 {
        let mixed = (self.0 ^ (self.0 >> 33)).wrapping_mul(0xff51_afd7_ed55_8ccd);
        let mixed = (mixed ^ (mixed >> 33)).wrapping_mul(0xc4ce_b9fe_1a85_ec53);
        mixed ^ (mixed >> 33)
    }

    fn bytes(self, bytes: &[u8]) -> Self {
        let word = |chunk: &[u8]| chunk.iter().rev().fold(0, |word, byte| word << 8 | u64::from(*byte));
        bytes.chunks(8).fold(self.word(bytes.len() as u64), |digest, chunk| digest.word(word(chunk)))
    }

    fn flags<const N: usize>(self, flags: [bool; N]) -> Self {
        self.word(flags.iter().fold(0, |word, flag| word << 1 | u64::from(*flag)))
    }

    fn message(self, index: Index, entry: &Entry) -> Self {
        let size = u64::from(entry.bytes()) << 1 | u64::from(entry.is_large());
        self.word(index.0).word(size << 32 ^ u64::from(entry.delivery_count))
    }

    /// The default virtual host contributes nothing.
    fn vhost(self, id: VhostId) -> Self {
        if id == VhostId::DEFAULT { self } else { self.word(id.0.0) }
    }

    fn vhost_spec(self, spec: &VhostSpec) -> Self {
        self.bytes(spec.name.as_bytes()).bytes(spec.description.as_bytes()).names(&spec.tags)
    }

    fn names(self, names: &[ShortStr]) -> Self {
        names.iter().fold(self.word(names.len() as u64), |digest, name| digest.bytes(name.as_bytes()))
    }

    fn limit(self, limit: Option<u64>) -> Self {
        self.flags([limit.is_some()]).word(limit.unwrap_or_default())
    }

    /// Covers the changes that recreate the current state. Their order matters.
    fn admin(self, change: &Admin) -> Self {
        match change {
            Admin::UserPut(UserSpec { name, password, tags }) => {
                let digest = self.word(1).bytes(name.as_bytes()).word(password.algorithm as u64);
                digest.bytes(password.text.as_bytes()).names(tags)
            }
            Admin::UserDelete { name } => self.word(2).bytes(name.as_bytes()),
            Admin::UserLimits { user, limits } => {
                self.word(3).bytes(user.as_bytes()).limit(limits.max_connections).limit(limits.max_channels)
            }
            Admin::VhostLimits { vhost, limits } => {
                self.word(4).word(vhost.0.0).limit(limits.max_connections).limit(limits.max_queues)
            }
            Admin::PermissionPut { user, vhost, permission: Permission { configure, write, read } } => {
                let digest = self.word(5).bytes(user.as_bytes()).word(vhost.0.0);
                digest.bytes(configure.as_bytes()).bytes(write.as_bytes()).bytes(read.as_bytes())
            }
            Admin::TopicPermissionPut { user, vhost, exchange, permission: TopicPermission { write, read } } => {
                let digest = self.word(6).bytes(user.as_bytes()).word(vhost.0.0).bytes(exchange.as_bytes());
                digest.bytes(write.as_bytes()).bytes(read.as_bytes())
            }
            Admin::PolicyPut { vhost, operator, policy } => {
                let PolicySpec { name, pattern, apply_to, priority, definition } = policy;
                let digest = self.word(7).word(vhost.0.0).flags([*operator]).bytes(name.as_bytes());
                let digest = digest.bytes(pattern.as_bytes()).bytes(apply_to.name().as_bytes());
                digest.word(priority.cast_unsigned()).bytes(definition)
            }
            Admin::DefaultQueueType { vhost, queue_type } => {
                self.word(8).word(vhost.0.0).bytes(queue_type.name().as_bytes())
            }
            Admin::GlobalParameter { name, value } => self.word(9).bytes(name.as_bytes()).bytes(value.as_bytes()),
            Admin::VhostDescription { vhost, description, tags } => {
                self.word(10).word(vhost.0.0).bytes(description.as_bytes()).names(tags)
            }
            Admin::Seal { sealed } => self.word(11).flags([*sealed]),
            Admin::Placement { vhost, placement } => {
                let (role, set) = placement.role.parts();
                let digest = self.word(13).word(vhost.0.0).word(placement.generation).word(role.into());
                digest.bytes(set.map_or(&[], ShortStr::as_bytes))
            }
            Admin::Group { state } => self.word(14).bytes(state.as_bytes()),
            Admin::Parameter { vhost, parameter } => {
                let digest = self.word(12).word(vhost.0.0).bytes(parameter.component.as_bytes());
                let digest = digest.bytes(parameter.name.as_bytes()).bytes(parameter.value.as_bytes());
                digest.bytes(&parameter.owner.0.to_le_bytes()).bytes(&parameter.origin.0.to_le_bytes())
            }
            Admin::PolicyDelete { .. }
            | Admin::VhostCreate(_)
            | Admin::VhostDelete { .. }
            | Admin::PermissionDelete { .. }
            | Admin::TopicPermissionDelete { .. } => self,
        }
    }

    fn queue(self, spec: &QueueSpec) -> Self {
        let flags = [spec.durable, spec.exclusive, spec.auto_delete];
        self.bytes(spec.name.as_bytes()).flags(flags).bytes(&spec.arguments)
    }

    /// Like a queue's digest, it covers the sizes of messages and not their content.
    fn branch(self, branch: &Branch) -> Self {
        let spec = &branch.spec;
        let head = [spec.vhost.0.0, spec.prepared_ms, spec.heuristic.map_or(0, |decision| decision as u64)];
        let sizes = branch.messages.iter().map(|(_, message)| message.body_bytes());
        let settled = spec.settlements.iter().map(|(_, index, _)| index.0);
        let words = head.into_iter().chain(sizes).chain(settled).chain(branch.queues().map(|id| id.0.0));
        words.fold(self.bytes(spec.xid.global()).bytes(spec.xid.qualifier()).bytes(spec.user.as_bytes()), Self::word)
    }

    fn stream(self, stream: &Stream) -> Self {
        let blocks = stream.blocks_from(0).flat_map(|it| [it.index.0, it.offset, it.count.into(), it.time_ms]);
        let digest = blocks.fold(self.word(stream.next_offset()), Self::word);
        stream
            .offsets()
            .iter()
            .fold(digest, |digest, (name, it)| digest.bytes(name.as_bytes()).word(it.next).word(it.limit))
    }

    fn exchange(self, spec: &ExchangeSpec) -> Self {
        let kind = match spec.kind {
            ExchangeKind::Direct => 1,
            ExchangeKind::Fanout => 2,
            ExchangeKind::Topic => 3,
            ExchangeKind::Headers => 4,
            ExchangeKind::MessageDeduplication => 5,
            ExchangeKind::ConsistentHash => 6,
            ExchangeKind::DelayedMessage => 7,
        };
        let flags = [spec.durable, spec.auto_delete, spec.internal];
        self.bytes(spec.name.as_bytes()).word(kind).flags(flags).bytes(&spec.arguments)
    }

    /// Omits the destination, which the caller covers.
    fn binding(self, binding: &Binding) -> Self {
        self.bytes(binding.source.as_bytes()).bytes(binding.routing_key.as_bytes()).bytes(&binding.arguments)
    }
}
