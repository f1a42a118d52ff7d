//! Exports metrics under the names of RabbitMQ's Prometheus plugin, so that its dashboards and alerts work.
//!
//! Only the primary counts queues, clients and messages, so a sum over all brokers counts each once.

use std::collections::BTreeSet;

use prometheus::proto::{Counter, Gauge, LabelPair, Metric, MetricFamily, MetricType};
use understudy_management::{NodeReport, QueueSample, Totals};
use understudy_record::DeathReason as Reason;

/// A metric's name without its prefix, its help text, and its value. A name that ends in `_total` denotes a counter.
type Definition<T> = (&'static str, &'static str, fn(&T) -> u64);

const OF_PROCESS: [Definition<NodeReport>; 9] = [
    ("process_resident_memory_bytes", "Resident memory of the process", |it| it.memory_bytes),
    ("resident_memory_limit_bytes", "Resident memory above which publishers are blocked", |it| {
        it.memory_watermark_bytes
    }),
    ("disk_space_available_bytes", "Free space on the data volume", |it| it.disk_free_bytes),
    ("disk_space_available_limit_bytes", "Free space below which publishers are blocked", |it| it.disk_watermark_bytes),
    ("alarms_memory_used_watermark", "1 while the memory alarm is on", |it| it.memory_alarm.into()),
    ("alarms_free_disk_space_watermark", "1 while the disk alarm is on", |it| it.disk_alarm.into()),
    ("process_open_fds", "Open file descriptors; 0 before Linux 6.2", |it| it.open_files.unwrap_or(0)),
    ("process_max_fds", "Limit on open file descriptors", |it| it.open_files_limit.unwrap_or(u64::MAX)),
    ("erlang_uptime_seconds", "Uptime of the process", |it| it.uptime_ms / 1000),
];

const OF_CLUSTER: [Definition<Totals>; 19] = [
    ("connections", "Open connections", |it| it.connections as u64),
    ("channels", "Open channels", |it| it.stats.channels as u64),
    ("queues", "Queues", |it| it.stats.queues as u64),
    ("consumers", "Consumers", |it| it.stats.consumers as u64),
    ("channel_messages_unconfirmed", "Publishes that wait for their confirm", |it| it.stats.unconfirmed as u64),
    ("channel_messages_unacked", "Unacknowledged messages", |it| it.stats.messages_unacked as u64),
    ("connections_opened_total", "Connections opened", |it| it.activity.connections_opened),
    ("connections_closed_total", "Connections closed", |it| it.activity.connections_closed),
    ("channels_opened_total", "Channels opened", |it| it.activity.channels_opened),
    ("channels_closed_total", "Channels closed", |it| it.activity.channels_closed),
    ("queues_declared_total", "Declarations of queues by clients", |it| it.activity.queues_declared),
    ("queues_created_total", "Queues created", |it| it.activity.queues_created),
    ("queues_deleted_total", "Queues deleted", |it| it.activity.queues_deleted),
    ("channel_messages_published_total", "Publishes", |it| it.traffic.published),
    ("channel_consumers", "Consumers", |it| it.stats.consumers as u64),
    ("channel_messages_redelivered_total", "Deliveries with the redelivered flag", |it| it.deliveries.redelivered),
    ("channel_messages_unroutable_dropped_total", "Unroutable publishes that were dropped", |it| {
        it.activity.unroutable_dropped
    }),
    ("channel_messages_unroutable_returned_total", "Unroutable publishes that were returned", |it| {
        it.activity.unroutable_returned
    }),
    ("channel_messages_acked_total", "Acknowledged deliveries", |it| it.traffic.acknowledged),
];

/// The metrics that have the label `protocol`.
const OF_PROTOCOL: [Definition<Totals>; 16] = [
    ("global_publishers", "Open channels that have published", |it| it.objects.publishers as u64),
    ("global_consumers", "Consumers", |it| it.stats.consumers as u64),
    ("global_messages_received_total", "Publishes", |it| it.traffic.published),
    ("global_messages_received_confirm_total", "Publishes in confirm mode", |it| it.activity.confirms_requested),
    ("global_messages_confirmed_total", "Confirmed publishes", |it| it.activity.confirmed),
    ("global_messages_routed_total", "Publishes and dead letters, once for each queue that took them", |it| {
        it.activity.routed
    }),
    ("global_messages_unroutable_dropped_total", "Unroutable publishes that were dropped", |it| {
        it.activity.unroutable_dropped
    }),
    ("global_messages_unroutable_returned_total", "Unroutable publishes that were returned", |it| {
        it.activity.unroutable_returned
    }),
    ("global_messages_delivered_total", "Deliveries, including gets", |it| it.traffic.delivered),
    ("global_messages_delivered_consume_manual_ack_total", "Deliveries to consumers that acknowledge", |it| {
        it.deliveries.delivered
    }),
    ("global_messages_delivered_consume_auto_ack_total", "Deliveries to no-ack consumers", |it| {
        it.deliveries.delivered_no_ack
    }),
    ("global_messages_delivered_get_manual_ack_total", "Gets that need an acknowledgement", |it| it.deliveries.got),
    ("global_messages_delivered_get_auto_ack_total", "No-ack gets", |it| it.deliveries.got_no_ack),
    ("global_messages_get_empty_total", "Gets that found no message", |it| it.deliveries.empty_gets),
    ("global_messages_redelivered_total", "Deliveries with the redelivered flag", |it| it.deliveries.redelivered),
    ("global_messages_acknowledged_total", "Acknowledged deliveries", |it| it.traffic.acknowledged),
];

const DEATHS: [(Reason, &str); 4] = [
    (Reason::Rejected, "Messages rejected without requeue"),
    (Reason::Expired, "Expired messages"),
    (Reason::MaxLength, "Messages that a length limit removed"),
    (Reason::DeliveryLimit, "Messages that reached a delivery limit"),
];

/// In the order of [`understudy_core::Departures::deaths`]. The first stands for messages that reached no queue.
const STRATEGIES: [&str; 3] = ["disabled", "at_most_once", "at_least_once"];

const QUEUE_TYPES: [(&str, bool); 2] = [("rabbit_classic_queue", false), ("rabbit_quorum_queue", true)];

/// A queue metric: the family that selects it at `/metrics/detailed`, its definition, and its sum over all queues.
type OfQueues = (&'static str, Definition<QueueSample>, fn(&Totals) -> u64);

const COARSE: &str = "queue_coarse_metrics";
const DELIVERIES: &str = "queue_delivery_metrics";

const OF_QUEUES: [OfQueues; 13] = [
    (COARSE, ("queue_messages_ready", "Messages ready for delivery", |it| it.figures.ready), |it| {
        it.stats.messages_ready as u64
    }),
    (COARSE, ("queue_messages_unacked", "Unacknowledged messages", |it| it.figures.unacknowledged), |it| {
        it.stats.messages_unacked as u64
    }),
    (
        COARSE,
        ("queue_messages", "Ready and unacknowledged messages", |it| it.figures.ready + it.figures.unacknowledged),
        |it| (it.stats.messages_ready + it.stats.messages_unacked) as u64,
    ),
    ("queue_consumer_count", ("queue_consumers", "Consumers", |it| it.figures.consumers), |it| {
        it.stats.consumers as u64
    }),
    ("queue_metrics", ("queue_messages_bytes", "Bodies and properties of messages", |it| it.figures.bytes), |it| {
        it.stats.message_bytes
    }),
    (
        "queue_exchange_metrics",
        ("queue_messages_published_total", "Messages added", |it| it.figures.traffic.published),
        |it| it.activity.routed,
    ),
    (
        DELIVERIES,
        ("queue_messages_delivered_ack_total", "Deliveries to consumers that acknowledge", |it| {
            it.deliveries().delivered
        }),
        |it| it.deliveries.delivered,
    ),
    (
        DELIVERIES,
        ("queue_messages_delivered_total", "Deliveries to no-ack consumers", |it| it.deliveries().delivered_no_ack),
        |it| it.deliveries.delivered_no_ack,
    ),
    (DELIVERIES, ("queue_get_ack_total", "Gets that need an acknowledgement", |it| it.deliveries().got), |it| {
        it.deliveries.got
    }),
    (DELIVERIES, ("queue_get_total", "No-ack gets", |it| it.deliveries().got_no_ack), |it| it.deliveries.got_no_ack),
    (DELIVERIES, ("queue_get_empty_total", "Gets that found no message", |it| it.deliveries().empty_gets), |it| {
        it.deliveries.empty_gets
    }),
    (
        DELIVERIES,
        ("queue_messages_redelivered_total", "Deliveries with the redelivered flag", |it| it.deliveries().redelivered),
        |it| it.deliveries.redelivered,
    ),
    (
        DELIVERIES,
        ("queue_messages_acked_total", "Acknowledged deliveries", |it| it.figures.traffic.acknowledged),
        |it| it.traffic.acknowledged,
    ),
];

/// The endpoints of RabbitMQ's plugin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Endpoint {
    Aggregated,
    PerObject,
    /// An empty `vhosts` selects all virtual hosts.
    Detailed {
        families: BTreeSet<String>,
        vhosts: BTreeSet<String>,
    },
}

pub(super) struct Scrape<'a> {
    pub(super) node: &'a str,
    pub(super) cluster: &'a str,
    pub(super) compatible_version: &'a str,
    pub(super) report: &'a NodeReport,
    /// Zero on a backup. `None` if the primary does not answer, so that its counters show a gap instead of a reset.
    pub(super) totals: Option<&'a Totals>,
    pub(super) queues: &'a [QueueSample],
}

impl Scrape<'_> {
    pub(super) fn families(&self, endpoint: &Endpoint) -> Vec<MetricFamily> {
        let mut all = self.identity(endpoint);
        if let Endpoint::Detailed { families, vhosts } = endpoint {
            // In RabbitMQ, the family `queue_metrics` includes the number of consumers.
            let has_consumers = |family| family == "queue_consumer_count" && families.contains("queue_metrics");
            let chosen = OF_QUEUES.iter().filter(|(family, ..)| families.contains(*family) || has_consumers(*family));
            all.extend(chosen.filter_map(|(_, definition, _)| self.per_queue("detailed_", definition, vhosts)));
            return all;
        }
        let single = |name, help, labels: &[(&str, &str)], value| family(name, help, [(labels.to_vec(), value)]);
        all.extend(OF_PROCESS.map(|(name, help, value)| single(name, help, &[], value(self.report))));
        let Some(totals) = self.totals else { return all };
        all.extend(OF_CLUSTER.map(|(name, help, value)| single(name, help, &[], value(totals))));
        all.extend(
            OF_PROTOCOL.map(|(name, help, value)| single(name, help, &[("protocol", "amqp091")], value(totals))),
        );
        all.extend(dead_letters(totals));
        all.extend(OF_QUEUES.iter().filter_map(|(_, definition @ (name, help, _), sum)| match endpoint {
            Endpoint::Aggregated => Some(single(name, help, &[], sum(totals))),
            _ => self.per_queue("", definition, &BTreeSet::new()),
        }));
        all
    }

    fn identity(&self, endpoint: &Endpoint) -> Vec<MetricFamily> {
        let endpoint = match endpoint {
            Endpoint::Aggregated => "aggregated",
            Endpoint::PerObject => "per-object",
            Endpoint::Detailed { .. } => "detailed",
        };
        let identity =
            vec![("rabbitmq_node", self.node), ("rabbitmq_cluster", self.cluster), ("rabbitmq_endpoint", endpoint)];
        let build = vec![
            ("rabbitmq_version", self.compatible_version),
            ("product_name", "Understudy"),
            ("product_version", &self.report.version),
        ];
        vec![
            family("identity_info", "1, with the names of the broker and its cluster", [(identity, 1)]),
            family("build_info", "1, with the version of RabbitMQ that clients should assume", [(build, 1)]),
        ]
    }

    /// Returns `None` if there are no queues, because a family cannot be empty.
    fn per_queue(
        &self,
        prefix: &str,
        (name, help, value): &Definition<QueueSample>,
        vhosts: &BTreeSet<String>,
    ) -> Option<MetricFamily> {
        let named = self.queues.iter().map(|it| (it.figures.vhost.to_text(), it.figures.name.to_text(), value(it)));
        let named: Vec<_> = named.filter(|(vhost, ..)| vhosts.is_empty() || vhosts.contains(&**vhost)).collect();
        let series = named.iter().map(|(vhost, queue, value)| (vec![("vhost", &**vhost), ("queue", &**queue)], *value));
        (!named.is_empty()).then(|| family(&format!("{prefix}{name}"), help, series))
    }
}

fn dead_letters(totals: &Totals) -> impl Iterator<Item = MetricFamily> {
    let labels = |queue_type, strategy| vec![("queue_type", queue_type), ("dead_letter_strategy", strategy)];
    let by_reason = DEATHS.map(|(reason, help)| {
        let series = QUEUE_TYPES.into_iter().flat_map(|(queue_type, is_quorum)| {
            STRATEGIES
                .map(|strategy| labels(queue_type, strategy))
                .into_iter()
                .zip(totals.departures.deaths(is_quorum, reason))
        });
        family(&format!("global_messages_dead_lettered_{}_total", reason.name()), help, series)
    });
    let confirmed = QUEUE_TYPES.map(|(queue_type, is_quorum)| {
        let counts = DEATHS.map(|(reason, _)| totals.departures.deaths(is_quorum, reason)[2]);
        (labels(queue_type, STRATEGIES[2]), counts.iter().sum())
    });
    let help: &str = "At-least-once dead letters that their targets have taken";
    by_reason.into_iter().chain([family("global_messages_dead_lettered_confirmed_total", help, confirmed)])
}

fn family<'a>(
    name: &str,
    help: &str,
    series: impl IntoIterator<Item = (Vec<(&'a str, &'a str)>, u64)>,
) -> MetricFamily {
    let is_counter = name.ends_with("_total");
    let label = |(name, value): (&str, &str)| {
        let mut label = LabelPair::default();
        label.set_name(name.to_owned());
        label.set_value(value.to_owned());
        label
    };
    let metric = |(labels, value): (Vec<_>, u64)| {
        let (mut metric, mut counter, mut gauge) = (Metric::default(), Counter::default(), Gauge::default());
        metric.set_label(labels.into_iter().map(label).collect());
        if is_counter {
            counter.set_value(value as f64);
            metric.set_counter(counter);
        } else {
            gauge.set_value(value as f64);
            metric.set_gauge(gauge);
        }
        metric
    };
    let mut family = MetricFamily::default();
    family.set_name(format!("rabbitmq_{name}"));
    family.set_help(help.to_owned());
    family.set_field_type(if is_counter { MetricType::COUNTER } else { MetricType::GAUGE });
    family.set_metric(series.into_iter().map(metric).collect());
    family
}
