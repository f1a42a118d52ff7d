//! Fetches lists and formats them as tables.

use anyhow::bail;
use serde_json::{Value, json};

use super::api::{Api, Refusal, Transport, encode};
use super::format::{age, cell, rate, size};
use crate::arguments::QueueSort;
use crate::output::columns;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Queues,
    Exchanges,
    Bindings,
    Connections,
    Channels,
    Consumers,
    Sessions,
    Nodes,
    Links,
    Transactions,
}

/// A title, a JSON pointer and a format.
pub(super) type Column = (&'static str, &'static str, fn(&Value) -> String);

const QUEUES: &[Column] = &[
    ("VHOST", "/vhost", cell),
    ("NAME", "/name", cell),
    ("TYPE", "/type", cell),
    ("READY", "/messages_ready", cell),
    ("UNACKED", "/messages_unacknowledged", cell),
    ("CONSUMERS", "/consumers", cell),
    ("OLDEST", "/oldest_message_age_seconds", age),
    ("PUBLISHED", "/message_stats/publish_details/rate", rate),
    ("DELIVERED", "/message_stats/deliver_get_details/rate", rate),
];
const EXCHANGES: &[Column] = &[
    ("VHOST", "/vhost", cell),
    ("NAME", "/name", cell),
    ("TYPE", "/type", cell),
    ("DURABLE", "/durable", cell),
    ("DELAYED", "/messages_delayed", cell),
    ("POLICY", "/policy", cell),
    ("ARGUMENTS", "/arguments", cell),
];
const BINDINGS: &[Column] = &[
    ("VHOST", "/vhost", cell),
    ("SOURCE", "/source", cell),
    ("TYPE", "/destination_type", cell),
    ("DESTINATION", "/destination", cell),
    ("ROUTING-KEY", "/routing_key", cell),
    ("ARGUMENTS", "/arguments", cell),
];
const CONNECTIONS: &[Column] = &[
    ("VHOST", "/vhost", cell),
    ("NAME", "/name", cell),
    ("USER", "/user", cell),
    ("STATE", "/state", cell),
    ("CHANNELS", "/channels", cell),
    ("TLS", "/ssl", cell),
    ("CLIENT-NAME", "/client_properties/connection_name", cell),
    ("PROTOCOL", "/protocol", cell),
];
const CONNECTION_LINKS: &[Column] = &[
    ("CONNECTION", "/connection", cell),
    ("SESSION", "/link/session", cell),
    ("ROLE", "/link/role", cell),
    ("ADDRESS", "/link/address", cell),
    ("LINK", "/link/name", cell),
    ("SELECTOR", "/link/selector", cell),
];
const CONSUMERS: &[Column] = &[
    ("VHOST", "/queue/vhost", cell),
    ("QUEUE", "/queue/name", cell),
    ("TAG", "/consumer_tag", cell),
    ("CHANNEL", "/channel_details/name", cell),
    ("PREFETCH", "/prefetch_count", cell),
    ("ACKS", "/ack_required", cell),
    ("ACTIVE", "/active", cell),
];
const CHANNELS: &[Column] = &[
    ("VHOST", "/vhost", cell),
    ("NAME", "/name", cell),
    ("USER", "/user", cell),
    ("CONSUMERS", "/consumer_count", cell),
    ("PREFETCH", "/prefetch_count", cell),
    ("UNACKED", "/messages_unacknowledged", cell),
    ("CONFIRMS", "/confirm", cell),
    ("UNCONFIRMED", "/messages_unconfirmed", cell),
    ("CLIENT-NAME", "/client_name", cell),
];
const SESSIONS: &[Column] = &[
    ("VHOST", "/vhost", cell),
    ("ID", "/id", cell),
    ("USER", "/user", cell),
    ("STATE", "/state", cell),
    ("CONSUMERS", "/consumers", cell),
    ("UNACKED", "/messages_unacknowledged", cell),
    ("CONNECTION", "/connection", cell),
];
const NODES: &[Column] = &[
    ("NAME", "/name", cell),
    ("RUNNING", "/running", cell),
    ("VERSION", "/product_version", cell),
    ("UPTIME", "/uptime", |millis| age(&millis.as_u64().map(|millis| millis / 1000).into())),
    ("MEMORY", "/mem_used", size),
    ("MEMORY-LIMIT", "/mem_limit", size),
    ("MEMORY-ALARM", "/mem_alarm", cell),
    ("DISK-FREE", "/disk_free", size),
    ("DISK-ALARM", "/disk_free_alarm", cell),
    ("FILES", "/fd_used", cell),
];
const LINKS: &[Column] = &[
    ("VHOST", "/vhost", cell),
    ("TYPE", "/type", cell),
    ("NAME", "/name", cell),
    ("UPSTREAM", "/upstream", cell),
    ("STATE", "/state", cell),
    ("FORWARDED", "/forwarded", cell),
    ("UNACKED", "/unacknowledged", cell),
    ("PROBLEM", "/problem", cell),
];
const TRANSACTIONS: &[Column] = &[
    ("VHOST", "/vhost", cell),
    ("USER", "/user", cell),
    ("STATE", "/state", cell),
    ("AGE", "/age_seconds", age),
    ("PUBLISHES", "/publishes", cell),
    ("SETTLEMENTS", "/settlements", cell),
    ("BYTES", "/bytes", cell),
    ("XID", "/xid", cell),
];

impl Kind {
    /// One request, because each page would cost the broker a pass over all objects. The list is not an atomic snapshot.
    pub(super) async fn fetch(
        self,
        api: &Api<impl Transport>,
        vhost: Option<&str>,
        name: Option<&str>,
    ) -> anyhow::Result<Vec<Value>> {
        let mut path: String = self.path(vhost);
        let searched: &[&str] = self.searched_fields();
        if let (Some(name), []) = (name, searched) {
            path = format!("{path}{}name={}", if path.contains('?') { '&' } else { '?' }, encode(name));
        }
        let mut items: Vec<Value> = Self::read(api, &path, vhost).await?;
        if let (Some(name), [_, ..]) = (name.map(str::to_lowercase), searched) {
            let matches = |text: &str| text.to_lowercase().contains(&name);
            items.retain(|item| searched.iter().filter_map(|field| item.pointer(field)?.as_str()).any(matches));
        }
        if let (Self::Sessions, Some(vhost)) = (self, vhost) {
            // Sessions have no route for one virtual host, so another list shows whether it exists.
            Self::read(api, &Self::Links.path(Some(vhost)), Some(vhost)).await?;
            items.retain(|session| session["vhost"] == vhost);
        }
        Ok(items)
    }

    /// The fields that `--name` searches in entries with several names. The broker filters the other lists.
    fn searched_fields(self) -> &'static [&'static str] {
        match self {
            Self::Bindings => &["/source", "/destination", "/routing_key"],
            Self::Connections => &["/name", "/user", "/user_provided_name"],
            Self::Channels => &["/name", "/user", "/client_name"],
            Self::Consumers => &["/consumer_tag", "/queue/name", "/client_name"],
            Self::Sessions => &["/id", "/user", "/connection"],
            Self::Queues | Self::Exchanges | Self::Nodes | Self::Links | Self::Transactions => &[],
        }
    }

    async fn read(api: &Api<impl Transport>, path: &str, vhost: Option<&str>) -> anyhow::Result<Vec<Value>> {
        match (api.read(path).await, vhost) {
            (Ok(Value::Array(items)), _) => Ok(items),
            (Ok(_), _) => bail!("the broker's response to {path} is not a list"),
            (Err(error), Some(vhost)) if Refusal::is_not_found(&error) => {
                bail!("there is no virtual host '{vhost}'; run `understudy vhost list`")
            }
            (Err(error), _) => Err(error),
        }
    }

    pub(super) fn table(self, items: &[Value]) -> String {
        let layout = match self {
            Self::Queues => QUEUES,
            Self::Exchanges => EXCHANGES,
            Self::Bindings => BINDINGS,
            Self::Connections => CONNECTIONS,
            Self::Consumers => CONSUMERS,
            Self::Channels => CHANNELS,
            Self::Sessions => SESSIONS,
            Self::Nodes => NODES,
            Self::Links => LINKS,
            Self::Transactions => TRANSACTIONS,
        };
        let links = items.iter().filter(|_| self == Self::Connections).flat_map(|connection| {
            let links = connection["links"].as_array().into_iter().flatten();
            links.map(|link| json!({"connection": connection["name"], "link": link}))
        });
        match &Vec::from_iter(links)[..] {
            [] => table(layout, items),
            links => format!("{}\n{}", table(layout, items), table(CONNECTION_LINKS, links)),
        }
    }

    pub(super) fn path(self, vhost: Option<&str>) -> String {
        let collection = match self {
            Self::Queues => "queues",
            Self::Links => "understudy/links",
            Self::Transactions => "understudy/transactions",
            Self::Exchanges => "exchanges",
            Self::Bindings => "bindings",
            Self::Connections => "connections",
            Self::Consumers => "consumers",
            Self::Channels => "channels",
            Self::Sessions => return "/api/understudy/sessions".into(),
            Self::Nodes => "nodes",
        };
        match vhost.map(encode) {
            None if self == Self::Transactions => format!("/api/{collection}?sort=prepared_ms"),
            None => format!("/api/{collection}"),
            Some(vhost) if matches!(self, Self::Connections | Self::Channels) => {
                format!("/api/vhosts/{vhost}/{collection}")
            }
            Some(vhost) => format!("/api/{collection}/{vhost}"),
        }
    }
}

pub(super) fn table(layout: &[Column], items: &[Value]) -> String {
    let mut rows = vec![Vec::from_iter(layout.iter().map(|(title, ..)| (*title).to_owned()))];
    for item in items {
        let field = |pointer| item.pointer(pointer).unwrap_or(&Value::Null);
        rows.push(layout.iter().map(|(_, pointer, format)| format(field(pointer))).collect());
    }
    columns(&rows)
}

pub(super) fn sort_queues(queues: &mut [Value], sort: QueueSort) {
    let figure = |queue: &Value| match sort {
        QueueSort::Name => 0.0,
        QueueSort::Messages => queue["messages"].as_f64().unwrap_or(0.0),
        QueueSort::Age => queue["oldest_message_age_seconds"].as_f64().unwrap_or(-1.0),
    };
    let by_name = |a: &Value, b: &Value, key: &str| a[key].as_str().cmp(&b[key].as_str());
    queues.sort_by(|a, b| {
        figure(b).total_cmp(&figure(a)).then_with(|| by_name(a, b, "vhost")).then_with(|| by_name(a, b, "name"))
    });
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::super::script::{answer, ok, scripted};
    use super::*;

    #[tokio::test]
    async fn a_list_is_one_request() {
        let api = scripted([ok(json!([1, 2]))]);
        assert_eq!(Kind::Queues.fetch(&api, Some("/"), None).await.unwrap(), [1, 2]);
        assert_eq!(api.0.requests.take(), "GET /api/queues/%2F\n");
    }

    #[tokio::test]
    async fn an_unknown_virtual_host_is_named() {
        let api = scripted([answer(404, json!({"reason": "Not Found"}))]);
        let error = Kind::Connections.fetch(&api, Some("shop"), None).await.unwrap_err();
        assert_eq!(error.to_string(), "there is no virtual host 'shop'; run `understudy vhost list`");
        assert!(api.0.requests.take().starts_with("GET /api/vhosts/shop/connections"));
    }

    #[test]
    fn queues_are_sorted_and_their_names_escaped() {
        let mut queues = [
            json!({"vhost": "/", "name": "a\u{1b}[2J", "type": "classic", "messages": 0, "messages_ready": 0}),
            json!({"vhost": "/", "name": "orders", "type": "quorum", "messages": 12, "messages_ready": 10,
                "messages_unacknowledged": 2, "consumers": 1, "oldest_message_age_seconds": 75,
                "message_stats": {"publish_details": {"rate": 2.5}, "deliver_get_details": {"rate": 0}}}),
        ];
        for (sort, first) in [(QueueSort::Age, "quorum"), (QueueSort::Name, "classic"), (QueueSort::Messages, "quorum")]
        {
            sort_queues(&mut queues, sort);
            assert_eq!(queues[0]["type"], first, "{sort:?}");
        }
        expect![[r#"
            VHOST  NAME        TYPE     READY  UNACKED  CONSUMERS  OLDEST  PUBLISHED  DELIVERED
            /      orders      quorum   10     2        1          1m15s   2.5/s      0.0/s
            /      a\u{1b}[2J  classic  0      -        -          -       -          -
        "#]]
        .assert_eq(&Kind::Queues.table(&queues));
    }
}
