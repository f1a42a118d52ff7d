//! What the applications have sent and received. Whether a reader was entitled to skip an offset depends on the message there,
//! so gaps and stored offsets are checked at the end, when every offset has been read.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use rand::Rng;
use rand::rngs::StdRng;

use super::Stream;
use super::watch::StreamState;
use crate::extra::Origin;
use crate::ledger::MessageId;
use crate::machine::WALL_CLOCKS_DIFFER;
use crate::report::{Situation, Situations};

/// Apart from the IDs of the other applications' messages.
const FIRST_ID: MessageId = 7_000_000_000_000;

/// The messages of one publish or transaction.
pub(super) type Batch = Range<MessageId>;
pub(super) type SubscriptionId = usize;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Start {
    First,
    Last,
    Next,
    Offset(u64),
    SecondAgo,
    Stored,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) enum Filter {
    #[default]
    All,
    Value {
        value: &'static str,
        or_none: bool,
    },
}

impl Filter {
    pub(super) fn random(rng: &mut StdRng) -> Self {
        let value = ["rare", "common"].get(rng.random_range(0..4));
        value.map_or(Self::All, |value| Self::Value { value, or_none: rng.random() })
    }

    fn matches(self, id: MessageId) -> bool {
        match self {
            Self::All => true,
            Self::Value { value, or_none } => filter_value(id).map_or(or_none, |own| own == value),
        }
    }
}

pub(super) fn filter_value(id: MessageId) -> Option<&'static str> {
    if id.is_multiple_of(17) { Some("rare") } else { id.is_multiple_of(2).then_some("common") }
}

#[derive(Default)]
pub(super) struct Ledger {
    published: u64,
    /// With their publishers, and without those that were rolled back.
    sent: Vec<(u64, Batch)>,
    confirmed: BTreeSet<MessageId>,
    /// Of the record that appended each committed offset.
    arrivals: Vec<Origin>,
    /// The highest next offset that any primary has had, committed or not.
    written: u64,
    /// The message at each delivered offset.
    messages: BTreeMap<u64, MessageId>,
    streams: [History; 3],
    named_filter: Filter,
    subscriptions: Vec<Subscription>,
    /// Offsets that a subscription has skipped although the stream had them.
    skipped: Vec<(SubscriptionId, u64)>,
    overtaken: usize,
}

#[derive(Default)]
struct History {
    committed: StreamState,
    /// The highest first offset that any primary has had, committed or not.
    removed: u64,
    /// When the named reader first acknowledged each offset.
    acknowledged: BTreeMap<u64, Duration>,
    /// The retained offsets that the stored offset has passed, and when.
    passed: Vec<(Range<u64>, Duration)>,
}

#[derive(Debug)]
struct Subscription {
    stream: Stream,
    start: Start,
    filter: Filter,
    /// No lower offset may arrive.
    allowed_from: u64,
    /// Every matching offset from here on must arrive. The two differ until the first delivery, because the broker resolves the
    /// start at some time between the request and its answer.
    owed_from: u64,
    last: Option<u64>,
}

impl Ledger {
    pub(super) fn new(rng: &mut StdRng) -> Self {
        Self { named_filter: Filter::random(rng), ..Self::default() }
    }

    pub(super) fn named_filter(&self) -> Filter {
        self.named_filter
    }

    pub(super) fn committed(&self) -> u64 {
        self.arrivals.len() as u64
    }

    pub(super) fn new_batch(&mut self, count: u64) -> Batch {
        self.published += count;
        FIRST_ID + self.published - count..FIRST_ID + self.published
    }

    pub(super) fn note_sent(&mut self, publisher: u64, batch: Batch) {
        self.sent.push((publisher, batch));
    }

    pub(super) fn note_confirmed(&mut self, batch: &Batch) {
        self.confirmed.extend(batch.clone());
    }

    pub(super) fn note_written(&mut self, stream: Stream, offsets: &Range<u64>) {
        let removed = &mut self.streams[stream as usize].removed;
        (*removed, self.written) = (offsets.start.max(*removed), offsets.end.max(self.written));
    }

    /// A set begins to serve the stream.
    pub(super) fn note_activated(&mut self, stream: Stream, state: &StreamState) {
        self.streams[stream as usize].committed.undo_after_copy(state);
    }

    /// A committed record of the set that serves the stream has led to `state`.
    pub(super) fn note_committed(&mut self, stream: Stream, state: &StreamState, origin: Origin) -> Result<(), String> {
        self.arrivals.resize(self.arrivals.len().max(state.offsets().end as usize), origin);
        let History { committed, removed, passed, .. } = &mut self.streams[stream as usize];
        state.check_follows(committed, stream, origin, &self.arrivals)?;
        if state.stored() > committed.stored() {
            passed.push((committed.stored().max(*removed)..state.stored(), origin.time()));
        }
        committed.clone_from(state);
        Ok(())
    }

    pub(super) fn new_subscription(
        &mut self,
        stream: Stream,
        start: Start,
        filter: Filter,
        now: Duration,
    ) -> SubscriptionId {
        let allowed_from = match start {
            Start::First => 0,
            Start::Last => self.committed().saturating_sub(1),
            Start::Next => self.committed(),
            Start::Offset(offset) => offset,
            Start::SecondAgo => self.second_before(now.saturating_sub(WALL_CLOCKS_DIFFER)).unwrap_or(self.committed()),
            Start::Stored => self.streams[stream as usize].committed.stored(),
        };
        let owed_from = allowed_from;
        self.subscriptions.push(Subscription { stream, start, filter, allowed_from, owed_from, last: None });
        self.subscriptions.len() - 1
    }

    pub(super) fn note_subscribed(&mut self, id: SubscriptionId, in_session: bool, now: Duration) {
        // A session keeps its start through a failover, so the start must be committed.
        let end = if in_session { self.committed() } else { self.written };
        self.subscriptions[id].owed_from = match self.subscriptions[id].start {
            Start::Last => end.saturating_sub(1),
            Start::Next => end,
            Start::SecondAgo => self.second_before(now + WALL_CLOCKS_DIFFER).unwrap_or(end),
            Start::First | Start::Offset(_) | Start::Stored => return,
        };
    }

    pub(super) fn note_delivered(&mut self, to: SubscriptionId, offset: u64, id: MessageId) -> Result<(), String> {
        if offset >= self.committed() {
            return Err(format!("offset {offset} is delivered before its commit"));
        }
        if let Some(other) = self.messages.insert(offset, id).filter(|other| *other != id) {
            return Err(format!("offset {offset} was message {other}, and is now message {id}"));
        }
        let subscription = &mut self.subscriptions[to];
        if offset < subscription.allowed_from || !subscription.filter.matches(id) {
            return Err(format!("offset {offset} is repeated or not selected: message {id} for {subscription:?}"));
        }
        let owed: Vec<u64> = self.owed(to, offset).collect();
        self.skipped.extend(owed.into_iter().map(|offset| (to, offset)));
        let subscription = &mut self.subscriptions[to];
        let has_gap = subscription.last.replace(offset).is_some_and(|last| last + 1 < offset);
        self.overtaken += usize::from(has_gap && matches!(subscription.filter, Filter::All));
        (subscription.allowed_from, subscription.owed_from) = (offset + 1, offset + 1);
        Ok(())
    }

    pub(super) fn note_acknowledged(&mut self, stream: Stream, offset: u64, now: Duration) {
        self.streams[stream as usize].acknowledged.entry(offset).or_insert(now);
    }

    /// Without publishers, retention must reach its limits.
    pub(super) fn awaited_retention(&self) -> Option<String> {
        let mut states = Stream::ALL.into_iter().zip(&self.streams).map(|(stream, it)| (stream, &it.committed));
        let (stream, state) = states.find(|(stream, state)| state.awaits_retention(*stream))?;
        Some(format!("retention leaves {stream:?} at {state:?}"))
    }

    /// A subscription must reach the end of its stream, and its stored offset must follow.
    pub(super) fn awaited_by(&self, id: SubscriptionId) -> Option<String> {
        let subscription = &self.subscriptions[id];
        if let Some(offset) = self.owed(id, self.committed()).next() {
            return Some(format!("offset {offset} for {subscription:?}"));
        }
        let stored = self.streams[subscription.stream as usize].committed.stored();
        let is_behind = subscription.start == Start::Stored && subscription.last.is_some_and(|last| stored <= last);
        is_behind.then(|| format!("a stored offset above {stored} for {subscription:?}"))
    }

    pub(super) fn check_at_rest(&self, situations: &mut Situations) -> Result<(), String> {
        self.check_messages()?;
        if let Some((id, offset)) =
            self.skipped.iter().find(|(id, at)| self.may_match(self.subscriptions[*id].filter, *at))
        {
            return Err(format!("subscription {id} has skipped offset {offset}: {:?}", self.subscriptions[*id]));
        }
        for (stream, History { acknowledged, passed, .. }) in Stream::ALL.iter().zip(&self.streams) {
            for (offsets, time) in passed {
                let mut matching = offsets.clone().filter(|offset| self.may_match(self.named_filter, *offset));
                if let Some(offset) = matching.find(|offset| acknowledged.get(offset).is_none_or(|at| at > time)) {
                    return Err(format!(
                        "the stored offset of {stream:?} passed the unacknowledged {offset} at {time:?}"
                    ));
                }
                situations.note(Situation::OffsetStored);
            }
        }
        (0..self.overtaken).for_each(|_| situations.note(Situation::ReaderOvertaken));
        Ok(())
    }

    fn check_messages(&self) -> Result<(), String> {
        if !self.messages.keys().copied().eq(0..self.committed()) {
            return Err(format!("{} offsets were read, but {} are committed", self.messages.len(), self.committed()));
        }
        let mut offsets = BTreeMap::new();
        if let Some((_, id)) = self.messages.iter().find(|(offset, id)| offsets.insert(**id, **offset).is_some()) {
            return Err(format!("message {id} has two offsets"));
        }
        if let Some(id) = self.confirmed.iter().find(|id| !offsets.contains_key(id)) {
            return Err(format!("message {id} was confirmed and is not in the stream"));
        }
        let mut newest = BTreeMap::new();
        for (publisher, batch) in &self.sent {
            let found: Vec<u64> = batch.clone().filter_map(|id| offsets.remove(&id)).collect();
            let is_whole = found.is_empty() || found.len() == batch.clone().count();
            if !is_whole || found.iter().any(|offset| newest.insert(publisher, *offset) > Some(*offset)) {
                return Err(format!("messages {batch:?} are incomplete or out of order, at offsets {found:?}"));
            }
        }
        offsets.keys().next().map_or(Ok(()), |id| Err(format!("message {id} was rolled back and is in the stream")))
    }

    /// The offsets below `end` that the subscription must still receive, unless they turn out not to match.
    fn owed(&self, id: SubscriptionId, end: u64) -> impl Iterator<Item = u64> {
        let Subscription { stream, start, filter, owed_from, last, .. } = self.subscriptions[id];
        let history = &self.streams[stream as usize];
        let may_be_stored =
            move |offset: &u64| start == Start::Stored && last.is_none() && history.acknowledged.contains_key(offset);
        (owed_from.max(history.removed)..end)
            .filter(move |offset| self.may_match(filter, *offset) && !may_be_stored(offset))
    }

    fn may_match(&self, filter: Filter, offset: u64) -> bool {
        self.messages.get(&offset).is_none_or(|id| filter.matches(*id))
    }

    /// The first committed offset that was at most a second old at `time`.
    fn second_before(&self, time: Duration) -> Option<u64> {
        self.arrivals.iter().position(|it| it.time() + Duration::from_secs(1) >= time).map(|offset| offset as u64)
    }
}
