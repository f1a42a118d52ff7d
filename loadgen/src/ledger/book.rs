//! The ledger's accounting. It reads no clock: times are arguments, relative to the start of the run.
//!
//! A repeated delivery is *excused* only if the broker may have missed the earlier acknowledgement:
//!
//! - the connection ended before the acknowledgement was sent;
//! - the connection was lost, and the broker fell silent within the grace period after the acknowledgement;
//! - or it was open at a noted failure and then lost, because a broker partitioned from its peers still talks to its clients.
//!
//! Any other repeat is a duplicate. Repeats are classified only in [`Book::account`], because a redelivery can arrive
//! before the connection failure that explains it is detected.

use std::time::Duration;

use super::{Account, ConnectionId, ProducerId, Sequence};

/// A publisher stops after this many messages. At 12 bytes each they take 400 MB, and last an hour at 9,000 per second.
pub const MAX_MESSAGES: u64 = 1 << 25;
/// A run with more repeated deliveries has failed, so further ones count as duplicates without being stored.
const MAX_REPEATS: usize = 1 << 20;
/// Enough message numbers to search a log for.
const MAX_EXAMPLES: usize = 10;
/// Acknowledgements closer than this share one entry with the later time, so a minute adds at most 60,000 entries.
const ACK_STEP: Duration = Duration::from_millis(1);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Outcome {
    #[default]
    Unknown,
    Confirmed,
    Nacked,
    Abandoned,
}

/// A delivery as a consumer saw it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Arrival {
    pub(crate) producer: ProducerId,
    pub(crate) sequence: Sequence,
    pub(crate) tag: u64,
    pub(crate) redelivered: bool,
}

#[derive(Debug)]
pub(crate) struct Book {
    ack_grace: Duration,
    producers: Vec<Vec<Entry>>,
    /// The highest sequence number delivered of each producer.
    newest: Vec<Sequence>,
    reordered: u64,
    connections: Vec<Connection>,
    failures: Vec<Duration>,
    repeats: Vec<Repeat>,
    repeats_forgotten: u64,
    undelivered: u64,
    unflagged: u64,
    foreign: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Entry {
    outcome: Outcome,
    latest: Option<Receipt>,
}

/// Identifies a delivery. It is kept small because every message has one.
#[derive(Clone, Copy, Debug)]
struct Receipt {
    connection: std::num::NonZeroU32,
    tag: u32,
}

#[derive(Debug, Default)]
struct Connection {
    /// The highest acknowledged tag and its time. Sorted, because a consumer acknowledges in order.
    acks: Vec<(u64, Duration)>,
    opened: Duration,
    last_traffic: Duration,
    /// When the newest message that the consumer has received was published.
    newest_message: Duration,
    end: Option<End>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    /// Closed gracefully, so the broker processed every acknowledgement.
    Closed,
    Lost(Duration),
}

#[derive(Clone, Copy, Debug)]
struct Repeat {
    producer: ProducerId,
    sequence: Sequence,
    /// The delivery before this one.
    earlier: Receipt,
}

impl Book {
    pub(crate) fn new(ack_grace: Duration) -> Self {
        Self {
            ack_grace,
            producers: Vec::new(),
            newest: Vec::new(),
            reordered: 0,
            connections: Vec::new(),
            failures: Vec::new(),
            repeats: Vec::new(),
            repeats_forgotten: 0,
            undelivered: 0,
            unflagged: 0,
            foreign: 0,
        }
    }

    pub(crate) fn open_producer(&mut self) -> ProducerId {
        self.producers.push(Vec::new());
        self.newest.push(Sequence(0));
        ProducerId(u32::try_from(self.producers.len() - 1).expect("a run has few producers"))
    }

    /// Allocates the next sequence number, or returns `None` at [`MAX_MESSAGES`].
    pub(crate) fn send(&mut self, producer: ProducerId) -> Option<Sequence> {
        let entries = &mut self.producers[producer.0 as usize];
        let sequence = entries.len() as u64;
        (sequence < MAX_MESSAGES).then(|| entries.push(Entry::default())).map(|()| Sequence(sequence))
    }

    /// Records the outcome of publishes. Only the first outcome of each message counts.
    pub(crate) fn settle(&mut self, producer: ProducerId, sequences: &[Sequence], outcome: Outcome) {
        for sequence in sequences {
            let entry = self.entry(producer, *sequence).expect("a publisher settles what it sent");
            if entry.outcome != Outcome::Unknown {
                continue;
            }
            entry.outcome = outcome;
            if outcome == Outcome::Confirmed && entry.latest.is_none() {
                self.undelivered += 1;
            }
        }
    }

    pub(crate) fn open_connection(&mut self, now: Duration) -> ConnectionId {
        self.connections.push(Connection { opened: now, last_traffic: now, ..Connection::default() });
        ConnectionId(u32::try_from(self.connections.len()).expect("fewer connections than 2^32")) // from 1
    }

    pub(crate) fn deliver(&mut self, connection: ConnectionId, arrivals: &[Arrival]) {
        let Some(number) = std::num::NonZeroU32::new(connection.0) else { return };
        for arrival in arrivals {
            let receipt = Receipt { connection: number, tag: u32::try_from(arrival.tag).unwrap_or(u32::MAX) };
            let Some(entry) = self.entry(arrival.producer, arrival.sequence) else {
                self.foreign += 1;
                continue;
            };
            let outcome = entry.outcome;
            match entry.latest.replace(receipt) {
                None => {
                    self.undelivered -= u64::from(outcome == Outcome::Confirmed);
                    let newest = &mut self.newest[arrival.producer.0 as usize];
                    self.reordered += u64::from(arrival.sequence < *newest);
                    *newest = arrival.sequence.max(*newest);
                }
                Some(earlier) => self.repeat(arrival, earlier),
            }
        }
    }

    pub(crate) fn note_foreign(&mut self, count: u64) {
        self.foreign += count;
    }

    /// Records that the broker sent data, which may be a heartbeat but not a close.
    pub(crate) fn note_traffic(&mut self, connection: ConnectionId, now: Duration) {
        self.connection(connection).last_traffic = now;
    }

    pub(crate) fn note_newest_message(&mut self, connection: ConnectionId, published: Duration) {
        self.connection(connection).newest_message = published;
    }

    /// All deliveries up to `tag` are acknowledged.
    pub(crate) fn acknowledge(&mut self, connection: ConnectionId, now: Duration, tag: u64) {
        let acks = &mut self.connection(connection).acks;
        match acks.last_mut() {
            Some(last) if now < last.1 + ACK_STEP => *last = (tag, now),
            _ => acks.push((tag, now)),
        }
    }

    pub(crate) fn lose(&mut self, connection: ConnectionId, now: Duration) {
        self.connection(connection).end = Some(End::Lost(now));
    }

    pub(crate) fn close(&mut self, connection: ConnectionId) {
        self.connection(connection).end = Some(End::Closed);
    }

    pub(crate) fn note_failure(&mut self, at: Duration) {
        self.failures.push(at);
    }

    pub(crate) fn failures(&self) -> &[Duration] {
        &self.failures
    }

    pub(crate) fn undelivered(&self) -> u64 {
        self.undelivered
    }

    pub(crate) fn reordered(&self) -> u64 {
        self.reordered
    }

    pub(crate) fn account(&self) -> Account {
        let mut account = Account {
            unflagged: self.unflagged,
            foreign: self.foreign,
            duplicated: self.repeats_forgotten,
            ..Account::default()
        };
        for (producer, entries) in (0..).map(ProducerId).zip(&self.producers) {
            for (sequence, entry) in (0..).map(Sequence).zip(entries) {
                account.enter(producer, sequence, entry);
            }
        }
        for repeat in &self.repeats {
            if self.is_excused(repeat.earlier) {
                account.redelivered += 1;
            } else {
                account.duplicated += 1;
                keep_example(&mut account.duplicated_examples, repeat.producer, repeat.sequence);
            }
        }
        account
    }

    pub(crate) fn describe_first_duplicate(&self) -> Option<String> {
        let repeat = self.repeats.iter().find(|repeat| !self.is_excused(repeat.earlier))?;
        let connection = &self.connections[repeat.earlier.connection.get() as usize - 1];
        let acknowledged = connection.acknowledged(repeat.earlier.tag);
        let acknowledged = acknowledged.map_or_else(|| "never".to_owned(), |at| format!("at {at:.3?}"));
        let end = match connection.end {
            None => "is still open".to_owned(),
            Some(End::Closed) => "was closed".to_owned(),
            Some(End::Lost(at)) => format!("was lost at {at:.3?}"),
        };
        Some(format!(
            "message {} was acknowledged {acknowledged}; its connection last received data at {:.3?} and {end}; \
             its newest message was published at {:.3?}; failures were noted at {:.3?}",
            repeat.sequence.0, connection.last_traffic, connection.newest_message, self.failures
        ))
    }

    fn repeat(&mut self, arrival: &Arrival, earlier: Receipt) {
        self.unflagged += u64::from(!arrival.redelivered);
        if self.repeats.len() < MAX_REPEATS {
            self.repeats.push(Repeat { producer: arrival.producer, sequence: arrival.sequence, earlier });
        } else {
            self.repeats_forgotten += 1;
        }
    }

    fn is_excused(&self, earlier: Receipt) -> bool {
        let connection = &self.connections[earlier.connection.get() as usize - 1];
        let Some(acknowledged) = connection.acknowledged(earlier.tag) else {
            return connection.end.is_some(); // an unacknowledged message is requeued when its connection ends
        };
        let Some(End::Lost(lost)) = connection.end else { return false };
        let taken = connection.last_traffic >= acknowledged + self.ack_grace;
        let affected = connection.opened..=lost.min(acknowledged + self.ack_grace);
        !taken || self.failures.iter().any(|failure| affected.contains(failure))
    }

    fn entry(&mut self, producer: ProducerId, sequence: Sequence) -> Option<&mut Entry> {
        self.producers.get_mut(producer.0 as usize)?.get_mut(usize::try_from(sequence.0).ok()?)
    }

    fn connection(&mut self, connection: ConnectionId) -> &mut Connection {
        &mut self.connections[connection.0 as usize - 1]
    }
}

impl Connection {
    fn acknowledged(&self, tag: u32) -> Option<Duration> {
        let at = self.acks.partition_point(|(acknowledged, _)| *acknowledged < u64::from(tag));
        self.acks.get(at).map(|(_, when)| *when)
    }
}

impl Account {
    fn enter(&mut self, producer: ProducerId, sequence: Sequence, entry: &Entry) {
        let delivered = entry.latest.is_some();
        self.sent += 1;
        self.delivered += u64::from(delivered);
        match entry.outcome {
            Outcome::Unknown => {}
            Outcome::Confirmed => {
                self.confirmed += 1;
                if !delivered {
                    self.lost += 1;
                    keep_example(&mut self.lost_examples, producer, sequence);
                }
            }
            Outcome::Nacked => {
                self.nacked += 1;
                self.resent += u64::from(delivered);
            }
            Outcome::Abandoned => {
                self.abandoned += 1;
                self.resent += u64::from(delivered);
            }
        }
    }
}

fn keep_example(examples: &mut Vec<(ProducerId, Sequence)>, producer: ProducerId, sequence: Sequence) {
    if examples.len() < MAX_EXAMPLES {
        examples.push((producer, sequence));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GRACE: Duration = Duration::from_millis(100);

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// One producer that sent four messages, all confirmed.
    fn book() -> (Book, ProducerId, [Sequence; 4]) {
        let mut book = Book::new(GRACE);
        let producer = book.open_producer();
        let sequences = std::array::from_fn(|_| book.send(producer).unwrap());
        book.settle(producer, &sequences, Outcome::Confirmed);
        (book, producer, sequences)
    }

    fn arrival(sequence: u64, tag: u64, redelivered: bool) -> Arrival {
        Arrival { producer: ProducerId(0), sequence: Sequence(sequence), tag, redelivered }
    }

    #[test]
    fn a_duplicate_is_described_with_its_times() {
        let (mut book, ..) = book();
        let first = book.open_connection(ms(0));
        book.deliver(first, &[arrival(2, 1, false)]);
        book.acknowledge(first, ms(10), 1);
        book.note_newest_message(first, ms(5));
        book.note_traffic(first, ms(200));
        book.lose(first, ms(300));
        assert_eq!(book.describe_first_duplicate(), None);
        let second = book.open_connection(ms(400));
        book.deliver(second, &[arrival(2, 1, true)]);
        assert_eq!(
            book.describe_first_duplicate().unwrap(),
            "message 2 was acknowledged at 10.000ms; its connection last received data at 200.000ms and was lost at \
             300.000ms; its newest message was published at 5.000ms; failures were noted at []"
        );
    }

    #[test]
    fn confirmed_and_never_delivered_is_lost() {
        let (mut book, ..) = book();
        let connection = book.open_connection(ms(0));
        book.deliver(connection, &[arrival(0, 1, false), arrival(2, 2, false)]);
        assert_eq!(book.undelivered(), 2);
        let account = book.account();
        assert_eq!((account.sent, account.confirmed, account.delivered, account.lost), (4, 4, 2, 2));
        assert_eq!(account.lost_examples, [(ProducerId(0), Sequence(1)), (ProducerId(0), Sequence(3))]);
        assert!(!account.is_clean());
    }

    #[test]
    fn delivered_before_its_confirm_is_not_owed() {
        let mut book = Book::new(GRACE);
        let producer = book.open_producer();
        let sequence = book.send(producer).unwrap();
        let connection = book.open_connection(ms(0));
        book.deliver(connection, &[arrival(0, 1, false)]);
        book.settle(producer, &[sequence], Outcome::Confirmed);
        assert_eq!(book.undelivered(), 0);
        assert!(book.account().is_clean());
    }

    #[test]
    fn what_a_publisher_sent_again_is_not_the_brokers_duplicate() {
        let mut book = Book::new(GRACE);
        let producer = book.open_producer();
        let first = book.send(producer).unwrap();
        book.settle(producer, &[first], Outcome::Abandoned);
        let second = book.send(producer).unwrap();
        book.settle(producer, &[second], Outcome::Confirmed);
        let connection = book.open_connection(ms(0));
        book.deliver(connection, &[arrival(0, 1, false), arrival(1, 2, false)]);
        let account = book.account();
        assert_eq!((account.abandoned, account.resent, account.duplicated, account.redelivered), (1, 1, 0, 0));
        assert!(account.is_clean());
    }

    #[test]
    fn a_message_of_nobody_is_foreign() {
        let (mut book, ..) = book();
        let connection = book.open_connection(ms(0));
        book.deliver(connection, &[arrival(4, 1, false)]);
        book.note_foreign(1);
        assert_eq!(book.account().foreign, 2);
    }

    /// Message 0 is delivered at 10 ms as tag 1, something happens, and it is delivered again: (duplicated, redelivered).
    fn verdict(happens: impl FnOnce(&mut Book, ConnectionId)) -> (u64, u64) {
        let (mut book, ..) = book();
        let first = book.open_connection(ms(0));
        book.deliver(first, &[arrival(0, 1, false)]);
        happens(&mut book, first);
        let second = book.open_connection(ms(1000));
        book.deliver(second, &[arrival(0, 1, true)]);
        let account = book.account();
        assert_eq!(account.unflagged, 0);
        (account.duplicated, account.redelivered)
    }

    const DUPLICATED: (u64, u64) = (1, 0);
    const EXCUSED: (u64, u64) = (0, 1);

    #[test]
    fn a_second_delivery_while_the_first_is_still_out_is_a_duplicate() {
        assert_eq!(verdict(|_, _| ()), DUPLICATED);
    }

    #[test]
    fn unacknowledged_when_its_connection_ended_is_excused() {
        assert_eq!(verdict(|book, connection| book.lose(connection, ms(20))), EXCUSED);
        assert_eq!(verdict(|book, connection| book.close(connection)), EXCUSED);
    }

    #[test]
    fn acknowledged_on_a_connection_that_lives_or_was_closed_is_a_duplicate() {
        assert_eq!(verdict(|book, connection| book.acknowledge(connection, ms(20), 1)), DUPLICATED);
        let closed = |book: &mut Book, connection| {
            book.acknowledge(connection, ms(20), 1);
            book.close(connection);
        };
        assert_eq!(verdict(closed), DUPLICATED);
    }

    #[test]
    fn acknowledged_just_before_the_loss_is_excused_and_long_before_is_not() {
        let traffic_until = |last_traffic| {
            verdict(move |book, connection| {
                book.acknowledge(connection, ms(20), 1);
                book.note_traffic(connection, ms(last_traffic));
                book.lose(connection, ms(900)); // a frozen broker is detected long after its last data
            })
        };
        assert_eq!(traffic_until(119), EXCUSED);
        assert_eq!(traffic_until(120), DUPLICATED);
    }

    #[test]
    fn acknowledged_to_a_broker_that_was_cut_off_is_excused() {
        let cut_at = |cut| {
            verdict(move |book, connection| {
                book.acknowledge(connection, ms(300), 1);
                book.note_failure(ms(cut));
                book.note_traffic(connection, ms(800)); // a partitioned broker still talks to its client
                book.lose(connection, ms(900));
            })
        };
        assert_eq!(cut_at(250), EXCUSED);
        assert_eq!(cut_at(400), EXCUSED);
        assert_eq!(cut_at(401), DUPLICATED); // acknowledged well before the cut
        assert_eq!(cut_at(950), DUPLICATED); // the connection was gone before the cut
    }

    #[test]
    fn a_failure_excuses_nothing_on_a_connection_that_was_opened_later() {
        let (mut book, ..) = book();
        book.note_failure(ms(5));
        let first = book.open_connection(ms(10));
        book.deliver(first, &[arrival(0, 1, false)]);
        book.acknowledge(first, ms(20), 1);
        book.note_traffic(first, ms(800));
        book.lose(first, ms(900));
        let second = book.open_connection(ms(1000));
        book.deliver(second, &[arrival(0, 1, true)]);
        let account = book.account();
        assert_eq!((account.duplicated, account.redelivered), DUPLICATED);
    }

    #[test]
    fn a_third_delivery_is_judged_by_the_second() {
        let (mut book, ..) = book();
        let first = book.open_connection(ms(0));
        book.deliver(first, &[arrival(0, 1, false)]);
        book.lose(first, ms(20));
        let second = book.open_connection(ms(30));
        book.deliver(second, &[arrival(0, 1, true)]);
        book.acknowledge(second, ms(50), 1);
        book.deliver(second, &[arrival(0, 2, false)]);
        let account = book.account();
        assert_eq!((account.redelivered, account.duplicated, account.unflagged), (1, 1, 1));
    }

    #[test]
    fn each_tag_has_the_time_of_the_acknowledgement_that_covered_it() {
        let connection = Connection { acks: vec![(3, ms(10)), (5, ms(20))], ..Connection::default() };
        assert_eq!(connection.acknowledged(1), Some(ms(10)));
        assert_eq!(connection.acknowledged(3), Some(ms(10)));
        assert_eq!(connection.acknowledged(4), Some(ms(20)));
        assert_eq!(connection.acknowledged(6), None);
    }

    #[test]
    fn only_a_late_first_delivery_is_out_of_order() {
        let mut book = Book::new(GRACE);
        let (producer, connection) = (book.open_producer(), book.open_connection(ms(0)));
        (0..4).for_each(|_| _ = book.send(producer));
        let arrival = |number| Arrival { producer, sequence: Sequence(number), tag: 1, redelivered: false };
        book.deliver(connection, &[0, 1, 0, 3].map(arrival));
        assert_eq!(book.reordered(), 0);
        book.deliver(connection, &[2, 2].map(arrival));
        assert_eq!(book.reordered(), 1);
    }
}
