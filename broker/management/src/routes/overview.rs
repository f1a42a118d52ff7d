//! The overview. Monitors get the cluster's totals with their history; other users get the sums over their own objects.

use std::time::Duration;

use serde_json::{Map, Value, json};
use understudy_core::Core;
use understudy_record::{ExchangeKind, ShortStr};

use super::{clients, cluster, parameters, queues, transactions, vhosts};
use crate::error::{ApiError, Result};
use crate::model::{Field, Overview};
use crate::request::call::Call;
use crate::request::list;
use crate::response::{self, Response};
use crate::state::sample::{COUNTERS, QueueSample};
use crate::state::statistics::Sample;

type Figure = (&'static str, fn(&Sample) -> u64);

/// In `message_stats`, beside the counters that queues have.
const PUBLISHES: [Figure; 3] = [
    ("confirm", |sample| sample.activity.confirmed),
    ("return_unroutable", |sample| sample.activity.unroutable_returned),
    ("drop_unroutable", |sample| sample.activity.unroutable_dropped),
];

const CHURN: [Figure; 7] = [
    ("connection_created", |sample| sample.activity.connections_opened),
    ("connection_closed", |sample| sample.activity.connections_closed),
    ("channel_created", |sample| sample.activity.channels_opened),
    ("channel_closed", |sample| sample.activity.channels_closed),
    ("queue_declared", |sample| sample.activity.queues_declared),
    ("queue_created", |sample| sample.activity.queues_created),
    ("queue_deleted", |sample| sample.activity.queues_deleted),
];

const DEPTHS: [Figure; 3] = [
    ("messages", |sample| sample.ready + sample.unacknowledged),
    ("messages_ready", |sample| sample.ready),
    ("messages_unacknowledged", |sample| sample.unacknowledged),
];

pub(super) async fn version(call: Call) -> Result<Response> {
    Ok(response::json(&call.api().settings().compatible_version.into()))
}

pub(super) async fn get(call: Call) -> Result<Response> {
    let (version, node) = (env!("CARGO_PKG_VERSION"), call.primary().name());
    let figures = if call.user().is_monitor() { of_cluster(&call).await? } else { of_user(&call).await? };
    let types: Vec<Value> = ExchangeKind::ALL
        .iter()
        .map(|kind| kind.name())
        .chain([ExchangeKind::MODULUS_HASH])
        .map(|name| json!({"name": name, "description": name, "enabled": true}))
        .collect();
    let mut overview = Overview {
        product_name: Field::text("Understudy"),
        product_version: Field::text(version),
        management_version: Field::text(version),
        rabbitmq_version: Field::text(call.api().settings().compatible_version),
        cluster_name: parameters::displayed_name(&call).await?.into(),
        node: node.into(),
        disable_stats: false.into(),
        rates_mode: Field::text("basic"),
        exchange_types: types.into(),
        ..figures
    };
    if let count @ 1.. = transactions::count_overdue(&call).await? {
        overview.xa_branches_overdue = (count as u64).into();
    }
    Ok(list::respond_with_one(&call, overview.into()))
}

async fn of_cluster(call: &Call) -> Result<Overview> {
    let read =
        |core: &Core| (core.stats(), core.traffic(), core.deliveries(), core.activity(), core.vhost_names().len());
    let (stats, traffic, deliveries, activity, vhosts) = call.primary().inspect(read).await?;
    let (mut ready, mut unacknowledged) = (stats.messages_ready as u64, stats.messages_unacked as u64);
    // Each virtual host also has a default exchange.
    let mut objects = [stats.queues, stats.exchanges + vhosts];
    if call.part().is_some() {
        // The core's totals include the stubs of other sets' virtual hosts, and staged copies.
        let queues = call.primary().queue_samples(None).await?;
        (ready, unacknowledged) = (
            queues.iter().map(|queue| queue.figures.ready).sum(),
            queues.iter().map(|queue| queue.figures.unacknowledged).sum(),
        );
        objects = count_objects(call, &queues, call.primary().inspect(Core::vhost_names).await?).await?;
    }
    let now =
        Sample { at: std::time::Instant::now(), unix_ms: 0, traffic, deliveries, activity, ready, unacknowledged };
    let counters = COUNTERS.map(|(name, count)| (name, move |it: &Sample| count(&it.traffic, &it.deliveries)));
    let mut message_stats = with_history(call, &now, &counters, "msg_rates")?;
    message_stats.extend(with_history(call, &now, &PUBLISHES, "msg_rates")?);
    let (mut listeners, mut contexts) = (Vec::new(), Vec::new());
    // Clients that map protocols to ports keep the last entry, which is then the first replica's.
    for (node, report) in cluster::reports(call).await.into_iter().rev() {
        for listener in report.into_iter().flat_map(|report| report.listeners) {
            let (ip, port) = (listener.address.ip(), listener.address.port());
            if matches!(listener.protocol.as_str(), "http" | "https") {
                contexts
                    .push(json!({"node": node, "description": "Management", "path": "/", "port": port.to_string()}));
            }
            listeners.push(json!({"node": node, "protocol": listener.protocol, "ip_address": ip, "port": port}));
        }
    }
    Ok(Overview {
        message_stats: Value::Object(message_stats).into(),
        churn_rates: Value::Object(with_history(call, &now, &CHURN, "data_rates")?).into(),
        queue_totals: Value::Object(with_history(call, &now, &DEPTHS, "lengths")?).into(),
        object_totals: object_totals(objects, [call.api().connections().len(), stats.channels, stats.consumers]).into(),
        listeners: listeners.into(),
        contexts: contexts.into(),
        ..Overview::default()
    })
}

async fn of_user(call: &Call) -> Result<Overview> {
    let (queues, vhosts) = (queues::visible(call).await?, vhosts::visible(call).await?);
    let objects = count_objects(call, &queues, vhosts).await?;
    let (clients, mut totals) = (clients::totals(call).await?, queues::totals(queues.iter()));
    Ok(Overview {
        message_stats: std::mem::take(&mut totals.message_stats),
        queue_totals: Value::from(totals).into(),
        object_totals: object_totals(objects, clients).into(),
        listeners: Vec::new().into(),
        contexts: Vec::new().into(),
        ..Overview::default()
    })
}

fn object_totals([queues, exchanges]: [usize; 2], [connections, channels, consumers]: [usize; 3]) -> Value {
    json!({
        "queues": queues, "exchanges": exchanges, "connections": connections, "channels": channels,
        "consumers": consumers,
    })
}

/// The numbers of these queues and of the virtual hosts' exchanges, without those that another set counts.
async fn count_objects(call: &Call, queues: &[QueueSample], mut vhosts: Vec<ShortStr>) -> Result<[usize; 2]> {
    let counts = |vhost: &ShortStr| call.part().is_none_or(|placements| placements.counts(vhost.as_bytes()));
    let queues = queues.iter().filter(|queue| counts(&queue.figures.vhost)).count();
    vhosts.retain(counts);
    let exchanges = call.primary().describe(&vhosts, |core, vhost| [core.exchange_names(Some(&vhost)).len() + 1]);
    Ok([queues, exchanges.await?.iter().sum()])
}

/// Each figure with its rate and, if the query has `PREFIX_age`, its samples.
fn with_history(
    call: &Call,
    now: &Sample,
    figures: &[(&str, impl Fn(&Sample) -> u64)],
    prefix: &str,
) -> Result<Map<String, Value>> {
    let seconds = |suffix| Ok::<_, ApiError>(call.number(&format!("{prefix}_{suffix}"))?.map(Duration::from_secs));
    let (statistics, step) = (call.api().statistics(), seconds("incr")?.unwrap_or_default());
    let (samples, latest) = (seconds("age")?.map(|age| statistics.samples(age, step)), statistics.latest());
    let mut object = Map::new();
    for (name, figure) in figures {
        let mut details = json!({"rate": latest.map_or(0.0, |[last, before]| last.rate(&before, figure))});
        if let Some(samples) = &samples {
            details["samples"] =
                samples.iter().map(|it| json!({"sample": figure(it), "timestamp": it.unix_ms})).collect();
        }
        object.extend([((*name).to_owned(), figure(now).into()), (format!("{name}_details"), details)]);
    }
    Ok(object)
}
