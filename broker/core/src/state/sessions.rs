//! The replicated table of client sessions: how far each one's commands have taken effect, the outcomes that its client may
//! not have received, and the queues that it takes messages from. Channels, consumers and deliveries are not here; a
//! resuming client reports them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeInclusive;

use hashbrown::HashMap;
use understudy_record::{
    BasePiece, Index, Outcome, OutcomeKind, QueueId, Record, SessionChange, SessionId, SessionImage, SessionKey, Stamp,
};

use crate::state::State;
use crate::state::error::ApplyError;
use crate::state::link_key::LinkEnd;
use crate::state::pull_key::PullKey;

/// Tracked queues in one snapshot piece: 64 KiB.
const TRACKED_PER_PIECE: usize = 4096;

#[derive(Debug, Default)]
pub(crate) struct SessionTable {
    by_id: HashMap<SessionId, StoredSession>,
    by_key: BTreeMap<SessionKey, SessionId>,
    /// The sessions of links between fragments.
    pulls: BTreeMap<SessionId, PullKey>,
    /// The sessions of shovels and federation links.
    links: BTreeSet<SessionId>,
    /// The inverse of [`StoredSession::queues`]. No set is empty.
    users: HashMap<QueueId, BTreeSet<SessionId>>,
    /// See [`SessionChange::Track`].
    tracked: BTreeMap<QueueId, Index>,
    outcome_weight: usize,
    /// The stamp whose commands have not all arrived. `sequence` and `commands` are advanced as they do.
    pending: Option<Stamp>,
    /// Not replicated: the stamp to write before the next record, if there is one.
    armed: Option<Stamp>,
    /// Not replicated: the last stamp, while a further command may still be added to it.
    run: Option<Run>,
}

#[derive(Debug)]
pub(crate) struct StoredSession {
    pub(crate) key: SessionKey,
    pub(crate) timeout_ms: u32,
    pub(crate) generation: u64,
    pub(crate) attached_at: Index,
    pub(crate) sequence: u64,
    /// The exclusive ones among them are the session's own.
    pub(crate) queues: BTreeSet<QueueId>,
    /// The number of outcomes before `outcomes`.
    pub(crate) received: u64,
    pub(crate) outcomes: VecDeque<Outcome>,
    pub(crate) outcome_weight: usize,
}

#[derive(Clone, Copy, Debug)]
struct Run {
    record: Index,
    session: SessionId,
    next_sequence: u64,
    /// The record of its last command.
    ends_at: Index,
}

impl StoredSession {
    /// The outcomes after the first `received`, with their numbers.
    pub(crate) fn outcomes_after(&self, received: u64) -> impl Iterator<Item = (u64, &Outcome)> {
        let skipped = usize::try_from(received.saturating_sub(self.received)).unwrap_or(usize::MAX);
        let skipped = skipped.min(self.outcomes.len());
        (self.received + skipped as u64 + 1..).zip(self.outcomes.range(skipped..))
    }

    /// Whether it belongs to a link between fragments.
    pub(crate) fn is_pull(&self) -> bool {
        PullKey::of(&self.key).is_some()
    }

    /// `None` unless it belongs to a shovel or a federation link.
    pub(crate) fn link_end(&self) -> Option<LinkEnd> {
        LinkEnd::of(&self.key)
    }

    /// A queue that it uses, or a link's fragment.
    pub(crate) fn any_queue(&self) -> Option<QueueId> {
        self.queues.first().copied().or_else(|| Some(PullKey::of(&self.key)?.queue))
    }

    pub(crate) fn outcome_count(&self) -> u64 {
        self.received + self.outcomes.len() as u64
    }
}

impl SessionTable {
    pub(crate) fn len(&self) -> usize {
        self.by_id.len()
    }

    /// The number of sessions other than [`Self::of_links`].
    pub(crate) fn clients(&self) -> usize {
        self.by_id.len() - self.pulls.len() - self.links.len()
    }

    /// The sessions of all kinds of link.
    pub(crate) fn of_links(&self) -> impl Iterator<Item = SessionId> {
        self.pulls.keys().chain(&self.links).copied()
    }

    pub(crate) fn pulls(&self) -> impl Iterator<Item = (SessionId, PullKey)> {
        self.pulls.iter().map(|(id, key)| (*id, *key))
    }

    /// The sessions of the links into and out of one fragment.
    pub(crate) fn pulls_of(&self, queue: QueueId) -> impl Iterator<Item = SessionId> {
        let keys = [false, true].map(|is_destination| PullKey { is_destination, queue });
        let ranges = keys.into_iter().map(|key| key.with_peer(&[0; 32])..=key.with_peer(&[u8::MAX; 32]));
        ranges.flat_map(|range| self.by_key.range(range)).map(|(_, id)| *id)
    }

    pub(crate) fn get(&self, id: SessionId) -> Option<&StoredSession> {
        self.by_id.get(&id)
    }

    pub(crate) fn find(&self, key: &SessionKey) -> Option<(SessionId, &StoredSession)> {
        self.by_key.get(key).and_then(|id| Some((*id, self.get(*id)?)))
    }

    /// The first session with a key in this range.
    pub(crate) fn find_in(&self, keys: RangeInclusive<SessionKey>) -> Option<(SessionId, &StoredSession)> {
        self.by_key.range(keys).next().and_then(|(_, id)| Some((*id, self.get(*id)?)))
    }

    /// In no particular order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (SessionId, &StoredSession)> {
        self.by_id.iter().map(|(id, session)| (*id, session))
    }

    /// Oldest first.
    pub(crate) fn ids(&self) -> Vec<SessionId> {
        let mut ids: Vec<_> = self.by_id.keys().copied().collect();
        ids.sort_unstable();
        ids
    }

    pub(crate) fn is_used(&self, queue: QueueId) -> bool {
        self.users.contains_key(&queue)
    }

    pub(crate) fn tracked_above(&self, queue: QueueId) -> Option<Index> {
        self.tracked.get(&queue).copied()
    }

    pub(crate) fn outcome_weight(&self) -> usize {
        self.outcome_weight
    }

    pub(super) fn has_pending_stamp(&self) -> bool {
        self.pending.is_some()
    }

    /// After the queues, whose IDs the pieces name.
    pub(super) fn pieces(&self) -> Vec<BasePiece> {
        let images = self.ids().into_iter().filter_map(|id| {
            let session = self.get(id)?;
            Some(BasePiece::Session(Box::new(SessionImage {
                id,
                key: session.key,
                timeout_ms: session.timeout_ms,
                generation: session.generation,
                attached_at: session.attached_at,
                sequence: session.sequence,
                queues: session.queues.iter().copied().collect(),
                received: session.received,
                outcomes: session.outcomes.iter().cloned().collect(),
            })))
        });
        let tracked: Vec<_> = self.tracked.iter().map(|(queue, above)| (*queue, *above)).collect();
        let tracked = tracked.chunks(TRACKED_PER_PIECE).map(|queues| BasePiece::Tracked { queues: queues.to_vec() });
        images.chain(tracked).collect()
    }

    pub(super) fn forget_queue(&mut self, queue: QueueId) {
        self.tracked.remove(&queue);
        for id in self.users.remove(&queue).unwrap_or_default() {
            self.by_id.get_mut(&id).into_iter().for_each(|session| _ = session.queues.remove(&queue));
        }
    }

    /// A new epoch begins, or a snapshot is taken, so the last stamp covers no further record.
    pub(super) fn end_stamp(&mut self) {
        (self.pending, self.run) = (None, None);
    }

    /// Lets the pending stamp take force if this record is its next command's.
    pub(super) fn note_applied(&mut self, index: Index, record: &Record) {
        let precedes_its_command = matches!(
            record,
            Record::Session(_)
                | Record::Time { .. }
                | Record::Seen { alone: false, .. }
                | Record::Staged { .. }
                | Record::StagedHere { .. }
                | Record::Defer { is_staged: true, .. }
        ) || matches!(record, Record::Branch(change) if change.is_staged());
        let Some(mut stamp) = self.pending.take_if(|_| !precedes_its_command) else { return };
        self.take_force(&mut stamp);
        if matches!(record.in_vhost().1, Record::QueueDeclare(spec) if spec.exclusive) {
            self.add_use(stamp.session, QueueId(index));
        }
        (stamp.sequence, stamp.commands) = (stamp.sequence.saturating_add(1), stamp.commands - 1);
        self.run = self.run.map(|run| Run { next_sequence: stamp.sequence, ends_at: index, ..run });
        self.pending = (stamp.commands > 0).then_some(stamp);
    }

    fn take_force(&mut self, stamp: &mut Stamp) {
        let Some(session) = self.by_id.get_mut(&stamp.session) else { return };
        self.outcome_weight -= session.outcome_weight;
        session.sequence = stamp.sequence;
        while session.received < stamp.received
            && let Some(outcome) = session.outcomes.pop_front()
        {
            session.received += 1;
            session.outcome_weight -= weight(&outcome);
            session.outcomes.shrink_to(2 * session.outcomes.len().next_power_of_two());
        }
        session.outcome_weight += stamp.outcomes.iter().map(weight).sum::<usize>();
        session.outcomes.extend(stamp.outcomes.drain(..));
        self.outcome_weight += session.outcome_weight;
    }

    fn add_use(&mut self, id: SessionId, queue: QueueId) {
        if let Some(session) = self.by_id.get_mut(&id) {
            session.queues.insert(queue);
            self.users.entry(queue).or_default().insert(id);
        }
    }

    fn insert(&mut self, image: SessionImage) {
        let SessionImage { id, key, timeout_ms, generation, attached_at, sequence, queues, received, outcomes } = image;
        self.remove(id);
        let (outcome_weight, outcomes) = (outcomes.iter().map(weight).sum(), VecDeque::from(outcomes));
        self.outcome_weight += outcome_weight;
        self.by_key.insert(key, id);
        self.pulls.extend(PullKey::of(&key).map(|key| (id, key)));
        self.links.extend(LinkEnd::of(&key).map(|_| id));
        self.by_id.insert(
            id,
            StoredSession {
                key,
                timeout_ms,
                generation,
                attached_at,
                sequence,
                queues: BTreeSet::new(),
                received,
                outcomes,
                outcome_weight,
            },
        );
        queues.into_iter().for_each(|queue| self.add_use(id, queue));
    }

    fn remove(&mut self, id: SessionId) {
        let Some(session) = self.by_id.remove(&id) else { return };
        self.by_key.remove(&session.key);
        self.pulls.remove(&id);
        self.links.remove(&id);
        self.outcome_weight -= session.outcome_weight;
        for queue in session.queues {
            self.tracked.remove(&queue);
            if self.users.get_mut(&queue).is_some_and(|users| users.remove(&id) && users.is_empty()) {
                self.users.remove(&queue);
            }
        }
    }
}

/// An outcome with a text counts as several.
pub(crate) fn weight(outcome: &Outcome) -> usize {
    if matches!(outcome.kind, OutcomeKind::Declared { .. } | OutcomeKind::Failed { .. }) { 8 } else { 1 }
}

impl State {
    pub(crate) fn session_table(&self) -> &SessionTable {
        &self.sessions
    }

    pub(super) fn change_session(&mut self, index: Index, change: &SessionChange) -> Result<(), ApplyError> {
        let known = |id: SessionId| self.sessions.get(id).ok_or(ApplyError::UnknownSession { index, session: id.0 });
        match *change {
            SessionChange::Open { key, timeout_ms, generation } => self.sessions.insert(SessionImage {
                id: SessionId(index),
                key,
                timeout_ms,
                generation,
                attached_at: index,
                sequence: 0,
                queues: Vec::new(),
                received: 0,
                outcomes: Vec::new(),
            }),
            SessionChange::Attach { session, generation } => {
                known(session)?;
                let stored = self.sessions.by_id.get_mut(&session);
                stored.into_iter().for_each(|stored| (stored.generation, stored.attached_at) = (generation, index));
            }
            SessionChange::Use { session, queue } => {
                known(session).and(self.known_queue(index, queue))?;
                self.sessions.add_use(session, queue);
            }
            SessionChange::Stamp(ref stamp) => {
                known(stamp.session)?;
                self.sessions.end_stamp();
                if stamp.commands == 0 {
                    self.sessions.take_force(&mut stamp.clone());
                } else {
                    let (session, next_sequence) = (stamp.session, stamp.sequence);
                    self.sessions.run = Some(Run { record: index, session, next_sequence, ends_at: index });
                    self.sessions.pending = Some(stamp.clone());
                }
            }
            SessionChange::End { session } => known(session).map(drop).map(|()| self.sessions.remove(session))?,
            SessionChange::Track { queue, above } => {
                self.known_queue(index, queue)?;
                match above {
                    Some(above) => self.sessions.tracked.insert(queue, above),
                    None => self.sessions.tracked.remove(&queue),
                };
            }
            SessionChange::Barrier => {}
        }
        Ok(())
    }

    /// Applies a snapshot piece.
    pub(super) fn restore_session(&mut self, index: Index, image: SessionImage) -> Result<(), ApplyError> {
        image.queues.iter().try_for_each(|queue| self.known_queue(index, *queue).map(drop))?;
        self.sessions.insert(image);
        Ok(())
    }

    // ---- on the primary

    /// The stamp is written before the next record. It replaces any other.
    pub(crate) fn arm_stamp(&mut self, stamp: Stamp) {
        self.sessions.armed = Some(stamp);
    }

    #[inline]
    pub(crate) fn take_armed_stamp(&mut self) -> Option<Stamp> {
        self.sessions.armed.take()
    }

    /// Adds the stamp's command to the last stamp, so that a batch of publishes needs one. That is possible if it continues
    /// that stamp directly and `unwritten`, the records that nobody else has seen yet, still contains it.
    pub(crate) fn join_stamp(&mut self, stamp: Stamp, unwritten: &mut [(Index, Record)]) -> Result<(), Stamp> {
        let continues = |run: &Run| {
            (run.session, run.next_sequence, run.ends_at) == (stamp.session, stamp.sequence, self.last_index)
        };
        let run = self.sessions.run.filter(continues).filter(|_| stamp.outcomes.is_empty());
        let place = run.and_then(|run| usize::try_from(run.record.0.checked_sub(unwritten.first()?.0.0)?).ok());
        let Some((_, Record::Session(SessionChange::Stamp(earlier)))) = place.and_then(|at| unwritten.get_mut(at))
        else {
            return Err(stamp);
        };
        earlier.commands += 1;
        self.sessions.pending = Some(Stamp { received: 0, ..stamp });
        Ok(())
    }
}
