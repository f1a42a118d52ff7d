//! The throughput of queues with ordering keys, and the memory of waiting retries. Each part starts its own cluster.

use std::time::Instant;

use bytes::Bytes;
use understudy_loadgen::{Link, LinkError, Target};
use understudy_protocol::{BasicProperties, ClientEvent, Delivery, FieldTable, Method, PublishRef};
use understudy_protocol::{basic, confirm, queue};
use understudy_record::{Body, ShortStr};

use super::streams::StreamsReport;
use super::streams::report::{Goal, Recorder};
use super::{SILENCE_LIMIT, StorageError, UNDERSTUDY, on_cluster, ours, queues};
use crate::figures::mebibytes;
use crate::peers::{DevCluster, DevPlan};
use crate::sampler::resident_bytes;

const QUEUE: &str = "ordering";
const WINDOW: u64 = 500;
const PREFETCH: u16 = 1000;
const MESSAGE_BYTES: usize = 1024;
const RETRY_BYTES: usize = 100;

/// The goal applies to the first.
const KEYS: [u64; 2] = [10_000, 10];

/// The bodies of waiting messages are cached within the budget, so it is small.
const BUDGET: &str = "--memory-budget=16777216";

/// `messages` is the size of each load, and `retries` the number of waiting ones. `progress` gets a line for each measurement.
///
/// # Errors
/// If a cluster does not start, a load fails, or a message arrives out of order.
pub async fn ordering(
    dev: &DevPlan,
    rounds: usize,
    messages: u64,
    retries: u64,
    mut progress: impl FnMut(String),
) -> Result<StreamsReport, StorageError> {
    let (mut recorder, failed) =
        (Recorder::new(&mut progress), |source| StorageError::Load { peer: UNDERSTUDY, source });
    on_cluster(DevCluster::start(dev).await.map_err(ours)?, async |cluster| {
        compare_modes(&cluster.target(), rounds, messages, &mut recorder).await.map_err(failed)
    })
    .await?;
    let mut dev: DevPlan = dev.clone();
    dev.broker_arguments.push(BUDGET.to_owned());
    on_cluster(DevCluster::start(&dev).await.map_err(ours)?, async |cluster| {
        measure_retries(cluster, retries, &mut recorder).await.map_err(failed)
    })
    .await?;
    Ok(recorder.finish())
}

async fn compare_modes(
    target: &Target,
    rounds: usize,
    messages: u64,
    recorder: &mut Recorder<'_>,
) -> Result<(), LinkError> {
    for (round, keys) in (0..rounds).flat_map(|round| KEYS.map(|keys| (round, keys))) {
        let mut rates: [(&str, f64); 3] = [("disabled", 0.0), ("serial", 0.0), ("consumer", 0.0)];
        // Each load leaves background work for the next one, so the order rotates.
        for side in (round..round + rates.len()).map(|side| side % 3) {
            let count: u64 = if keys == KEYS[0] { messages } else { messages / 10 };
            rates[side].1 = measure_rate(target, rates[side].0, keys, count).await?;
        }
        for side in [1, 2] {
            let name: String = format!("{keys} keys, {}", rates[side].0);
            recorder.compare(
                &name,
                [("ordered", rates[side].1), ("ordinary", rates[0].1)],
                (keys == KEYS[0]).then_some(0.7),
            );
        }
    }
    Ok(())
}

/// One publisher uses the keys in turn, and one consumer acknowledges each message.
async fn measure_rate(target: &Target, mode: &'static str, keys: u64, count: u64) -> Result<f64, LinkError> {
    let mut link: Link = declare(target, FieldTable::new().with("x-ordering", mode)).await?;
    let mut expected: Vec<u64> = (0..keys).collect();
    let consuming = consume(target, count, |link, delivery| {
        let number: u64 = delivery.body.to_contiguous().first_chunk().map_or(u64::MAX, |it| u64::from_be_bytes(*it));
        link.acknowledge(delivery.delivery_tag, false);
        match std::mem::replace(&mut expected[(number % keys) as usize], number.saturating_add(keys)) {
            next if next == number => Ok(()),
            next => Err(LinkError::Ended(format!("got message {number} instead of {next}"))),
        }
    });
    let begun: Instant = Instant::now();
    tokio::try_join!(publish(&mut link, count, keys, MESSAGE_BYTES), consuming)?;
    let rate: f64 = count as f64 / begun.elapsed().as_secs_f64();
    link.request(
        queue::Delete { queue: ShortStr::from_static(QUEUE), ..Default::default() }.into(),
        queue::DeleteOk::ID,
    )
    .await?;
    link.close().await;
    Ok(rate)
}

/// The resident memory that each broker gains, with the messages themselves.
async fn measure_retries(cluster: &DevCluster, count: u64, recorder: &mut Recorder<'_>) -> Result<(), LinkError> {
    let target: Target = cluster.target();
    let resident = || Vec::from_iter(cluster.processes()().iter().map(|(_, pid)| resident_bytes(*pid).unwrap_or(0)));
    let mut link: Link = declare(&target, FieldTable::new().with("x-delayed-retry-min", 3_600_000)).await?;
    let empty: Vec<u64> = resident();
    let rejecting = consume(&target, count, |link, delivery| {
        link.send_method(&basic::Reject { delivery_tag: delivery.delivery_tag, requeue: true }.into());
        if delivery.redelivered { Err(LinkError::Ended("a retry came early".to_owned())) } else { Ok(()) }
    });
    tokio::try_join!(publish(&mut link, count, 1, RETRY_BYTES), rejecting)?;
    if link.get(ShortStr::from_static(QUEUE)).await?.is_some() {
        return Err(LinkError::Ended("a rejected message is ready".to_owned()));
    }
    let gains: Vec<f64> =
        resident().iter().zip(empty).map(|(now, empty)| mebibytes(now.saturating_sub(empty))).collect();
    let name = |broker: &str| format!("{count} waiting retries, {broker} extra memory of a broker, MiB");
    recorder.add(&name("most"), gains.iter().copied().fold(0.0, f64::max), Some(Goal::Under(100.0)));
    recorder.add(&name("least"), gains.iter().copied().fold(f64::MAX, f64::min), None);
    Ok(())
}

/// Returns a link in confirm mode.
async fn declare(target: &Target, arguments: FieldTable) -> Result<Link, LinkError> {
    let mut link: Link = queues::open(target).await?;
    let declaration =
        queue::Declare { queue: ShortStr::from_static(QUEUE), durable: true, arguments, ..Default::default() };
    link.request(declaration.into(), queue::DeclareOk::ID).await?;
    link.request(confirm::Select::default().into(), confirm::SelectOk::ID).await?;
    Ok(link)
}

/// Each body begins with the message's number.
async fn publish(link: &mut Link, count: u64, keys: u64, bytes: usize) -> Result<(), LinkError> {
    let properties = (0..keys).map(|key| {
        let headers = Some(FieldTable::new().with("x-group-id", format!("customer-{key}").as_str()));
        BasicProperties { delivery_mode: Some(2), headers, ..Default::default() }.encode()
    });
    let (properties, mut sent, mut confirmed) = (Vec::from_iter(properties), 0_u64, 0_u64);
    while confirmed < count {
        while sent < count.min(confirmed + WINDOW) {
            let mut body: Vec<u8> = vec![0; bytes];
            body[..8].copy_from_slice(&sent.to_be_bytes());
            let message = PublishRef {
                exchange: b"",
                routing_key: QUEUE.as_bytes(),
                mandatory: false,
                properties: properties[(sent % keys) as usize].as_bytes(),
                body: &Body::from(Bytes::from(body)),
            };
            link.publish(&message).map_err(|error| LinkError::Ended(error.to_string()))?;
            sent += 1;
        }
        handle_events(link, |_, event| {
            if let ClientEvent::Method(_, Method::BasicAck(ack)) = event {
                confirmed = confirmed.max(ack.delivery_tag.0);
            }
            Ok(())
        })
        .await?;
    }
    Ok(())
}

async fn consume(
    target: &Target,
    count: u64,
    mut settle: impl FnMut(&mut Link, &Delivery) -> Result<(), LinkError>,
) -> Result<(), LinkError> {
    let (mut link, mut received): (Link, u64) = (queues::open(target).await?, 0);
    link.request(basic::Qos { prefetch_count: PREFETCH, ..Default::default() }.into(), basic::QosOk::ID).await?;
    link.send_method(&basic::Consume { queue: ShortStr::from_static(QUEUE), ..Default::default() }.into());
    while received < count {
        handle_events(&mut link, |link, event| {
            let ClientEvent::Delivery(_, delivery) = event else { return Ok(()) };
            received += 1;
            settle(link, &delivery)
        })
        .await?;
    }
    if link.close().await { Ok(()) } else { Err(LinkError::Ended("the consumer's close was not answered".to_owned())) }
}

/// Waits for at least one event.
async fn handle_events(
    link: &mut Link,
    mut handle: impl FnMut(&mut Link, ClientEvent) -> Result<(), LinkError>,
) -> Result<(), LinkError> {
    let (begun, mut has_any): (Instant, bool) = (Instant::now(), false);
    while !has_any {
        if begun.elapsed() >= SILENCE_LIMIT {
            return Err(LinkError::TimedOut(SILENCE_LIMIT));
        }
        link.turn().await?;
        while let Some(event) = link.poll_event()? {
            has_any = true;
            handle(link, event)?;
        }
    }
    Ok(())
}
