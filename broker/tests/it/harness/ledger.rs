//! The ledger: a publisher and a consumer that continue through failovers and record the outcome of each message.
//!
//! Each number is published exactly once, whether or not it is confirmed. So a number that appears twice, other than as
//! a redelivery, was duplicated by the brokers, and a confirmed number that never appears was lost by them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use understudy_protocol::queue::Declare;
use understudy_protocol::{ClientConfig, Delivery};

use super::{Client, LOOK_AGAIN, PATIENCE, short};

/// The maximum number of unconfirmed publishes.
const WINDOW: usize = 64;

/// Bytes of a large message.
const LARGE: usize = 12 << 10;

/// A client that gets no answer within this time tries the next broker.
const ANSWER_WITHIN: Duration = Duration::from_secs(3);

/// A publisher that runs on its own thread.
pub(crate) struct Load {
    stop: Arc<AtomicBool>,
    confirms: Arc<AtomicU64>,
    thread: JoinHandle<Published>,
}

/// The results of a stopped publisher.
#[derive(Debug, Default)]
pub(crate) struct Published {
    pub(crate) confirmed: BTreeSet<u64>,
    /// Sent, and the connection ended before the answer.
    pub(crate) uncertain: BTreeSet<u64>,
    /// The reason for each connection that the brokers closed.
    pub(crate) closed: Vec<String>,
    /// The longest time between two confirms.
    pub(crate) gap: Duration,
}

impl Load {
    /// Declares the durable `queue` and publishes to it until stopped, through any broker that answers and as fast as
    /// confirms allow.
    pub(crate) fn start(brokers: Vec<SocketAddr>, queue: &str) -> Self {
        Self::begin(brokers, queue, Duration::ZERO)
    }

    /// Like `start`, but limited to `per_second` messages a second.
    pub(crate) fn paced(brokers: Vec<SocketAddr>, queue: &str, per_second: u32) -> Self {
        Self::begin(brokers, queue, Duration::from_secs(1) / per_second)
    }

    fn begin(brokers: Vec<SocketAddr>, queue: &str, interval: Duration) -> Self {
        let (stop, confirms) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let (stopped, counted, queue) = (stop.clone(), confirms.clone(), queue.to_owned());
        let thread = std::thread::spawn(move || publish(&brokers, &queue, interval, &stopped, &counted));
        Self { stop, confirms, thread }
    }

    pub(crate) fn confirms(&self) -> u64 {
        self.confirms.load(Ordering::Relaxed)
    }

    /// Waits for `count` more confirms. Only a pause is limited, because the rate depends on the machine.
    #[track_caller]
    pub(crate) fn await_more(&self, count: u64) {
        let goal = self.confirms() + count;
        while let Some(seen) = Some(self.confirms()).filter(|seen| *seen < goal) {
            super::await_true(&format!("another confirm, with {} to go", goal - seen), || self.confirms() > seen);
        }
    }

    pub(crate) fn stop(self) -> Published {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().expect("the publisher ends well")
    }
}

fn publish(
    brokers: &[SocketAddr],
    queue: &str,
    interval: Duration,
    stop: &AtomicBool,
    confirms: &AtomicU64,
) -> Published {
    let mut published = Published::default();
    let mut next = 0;
    let mut last_confirm = Instant::now();
    let mut last_publish = Instant::now();
    let mut doors = brokers.iter().cycle();
    while !stop.load(Ordering::Relaxed) {
        // The broker may fail between any two of these requests.
        let client = connect(*doors.next().expect("a broker at least"), queue);
        let Some(mut client) = client.and_then(|mut client| client.try_select_confirms().ok().map(|()| client)) else {
            std::thread::sleep(LOOK_AGAIN);
            continue;
        };
        let first = next;
        while client.ended().is_none() {
            let done = stop.load(Ordering::Relaxed);
            if done && client.unconfirmed().is_empty() {
                break;
            }
            let full = done || client.unconfirmed().len() >= WINDOW;
            let due = last_publish + interval;
            if !full && Instant::now() >= due {
                client.publish(queue, body_of(next));
                next += 1;
                last_publish = Instant::now();
                continue;
            }
            let before = client.unconfirmed().len();
            let answered = client.await_confirm(if full { Instant::now() + ANSWER_WITHIN } else { due });
            if answered {
                published.gap = published.gap.max(last_confirm.elapsed());
                last_confirm = Instant::now();
                confirms.fetch_add((before - client.unconfirmed().len()) as u64, Ordering::Relaxed);
            } else if full && client.ended().is_none() {
                break; // the broker may be frozen, so try the next one
            }
        }
        while client.await_confirm(Instant::now()) {} // confirms that arrived just before the close
        if let Some(end) = client.ended() {
            published.closed.push(end.to_string());
        }
        // Publish sequence numbers start at 1 on each connection.
        let (confirmed, uncertain): (BTreeSet<_>, BTreeSet<_>) =
            (first..next).partition(|number| !client.unconfirmed().contains(&(number - first + 1)));
        published.confirmed.extend(confirmed);
        published.uncertain.extend(uncertain);
    }
    published
}

/// The number as text. Every eighth body is padded to make a large message.
fn body_of(number: u64) -> String {
    let padding = if number.is_multiple_of(8) { LARGE } else { 0 };
    format!("{number}{}", " ".repeat(padding))
}

fn connect(to: SocketAddr, queue: &str) -> Option<Client> {
    let mut client = Client::connect_within(to, ClientConfig::default(), ANSWER_WITHIN).ok()?;
    client.declare(queue).ok()?;
    Some(client)
}

impl Published {
    /// Checks that `seen` contains every confirmed number, and no number that was never sent.
    #[track_caller]
    pub(crate) fn check(&self, seen: &BTreeSet<u64>) {
        let lost: Vec<_> = self.confirmed.difference(seen).collect();
        assert!(lost.is_empty(), "{} of {} confirmed messages are lost: {lost:?}", lost.len(), self.confirmed.len());
        let invented: Vec<_> =
            seen.iter().filter(|number| !self.confirmed.contains(number) && !self.uncertain.contains(number)).collect();
        assert!(invented.is_empty(), "never published: {invented:?}");
    }
}

/// Consumes and acknowledges all messages of a queue that no other client uses. Fails on a duplicate number.
#[track_caller]
pub(crate) fn drain_numbers(client: &mut Client, queue: &str) -> BTreeSet<u64> {
    let passive = || Declare { queue: short(queue), passive: true, ..Default::default() };
    let count = client.declare_as(passive()).expect("the queue is there").message_count;
    client.consume(queue, 0).expect("a consumer");
    let mut seen = BTreeSet::new();
    for _ in 0..count {
        let delivery = client.next_delivery(Instant::now() + PATIENCE);
        let delivery =
            delivery.unwrap_or_else(|| panic!("{} of {count} messages came: {:?}", seen.len(), client.ended()));
        let number = number_of(&delivery);
        assert!(seen.insert(number), "{number} is in the queue twice");
        client.ack(delivery.delivery_tag, false);
    }
    assert_eq!(
        client.declare_as(passive()).expect("the queue is there").message_count,
        0,
        "messages came from nowhere"
    );
    seen
}

/// Ignores the spaces that pad large messages.
pub(crate) fn number_of(delivery: &Delivery) -> u64 {
    let text = String::from_utf8(delivery.body.to_contiguous().to_vec()).expect("a number");
    text.trim_end().parse().expect("a number")
}

/// A consumer that runs on its own thread.
pub(crate) struct Consumer {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<BTreeMap<u64, u32>>,
}

impl Consumer {
    /// Consumes and acknowledges until stopped. A number that was delivered before must be marked as redelivered.
    pub(crate) fn start(brokers: Vec<SocketAddr>, queue: &str) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let (stopped, queue) = (stop.clone(), queue.to_owned());
        let thread = std::thread::spawn(move || consume(&brokers, &queue, &stopped));
        Self { stop, thread }
    }

    /// Returns how often each number was delivered.
    pub(crate) fn stop(self) -> BTreeMap<u64, u32> {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().expect("the consumer ends well")
    }
}

fn consume(brokers: &[SocketAddr], queue: &str, stop: &AtomicBool) -> BTreeMap<u64, u32> {
    let mut seen = BTreeMap::new();
    let mut doors = brokers.iter().cycle();
    while !stop.load(Ordering::Relaxed) {
        let client = connect(*doors.next().expect("a broker at least"), queue);
        let Some(mut client) = client.and_then(|mut client| client.consume(queue, 100).ok().map(|()| client)) else {
            std::thread::sleep(LOOK_AGAIN);
            continue;
        };
        let mut last = Instant::now();
        while client.ended().is_none() && !stop.load(Ordering::Relaxed) && last.elapsed() < ANSWER_WITHIN {
            let Some(delivery) = client.next_delivery(Instant::now() + LOOK_AGAIN * 10) else { continue };
            last = Instant::now();
            let number = number_of(&delivery);
            let times = seen.entry(number).or_insert(0);
            *times += 1;
            assert!(
                *times == 1 || delivery.redelivered,
                "{number} came {times} times without being marked as redelivered"
            );
            client.ack(delivery.delivery_tag, false);
        }
        if client.ended().is_none() {
            client.close();
        }
    }
    seen
}
