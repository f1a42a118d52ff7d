//! What the growth benchmark's clients do.

use std::time::Duration;

use bytes::Bytes;
use serde_json::{Value, json};
use understudy_loadgen::{Link, LinkError, Target};
use understudy_protocol::{ClientEvent, FieldTable, FieldValue, Method, PublishRef, basic, exchange, queue};
use understudy_record::{Body, ShortStr};

use super::meter::{Meter, round_trip};
use super::report::{CATCH_UP, IDLE};
use super::{Measurement, Workload};
use crate::peers::{DevCluster, DevPlan, output_of};
use crate::sampler::resident_bytes;
use crate::storage::{StorageError, TIMEOUT, UNDERSTUDY, catch_up, ours, ours_failed, queues, ready};

const BURST_MESSAGES: usize = 1000;
const POLICIES: usize = 200;
const PREFETCH_MESSAGES: usize = 20_000;
const SHARED_PREFETCH: u16 = 10;
const CONNECTION_MESSAGE_BYTES: usize = 100_000;
/// Longer than a connection takes to shrink its buffers and the allocator to return the memory.
const REST: Duration = Duration::from_secs(8);
/// Commands sent before the client waits for the broker.
const WINDOW: usize = 1000;
/// The flags of empty properties.
const NO_PROPERTIES: &[u8] = &[0, 0];

struct Run<'a> {
    dev: &'a DevPlan,
    cluster: &'a DevCluster,
    target: Target,
    size: usize,
    meter: Meter<'a>,
}

pub(super) async fn run(
    workload: Workload,
    size: usize,
    dev: &DevPlan,
    cluster: &DevCluster,
) -> Result<Vec<Measurement>, StorageError> {
    let target = Target { heartbeat_seconds: 0, ..cluster.target() };
    let mut run = Run { dev, cluster, target, size, meter: Meter::new(cluster, size)? };
    let link = queues::open(&run.target).await.map_err(failed)?;
    let outcome = match workload {
        Workload::Fanout => run.fanout(link).await,
        Workload::Headers => run.headers(link).await,
        Workload::Exchange => run.exchange(link).await,
        Workload::Exclusive => run.exclusive(link).await,
        Workload::Queues => run.queues(link).await,
        Workload::Prefetch => run.prefetch(link).await,
        Workload::Connections => run.connections().await,
    };
    if !run.meter.has_failed_over() {
        outcome?;
    }
    Ok(run.meter.finish())
}

impl Run<'_> {
    async fn fanout(&mut self, mut link: Link) -> Result<(), StorageError> {
        let bound = |number| [declare(number, false), bind(number, "amq.fanout", "", FieldTable::new())];
        send_all(&mut link, (0..self.size).flat_map(bound)).await?;
        self.meter.measure("burst to a fanout", burst(&mut link, "amq.fanout", NO_PROPERTIES)).await.map(drop)
    }

    async fn headers(&mut self, mut link: Link) -> Result<(), StorageError> {
        let headers = |id: usize| FieldTable::new().with("id", FieldValue::I64(id as i64));
        let bindings = (0..self.size).map(|id| bind(0, "amq.headers", "", headers(id)));
        send_all(&mut link, std::iter::once(declare(0, false)).chain(bindings)).await?;
        let properties = [&[0x20, 0][..], &headers(1).to_bytes()].concat();
        self.meter.measure("burst to headers bindings", burst(&mut link, "amq.headers", &properties)).await?;
        let delete = queue::Delete { queue: name(0), ..Default::default() };
        let deletion = async { link.request(delete.into(), queue::DeleteOk::ID).await.map(drop).map_err(failed) };
        self.meter.measure("delete a bound queue", deletion).await.map(drop)
    }

    async fn exchange(&mut self, mut link: Link) -> Result<(), StorageError> {
        let (exchange, kind) = (ShortStr::from_static("wide"), ShortStr::from_static("direct"));
        let source = exchange::Declare { exchange: exchange.clone(), kind, no_wait: true, ..Default::default() };
        let bindings = (0..self.size).map(|key| bind(0, "wide", &key.to_string(), FieldTable::new()));
        send_all(&mut link, [source.into(), declare(0, false)].into_iter().chain(bindings)).await?;
        let delete = exchange::Delete { exchange, ..Default::default() };
        let deletion = async { link.request(delete.into(), exchange::DeleteOk::ID).await.map(drop).map_err(failed) };
        self.meter.measure("delete a bound exchange", deletion).await.map(drop)
    }

    async fn exclusive(&mut self, mut link: Link) -> Result<(), StorageError> {
        let bound = |number| [declare(number, true), bind(number, "amq.topic", "key", FieldTable::new())];
        send_all(&mut link, (0..self.size).flat_map(bound)).await?;
        let http = self.http_of(self.meter.primary().0)?;
        let close = async {
            link.close().await;
            catch_up::await_value(&http, "understudy_queues", TIMEOUT, |queues| queues == 0).await
        };
        self.meter.measure("close exclusive queues", close).await.map(drop)
    }

    async fn queues(&mut self, mut link: Link) -> Result<(), StorageError> {
        let names = || (0..self.size).map(|number| name(number).to_string());
        let queue = |name| json!({ "vhost": "/", "name": name, "durable": true, "auto_delete": false });
        let binding = |name: String| json!({ "vhost": "/", "source": "amq.direct", "routing_key": name, "destination": name, "destination_type": "queue" });
        let topology = json!({ "queues": Value::from_iter(names().map(queue)), "bindings": Value::from_iter(names().map(binding)) });
        self.meter.measure("import queues", import(self.dev, self.cluster, &topology)).await?;
        self.meter.measure_alone(IDLE, rest()).await?;

        let policy = |number: usize| {
            json!({
                "vhost": "/", "name": format!("p{number}"), "pattern": format!("^g{number}-"), "apply-to": "queues",
                "priority": 0, "definition": { "max-length": 1000 },
            })
        };
        let policies = json!({ "policies": Value::from_iter((0..POLICIES).map(policy)) });
        self.meter.measure("import 200 policies", import(self.dev, self.cluster, &policies)).await?;

        for number in 0..self.size {
            publish(&mut link, "", name(number).as_bytes(), NO_PROPERTIES, &one_byte())?;
            if number % WINDOW == 0 {
                round_trip(&mut link).await.map_err(failed)?;
            }
        }
        await_commit(&mut link).await?;
        let backup = self.cluster.names().into_iter().find(|name| name != self.meter.primary().0);
        let backup = backup.ok_or_else(|| ours_failed("the cluster has no backup"))?;
        let http = self.http_of(&backup)?;
        catch_up::empty(self.cluster, &backup).await?;
        let in_sync = async {
            let limit = 5 * TIMEOUT;
            ready::health(&http, limit)
                .await
                .map(drop)
                .ok_or_else(|| ours_failed(format!("timed out waiting for {backup} to catch up")))
        };
        self.meter.measure(CATCH_UP, in_sync).await.map(drop)
    }

    async fn prefetch(&mut self, mut link: Link) -> Result<(), StorageError> {
        let consume = |_| basic::Consume { queue: name(0), no_wait: true, ..Default::default() }.into();
        send_all(&mut link, std::iter::once(declare(0, false)).chain((0..self.size).map(consume))).await?;
        let shared = basic::Qos { prefetch_count: SHARED_PREFETCH, global: true, ..Default::default() };
        link.request(shared.into(), basic::QosOk::ID).await.map_err(failed)?;
        let mut publisher = queues::open(&self.target).await.map_err(failed)?;
        for _ in 0..PREFETCH_MESSAGES {
            publish(&mut publisher, "", name(0).as_bytes(), NO_PROPERTIES, &one_byte())?;
        }
        await_commit(&mut publisher).await?;
        let drain = async {
            let mut left = PREFETCH_MESSAGES;
            while left > 0 {
                link.turn().await.map_err(failed)?;
                while let Some(event) = link.poll_event().map_err(failed)? {
                    if let ClientEvent::Delivery(_, delivery) = event {
                        link.acknowledge(delivery.delivery_tag, false);
                        left -= 1;
                    }
                }
            }
            Ok(())
        };
        self.meter.measure("shared prefetch", drain).await.map(drop)
    }

    async fn connections(&mut self) -> Result<(), StorageError> {
        let pid = self.meter.primary().1;
        let resident = || resident_bytes(pid).ok_or_else(|| ours_failed("the primary has exited"));
        let (before, mut links) = (resident()?, Vec::new());
        let body = Body::new(Bytes::from(vec![0; CONNECTION_MESSAGE_BYTES]));
        let publish_once = async {
            for _ in 0..self.size {
                let mut link = queues::open(&self.target).await.map_err(failed)?;
                publish(&mut link, "", b"nowhere", NO_PROPERTIES, &body)?;
                round_trip(&mut link).await.map_err(failed)?;
                links.push(link);
            }
            rest().await
        };
        let measurement = self.meter.measure("connections at rest", publish_once).await?;
        measurement.retained_bytes = Some(resident()?.saturating_sub(before));
        Ok(())
    }

    fn http_of(&self, broker: &str) -> Result<String, StorageError> {
        self.cluster.http_of(broker).ok_or_else(|| ours_failed(format!("{broker} has no health endpoint")))
    }
}

pub(super) fn failed(source: LinkError) -> StorageError {
    StorageError::Load { peer: UNDERSTUDY, source }
}

/// Each policy matches the names of one group.
fn name(number: usize) -> ShortStr {
    short(&format!("g{}-{number}", number % POLICIES))
}

fn short(text: &str) -> ShortStr {
    ShortStr::try_from(text).expect("the benchmark's names are short")
}

fn one_byte() -> Body {
    Body::new(Bytes::from_static(b"m"))
}

fn declare(number: usize, exclusive: bool) -> Method {
    queue::Declare { queue: name(number), durable: !exclusive, exclusive, no_wait: true, ..Default::default() }.into()
}

fn bind(number: usize, exchange: &str, key: &str, arguments: FieldTable) -> Method {
    queue::Bind { queue: name(number), exchange: short(exchange), routing_key: short(key), no_wait: true, arguments }
        .into()
}

fn publish(link: &mut Link, exchange: &str, key: &[u8], properties: &[u8], body: &Body) -> Result<(), StorageError> {
    let message = PublishRef { exchange: exchange.as_bytes(), routing_key: key, mandatory: false, properties, body };
    link.publish(&message).map_err(|error| failed(error.into()))
}

/// Sends methods that have no answers, and waits until they are committed.
async fn send_all(link: &mut Link, methods: impl Iterator<Item = Method>) -> Result<(), StorageError> {
    for (number, method) in methods.enumerate() {
        link.send_method(&method);
        if number % WINDOW == 0 {
            round_trip(link).await.map_err(failed)?;
        }
    }
    await_commit(link).await
}

/// The answer to a passive declaration waits for the commit of the whole log.
async fn await_commit(link: &mut Link) -> Result<(), StorageError> {
    let passive = queue::Declare { queue: name(0), passive: true, ..Default::default() };
    link.request(passive.into(), queue::DeclareOk::ID).await.map(drop).map_err(failed)
}

/// One-byte messages in one write.
async fn burst(link: &mut Link, exchange: &str, properties: &[u8]) -> Result<(), StorageError> {
    (0..BURST_MESSAGES).try_for_each(|_| publish(link, exchange, b"", properties, &one_byte()))?;
    await_commit(link).await
}

async fn rest() -> Result<(), StorageError> {
    tokio::time::sleep(REST).await;
    Ok(())
}

async fn import(dev: &DevPlan, cluster: &DevCluster, definitions: &Value) -> Result<(), StorageError> {
    let file = cluster.data_of("definitions.json");
    std::fs::write(&file, definitions.to_string()).map_err(|error| ours(error.into()))?;
    let mut command = tokio::process::Command::new(&dev.binary);
    command.args(["definitions", "import"]).arg(&file).arg("--dir").arg(cluster.data_of(""));
    output_of(&mut command, 5 * TIMEOUT).await.map(drop).map_err(ours)
}
