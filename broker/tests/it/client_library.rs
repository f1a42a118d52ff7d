//! The Rust client library against real brokers: its calls, its handles and limits, and its three failover modes.

mod application;
mod automatic;
mod branches;
mod calls;
mod handles;
mod tokens;
mod transparent;

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use understudy_client::{
    Channel, Connection, ConnectionBuilder, ConsumeOptions, Consumer, Delivery, Event, Events, Failover, Failure,
    FieldTable, Message, QueueOptions,
};

use crate::harness::{LOOK_AGAIN, PATIENCE};

/// Runs the test on this thread and the library on another, so the test may use the harness's blocking waits.
pub(crate) fn run(test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    runtime.block_on(async { tokio::time::timeout(2 * PATIENCE, test).await.expect("the test did not finish") });
}

pub(crate) fn builder(addresses: &[SocketAddr]) -> ConnectionBuilder {
    Connection::builder().hosts(addresses.iter().map(SocketAddr::to_string)).connect_timeout(PATIENCE)
}

/// A connection with everything that it has reported.
struct Observed {
    connection: Connection,
    events: Events,
    failures: Arc<Mutex<Vec<Failure>>>,
}

impl Observed {
    async fn connect(builder: ConnectionBuilder, failover: Failover) -> Self {
        let failures = Arc::<Mutex<Vec<Failure>>>::default();
        let heard = failures.clone();
        let builder = builder.failover(failover).on_failure(move |it| heard.lock().unwrap().push(it.clone()));
        let connection = builder.connect().await.unwrap();
        Self { events: connection.events(), connection, failures }
    }

    async fn channel(&self) -> Channel {
        self.connection.channel().await.unwrap()
    }

    /// Returns the events before `Recovered`, other than failures.
    async fn await_recovered(&mut self) -> Vec<Event> {
        let mut events = Vec::new();
        loop {
            match self.events.recv().await {
                Some(Event::Recovered) => return events,
                Some(Event::Failure(_)) => {}
                Some(event) => events.push(event),
                None => panic!("the connection ended: {:?}", self.failures),
            }
        }
    }

    /// `Failure::recovering` of each call of the listener.
    fn failures(&self) -> Vec<bool> {
        self.failures.lock().unwrap().iter().map(|failure| failure.recovering).collect()
    }
}

pub(crate) async fn declare(channel: &Channel, queue: &str) {
    channel.queue_declare(queue, QueueOptions::durable()).await.unwrap();
}

async fn bind(channel: &Channel, queue: &str, exchange: &str, routing_key: &str) {
    channel.queue_bind(queue, exchange, routing_key, FieldTable::new()).await.unwrap();
}

async fn consume(channel: &Channel, queue: &str) -> Consumer {
    channel.consume(queue, ConsumeOptions::default()).await.unwrap()
}

/// Declares a queue with the messages `0..count`, which are confirmed on return.
pub(crate) async fn fill(connection: &Connection, queue: &str, count: u32) {
    let channel = connection.channel().await.unwrap();
    declare(&channel, queue).await;
    channel.confirm_select().await.unwrap();
    let mut confirms = Vec::new();
    for number in 0..count {
        confirms.push(channel.publish("", queue, Message::new(number.to_string()).persistent()).await.unwrap());
    }
    for confirm in confirms {
        assert!(confirm.await.unwrap().is_ack());
    }
}

async fn next(consumer: &mut Consumer) -> Delivery {
    consumer.recv().await.unwrap().unwrap()
}

fn text(delivery: &Delivery) -> &str {
    str::from_utf8(delivery.body()).unwrap()
}

/// The queue's ready messages and consumers.
async fn counts(channel: &Channel, queue: &str) -> (u32, u32) {
    let queue = channel.queue_declare(queue, QueueOptions::passive()).await.unwrap();
    (queue.message_count, queue.consumer_count)
}

async fn await_counts(channel: &Channel, queue: &str, expected: (u32, u32)) {
    let deadline = tokio::time::Instant::now() + PATIENCE;
    loop {
        let seen = counts(channel, queue).await;
        if seen == expected {
            return;
        }
        assert!(tokio::time::Instant::now() < deadline, "{queue} has {seen:?}, not {expected:?}");
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}

/// Removes and returns the ready messages.
pub(crate) async fn drain(connection: &Connection, queue: &str) -> Vec<String> {
    let (channel, mut bodies) = (connection.channel().await.unwrap(), Vec::new());
    while let Some(delivery) = channel.get(queue).await.unwrap() {
        bodies.push(text(&delivery).to_owned());
        delivery.ack().unwrap();
    }
    bodies
}
