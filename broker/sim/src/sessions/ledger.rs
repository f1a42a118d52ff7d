//! What the applications know about each message, and the rules that every delivery must keep.
//!
//! A client learns late that the broker has ended its session or connection. Until then it may still receive messages, or hold
//! messages that others receive. The ledger excuses such a client, and requires that it never attaches again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::ClientId;
use crate::ledger::MessageId;

/// Above the IDs of the standard clients, whose messages are in the same log.
const FIRST_ID: MessageId = 1 << 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Queue {
    /// Sessions and ordinary clients compete for its messages.
    Mixed,
    /// Only sessions consume from it, so its `redelivered` flags are exact.
    SessionsOnly,
    /// Refuses publishes when it is full.
    Bounded,
    /// Has a single active consumer, so only one channel at a time holds its messages.
    Single,
    /// Requests that ask for a direct reply.
    Requests,
    /// Read only at the end, by one consumer, which checks the order.
    Ordered,
    /// Receives the messages that are rejected in other queues.
    Dead,
    /// The direct replies to this channel.
    Replies(Stream),
    /// A server-named queue that one channel uses. Also stands for no queue at all.
    Private,
}

impl Queue {
    pub(super) const SHARED: [Self; 7] =
        [Self::Dead, Self::Mixed, Self::SessionsOnly, Self::Bounded, Self::Single, Self::Requests, Self::Ordered];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Mixed => "s-mixed",
            Self::SessionsOnly => "s-sessions-only",
            Self::Bounded => "s-bounded",
            Self::Single => "s-single",
            Self::Requests => "s-requests",
            Self::Ordered => "s-ordered",
            Self::Dead => "s-dead",
            Self::Replies(_) => "amq.rabbitmq.reply-to",
            Self::Private => "s-nowhere",
        }
    }
}

/// One channel between its opening and its end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Stream(u64);

/// What a publisher knows about its message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    Unknown,
    Stored,
    Absent,
}

/// One delivery.
#[derive(Clone, Copy, Debug)]
pub(super) struct Receipt {
    pub(super) id: MessageId,
    queue: Queue,
    /// Its number among the entry's deliveries. `None` if a later delivery has overtaken it.
    turn: Option<u32>,
}

#[derive(Debug)]
struct Message {
    queue: Queue,
    stream: Stream,
    fate: Fate,
    entry: Entry,
    letter: Entry,
}

/// A message in one queue.
#[derive(Debug, Default)]
struct Entry {
    is_seen: bool,
    turns: u32,
    /// Holds the message, or has acknowledged or rejected it.
    owner: Option<ClientId>,
    was_acked: bool,
    was_rejected: bool,
    /// A close or a commit has confirmed the owner's settlement.
    is_settled: bool,
    /// Two clients that were both cut off received it, so the order of its deliveries is unknown.
    is_ambiguous: bool,
    /// It was sent without acknowledgement to a session that then ended.
    may_be_lost: bool,
}

#[derive(Debug, Default)]
pub(super) struct Ledger {
    messages: Vec<Message>,
    streams: u64,
    /// The clients whose session or connection a broker may have ended, and since when.
    cut_off: BTreeMap<ClientId, Duration>,
    /// The clients that were excused for that reason: when, and for which message.
    excused: BTreeMap<ClientId, (Duration, MessageId)>,
    /// The last message of each channel that came from [`Queue::Ordered`].
    last_ordered: BTreeMap<Stream, MessageId>,
    /// Confirmed direct replies that have not arrived.
    owed_replies: BTreeSet<(Stream, MessageId)>,
    /// Who holds the unsettled messages of [`Queue::Single`].
    single_holders: BTreeMap<MessageId, (ClientId, Stream)>,
    /// The broker may have requeued messages of [`Queue::SessionsOnly`] that never arrived.
    is_inexact: bool,
    /// The publishes and settlements of each transaction whose commit was sent.
    transactions: Vec<(Vec<MessageId>, Vec<Receipt>)>,
}

impl Ledger {
    pub(super) fn new_stream(&mut self) -> Stream {
        self.streams += 1;
        Stream(self.streams)
    }

    pub(super) fn publish(&mut self, stream: Stream, queue: Queue, fate: Fate) -> MessageId {
        self.messages.push(Message { queue, stream, fate, entry: Entry::default(), letter: Entry::default() });
        FIRST_ID + self.messages.len() as MessageId - 1
    }

    pub(super) fn ids(&self) -> std::ops::Range<MessageId> {
        FIRST_ID..FIRST_ID + self.messages.len() as MessageId
    }

    /// The channel that published the message, and its queue.
    pub(super) fn origin(&self, id: MessageId) -> (Stream, Queue) {
        let message = &self.messages[place(id)];
        (message.stream, message.queue)
    }

    pub(super) fn learn(&mut self, id: MessageId, fate: Fate) -> Result<(), String> {
        let message = &mut self.messages[place(id)];
        message.fate = fate;
        match (fate, message.queue, message.entry.is_seen) {
            (Fate::Absent, queue, true) => return Err(format!("message {id} came from {queue:?} and was refused")),
            (Fate::Stored, Queue::Replies(caller), false) => _ = self.owed_replies.insert((caller, id)),
            _ => {}
        }
        Ok(())
    }

    pub(super) fn owes_replies(&self, caller: Stream) -> bool {
        self.owed_replies.range((caller, 0)..=(caller, MessageId::MAX)).next().is_some()
    }

    pub(super) fn cut_off(&mut self, client: ClientId, now: Duration) {
        self.cut_off.insert(client, now);
    }

    /// The client has attached its session on a link that it opened at `since`.
    pub(super) fn note_attached(&mut self, client: ClientId, since: Duration) -> Result<(), String> {
        if let Some((_, id)) = self.excused.get(&client).filter(|(at, _)| *at < since) {
            return Err(format!("client {client} resumed its session although another client got its message {id}"));
        }
        if self.cut_off.get(&client).is_some_and(|at| *at < since) {
            self.cut_off.remove(&client);
        }
        Ok(())
    }

    pub(super) fn allow_inexact_flags(&mut self) {
        self.is_inexact = true;
    }

    /// Whether a message of `queue` that nobody has seen must arrive without the `redelivered` flag.
    pub(super) fn is_exact(&self, queue: Queue) -> bool {
        queue == Queue::SessionsOnly && !self.is_inexact
    }

    /// A delivery to a channel that has already asked for all its messages to be requeued. Returns whether it was seen before.
    pub(super) fn see(&mut self, id: MessageId, queue: Queue) -> Result<bool, String> {
        if !self.ids().contains(&id) {
            return Err(format!("message {id} came from {queue:?}, and nobody sent it"));
        }
        let message = &self.messages[place(id)];
        if message.fate == Fate::Absent {
            return Err(format!("message {id} came from {queue:?}, but was refused, ignored or not committed"));
        }
        if queue != message.queue && !(queue == Queue::Dead && message.entry.was_rejected) {
            return Err(format!("message {id} came from {queue:?}, and was sent to {:?}", message.queue));
        }
        let stream = message.stream;
        let was_seen = std::mem::replace(&mut self.entry(id, queue).is_seen, true);
        if let Queue::Replies(caller) = queue {
            self.owed_replies.remove(&(caller, id));
        }
        if queue == Queue::Ordered
            && !was_seen
            && let Some(later) = self.last_ordered.insert(stream, id).filter(|last| *last > id)
        {
            return Err(format!("message {id} came after {later}, which its channel published later"));
        }
        Ok(was_seen)
    }

    pub(super) fn deliver(
        &mut self,
        now: Duration,
        client: ClientId,
        (id, queue): (MessageId, Queue),
        redelivered: bool,
    ) -> Result<Receipt, String> {
        let was_seen = self.see(id, queue)?;
        if redelivered && !was_seen && self.is_exact(queue) {
            return Err(format!("message {id} of {queue:?} is marked as redelivered, and nobody has seen it"));
        }
        let &mut Entry { owner, is_settled, .. } = self.entry(id, queue);
        let is_late = self.cut_off.contains_key(&client);
        let is_unflagged = was_seen && !redelivered;
        let has_rival = is_settled || owner.is_some_and(|owner| owner == client || !self.cut_off.contains_key(&owner));
        if is_late && (is_unflagged || has_rival) {
            self.excused.entry(client).or_insert((now, id));
            return Ok(Receipt { id, queue, turn: None });
        }
        if is_settled {
            return Err(format!("message {id} of {queue:?} was settled for good and came again, to client {client}"));
        }
        if let Some(owner) = owner.filter(|_| has_rival) {
            return Err(format!(
                "client {client} got message {id} of {queue:?}, which client {owner} holds or settled"
            ));
        }
        if is_unflagged {
            return Err(format!("message {id} of {queue:?} came again without being marked as redelivered"));
        }
        if let Some(owner) = owner.filter(|_| !is_late) {
            self.excused.entry(owner).or_insert((now, id));
        }
        let entry = self.entry(id, queue);
        entry.is_ambiguous |= is_late && owner.is_some();
        (entry.owner, entry.turns) = (Some(client), entry.turns + 1);
        Ok(Receipt { id, queue, turn: Some(entry.turns) })
    }

    /// The channel has received a message of [`Queue::Single`].
    pub(super) fn hold_alone(&mut self, id: MessageId, client: ClientId, stream: Stream) -> Result<(), String> {
        if self.cut_off.contains_key(&client) {
            return Ok(());
        }
        self.single_holders.retain(|_, (holder, _)| !self.cut_off.contains_key(holder));
        if let Some((held, (holder, _))) = self.single_holders.iter().find(|(_, (_, other))| *other != stream) {
            return Err(format!("message {id} went to a second active consumer, while client {holder} holds {held}"));
        }
        self.single_holders.insert(id, (client, stream));
        Ok(())
    }

    /// The message was dequeued at the end of the client's session. That is right unless the client had to acknowledge it.
    pub(super) fn allow_loss(&mut self, id: MessageId, queue: Queue, client: ClientId) {
        if self.ids().contains(&id) && self.origin(id).1 == queue {
            let entry = self.entry(id, queue);
            entry.may_be_lost |= entry.owner != Some(client);
        }
    }

    pub(super) fn requeue(&mut self, Receipt { id, queue, turn }: Receipt) {
        self.single_holders.remove(&id);
        let entry = self.entry(id, queue);
        if turn == Some(entry.turns) {
            entry.owner = None;
        }
    }

    pub(super) fn ack(&mut self, receipt: Receipt) {
        self.single_holders.remove(&receipt.id);
        self.entry(receipt.id, receipt.queue).was_acked = true;
    }

    pub(super) fn reject(&mut self, receipt: Receipt) {
        self.entry(receipt.id, receipt.queue).was_rejected = true;
    }

    /// The broker has promised that an acknowledgement or a rejection is committed.
    pub(super) fn settle(&mut self, Receipt { id, queue, turn }: Receipt) -> Result<(), String> {
        let entry = self.entry(id, queue);
        if turn != Some(entry.turns) && !entry.is_ambiguous {
            return Err(format!("the settlement of message {id} of {queue:?} was confirmed, but it came again"));
        }
        entry.is_settled = true;
        Ok(())
    }

    pub(super) fn send_commit(&mut self, published: Vec<MessageId>, settled: Vec<Receipt>) {
        published.iter().for_each(|id| self.messages[place(*id)].fate = Fate::Unknown);
        self.transactions.push((published, settled));
    }

    /// Call when all queues are empty.
    pub(super) fn check_drained(&self) -> Result<(), String> {
        for (id, Message { queue, fate, entry, letter, .. }) in self.ids().zip(&self.messages) {
            let existed = Queue::SHARED.contains(queue) && (*fate == Fate::Stored || entry.is_seen);
            if existed && !entry.was_acked && !letter.was_acked && !entry.may_be_lost {
                return Err(format!("message {id} of {queue:?} is lost: {fate:?}, {entry:?}"));
            }
        }
        for (published, settled) in &self.transactions {
            let entry = |id: MessageId| &self.messages[place(id)].entry;
            // A settlement has taken effect if its delivery was the last one.
            let is_known = |entry: &Entry| !entry.is_ambiguous && !entry.may_be_lost;
            let settlements = settled.iter().filter(|receipt| is_known(entry(receipt.id)));
            let settlements = settlements.map(|receipt| (receipt.id, receipt.turn == Some(entry(receipt.id).turns)));
            let parts: Vec<_> = published.iter().map(|id| (*id, entry(*id).is_seen)).chain(settlements).collect();
            if parts.windows(2).any(|pair| pair[0].1 != pair[1].1) {
                return Err(format!("a transaction took effect in part: {parts:?}"));
            }
        }
        Ok(())
    }

    fn entry(&mut self, id: MessageId, queue: Queue) -> &mut Entry {
        let message = &mut self.messages[place(id)];
        if queue == Queue::Dead { &mut message.letter } else { &mut message.entry }
    }
}

fn place(id: MessageId) -> usize {
    (id - FIRST_ID) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Client 0 holds the one message.
    fn held() -> (Ledger, (MessageId, Queue), Receipt) {
        let mut ledger = Ledger::default();
        let message = (ledger.publish(Stream(1), Queue::Mixed, Fate::Stored), Queue::Mixed);
        let receipt = ledger.deliver(SECOND, 0, message, false).unwrap();
        (ledger, message, receipt)
    }

    #[test]
    fn a_message_comes_again_only_after_a_requeue_and_with_the_flag() {
        let (mut ledger, message, receipt) = held();
        assert!(ledger.deliver(SECOND, 1, message, true).unwrap_err().contains("holds or settled"));
        ledger.requeue(receipt);
        assert!(ledger.deliver(SECOND, 1, message, false).unwrap_err().contains("without being marked"));
        let receipt = ledger.deliver(SECOND, 1, message, true).unwrap();
        assert!(ledger.check_drained().unwrap_err().contains("is lost"));
        ledger.ack(receipt);
        assert_eq!(ledger.check_drained(), Ok(()));
    }

    #[test]
    fn a_client_that_has_lost_a_message_can_neither_resume_nor_settle_it() {
        let (mut ledger, message, receipt) = held();
        ledger.cut_off(0, SECOND);
        ledger.deliver(2 * SECOND, 1, message, true).unwrap();
        assert!(ledger.note_attached(0, 3 * SECOND).unwrap_err().contains("resumed"));
        assert!(ledger.settle(receipt).unwrap_err().contains("came again"));
    }

    #[test]
    fn the_end_of_a_session_excuses_no_message_that_it_had_to_acknowledge() {
        let (mut ledger, (id, queue), _) = held();
        ledger.allow_loss(id, queue, 0);
        assert!(ledger.check_drained().unwrap_err().contains("is lost"));
        ledger.allow_loss(id, queue, 1);
        assert_eq!(ledger.check_drained(), Ok(()));
    }

    #[test]
    fn a_second_consumer_gets_nothing_while_the_single_active_one_holds_a_message() {
        let (mut ledger, (id, _), receipt) = held();
        ledger.hold_alone(id, 0, Stream(1)).unwrap();
        assert!(ledger.hold_alone(id + 1, 1, Stream(2)).unwrap_err().contains("second active consumer"));
        ledger.ack(receipt);
        assert_eq!(ledger.hold_alone(id + 1, 1, Stream(2)), Ok(()));
    }

    #[test]
    fn a_transaction_whose_acknowledgement_held_must_have_published() {
        let (mut ledger, _, receipt) = held();
        let published = ledger.publish(Stream(2), Queue::Ordered, Fate::Absent);
        ledger.ack(receipt);
        ledger.send_commit(vec![published], vec![receipt]);
        assert!(ledger.check_drained().unwrap_err().contains("in part"));
    }
}
