//! What clients know: each message they sent, whether it was confirmed, who got it, and whether it is settled for good. At the
//! end, and whenever something arrives, it is compared with what must be.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use understudy_record::Epoch;

use crate::machine::WALL_CLOCKS_DIFFER;

pub(crate) type MessageId = u64;

/// The queues of the simulated clients.
pub(crate) const WORK: [&str; 2] = ["work-0", "work-1"];
/// Nobody consumes from it; it is purged now and then.
pub(crate) const PILE: &str = "pile";
/// Where what is rejected at the second work queue goes. Nobody consumes from it.
pub(crate) const DEAD: &str = "dead";
/// What is published to it expires there: nobody consumes from it.
pub(crate) const TIMED: &str = "timed";
/// Where what has expired goes. Nobody consumes from it.
pub(crate) const LATE: &str = "late";
/// What is sent again after a lost connection, with the same key, goes to these: one drops what it holds, the other gets what an
/// exchange lets through once. Nobody consumes from them.
pub(crate) const ONCE: [&str; 2] = ["once-in-queue", "once-by-exchange"];
pub(crate) const ONCE_EXCHANGE: &str = "once";
/// A delayed-message exchange.
pub(crate) const DELAYING: &str = "delaying";
/// Where that exchange releases its messages.
pub(crate) const DUE: &str = "due";
/// Where consumers note how far they have acknowledged.
pub(crate) const MARKS: &str = "marks";
/// To both work queues.
pub(crate) const FANOUT: &str = "both";

/// The transactional channel consumes from this queue and publishes to it.
pub(crate) const INBOX: &str = "inbox";
/// Where the messages go that transactions reject.
pub(crate) const INBOX_DEAD: &str = "inbox-dead";
/// Transactions publish to it. Nobody consumes from it.
pub(crate) const OUTBOX: &str = "outbox";

/// A queue that drops its oldest messages beyond [`LIMIT`].
pub(crate) const RING: &str = "ring";
/// Where the dropped messages go.
pub(crate) const RING_DEAD: &str = "ring-dead";
/// A queue that refuses publishes beyond [`LIMIT`].
pub(crate) const REFUSING: &str = "refusing";
/// In messages. It is below a consumer's prefetch, so that a change of primary puts a queue over it.
pub(crate) const LIMIT: usize = 4;

pub(crate) const DEAD_LETTER_QUEUES: [&str; 4] = [DEAD, LATE, INBOX_DEAD, RING_DEAD];

/// Identifies one delivery of a message from a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Delivery {
    /// Of the primary that sent it.
    pub(crate) epoch: Epoch,
    /// Counts the message's deliveries from that queue, from 1.
    pub(crate) number: u32,
}

#[derive(Debug, Default)]
struct Sent {
    queues: Vec<&'static str>,
    confirmed: bool,
    /// Its publisher got a `basic.nack`.
    refused: bool,
    /// Without those that a later primary has overtaken.
    deliveries: BTreeMap<&'static str, u32>,
    /// The newest primary that has delivered it.
    epochs: BTreeMap<&'static str, Epoch>,
    /// The queues from which it came without the `redelivered` flag.
    unflagged: BTreeSet<&'static str>,
    /// The session that last received its dead letter.
    letter_session: Option<u64>,
    /// A client has sent an acknowledgement or a rejection.
    released: BTreeSet<&'static str>,
    /// Acknowledged, and a later publish or the close of the same channel was confirmed.
    settled: BTreeSet<&'static str>,
    /// A consumer of the second work queue rejected it, and it has not been seen since.
    rejected: bool,
    /// One ever did.
    once_rejected: bool,
    /// How often it was sent so far, where that may be more than once.
    attempts: u8,
    /// Which of these came.
    came_of: BTreeSet<u8>,
    /// When it was sent and has to live, in true time.
    due: Option<Duration>,
    /// A purge may have removed it.
    maybe_purged: bool,
    /// A purge has.
    purged: bool,
    /// It is missing, and its confirm allowed that: see `transient`.
    excused: bool,
}

impl Sent {
    /// The queues in which it ends up.
    fn last_queues(&self) -> impl Iterator<Item = &'static str> {
        self.queues.iter().map(|queue| if *queue == TIMED { LATE } else { *queue })
    }

    fn is_lost_from(&self, queue: &str) -> bool {
        self.confirmed && !self.released.contains(queue) && !(queue == PILE && self.maybe_purged)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Ledger {
    sent: BTreeMap<MessageId, Sent>,
    pub(crate) confirmed: u64,
    pub(crate) delivered: u64,
    pub(crate) redelivered: u64,
    pub(crate) settled: u64,
    pub(crate) died: u64,
    pub(crate) expired: u64,
    pub(crate) sent_again: u64,
    pub(crate) dropped: u64,
    /// Returned by a consumer: delivered again without any fault.
    returned: BTreeSet<(MessageId, &'static str)>,
}

impl Ledger {
    pub(crate) fn publish(&mut self, queues: &[&'static str]) -> MessageId {
        let id = self.sent.len() as MessageId + 1;
        self.sent.insert(id, Sent { queues: queues.to_vec(), ..Sent::default() });
        id
    }

    /// A message that expires in `queue`, or is released to it, at the earliest `due`.
    pub(crate) fn publish_timed(&mut self, queue: &'static str, due: Duration) -> MessageId {
        let id = self.publish(&[queue]);
        if let Some(sent) = self.sent.get_mut(&id) {
            sent.due = Some(due);
        }
        id
    }

    /// Where a message of that number goes whose publisher does not give up: to the queue, or the exchange before it.
    pub(crate) fn publish_once(&mut self) -> MessageId {
        let queue = ONCE[self.sent.len() % 2];
        self.publish(&[queue])
    }

    /// The next attempt at it: the queue it is to come to, and its number.
    pub(crate) fn attempt(&mut self, id: MessageId) -> Option<(&'static str, u8)> {
        let sent = self.sent.get_mut(&id)?;
        sent.attempts = sent.attempts.saturating_add(1);
        self.sent_again += u64::from(sent.attempts > 1);
        Some((sent.queues.first()?, sent.attempts))
    }

    /// Whether it is one that is sent until it is confirmed.
    pub(crate) fn is_insisted_on(&self, id: MessageId) -> bool {
        self.sent.get(&id).is_some_and(|sent| sent.attempts > 0)
    }

    /// # Errors
    /// If two attempts have become two messages.
    pub(crate) fn came_of(&mut self, id: MessageId, attempt: u8) -> Result<(), String> {
        let Some(sent) = self.sent.get_mut(&id) else { return Ok(()) };
        sent.came_of.insert(attempt);
        match sent.came_of.len() {
            0 | 1 => Ok(()),
            _ => Err(format!("message {id} came as attempts {:?}: each is a message of its own", sent.came_of)),
        }
    }

    pub(crate) fn published(&self) -> u64 {
        self.sent.len() as u64
    }

    pub(crate) fn confirm(&mut self, id: MessageId) {
        if let Some(sent) = self.sent.get_mut(&id) {
            self.confirmed += u64::from(!std::mem::replace(&mut sent.confirmed, true));
        }
    }

    /// # Errors
    /// If its queue refuses nothing, or has delivered it.
    pub(crate) fn refuse(&mut self, id: MessageId) -> Result<(), String> {
        let Some(sent) = self.sent.get_mut(&id) else { return Ok(()) };
        if sent.queues != [REFUSING] || !sent.deliveries.is_empty() {
            return Err(format!("message {id} to {:?} was refused; deliveries: {:?}", sent.queues, sent.deliveries));
        }
        sent.refused = true;
        Ok(())
    }

    /// How often the message came from that queue.
    pub(crate) fn deliveries(&self, id: MessageId, queue: &str) -> u32 {
        self.sent.get(&id).and_then(|sent| sent.deliveries.get(queue)).copied().unwrap_or(0)
    }

    /// The last delivery by the newest primary that delivered the message from that queue.
    pub(crate) fn last_delivery(&self, id: MessageId, queue: &str) -> Option<Delivery> {
        let epoch = *self.sent.get(&id)?.epochs.get(queue)?;
        Some(Delivery { epoch, number: self.deliveries(id, queue) })
    }

    pub(crate) fn delivered_from(&self, queue: &str) -> BTreeSet<MessageId> {
        self.sent.iter().filter(|(_, sent)| sent.deliveries.contains_key(queue)).map(|(id, _)| *id).collect()
    }

    /// Notes that a session has received a dead letter. `true` if that is a flagged redelivery of one that an earlier session
    /// received, and so no second letter: the primary can still change while the queues are drained.
    pub(crate) fn is_letter_redelivered(&mut self, id: MessageId, session: u64, redelivered: bool) -> bool {
        let earlier = self.sent.get_mut(&id).and_then(|sent| sent.letter_session.replace(session));
        redelivered && earlier.is_some_and(|earlier| earlier != session)
    }

    /// `epoch` is the sender's. A former primary that has not learnt of its successor can still deliver a message that the
    /// successor has delivered or settled. Such a delivery says nothing about the log that survives.
    ///
    /// # Errors
    /// If it may not arrive, or not so: in words.
    pub(crate) fn deliver(
        &mut self,
        id: MessageId,
        queue: &'static str,
        redelivered: bool,
        epoch: Epoch,
        now: Duration,
    ) -> Result<(), String> {
        let Some(sent) = self.sent.get_mut(&id) else {
            return Err(format!("message {id} came from {queue}, and nobody sent it"));
        };
        match queue {
            DEAD => return self.deliver_dead(id),
            LATE => return self.deliver_late(id, now),
            INBOX_DEAD => return self.deliver_dead_letter(id, INBOX, queue),
            RING_DEAD => return self.deliver_dead_letter(id, RING, queue),
            _ => {}
        }
        if sent.refused {
            return Err(format!("message {id} was refused and came from {queue}"));
        }
        if !sent.queues.contains(&queue) {
            return Err(format!("message {id} came from {queue}, and was sent to {:?}", sent.queues));
        }
        if let Some(due) = sent.due.filter(|due| queue == DUE && now + WALL_CLOCKS_DIFFER < *due) {
            return Err(format!("message {id} was delayed until {due:?} and came at {now:?}"));
        }
        let newest = sent.epochs.entry(queue).or_insert(epoch);
        let is_overtaken = epoch < *newest;
        *newest = epoch.max(*newest);
        let has_come = sent.deliveries.contains_key(queue);
        if !redelivered && (!sent.unflagged.insert(queue) || has_come && !is_overtaken) {
            return Err(format!("message {id} of {queue} came again without being marked as redelivered"));
        }
        self.delivered += 1;
        self.redelivered += u64::from(has_come);
        if is_overtaken {
            return Ok(());
        }
        if sent.settled.contains(&queue) {
            return Err(format!("message {id} of {queue} was settled for good and came again"));
        }
        if queue == WORK[1] {
            if sent.deliveries.contains_key(DEAD) {
                return Err(format!("message {id} died and came again from {queue}"));
            }
            sent.rejected = false; // its rejection was lost
        }
        if sent.purged && queue == PILE {
            return Err(format!("message {id} of {queue} was purged and came again"));
        }
        *sent.deliveries.entry(queue).or_default() += 1;
        Ok(())
    }

    fn deliver_dead(&mut self, id: MessageId) -> Result<(), String> {
        let Some(sent) = self.sent.get_mut(&id) else { return Ok(()) };
        if !sent.once_rejected || sent.settled.contains(WORK[1]) {
            return Err(format!("message {id} died, and nobody rejected it"));
        }
        if sent.deliveries.insert(DEAD, 1).is_some() {
            return Err(format!("message {id} died twice"));
        }
        sent.rejected = false;
        self.died += 1;
        Ok(())
    }

    fn deliver_late(&mut self, id: MessageId, now: Duration) -> Result<(), String> {
        let Some(sent) = self.sent.get_mut(&id) else { return Ok(()) };
        let Some(due) = sent.due else { return Err(format!("message {id} expired, and was to live for ever")) };
        if now + WALL_CLOCKS_DIFFER < due {
            return Err(format!("message {id} expired and came at {now:?}, and was to live until {due:?}"));
        }
        if sent.deliveries.insert(LATE, 1).is_some() {
            return Err(format!("message {id} expired twice"));
        }
        self.expired += 1;
        Ok(())
    }

    fn deliver_dead_letter(&mut self, id: MessageId, source: &'static str, queue: &'static str) -> Result<(), String> {
        let Some(sent) = self.sent.get_mut(&id) else { return Ok(()) };
        if !sent.queues.contains(&source) || sent.settled.contains(source) {
            return Err(format!("message {id} came from {queue}, and was settled or never in {source}"));
        }
        if sent.deliveries.insert(queue, 1).is_some() {
            return Err(format!("message {id} came twice from {queue}"));
        }
        sent.released.insert(source);
        self.dropped += u64::from(source == RING);
        Ok(())
    }

    /// A client lets the message leave the queue.
    pub(crate) fn release(&mut self, id: MessageId, queue: &'static str) {
        if let Some(sent) = self.sent.get_mut(&id) {
            sent.released.insert(queue);
        }
    }

    /// A consumer of the second work queue does not want it, and tells the primary of `epoch`. That has no effect if a later
    /// primary has delivered the message, and may have removed it.
    pub(crate) fn reject(&mut self, id: MessageId, epoch: Epoch) {
        if let Some(sent) = self.sent.get_mut(&id) {
            sent.rejected |= sent.epochs.get(WORK[1]).is_none_or(|newest| epoch >= *newest);
            sent.once_rejected = true;
            sent.released.insert(WORK[1]);
        }
    }

    pub(crate) fn return_it(&mut self, id: MessageId, queue: &'static str) {
        self.returned.insert((id, queue));
    }

    pub(crate) fn settle(&mut self, id: MessageId, queue: &'static str) {
        if let Some(sent) = self.sent.get_mut(&id) {
            self.settled += u64::from(sent.settled.insert(queue));
        }
    }

    /// A purge of the pile is on its way: what is confirmed now will be gone once it is answered.
    pub(crate) fn purge_begins(&mut self) -> Vec<MessageId> {
        let piled = self.sent.iter_mut().filter(|(_, sent)| sent.queues.contains(&PILE));
        piled.filter(|(_, sent)| sent.confirmed).map(|(id, _)| *id).collect()
    }

    /// From now on, until the purge is known to have failed or not, any of the pile's may be gone.
    pub(crate) fn purge_may_take_all(&mut self) {
        let piled = self.sent.values_mut().filter(|sent| sent.queues.contains(&PILE));
        piled.for_each(|sent| sent.maybe_purged = true);
    }

    pub(crate) fn purged(&mut self, ids: &[MessageId]) {
        for id in ids {
            if let Some(sent) = self.sent.get_mut(id) {
                sent.purged = true;
            }
        }
    }

    /// The messages for which [`Self::check_drained`] would report a loss.
    pub(crate) fn missing(&self) -> Vec<MessageId> {
        let is_missing = |sent: &Sent| sent.rejected || sent.last_queues().any(|queue| sent.is_lost_from(queue));
        self.sent.iter().filter(|(_, sent)| is_missing(sent)).map(|(id, _)| *id).collect()
    }

    pub(crate) fn excuse(&mut self, id: MessageId) {
        if let Some(sent) = self.sent.get_mut(&id) {
            sent.excused = true;
        }
    }

    /// After everything that is left was drained.
    ///
    /// # Errors
    /// If a confirmed message left its queue without a reason. `fair`: nothing went wrong in this run, so each came once.
    pub(crate) fn check_drained(&self, fair: bool) -> Result<(), String> {
        for (id, sent) in self.sent.iter().filter(|(_, sent)| !sent.excused) {
            if sent.rejected {
                return Err(format!("message {id} was rejected, and is neither among the dead nor came again"));
            }
            for queue in sent.last_queues() {
                let came = sent.deliveries.get(queue).copied().unwrap_or(0);
                if sent.is_lost_from(queue) {
                    return Err(format!("message {id} of {queue} was confirmed and is lost"));
                }
                // Transactions have their own, stricter check.
                if fair && came > 1 && queue != INBOX && !self.returned.contains(&(*id, queue)) {
                    return Err(format!("message {id} of {queue} came {came} times though nothing went wrong"));
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_former_primary_may_deliver_a_settled_message() {
        let mut ledger = Ledger::default();
        let id = ledger.publish(&[INBOX]);
        ledger.deliver(id, INBOX, true, Epoch(5), Duration::ZERO).unwrap();
        ledger.settle(id, INBOX);

        ledger.deliver(id, INBOX, true, Epoch(4), Duration::ZERO).unwrap();
        assert_eq!(ledger.last_delivery(id, INBOX), Some(Delivery { epoch: Epoch(5), number: 1 }));
        for epoch in [Epoch(5), Epoch(6)] {
            assert!(ledger.deliver(id, INBOX, true, epoch, Duration::ZERO).unwrap_err().contains("settled for good"));
        }
    }
}
